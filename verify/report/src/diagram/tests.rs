//! Tests the wording of a diagram: collapsed steps, the legend, and the closing sentence.

use std::fs;
use std::path::Path;

use super::{Act, Cause, DEADLOCK, Diagram, FIRST_MONITOR, Hop, Journey, Row, Story, sentences};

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

/// Returns the lines of the text diagram between its header and its legend.
fn steps(diagram: &Diagram) -> Vec<String> {
    let text = diagram.text();
    let lines = text.lines().skip(2).take_while(|line| !line.is_empty());
    lines.map(String::from).collect()
}

#[test]
fn steps_that_a_thread_repeats_are_folded() {
    let look = || section(0, "look", "");
    assert_eq!(
        steps(&diagram([look(), look(), look()].concat(), "x")),
        ["- 3 times: node 1: look"]
    );
    let turn = || [look(), vec![did(0, Act::Notes("sleeps".into()))]].concat();
    let drawn = diagram(
        [turn(), turn(), section(1, "look", ""), turn()].concat(),
        "x",
    );
    let expected = [
        "- 2 times: node 1: look; sleeps",
        "                                   - node 1: look",
        "- node 1: look",
        "* sleeps",
    ];
    assert_eq!(steps(&drawn), expected);
    let svg = diagram([turn(), turn(), turn()].concat(), "x").svg_file("x");
    assert!(svg.contains(">and the last 2 steps 2 more times<"), "{svg}");
    // Critical sections that make different changes are not collapsed.
    let counts = ["1", "2", "3"].map(|change| section(0, "count", change));
    assert_eq!(steps(&diagram(counts.concat(), "x")).len(), 9);
}

#[test]
fn only_the_signs_of_the_diagram_are_explained() {
    let signs = |rows: Vec<Row>| diagram(rows, "x").text();
    let changes = signs(section(0, "count", "1"));
    assert!(
        changes.contains("| a change") && !changes.contains("zz"),
        "{changes}"
    );
    let waits = signs(vec![
        did(0, Act::Enters(1, "count".into())),
        did(0, Act::Sleeps("votes".into())),
    ]);
    assert!(
        waits.contains("zz releases the lock") && !waits.contains("| a change"),
        "{waits}"
    );
    let nothing = Diagram::new(Vec::new(), Story::Threads(Vec::new()), "x").text();
    assert!(!nothing.contains("time runs"), "{nothing}");
    let boxes = diagram(section(0, "count", "1"), "x").svg_file("x");
    assert!(boxes.contains("A box is a critical section") && !boxes.contains("dotted line"));
}

#[test]
fn the_last_line_is_a_plain_sentence_below_the_exact_message() {
    let ends = |rows: Vec<Row>, broken: &str| {
        let text = diagram(rows, broken).text();
        let (_, end) = text.rsplit_once("\n\n").unwrap();
        end.lines()
            .map(|line| line.trim().into())
            .collect::<Vec<String>>()
    };
    let count = || section(0, "count", "1");
    assert_eq!(ends(count(), "money is missing"), ["X  money is missing"]);
    let exact = "node 3 leads term 2, which node 1 leads: at most one leader in a term (a.rs:7)";
    assert_eq!(
        ends(count(), exact),
        [exact, "X  nodes 1 and 3 both lead term 2"]
    );
    let leaders =
        "assertion `left == right` failed: two leaders of term 2\n  left: 2\n right: 1 (a.rs:7)";
    let last = ends(count(), leaders).pop().unwrap();
    assert_eq!(last, "X  servers 1 and 2 both lead term 2");
    let compared =
        "assertion `left == right` failed: no page is fetched twice\n  left: 1\n right: 2 (a.rs:7)";
    assert_eq!(
        ends(count(), compared),
        [
            "assertion `left == right` failed: no page is fetched twice",
            "left: 1",
            "right: 2 (a.rs:7)",
            "X  no page is fetched twice",
        ]
    );
    let unnamed = "assertion `left == right` failed\n  left: 1\n right: 2 (a.rs:7)";
    let last = ends(count(), unnamed).pop().unwrap();
    assert_eq!(last, "X  two values must be equal: 1 and 2");
}

#[test]
fn the_sentence_of_a_deadlock_names_who_waits_for_what() {
    let ends = |rows: Vec<Row>| {
        let text = diagram(rows, DEADLOCK).text();
        assert!(text.contains(&format!("     {DEADLOCK}\n")), "{text}");
        text.lines().last().unwrap().to_string()
    };
    let sleeps = |lane| {
        let count = did(lane, Act::Enters(1, "count".into()));
        [count, did(lane, Act::Sleeps("votes".into()))]
    };
    assert_eq!(
        ends(sleeps(0).into()),
        "  X  one waits for votes, and no thread is left that could wake it"
    );
    assert_eq!(
        ends([sleeps(0), sleeps(1)].concat()),
        "  X  one and other wait for votes, and no thread is left that could wake them"
    );
    let holds = |lane, lock| did(lane, Act::Enters(lock, "call".into()));
    let wants = |lane, lock| did(lane, Act::Wants(lock, "call".into()));
    assert_eq!(
        ends(vec![holds(0, 1), holds(1, 2), wants(0, 2), wants(1, 1)]),
        "  X  deadlock: one waits for the lock of node 2, which other holds, \
         and other waits for the lock of node 1, which one holds"
    );
    assert_eq!(
        ends(vec![holds(0, 1), wants(0, 1)]),
        "  X  deadlock: one waits for the lock of node 1, which it holds itself"
    );
}

