//! Draws a timeline of the client operations around a linearizability violation.

use std::fmt::Write;

use biglock::kv::{Command, Reply};
use bytes::Bytes;

use super::{Outcome, Record, search};

/// Limits two groups of rows in the diagram, each to this number: operations that completed before
/// the offending operation began, and operations that never completed.
const BEFORE: usize = 8;

/// The maximum length of a value, in characters, that is printed in full.
const LONGEST: usize = 24;

/// Draws the timeline of one key around `culprit`, the operation that violates linearizability.
/// Includes the last operation that could have written the value that `culprit` saw.
pub(super) fn draw(records: &[&Record], culprit: &Record) -> String {
    let wrote = records.iter().rev().find(|record| {
        record.invoked.order < culprit.returned()
            && seen(culprit).is_some_and(|value| writes(record, value))
    });
    draw_rows(records, culprit, wrote.copied(), describe)
}

/// Draws a timeline with one row per operation. It shows `culprit`, which violates linearizability,
/// the operations that overlap or closely precede `culprit`, and the `related` operation, if any.
/// `describe` returns a row's label.
pub(super) fn draw_rows<C, R>(
    records: &[&Record<C, R>],
    culprit: &Record<C, R>,
    related: Option<&Record<C, R>>,
    describe: impl Fn(&Record<C, R>) -> String,
) -> String {
    let (from, to) = (culprit.invoked.order, culprit.returned());
    let mut before = records.to_vec();
    before.retain(|record| record.returned() < from);
    before.sort_by_key(|record| record.returned());
    let open = records.iter().rev();
    let open = open.filter(|r| r.returned() == usize::MAX && r.invoked.order < to);
    let overlapping = |record: &&&Record<C, R>| {
        (from..usize::MAX).contains(&record.returned()) && record.invoked.order <= to
    };
    let mut rows: Vec<&Record<C, R>> = before.iter().rev().take(BEFORE).copied().collect();
    rows.extend(open.take(BEFORE));
    rows.extend(records.iter().filter(overlapping));
    rows.extend(related);
    rows.sort_by_key(|record| record.invoked.order);
    rows.dedup_by_key(|record| record.invoked.order);

    // The timeline has one column for each invocation and each reply of the selected operations.
    let mut moments: Vec<usize> = rows
        .iter()
        .flat_map(|record| [record.invoked.order, record.returned()])
        .filter(|&order| order < usize::MAX)
        .collect();
    moments.sort_unstable();
    let column = |order| 2 * moments.partition_point(|&moment| moment < order);
    let open = rows.iter().any(|record| record.returned() == usize::MAX);
    let width = 2 * moments.len() - usize::from(!open);

    let mut diagram = String::new();
    for record in &rows {
        let (begin, end) = (column(record.invoked.order), column(record.returned()));
        let bar = match record.outcome {
            Outcome::Completed(..) => format!("|{}|", "-".repeat(end - begin - 1)),
            _ => format!("|{}?", "-".repeat(width - begin - 2)),
        };
        let mark = if record.invoked.order == from {
            "  <-"
        } else {
            ""
        };
        let _ = writeln!(
            diagram,
            "  client {:<3} {:begin$}{bar:<rest$}  {}{mark}",
            record.client,
            "",
            describe(record),
            rest = width - begin,
        );
    }
    let hidden = records.len() - rows.len();
    if hidden > 0 {
        let _ = writeln!(diagram, "  {hidden} others are not shown");
    }
    diagram
}

/// The value that the operation observed, if its reply reveals one.
fn seen(record: &Record) -> Option<&Bytes> {
    let Outcome::Completed(_, reply) = &record.outcome else {
        return None;
    };
    match (search::found(&record.command, reply), &record.command) {
        (Some(value), _) => value.as_ref(),
        (None, Command::CompareAndSwap { expected, .. }) => expected.as_ref(),
        _ => None,
    }
}

/// Whether the operation could have produced `value`, by writing all of it or appending its suffix.
fn writes(record: &Record, value: &Bytes) -> bool {
    match &record.command {
        Command::Put { value: new, .. } | Command::CompareAndSwap { new, .. } => new == value,
        Command::Append { value: end, .. } => value.ends_with(end),
        _ => false,
    }
}

/// Formats an operation's command, its reply, and its start and end times.
fn describe(record: &Record) -> String {
    let command = match &record.command {
        Command::Put { value, .. } => format!("put {}", quoted(value)),
        Command::Append { value, .. } => format!("append {}", quoted(value)),
        Command::Delete { .. } => "delete".into(),
        Command::CompareAndSwap { expected, new, .. } => {
            format!("cas {} to {}", found(expected), quoted(new))
        }
        Command::Get { .. } => "get".into(),
    };
    let begin = record.invoked.time;
    match &record.outcome {
        Outcome::Completed(end, reply) => {
            let reply = match reply {
                Reply::Done => "done".into(),
                Reply::Value(value) => found(value),
                Reply::Mismatch(value) => format!("mismatch, {}", found(value)),
                Reply::Malformed => "malformed".into(),
            };
            format!("{command}: {reply} ({begin:?} to {:?})", end.time)
        }
        _ => format!("{command}: unknown (from {begin:?})"),
    }
}

fn found(value: &Option<Bytes>) -> String {
    value.as_ref().map_or("nothing".into(), quoted)
}

/// Formats a value in quotes, and omits the middle of a long value.
fn quoted(value: &Bytes) -> String {
    let text = value.escape_ascii().to_string();
    if text.len() <= LONGEST {
        return format!("\"{text}\"");
    }
    let (begin, end) = (&text[..LONGEST / 2], &text[text.len() - LONGEST / 2..]);
    format!("\"{begin}..{end}\" ({} bytes)", value.len())
}
