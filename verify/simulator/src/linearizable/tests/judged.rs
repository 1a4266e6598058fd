//! Tests the checker on small example histories with a known verdict. The `slow` module tests
//! random histories of a similar size.

use super::*;

fn put(text: &'static str) -> Command {
    Command::put("k", text)
}

fn append(text: &'static str) -> Command {
    Command::append("k", text)
}

fn swap(expected: Option<Bytes>, new: &'static str) -> Command {
    Command::compare_and_swap("k", expected, new)
}

#[test]
fn an_empty_history_is_linearizable() {
    Story::default().is_right();
}

#[test]
fn a_correct_sequential_history_is_linearizable() {
    let mut story = Story::default();
    story.run(Command::get("k"), Reply::Value(None));
    story.run(put("a"), Reply::Done);
    story.run(append("b"), Reply::Done);
    story.get("ab");
    story.run(swap(value("ab"), "c"), Reply::Done);
    story.run(swap(None, "d"), Reply::Mismatch(value("c")));
    story.run(Command::delete("k"), Reply::Done);
    story.run(swap(value("c"), "d"), Reply::Mismatch(None));
    story.run(Command::get("k"), Reply::Value(None));
    story.is_right();
}

#[test]
fn concurrent_writes_may_take_effect_in_either_order() {
    for (first, last) in [("a", "b"), ("b", "a")] {
        let mut story = Story::default();
        let a = story.begin(put("a"));
        let b = story.begin(put("b"));
        let get = story.begin(Command::get("k"));
        story.end(get, Reply::Value(value(first)));
        story.end(a, Reply::Done);
        story.end(b, Reply::Done);
        story.get(last);
        story.is_right();
    }
}

#[test]
fn a_read_during_a_write_sees_before_or_after_but_not_after_and_then_before() {
    let reads = |one: &'static str, two: &'static str| {
        let mut story = Story::default();
        story.run(put("old"), Reply::Done);
        let write = story.begin(put("new"));
        story.get(one);
        story.get(two);
        story.end(write, Reply::Done);
        story
    };
    reads("old", "old").is_right();
    reads("old", "new").is_right();
    reads("new", "new").is_right();
    reads("new", "old").is_wrong();
}

#[test]
fn a_stale_read_is_wrong() {
    let mut story = Story::default();
    story.run(put("a"), Reply::Done);
    story.run(put("b"), Reply::Done);
    story.get("a");
    assert_eq!(
        story.is_wrong(),
        "  client 1   |-|          put \"a\": done (1ms to 2ms)\n\
         \x20 client 3       |-|      put \"b\": done (3ms to 4ms)\n\
         \x20 client 5           |-|  get: \"a\" (5ms to 6ms)  <-\n"
    );
}

#[test]
fn a_compare_and_swap_that_succeeded_twice_is_wrong() {
    let swaps = |second: Reply| {
        let mut story = Story::default();
        story.run(put("old"), Reply::Done);
        let one = story.begin(swap(value("old"), "one"));
        let two = story.begin(swap(value("old"), "two"));
        story.end(one, Reply::Done);
        story.end(two, second);
        story
    };
    swaps(Reply::Mismatch(value("one"))).is_right();
    let diagram = swaps(Reply::Done).is_wrong();
    assert!(diagram.contains("cas \"old\" to \"two\": done (4ms to 6ms)  <-"));
}

#[test]
fn a_reply_of_the_wrong_kind_is_rejected() {
    for reply in [Reply::Malformed, Reply::Value(None), Reply::Mismatch(None)] {
        let mut story = Story::default();
        story.run(put("a"), reply);
        story.is_wrong();
    }
}

/// A write without a reply may take effect much later, whether or not the history records that its
/// client gave up.
#[test]
fn an_unknown_write_may_take_effect_late() {
    for gives_up in [true, false] {
        let mut story = Story::default();
        story.run(put("a"), Reply::Done);
        let unknown = story.begin(append("b"));
        if gives_up {
            story.history.unknown(unknown);
        }
        for _ in 0..100 {
            story.get("a");
        }
        story.run(append("c"), Reply::Done);
        story.get("ac");
        story.get("acb");
        story.is_right();
    }
}

