//! Tests the linearizability checker: its reports on examples, its verdicts against a brute-force
//! checker, and its cost.

mod brute_force;
mod cost;

use biglock::Time;
use biglock::kv::{Command, Reply};
use biglock_simulator::linearizable::{History, HistoryOf, check, model};

/// Adds an operation that returns before the next one begins. Its client has the number of the
/// operation.
fn run(history: &mut History, command: Command, reply: Reply) {
    let number = history.len() as u64;
    let id = history.invoke(Time::from_millis(2 * number + 1), number, command);
    history.complete(Time::from_millis(2 * number + 2), id, reply);
}

fn value(text: &'static str) -> Reply {
    Reply::Value(Some(text.into()))
}

#[test]
fn a_report_draws_the_operations_on_the_offending_key() {
    let mut history = History::new();
    run(&mut history, Command::put("k", "a"), Reply::Done);
    run(&mut history, Command::put("j", "fine"), Reply::Done);
    let unknown = history.invoke(Time::from_millis(5), 2, Command::append("k", "b"));
    history.unknown(unknown);
    run(&mut history, Command::get("k"), value("abb"));
    let expected = r#"key "k": no order of the operations explains the reply marked with <-
  client 0   |-|         put "a": done (1ms to 2ms)
  client 2       |----?  append "b": unknown (from 5ms)
  client 3         |-|   get: "abb" (7ms to 8ms)  <-
"#;
    assert_eq!(check(&history).unwrap_err().to_string(), expected);
}

/// The diagram is small, but has the write that a stale read returned, however old that write is.
#[test]
fn a_diagram_omits_most_of_a_long_history() {
    let mut history = History::new();
    let long = "a long value of which the beginning and the end must do";
    run(&mut history, Command::put("k", "old"), Reply::Done);
    for _ in 0..100 {
        run(&mut history, Command::put("k", long), Reply::Done);
        run(&mut history, Command::get("k"), value(long));
    }
    run(&mut history, Command::get("k"), value("old"));
    let diagram = check(&history).unwrap_err().picture;
    assert!(diagram.lines().count() < 12, "{diagram}");
    for part in [
        r#"put "old": done (1ms to 2ms)"#,
        r#"put "a long value.. end must do" (55 bytes): done"#,
        "others are not shown",
    ] {
        assert!(diagram.contains(part), "{diagram}");
    }
}

/// Checks a history in which two clients each take a ticket from a counter, and receive
/// `numbers`. Client 0 comes first in the log. `overlap` makes the two calls concurrent.
fn tickets(overlap: bool, numbers: [u64; 2]) -> Result<(), String> {
    let (mut history, at) = (HistoryOf::new(), Time::ZERO);
    let first = history.invoke(at, 0, 0);
    let early = overlap.then(|| history.invoke(at, 1, 1));
    history.complete(at, first, numbers[0]);
    let second = early.unwrap_or_else(|| history.invoke(at, 1, 1));
    history.complete(at, second, numbers[1]);
    let step = |taken: &mut u64, _: &u64, number: &u64| {
        *taken += 1;
        taken == number
    };
    let show = |_: &u64, number: &u64| format!("ticket {number}");
    model::check(&history, &0, step, |client| *client, show)
}

#[test]
fn with_a_users_model_only_operations_that_overlap_may_change_places() {
    assert_eq!(tickets(false, [1, 2]), Ok(()));
    assert_eq!(tickets(true, [2, 1]), Ok(()));
    let why = tickets(false, [2, 1]).unwrap_err();
    assert!(
        why.contains("no other order of the operations fits"),
        "{why}"
    );
    assert!(why.contains("ticket 2  <-"), "{why}");
    assert!(tickets(true, [1, 1]).is_err());
}
