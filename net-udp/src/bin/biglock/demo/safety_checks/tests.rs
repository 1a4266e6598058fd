use super::*;

const FIRST: u32 = 1;
const SECOND: u32 = 2;

fn incarnation(node: u64, number: u32) -> Incarnation {
    Incarnation { node, number }
}

fn loaded(node: u64, term: u64, voted_for: Option<u64>) -> NodeEvent {
    NodeEvent::Loaded {
        node,
        term,
        voted_for,
    }
}

fn durable(node: u64, term: u64, voted_for: Option<u64>) -> NodeEvent {
    NodeEvent::Durable {
        node,
        term,
        voted_for,
    }
}

fn leader(node: u64, change: u64, term: u64, leader: Option<u64>) -> NodeEvent {
    NodeEvent::Leadership {
        node,
        change,
        term,
        leader,
    }
}

/// Checks events, given with the incarnation's number. All but the last must pass. Returns the
/// result of the last.
fn last(lines: &[(u32, NodeEvent)]) -> Result<(), SafetyViolation> {
    let mut checks = SafetyChecks::default();
    let (end, before) = lines.split_last().expect("at least one line");
    let check = |checks: &mut SafetyChecks, (number, line): &(u32, NodeEvent)| {
        let (NodeEvent::Loaded { node, .. }
        | NodeEvent::Started { node, .. }
        | NodeEvent::Durable { node, .. }
        | NodeEvent::Leadership { node, .. }
        | NodeEvent::Dropped { node, .. }
        | NodeEvent::Stopped { node, .. }) = *line;
        checks.check(incarnation(node, *number), line)
    };
    for line in before {
        check(&mut checks, line).expect("the lines before the last hold");
    }
    check(&mut checks, end)
}

fn violation(words: &str, lines: &[(u32, NodeEvent)]) {
    let broken = last(lines)
        .expect_err("the last line breaks a rule")
        .to_string();
    assert!(broken.contains(words), "{broken}");
}

/// Three nodes elect node 1, which crashes. Node 2 leads term 2, and node 1 restarts.
fn history() -> Vec<(u32, NodeEvent)> {
    vec![
        (FIRST, loaded(1, 0, None)),
        (FIRST, loaded(2, 0, None)),
        (FIRST, loaded(3, 0, None)),
        (FIRST, leader(1, 1, 1, None)),
        (FIRST, durable(1, 1, Some(1))),
        (FIRST, durable(2, 1, Some(1))),
        (FIRST, leader(1, 2, 1, Some(1))),
        (FIRST, leader(2, 1, 1, Some(1))),
        (FIRST, leader(3, 1, 1, Some(1))),
        (FIRST, durable(3, 1, None)),
        (FIRST, leader(2, 2, 1, None)),
        (FIRST, durable(2, 2, Some(2))),
        (FIRST, durable(3, 2, Some(2))),
        (FIRST, leader(2, 4, 2, Some(2))),
        (FIRST, leader(2, 3, 2, None)),
        (FIRST, leader(3, 2, 2, Some(2))),
        (SECOND, loaded(1, 1, Some(1))),
        (SECOND, leader(1, 1, 2, Some(2))),
        (SECOND, durable(1, 2, None)),
    ]
}

#[test]
fn a_correct_history_passes_even_if_events_arrive_out_of_order() {
    let mut checks = SafetyChecks::default();
    for (number, line) in history() {
        let (NodeEvent::Loaded { node, .. }
        | NodeEvent::Durable { node, .. }
        | NodeEvent::Leadership { node, .. }) = line
        else {
            unreachable!("no others are in it")
        };
        checks
            .check(incarnation(node, number), &line)
            .expect("nothing is broken");
    }
    checks
        .check_elected(1, 1, 2)
        .expect("nodes 1 and 2 voted for 1");
    checks
        .check_elected(2, 2, 2)
        .expect("nodes 2 and 3 voted for 2");
    let expected = Checked {
        lines: 19,
        processes: 4,
        leaders: 2,
        elected: 2,
    };
    assert_eq!(checks.checked(), expected);
}

#[test]
fn two_leaders_of_one_term_are_found() {
    violation(
        "term 1 has two leaders: node 1 according to node 2, node 3 according to node 3",
        &[
            (FIRST, leader(2, 1, 1, Some(1))),
            (FIRST, durable(3, 1, Some(3))),
            (FIRST, leader(3, 1, 1, Some(3))),
        ],
    );
}

#[test]
fn a_leader_needs_its_own_durable_vote() {
    violation(
        "without a durable vote of its own",
        &[
            (FIRST, loaded(1, 0, None)),
            (FIRST, durable(2, 1, Some(1))),
            (FIRST, leader(1, 1, 1, Some(1))),
        ],
    );
}

#[test]
fn a_leader_needs_a_majority_of_durable_votes() {
    let mut checks = SafetyChecks::default();
    for node in [1, 2] {
        checks
            .check(incarnation(node, FIRST), &durable(node, 1, Some(1)))
            .expect("a vote");
    }
    checks
        .check(incarnation(3, FIRST), &durable(3, 1, Some(3)))
        .expect("another vote");
    assert_eq!(checks.check_elected(1, 1, 2), Ok(()));
    let broken = checks
        .check_elected(1, 1, 3)
        .expect_err("two are not three");
    assert!(
        broken
            .to_string()
            .contains("with 2 durable votes, but a majority is 3"),
        "{broken}"
    );
}

#[test]
fn a_stored_term_never_decreases_in_a_crash() {
    violation(
        "loaded term 4, although it had stored term 5 before",
        &[
            (FIRST, durable(1, 5, Some(2))),
            (SECOND, loaded(1, 4, Some(2))),
        ],
    );
}

#[test]
fn a_stored_vote_is_never_changed_or_lost() {
    for other in [None, Some(3)] {
        violation(
            "although it had stored Some(2) before",
            &[
                (FIRST, durable(1, 5, Some(2))),
                (SECOND, loaded(1, 5, other)),
            ],
        );
    }
    // A write may be durable although its event is missing: the process crashed in between.
    assert_eq!(
        last(&[
            (FIRST, durable(1, 5, None)),
            (SECOND, loaded(1, 6, Some(3)))
        ]),
        Ok(())
    );
}

#[test]
fn the_term_never_drops_below_the_loaded_one() {
    violation(
        "is in term 3, but its storage had term 4",
        &[
            (SECOND, loaded(1, 4, None)),
            (SECOND, leader(1, 1, 3, None)),
        ],
    );
}

#[test]
fn the_term_never_decreases_in_the_order_of_the_change_numbers() {
    violation(
        "went back from term 3 to term 2",
        &[
            (FIRST, leader(1, 1, 3, None)),
            (FIRST, leader(1, 2, 2, None)),
        ],
    );
    // The same events in reverse order.
    violation(
        "went back from term 3 to term 2",
        &[
            (FIRST, leader(1, 2, 2, None)),
            (FIRST, leader(1, 1, 3, None)),
        ],
    );
}
