//! Draws the steps that lead to a state as a space-time diagram, with one column per node.

use biglock::raft::{Payload, Role};
use biglock_verify_report::diagram::{Cause, Diagram, Hop, Journey, Sent, Story};

use super::canonical_name::{FIRST_NODE, is_node};
use super::event::{Action, Event};
use super::interner::Cache;
use super::machine::Machine;

/// Draws a counterexample: the path from the initial state to a property violation.
///
/// `quiet` is `Some(n)` if the violation was found while checking that the cluster can recover.
/// That check begins after step `n` of `path`: it drops all messages in transit, and injects no
/// more faults.
pub fn diagram(
    cache: &mut Cache<'_>,
    path: &[Action],
    quiet: Option<usize>,
    broken: &str,
) -> Diagram {
    let mut nodes = cache.beginning().nodes;
    let many = cache.interner.order.nodes;
    let mut journey = Journey {
        quiet,
        ..Journey::default()
    };
    for (lane, &node) in nodes[..many].iter().enumerate() {
        let machine = &cache.node(node).value.machine;
        if machine.disk.log.last().index > 0 {
            let text = format!("term {}, log {}", machine.raft.term().0, log(machine));
            journey.begins.push((lane, text));
        }
    }
    // Every message sent so far, as (message ID, index of the sending step, index within that
    // step's output). Used to draw an arrow from a send to its delivery. If a message was sent
    // several times, the arrow starts at the latest send.
    let mut wire: Vec<(u32, usize, usize)> = Vec::new();
    for (step, action) in path.iter().enumerate() {
        let lane = usize::from(action.node);
        let cause = match action.event {
            Event::Receive(number, late) => {
                let sent = wire.iter().rev().find(|(known, _, _)| *known == number);
                if let Some(&(_, by, nth)) = sent {
                    journey.hops[by].sends[nth].arrives.push(step);
                }
                let message = &cache.message(number).value.message;
                let text = without_receiver(&message.to_string(), message.to);
                let from = (message.from.0 - FIRST_NODE) as usize;
                Cause::Arrives { from, text, late }
            }
            event => Cause::Happens(
                match event.background(&cache.node(nodes[lane]).value.machine) {
                    Some(background) => background.text().into(),
                    None => rename(&cache.input(event).to_string()),
                },
            ),
        };
        let outcome = if quiet.is_some_and(|quiet| step >= quiet) {
            cache.recovery_step(nodes[lane], action.event)
        } else {
            cache.step(nodes[lane], action.event)
        };
        let outcome = cache.outcome(outcome);
        let (next, numbers) = (outcome.next, outcome.sent.clone());
        cache.refresh();
        let mut sends = Vec::new();
        for (nth, number) in numbers.into_iter().enumerate() {
            wire.push((number, step, nth));
            let message = &cache.message(number).value.message;
            sends.push(Sent {
                to: (message.to.0 - FIRST_NODE) as usize,
                text: without_receiver(&message.to_string(), message.to),
                arrives: Vec::new(),
            });
        }
        let (old, new) = (cache.node(nodes[lane]), cache.node(next));
        let changes = changes(&old.value.machine, &new.value.machine);
        journey.hops.push(Hop {
            lane,
            cause,
            changes: changes.iter().map(|change| rename(change)).collect(),
            sends,
        });
        nodes[lane] = next;
    }
    Diagram::new(
        (1..=many).map(|nth| format!("node {nth}")).collect(),
        Story::Nodes(journey),
        rename(broken),
    )
}

/// Removes the receiver from a message's text, because the diagram's arrow already shows it.
fn without_receiver(text: &str, to: biglock::NodeId) -> String {
    rename(&text.replacen(&format!(" to {to}"), "", 1))
}

/// The text that precedes the number in the `Display` and `Debug` output of a `NodeId`.
const BEFORE_ID: [&str; 2] = ["node ", "NodeId("];
/// The phrases that precede a member list in the specification's error messages. They are needed to
/// find the list's node IDs, which are printed as bare numbers: `101, 102 (learner), 103`.
const BEFORE_MEMBERS: [&str; 2] = ["the members ", "log and snapshot are "];
const BETWEEN_MEMBERS: [&str; 2] = [", ", " (learner), "];