#[test]
fn an_execution_that_reaches_a_goal_ends_without_a_failure() {
    let good = diagram(section(0, "count", "1"), "").reaching("a leader");
    assert!(
        good.text().ends_with("\n  = reached: a leader\n"),
        "{}",
        good.text()
    );
    let svg = good.svg_file("x");
    assert!(svg.contains(">Reached: a leader<"));
    assert!(!svg.contains("cross bad") && !svg.contains("box n1 open bad"));
    let waits = vec![
        did(1, Act::Enters(1, "count".into())),
        did(1, Act::Sleeps("votes".into())),
    ];
    let waits = diagram(waits, "").reaching("votes").text();
    assert!(
        waits.ends_with("= reached: other waits for votes\n"),
        "{waits}"
    );
    let hop = Hop {
        lane: 0,
        cause: Cause::Happens("its election timeout passes".into()),
        changes: Vec::new(),
        sends: Vec::new(),
    };
    let journey = Journey {
        hops: vec![hop],
        ..Journey::default()
    };
    let nodes = Diagram::new(vec!["node 1".into()], Story::Nodes(journey), "");
    let svg = nodes.reaching("a leader").svg_file("x");
    assert!(!svg.contains("cross bad") && !svg.contains("box bad"));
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

/// The last line of each planted bug's diagram must make sense to someone who knows only the Raft
/// paper, so it must not contain Rust syntax or source paths.
#[test]
fn closing_sentences_contain_no_rust_syntax() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let files = crate::dir::list(&root.join("verify/bugs/drawings"), &["json"]).unwrap();
    let mut read = 0;
    for path in files {
        let drawing: Diagram = serde_json::from_str(&fs::read_to_string(&path).unwrap()).unwrap();
        let text = drawing.text();
        let last = text.lines().last().unwrap();
        for technical in [
            "::",
            "(core/",
            "(verify/",
            "Term(",
            "NodeId(",
            "{",
            "assertion",
            "invariant",
        ] {
            assert!(!last.contains(technical), "{}: {last}", path.display());
        }
        read += 1;
    }
    assert!(read >= 15, "{read} drawings");
}

/// Detects stale entries in `SENTENCES`, whose failure message no longer occurs in the source.
#[test]
fn every_sentence_is_for_a_message_of_the_source() {
    fn add(path: &Path, all: &mut String) {
        if path.is_dir() {
            for path in crate::dir::list(path, &["rs"]).unwrap() {
                add(&path, all);
            }
        } else {
            let source = fs::read_to_string(path).unwrap().replace("\r\n", "\n");
            // Join string literals that a backslash continues over several lines.
            let mut lines = source.split("\\\n");
            all.push_str(lines.next().unwrap_or_default());
            lines.for_each(|line| all.push_str(line.trim_start()));
        }
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut source = String::new();
    add(&root.join("core"), &mut source);
    for package in ["", "explorer", "models", "simulator", "spec"] {
        add(&root.join("verify").join(package).join("src"), &mut source);
    }
    for (message, _) in sentences::SENTENCES {
        let longest = message.split("{}").max_by_key(|part| part.len()).unwrap();
        // The "Model exceeded" message comes from loom, so it is not in our source.
        let is_known = source.contains(longest) || longest.starts_with("Model exceeded");
        assert!(is_known, "no message has {longest:?}");
    }
}

#[test]
fn a_sentence_that_repeats_the_message_can_be_omitted() {
    let broken = "the sum is wrong (src/a.rs:7)";
    let diagram = Diagram::new(vec!["ann".into()], Story::Threads(Vec::new()), broken);
    assert_eq!(diagram.screen_text().matches("the sum").count(), 2);
    let text = diagram.screen_text_without_repeat();
    assert!(text.ends_with(&format!("\n\n  X  {broken}\n")), "{text}");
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
fn a_picture_shows_which_broadcast_is_missing() {
    let drawn = diagram(posts_to_a_sleeper(), LOST);
    let svg = drawn.svg_file("x");
    for part in [
        ">MISSING: a broadcast to one<",
        ">still waits for mail<",
        "\"arrow missing\"",
        "but other releases",
    ] {
        assert!(svg.contains(part), "{part}: {svg}");
    }
    assert_eq!(svg.matches(">lost wake-up").count(), 1, "{svg}");
    assert!(!svg.contains("monitor.rs") && drawn.text().contains(LOST));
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

#[test]
fn a_picture_states_its_failure_once_and_keeps_the_place() {
    let svg = diagram(section(0, "count", "1"), "the sum is wrong (a.rs:7)").svg_file("x");
    assert_eq!(svg.matches(">the sum is wrong").count(), 1, "{svg}");
    assert!(svg.contains(">(a.rs:7)<"), "{svg}");
}

#[test]
fn a_picture_explains_arrows_only_if_it_has_some() {
    let legend = |rows| super::signs::of_boxes(&diagram(rows, "x"));
    let mut rows = posts_to_a_sleeper();
    rows.extend([did(1, Act::Rouses(0)), did(1, Act::Leaves(true))]);
    let asleep = legend(rows.clone());
    assert!(
        asleep.contains("zz") && !asleep.contains("arrow"),
        "{asleep}"
    );
    rows.push(did(0, Act::Wakes(1, "fetch".into())));
    assert!(legend(rows).contains("arrow"));
}