#[test]
fn an_unknown_write_may_not_take_effect_twice() {
    let mut story = Story::default();
    story.run(put("a"), Reply::Done);
    let unknown = story.begin(append("b"));
    story.history.unknown(unknown);
    story.get("abb");
    let diagram = story.is_wrong();
    assert!(diagram.contains("|----?  append \"b\": unknown (from 3ms)"));

    let mut story = Story::default();
    let unknown = story.begin(put("b"));
    story.history.unknown(unknown);
    story.get("b");
    story.run(put("c"), Reply::Done);
    story.get("c");
    story.get("b");
    story.is_wrong();
}

#[test]
fn identical_unknown_writes_may_each_take_effect_once() {
    let times = |reads: &'static str| {
        let mut story = Story::default();
        for _ in 0..2 {
            let unknown = story.begin(append("x"));
            story.history.unknown(unknown);
        }
        story.get(reads);
        story
    };
    times("x").is_right();
    times("xx").is_right();
    times("xxx").is_wrong();
}

#[test]
fn an_unknown_swap_may_have_swapped() {
    let mut story = Story::default();
    story.run(put("a"), Reply::Done);
    let unknown = story.begin(swap(value("a"), "b"));
    story.history.unknown(unknown);
    story.get("a");
    story.get("b");
    story.is_right();
    story.get("a");
    story.is_wrong();
}

/// The read is explained only if three writes with unknown outcomes all took effect in sequence,
/// although no client read the intermediate values.
#[test]
fn unknown_writes_may_build_on_each_other() {
    let mut story = Story::default();
    for command in [swap(value("ab"), "c"), append("b"), put("a")] {
        let unknown = story.begin(command);
        story.history.unknown(unknown);
    }
    story.get("c");
    story.is_right();
}

#[test]
fn a_lost_write_that_takes_effect_after_all_is_wrong() {
    let mut story = Story::default();
    let lost = story.begin(put("a"));
    story.history.lost(lost);
    story.run(Command::get("k"), Reply::Value(None));
    story.is_right();
    story.get("a");
    story.is_wrong();
}

#[test]
fn a_violation_shows_only_the_offending_key() {
    let mut story = Story::default();
    for key in ["a", "j", "l"] {
        story.run(Command::put(key, "fine"), Reply::Done);
        story.run(Command::get(key), Reply::Value(value("fine")));
    }
    story.get("from nowhere");
    let violation = check(&story.history).unwrap_err();
    assert_eq!(
        violation.to_string(),
        "key \"k\": no order of the operations explains the reply marked with <-\n  \
         client 13  |-|  get: \"from nowhere\" (13ms to 14ms)  <-\n"
    );
}

/// For a history of a hundred writes and a thousand reads, the diagram has fewer than a dozen rows.
#[test]
fn the_diagram_is_small() {
    let mut story = Story::default();
    let long = "a long value of which the beginning and the end must do";
    for round in 0..100 {
        story.run(put(long), Reply::Done);
        for _ in 0..10 {
            story.get(long);
        }
        if round == 50 {
            story.get("from nowhere");
        }
    }
    let diagram = story.is_wrong();
    assert!(diagram.lines().count() < 12, "{diagram}");
    assert!(diagram.contains("get: \"from nowhere\""), "{diagram}");
    assert!(diagram.contains("put \"a long value.. end must do\" (55 bytes): done"));
    assert!(
        diagram.ends_with("  43 others are not shown\n"),
        "{diagram}"
    );
}

/// The diagram includes the write whose value a stale read returned, however old that write is.
#[test]
fn the_diagram_has_the_write_that_was_seen() {
    let mut story = Story::default();
    story.run(put("old"), Reply::Done);
    for _ in 0..100 {
        story.run(put("new"), Reply::Done);
    }
    story.get("old");
    let diagram = story.is_wrong();
    assert!(
        diagram.contains("put \"old\": done (1ms to 2ms)"),
        "{diagram}"
    );
}

#[test]
#[should_panic(expected = "operation 0 ended twice")]
fn an_operation_ends_once() {
    let mut story = Story::default();
    let id = story.begin(put("a"));
    story.end(id, Reply::Done);
    story.history.unknown(id);
}
