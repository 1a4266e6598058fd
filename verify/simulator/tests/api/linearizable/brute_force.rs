//! Compares the search with a checker that simply tries every order, on small histories.

use biglock::Time;
use biglock::kv::{Command, Reply};
use biglock_simulator::linearizable::{History, OperationId, check};
use bytes::Bytes;

#[derive(Clone, Debug)]
struct Operation {
    command: Command,
    /// The step at which the operation was invoked.
    invoked: usize,
    /// The step and the content of the reply, unless the outcome is unknown.
    returned: Option<(usize, Reply)>,
}

/// Whether any order of these operations explains their replies. Tries all orders.
fn has_order(operations: &[Operation], value: &Option<Bytes>) -> bool {
    let replies = operations.iter().flat_map(|it| &it.returned);
    let Some(deadline) = replies.map(|(step, _)| *step).min() else {
        return true;
    };
    (0..operations.len()).any(|at| {
        let (mut rest, mut value) = (operations.to_vec(), value.clone());
        let first = rest.remove(at);
        let answer = first.command.run(&mut value);
        let fits = first.returned.is_none_or(|(_, reply)| reply == answer);
        first.invoked < deadline && fits && has_order(&rest, &value)
    })
}

/// Generates a random history of up to seven operations on one key, at most four of them
/// concurrent. It uses only a few distinct values, and most replies are correct. Also returns the
/// operations that may have taken effect.
fn any_history(random: &mut fastrand::Rng) -> (History, Vec<Operation>) {
    const VALUES: [&str; 5] = ["", "a", "b", "ab", "aa"];
    let text = |random: &mut fastrand::Rng| VALUES[random.usize(..VALUES.len())];
    let maybe = |random: &mut fastrand::Rng| VALUES.get(random.usize(..=VALUES.len()));
    let any = |random: &mut fastrand::Rng| maybe(random).map(|&text| Bytes::from(text));
    let (mut history, mut operations) = (History::new(), Vec::new());
    let mut running: Vec<(OperationId, Command, usize, Reply)> = Vec::new();
    // The correct replies come from this store, which runs each command as soon as it is invoked.
    let mut store = None;
    let count = random.usize(2..=7);
    for step in 0..2 * count {
        let begins = running.is_empty() || (running.len() < 4 && random.u8(..3) > 0);
        if history.len() < count && begins {
            let command = match random.u8(..8) {
                0 | 1 => Command::put("k", text(random)),
                2 => Command::append("k", text(random)),
                3 => Command::delete("k"),
                4 => Command::compare_and_swap("k", any(random), text(random)),
                _ => Command::get("k"),
            };
            let reply = match (command.run(&mut store), random.u8(..20)) {
                (_, 0 | 1) => Reply::Value(any(random)),
                (_, 2) => Reply::Mismatch(any(random)),
                (_, 3) => Reply::Done,
                (correct, _) => correct,
            };
            let id = history.invoke(Time::ZERO, 0, command.clone());
            running.push((id, command, step, reply));
            continue;
        }
        let (id, command, invoked, reply) = running.swap_remove(random.usize(..running.len()));
        let returned = (random.u8(..4) > 0).then_some((step, reply));
        match &returned {
            Some((_, reply)) => history.complete(Time::ZERO, id, reply.clone()),
            None if random.u8(..4) == 0 => {
                history.lost(id);
                continue;
            }
            // An operation that is still running also has an unknown outcome.
            None if random.bool() => {}
            None => history.unknown(id),
        }
        operations.push(Operation {
            command,
            invoked,
            returned,
        });
    }
    (history, operations)
}

#[test]
fn the_search_agrees_with_brute_force() {
    let (mut random, mut right) = (fastrand::Rng::with_seed(1), 0);
    for _ in 0..20_000 {
        let (history, operations) = any_history(&mut random);
        let is_right = check(&history).is_ok();
        assert_eq!(is_right, has_order(&operations, &None), "{history:#?}");
        right += u32::from(is_right);
    }
    assert!((2_000..18_000).contains(&right), "{right} are right");
}
