//! Tests the cases that the stored diagrams of the planted bugs do not have.

use std::fs;

use super::{Act, DEADLOCK, Diagram, FIRST_MONITOR, Row, Story, sentences};
use crate::tests::{assert_stored, root};

fn did(lane: usize, act: Act) -> Row {
    Row::Did(lane, act)
}

/// Returns the rows of one critical section on node 1, which makes `change` unless that is empty.
fn section(lane: usize, name: &str, change: &str) -> Vec<Row> {
    let changes = (!change.is_empty()).then(|| did(lane, Act::Changes(change.into())));
    let mut rows = vec![
        did(lane, Act::Wants(1, name.into())),
        did(lane, Act::Enters(1, name.into())),
    ];
    rows.extend(changes);
    rows.push(did(lane, Act::Leaves(false)));
    rows
}

fn diagram(rows: Vec<Row>, broken: &str) -> Diagram {
    let lanes = vec!["one".into(), "other".into()];
    Diagram::new(lanes, Story::Threads(rows), broken)
}

#[test]
fn the_text_of_diagrams_is_as_stored() {
    let count = || section(0, "count", "1");
    let poll = [
        section(0, "look", ""),
        vec![did(0, Act::Notes("sleeps".into()))],
    ]
    .concat();
    let sleeps = |lane| {
        vec![
            did(lane, Act::Enters(1, "count".into())),
            did(lane, Act::Sleeps("votes".into())),
        ]
    };
    let holds = |lane, lock| did(lane, Act::Enters(lock, "call".into()));
    let wants = |lane, lock| did(lane, Act::Wants(lock, "call".into()));
    let diagrams = [
        diagram(
            [&poll[..], &poll, &section(1, "look", ""), &poll].concat(),
            "x",
        ),
        diagram(
            count(),
            "node 3 leads term 2, which node 1 leads: at most one leader in a term",
        ),
        diagram(
            count(),
            "assertion `left == right` failed\n  left: 1\n right: 2 (a.rs:7)",
        ),
        diagram([sleeps(0), sleeps(1)].concat(), DEADLOCK),
        diagram(
            vec![holds(0, 1), holds(1, 2), wants(0, 2), wants(1, 1)],
            DEADLOCK,
        ),
        diagram(vec![holds(0, 1), wants(0, 1)], DEADLOCK),
        diagram(count(), "").reaching("a leader"),
    ];
    let text = diagrams.map(|diagram| diagram.screen_text_without_repeat());
    assert_stored(
        &root().join("verify/report/data/diagrams.txt"),
        &text.join("\n"),
    );
}

#[test]
fn a_quote_may_come_from_the_diagram() {
    let mut drawn = diagram(vec![did(0, Act::Wants(FIRST_MONITOR, "count".into()))], "x");
    drawn.locks.insert(FIRST_MONITOR, "server 1".into());
    assert!(drawn.says("? wants server 1: count"));
    assert!(
        !drawn.says("time runs downwards"),
        "the explanation does not count"
    );
}

/// Detects stale entries in `SENTENCES`, whose failure message no longer occurs in the source.
#[test]
fn every_sentence_is_for_a_message_of_the_source() {
    let mut source = String::new();
    for dir in [
        "core",
        "verify/explorer",
        "verify/models",
        "verify/simulator",
        "verify/spec",
        "verify/src",
    ] {
        for path in biglock_scanner::files(&root().join(dir), &["rs"]).unwrap() {
            // Join string literals that a backslash continues over several lines.
            let text = fs::read_to_string(path).unwrap().replace("\r\n", "\n");
            source.extend(text.split("\\\n").map(str::trim_start));
        }
    }
    for (message, _) in sentences::SENTENCES {
        let longest = message.split("{}").max_by_key(|part| part.len()).unwrap();
        // The "Model exceeded" message comes from loom, so it is not in our source.
        let is_known = source.contains(longest) || longest.starts_with("Model exceeded");
        assert!(is_known, "no message has {longest:?}");
    }
}

const LOST: &str = "lost wake-up: one still waits for mail when its predicate is true (thread \
                    other, which held the lock to post) (monitor.rs:7)";

/// The first thread sleeps, and the second then takes the lock.
fn posts_to_a_sleeper() -> Vec<Row> {
    vec![
        did(0, Act::Enters(1, "fetch".into())),
        did(0, Act::Sleeps("mail".into())),
        did(1, Act::Enters(1, "post".into())),
    ]
}

#[test]
fn a_picture_blames_no_thread_that_the_steps_do_not_show() {
    for (at, row) in [
        (2, Row::LeftOut(9)),
        (2, did(0, Act::Wakes(1, "fetch".into()))),
        (3, did(1, Act::Leaves(false))),
        (3, did(1, Act::Wakes(1, "post".into()))),
    ] {
        let mut rows = posts_to_a_sleeper();
        rows.insert(at, row);
        let svg = diagram(rows, LOST).svg_file("x");
        assert!(
            !svg.contains("MISSING") && svg.contains("monitor.rs"),
            "{svg}"
        );
    }
}
