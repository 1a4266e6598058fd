//! Tests the checker on large histories, with thousands of operations from twenty clients. The
//! search must visit few states, and must still find a single wrong reply.

use std::collections::BTreeMap;

use biglock::Time;
use biglock::kv::{Command, Reply};
use biglock_simulator::linearizable::{History, OperationId, Why, check, check_within};
use bytes::Bytes;

/// The behaviour of the clients.
#[derive(Clone, Copy)]
struct Load {
    operations: usize,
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
fn history(load: Load) -> History {
    let mut random = fastrand::Rng::with_seed(1);
    let mut history = History::new();
    let mut store: BTreeMap<String, Option<Bytes>> = BTreeMap::new();
    let mut clients: Vec<Option<Stage>> = (0..20).map(|_| None).collect();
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

#[test]
fn thousands_of_operations_take_few_states() {
    const APPENDS: &[Kind] = &[Append, Append, Append, Get];
    for (operations, keys, unknown, distinct, mix, states_per_key) in [
        (5_000, 4, 0, true, ALL, 3_000),
        (5_000, 4, 20, true, ALL, 4_000),
        (5_000, 4, 20, false, ALL, 20_000),
        (5_000, 4, 20, true, APPENDS, 1_500),
        (5_000, 1, 20, true, &[Put, Get], 5_000),
        (1_000, 1, 0, true, ALL, 50_000),
    ] {
        let history = history(Load {
            operations,
            keys,
            unknown,
            distinct,
            mix,
        });
        assert_eq!(check_within(&history, states_per_key), Ok(()));
    }
}

#[test]
fn one_stale_read_after_thousands_of_operations_is_found() {
    let mut history = history(LOAD);
    for value in ["old", "new"] {
        super::run(&mut history, Command::put("key 0", value), Reply::Done);
    }
    super::run(&mut history, Command::get("key 0"), super::value("old"));
    assert_eq!(check(&history).unwrap_err().why, Why::NoOrder);
    // A search that reaches its bound is a failure too.
    let violation = check_within(&history, 100).unwrap_err();
    assert_eq!(violation.why, Why::Exhausted { states: 100 });
}