/// Replaces the explorer's node IDs (101, 102, ...) in `text` with 1, 2, and so on. A node ID is
/// recognised by the text before it, so terms, indexes and other numbers are not affected.
pub fn rename(text: &str) -> String {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let mut renamed = String::new();
    let mut rest = text;
    let mut is_member = false;
    while let Some(at) = rest.find(is_digit) {
        let (before, number) = rest.split_at(at);
        let (number, after) =
            number.split_at(number.find(|c| !is_digit(c)).unwrap_or(number.len()));
        let follows = |texts: &[&str]| texts.iter().any(|text| before.ends_with(text));
        is_member = follows(&BEFORE_MEMBERS) || is_member && BETWEEN_MEMBERS.contains(&before);
        let is_id = is_member || follows(&BEFORE_ID);
        let id = number.parse().ok().filter(|&id| is_id && is_node(id));
        renamed += before;
        renamed += &id.map_or(number.into(), |id| (id - FIRST_NODE + 1).to_string());
        rest = after;
    }
    renamed + rest
}

#[test]
fn the_nodes_are_called_1_2_3_wherever_they_are_named() {
    let text = "node 101 of NodeId(102) uses the members 101, 103 and entry 10 of term 1, 1011 ms";
    let renamed = "node 1 of NodeId(2) uses the members 1, 3 and entry 10 of term 1, 1011 ms";
    assert_eq!(rename(text), renamed);
    let text = "the latest in its log and snapshot are 101, 102 (learner), 103 (section 6)";
    let renamed = "the latest in its log and snapshot are 1, 2 (learner), 3 (section 6)";
    assert_eq!(rename(text), renamed);
}

#[test]
fn other_numbers_in_the_range_of_node_ids_are_not_renamed() {
    for text in [
        "entry 102 of term 101, Term(103), log [..101 102 103x] (log.rs:104)",
        "node 7, 101 entries",
        "the members 7, 8 and the entries 101, 102",
    ] {
        assert_eq!(rename(text), text);
    }
}

/// The parts of a node's state that a diagram shows, as (label, value) pairs.
fn facts(machine: &Machine) -> Vec<(&'static str, String)> {
    let raft = &machine.raft;
    let hard = raft.hard_state();
    let vote = hard.voted_for.map(|id| format!("for {id}"));
    let ids = |all: Vec<String>| format!("{{{}}}", all.join(", "));
    let tally = raft.role().tally();
    let granted = tally.filter(|t| !t.granted.is_empty());
    let granted = granted.map(|t| ids(t.granted.iter().map(|id| id.to_string()).collect()));
    let refused = tally.filter(|t| !t.refused.is_empty());
    let refused = refused.map(|t| ids(t.refused.keys().map(|id| id.to_string()).collect()));
    let leader = match raft.role() {
        Role::Follower(following) => following.leader.map(|id| id.to_string()),
        _ => None,
    };
    let snapshot = raft.snapshot().map(|s| format!("up to {}", s.last.index));
    let members: Vec<String> = raft
        .members()
        .iter()
        .map(|(id, _)| id.to_string())
        .collect();
    let some = Option::unwrap_or_default;
    vec![
        ("term", hard.term.0.to_string()),
        ("vote", some(vote)),
        ("role", raft.role().kind().to_string()),
        ("follows", some(leader)),
        ("granted by", some(granted)),
        ("refused by", some(refused)),
        ("snapshot", some(snapshot)),
        ("log", log(machine)),
        ("committed up to", raft.commit().to_string()),
        ("members", members.join(", ")),
        (
            "disk:",
            match machine.write {
                Some(_) => "a write is under way".into(),
                None => String::new(),
            },
        ),
    ]
}

/// Formats a log as the terms of its entries, with a letter for the entry type. For example,
/// `[1 1x 2m]` is a no-op and a command from term 1, then a membership change from term 2.
fn log(machine: &Machine) -> String {
    let log = machine.raft.log();
    let entries = log.iter().map(|(_, entry)| match &entry.payload {
        Payload::Noop => entry.term.0.to_string(),
        Payload::Command(_) | Payload::Session(_) => format!("{}x", entry.term.0),
        Payload::Members(_) => format!("{}m", entry.term.0),
        Payload::StateVersion(_) => format!("{}v", entry.term.0),
        Payload::Registry(_) => format!("{}r", entry.term.0),
    });
    let entries: Vec<String> = entries.collect();
    match log.before().index {
        0 => format!("[{}]", entries.join(" ")),
        gone => format!("[..{gone} {}]", entries.join(" ")),
    }
}

fn changes(old: &Machine, new: &Machine) -> Vec<String> {
    let (old, new) = (facts(old), facts(new));
    let both = old.into_iter().zip(new);
    let changed = both.filter(|((_, old), (_, new))| old != new && !new.is_empty());
    changed
        .map(|(_, (what, new))| format!("{what} {new}"))
        .collect()
}
