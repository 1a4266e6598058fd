//! Writes a diagram's legend, which explains only the symbols that the diagram uses.

use std::collections::BTreeSet;

use super::thread_lines::{Line, Sign};
use super::{Act, Cause, Diagram, Journey, Row, Story, svg};

/// The maximum width of a text legend, in characters.
const WIDTH: usize = 100;

/// Returns the legend for a text diagram with one column per thread.
pub(super) fn of_thread_lines(lines: &[Line], width: usize) -> Vec<String> {
    let signs = lines.iter().filter_map(|line| match line {
        Line::In(_, sign, _) => Some(*sign),
        Line::Across(_) => None,
    });
    let signs: BTreeSet<Sign> = signs.collect();
    let meaning = |sign: &Sign| {
        Some(match sign {
            Sign::Enters => "+ takes the named lock, and the next + releases it",
            Sign::Unchanged => "- takes and releases it without a change",
            Sign::Changes => "| a change of the data under the lock",
            Sign::Broadcasts => "broadcasts: wakes threads that wait for such a change",
            Sign::Sleeps => "zz releases the lock and sleeps",
            Sign::Sends => "> sends a message",
            Sign::Writes => "# writes to the disk",
            Sign::Notes => "* a remark",
            Sign::Ends => "? what a thread did when the execution ended",
            Sign::Leaves => return None,
        })
    };
    let parts: Vec<String> = signs.iter().filter_map(meaning).map(String::from).collect();
    lines_of(
        "Each column is a thread; time runs downwards.",
        &parts,
        width,
    )
}

/// Returns the legend for a text diagram with one column per node.
pub(super) fn of_node_lines(journey: &Journey, width: usize) -> Vec<String> {
    let arrives = |hop: &super::Hop| matches!(hop.cause, Cause::Arrives { .. });
    let happens = |hop: &super::Hop| matches!(hop.cause, Cause::Happens(_));
    let mut parts = Vec::new();
    if journey.hops.iter().any(happens) {
        parts.push("* an event in that node".into());
    }
    if journey.hops.iter().any(arrives) {
        parts.push("an arrow ends where its message arrives".into());
    }
    parts.push("| a change of that node".into());
    parts.extend(log_notation(journey));
    let begin = "Each column is a node; time runs downwards, one numbered step at a time.";
    lines_of(begin, &parts, width)
}

/// Returns the legend for an SVG diagram, which explains its boxes, arrows and markers.
pub(super) fn of_boxes(diagram: &Diagram) -> String {
    let story = &diagram.story;
    let mut parts = vec!["Time runs downwards, one step at a time."];
    match story {
        Story::Threads(rows) => {
            let has = |is: fn(&Act) -> bool| {
                let mut rows = rows.iter();
                rows.any(|row| matches!(row, Row::Did(_, act) if is(act)))
            };
            let shown = [
                (
                    has(|act| matches!(act, Act::Enters(..))),
                    "A box is a critical section: the name of its lock, what the thread does, and what it changes.",
                ),
                (
                    has(|act| matches!(act, Act::Leaves(false))),
                    "A hollow box changes nothing.",
                ),
                (
                    has(|act| matches!(act, Act::Leaves(true))),
                    "A broadcast wakes the threads that wait for such a change.",
                ),
                (
                    has(|act| matches!(act, Act::Sends(..))),
                    "A triangle is a message that is sent without the lock.",
                ),
                (
                    has(|act| matches!(act, Act::Writes(_))),
                    "A square is a write to the disk without the lock.",
                ),
                (
                    has(|act| matches!(act, Act::Sleeps(_))),
                    "At zz a thread releases the lock, and sleeps along the dotted line.",
                ),
                (
                    !svg::wakes(rows).is_empty(),
                    "A solid arrow to that line wakes it.",
                ),
                (
                    diagram.lost_wake_up().is_some(),
                    "The crossed-out arrow is the missing broadcast.",
                ),
            ];
            parts.extend(
                shown
                    .into_iter()
                    .filter(|shown| shown.0)
                    .map(|shown| shown.1),
            );
        }
        Story::Nodes(journey) => {
            parts.push("A box is a step of a node: its cause, what it changes, and what it sends.");
            let mut sent = journey.hops.iter().flat_map(|hop| &hop.sends);
            if sent.clone().any(|sent| !sent.arrives.is_empty()) {
                parts.push("An arrow leads to the step in which the message arrives.");
            }
            if sent.clone().any(|sent| sent.arrives.len() > 1) {
                parts.push("A dashed arrow means that it arrives again.");
            }
            if sent.any(|sent| sent.arrives.is_empty()) {
                parts.push("A cross means that it is lost.");
            }
        }
    }
    let mut text = parts.join(" ");
    if let Story::Nodes(journey) = story
        && let Some(notation) = log_notation(journey)
    {
        text += &format!(" Notation: {notation}.");
    }
    text
}

/// Explains the notation for Raft logs, or returns `None` if the diagram shows no log.
fn log_notation(journey: &Journey) -> Option<String> {
    let begins = journey.begins.iter().map(|(_, text)| text);
    let texts = begins.chain(journey.hops.iter().flat_map(|hop| &hop.changes));
    let logs = texts.filter_map(|text| text.split_once("log [")?.1.split_once(']'));
    let logs: Vec<&str> = logs.map(|(log, _)| log).collect();
    if logs.is_empty() {
        return None;
    }
    let mut text = "log [1 2]: the terms of its entries".to_string();
    for (letter, meaning) in [
        ("x", "a command"),
        ("m", "new members"),
        ("v", "a new version of the state"),
    ] {
        if logs.iter().any(|log| log.contains(letter)) {
            text += &format!(", {letter} for {meaning}");
        }
    }
    if logs.iter().any(|log| log.contains("..")) {
        text += ", ..2 for a snapshot up to entry 2";
    }
    Some(text)
}

/// Lays out a legend: `begin` on the first line, then `parts` packed into indented lines.
fn lines_of(begin: &str, parts: &[String], width: usize) -> Vec<String> {
    let mut lines: Vec<String> = vec![begin.into()];
    for part in parts {
        match lines.last_mut() {
            Some(line)
                if line.starts_with(' ')
                    && line.chars().count() + part.chars().count() + 3 <= width.min(WIDTH) =>
            {
                *line += &format!("   {part}");
            }
            _ => lines.push(format!("  {part}")),
        }
    }
    lines
}
