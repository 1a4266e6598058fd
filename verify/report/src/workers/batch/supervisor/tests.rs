//! Shell scripts stand in for the searches. The parent decides after each line of a script's output
//! whether to cancel it, so no test depends on timing.

use crossbeam_channel::{Receiver, unbounded};

use super::*;
use crate::diagram::{Diagram, Story};
use crate::workers::WorkerMessage;
use crate::workers::batch::Batch;
use crate::workers::batch::tests::{HOLDS, check};

/// Returns a supervisor with these stored counts, and a channel with everything that it prints.
fn supervisor(stored: &str) -> (Supervisor, Receiver<String>) {
    let (sender, printed) = unbounded();
    let supervisor = Supervisor {
        print: Box::new(move |text| sender.send(text.into()).unwrap()),
        ..Supervisor::new(Golden::parse(stored))
    };
    (supervisor, printed)
}

/// A search that reports `count` executions twice, and then passes.
fn reaches(name: &str, count: u64) -> Planned {
    let progress = format!(r#"echo '{{"Progress":{count}}}'"#);
    check(name, count, &format!("{progress}; {progress}; {HOLDS}"))
}

/// A short search that fails with `message`.
fn fails(name: &str, message: &str) -> Planned {
    let result = serde_json::json!(WorkerMessage::Broke {
        executions: 7,
        depth: None,
        goals: Default::default(),
        message: message.into(),
        diagram: Diagram::new(Vec::new(), Story::Threads(Vec::new()), message),
    });
    check(name, 1, &format!("printf '%s\\n' '{result}'"))
}

/// Runs the checks on one worker, and returns the names of those that have a result.
fn finished(supervisor: &Supervisor, checks: &[Planned]) -> Vec<String> {
    let outcomes = Batch::new(true, false).run_with(checks, 1, Some(supervisor));
    Vec::from_iter(outcomes.into_iter().map(|outcome| outcome.row.name))
}

#[test]
fn without_an_unexpected_failure_a_grown_search_is_named_once_and_finishes() {
    let (supervisor, printed) = supervisor("grown 2000");
    let mut lesson = fails("lesson", "two leaders");
    lesson.finds = Some("two leaders");
    let checks = [lesson, reaches("grown", 90_000)];
    assert_eq!(finished(&supervisor, &checks), ["lesson", "grown"]);
    let expected = "grown has grown: 90,000 searched so far, 2,000 expected.";
    assert_eq!(Vec::from_iter(printed.try_iter()), [expected]);
    assert!(supervisor.into_cancelled().is_empty());
}

#[test]
fn a_failure_cancels_only_the_searches_above_their_limit() {
    let (supervisor, _printed) = supervisor("at 2000\nabove 2000\ntiny 1\ntiny-above 1");
    let checks = [
        reaches("at", 8_000),
        reaches("above", 8_001),
        reaches("tiny", 5_000),
        reaches("tiny-above", 5_001),
        reaches("new", 1_000_000),
        fails("broken", "two leaders"),
    ];
    assert_eq!(
        finished(&supervisor, &checks),
        ["at", "tiny", "new", "broken"]
    );
    assert_eq!(supervisor.into_cancelled(), ["above", "tiny-above"]);
}

#[test]
fn a_failure_cancels_a_running_search_that_grew_earlier() {
    let (supervisor, printed) = supervisor("a 1");
    let meanwhile = |_| drop(finished(&supervisor, &[fails("b", "two leaders")]));
    let outcome = supervisor.run(&reaches("a", 9_000), &meanwhile, &|| false);
    assert!(outcome.is_none());
    for start in ["a has grown", "FAILED: b", "a is cancelled"] {
        let text = printed.try_recv().unwrap();
        assert!(text.starts_with(start), "{text}");
    }
}
