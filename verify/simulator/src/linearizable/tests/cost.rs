//! Tests the checker on large histories, with thousands of operations from twenty clients. The
//! search must visit few states, and must still find a single wrong reply.

use super::*;

/// The behaviour of the clients.
#[derive(Clone, Copy)]
struct Load {
    operations: usize,
    clients: usize,
    keys: usize,
    /// How many operations in a thousand time out. Half of those still take effect later.
    unknown: u32,
    /// Whether every written value is unique. Otherwise the clients choose among three values.
    distinct: bool,
    /// The commands to choose from.
    mix: &'static [Kind],
}

#[derive(Clone, Copy)]
enum Kind {
    Put,
    Append,
    Delete,
    Swap,
    Get,
}
use Kind::*;

const ALL: &[Kind] = &[Put, Put, Append, Append, Delete, Swap, Get, Get, Get];

const LOAD: Load = Load {
    operations: 5_000,
    clients: 20,
    keys: 4,
    unknown: 0,
    distinct: true,
    mix: ALL,
};

/// The state of a client's operation.
enum Stage {
    Invoked(OperationId, Command),
    /// The operation has taken effect, and will return this reply.
    Applied(OperationId, Reply),
}

/// Generates the history of a correct store under this load. Each operation has three steps: it is
/// invoked, takes effect, and returns. The steps of different clients interleave at random.
fn history(load: Load, seed: u64) -> History {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut history = History::new();
    let mut store: BTreeMap<String, Option<Bytes>> = BTreeMap::new();
    let mut clients: Vec<Option<Stage>> = (0..load.clients).map(|_| None).collect();
    let mut late: Vec<Command> = Vec::new();
    let mut clock = 0;
    while history.len() < load.operations || clients.iter().any(Option::is_some) {
        clock += 1;
        let now = Time::from_nanos(clock * 1_000);
        if !late.is_empty() && random.u8(..100) == 0 {
            let command = late.swap_remove(random.usize(..late.len()));
            command.run(store.entry(command.key().into()).or_default());
        }
        let client = random.usize(..clients.len());
        clients[client] = match clients[client].take() {
            None if history.len() < load.operations => {
                let key = format!("key {}", random.usize(..load.keys));
                let value = if load.distinct {
                    format!("<{}>", history.len())
                } else {
                    random.u8(..3).to_string()
                };
                let command = match load.mix[random.usize(..load.mix.len())] {
                    Put => Command::put(key, value),
                    Append => Command::append(key, value),
                    Delete => Command::delete(key),
                    Swap => {
                        let expected = store.get(&key).cloned().flatten();
                        Command::compare_and_swap(key, expected, value)
                    }
                    Get => Command::get(key),
                };
                let id = history.invoke(now, client as u64, command.clone());
                Some(Stage::Invoked(id, command))
            }
            None => None,
            Some(Stage::Invoked(id, command)) if random.u32(..1_000) < load.unknown => {
                history.unknown(id);
                if random.bool() {
                    late.push(command);
                }
                None
            }
            Some(Stage::Invoked(id, command)) => {
                let reply = command.run(store.entry(command.key().into()).or_default());
                Some(Stage::Applied(id, reply))
            }
            Some(Stage::Applied(id, reply)) => {
                history.complete(now, id, reply);
                None
            }
        };
    }
    history
}

/// The total number of states that the search visits, over all keys.
fn states(history: &History) -> u64 {
    let mut keys: BTreeMap<&str, Vec<&Record>> = BTreeMap::new();
    for record in &history.records {
        keys.entry(record.command.key()).or_default().push(record);
    }
    let states = keys
        .iter()
        .map(|(key, records)| match verdict(records, STATES) {
            Verdict::Linearizable { states } => states,
            verdict => panic!("{key}: {verdict:?}"),
        });
    states.sum()
}

/// Asserts that the search visits at most `states_per_operation` states per operation on average,
/// for three random histories with this load.
fn costs_at_most(load: Load, states_per_operation: u64) {
    for seed in 0..3 {
        let states = states(&history(load, seed));
        let bound = load.operations as u64 * states_per_operation;
        assert!(states <= bound, "seed {seed} took {states} states");
    }
}

#[test]
fn five_thousand_operations_of_twenty_clients_take_few_states() {
    costs_at_most(LOAD, 2);
}

#[test]
fn repeated_values_take_few_states() {
    let distinct = false;
    costs_at_most(Load { distinct, ..LOAD }, 3);
}

#[test]
fn appends_take_few_states() {
    let mix = &[Append, Append, Append, Get];
    costs_at_most(Load { mix, ..LOAD }, 1);
}

#[test]
fn puts_and_gets_on_a_single_key_take_few_states() {
    let (mix, keys, unknown): (&[Kind], _, _) = (&[Put, Get], 1, 20);
    costs_at_most(
        Load {
            mix,
            keys,
            unknown,
            ..LOAD
        },
        1,
    );
}

#[test]
fn mixed_commands_on_a_single_key_take_a_bounded_number_of_states() {
    let (keys, operations) = (1, 1_000);
    costs_at_most(
        Load {
            keys,
            operations,
            ..LOAD
        },
        50,
    );
}

/// One operation in fifty times out, so its outcome is unknown.
#[test]
fn unknown_outcomes_take_few_states() {
    let unknown = 20;
    costs_at_most(Load { unknown, ..LOAD }, 2);
    let mix = &[Append, Append, Append, Get];
    costs_at_most(
        Load {
            unknown,
            mix,
            ..LOAD
        },
        1,
    );
    let distinct = false;
    costs_at_most(
        Load {
            unknown,
            distinct,
            ..LOAD
        },
        10,
    );
}

/// Plants a stale read in the middle of the history, by giving it the value that its key had about
/// a hundred reads earlier.
#[test]
fn one_stale_read_among_thousands_is_found() {
    for seed in 0..3 {
        let mut history = history(LOAD, seed);
        let reads: Vec<usize> = (0..history.len())
            .filter(|&at| history.records[at].is_read())
            .filter(|&at| history.records[at].command.key() == "key 0")
            .collect();
        let value = |at: usize| match &history.records[at].outcome {
            Outcome::Completed(_, Reply::Value(Some(value))) => Some(value.clone()),
            _ => None,
        };
        let late = reads[reads.len() / 2..].iter().copied();
        let late = late.clone().find(|&at| value(at).is_some()).unwrap();
        let old = reads[..reads.len() / 2 - 100].iter().rev();
        let old = old.copied().find_map(value).unwrap();
        let Outcome::Completed(_, reply) = &mut history.records[late].outcome else {
            unreachable!("it is a read that returned");
        };
        *reply = Reply::Value(Some(old));
        let violation = check(&history).unwrap_err();
        assert_eq!(
            (violation.key.as_str(), violation.why),
            ("key 0", Why::NoOrder)
        );
        let marked = violation.picture.lines().find(|line| line.ends_with("<-"));
        assert!(
            marked.is_some_and(|line| line.contains(": \"")),
            "{violation}"
        );
    }
}

#[test]
fn a_search_that_reaches_its_bound_is_a_failure() {
    let history = history(LOAD, 0);
    let violation = check_within(&history, 100).unwrap_err();
    assert_eq!(violation.why, Why::Exhausted { states: 100 });
    assert!(
        violation
            .to_string()
            .starts_with("key \"key 0\": no order was found in 100 states")
    );
    assert_eq!(
        violation,
        check_within(&history, 100).unwrap_err(),
        "and always the same one"
    );
}
