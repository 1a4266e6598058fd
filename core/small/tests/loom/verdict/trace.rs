//! The record of one execution, which a failed test prints.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use biglock_lock::Step;
use biglock_raft::{Message, NodeId};
use biglock_small_loom::support::{Event, View};

/// The most lines to print after the scenario's last event. Only a thread that never sleeps causes
/// more, and the first lines are enough to show that.
const MAX_LINES: usize = 150;

#[derive(Default)]
pub(super) struct Trace(Vec<(&'static str, Item)>);

pub(super) enum Item {
    Section(NodeId, &'static str, Step, Option<View>),
    Sends(Message),
    Receives(Option<Message>),
    AwaitsDatagram { holds_lock: bool },
    Note(&'static str),
    Stalls,
    Ends,
}

impl Item {
    /// Returns `None` for an event that the trace omits.
    pub(super) fn of(event: Event<'_>) -> Option<Item> {
        Some(match event {
            Event::Section {
                step: Step::Wakes(_),
                ..
            }
            | Event::Plain(..) => return None,
            Event::Section {
                node,
                section,
                step,
                state,
            } => Item::Section(node, section, step, state.map(View::of)),
            Event::Sends(message) => Item::Sends(message.clone()),
            Event::Receives(message) => Item::Receives(message.cloned()),
            Event::AwaitsDatagram { holds_lock } => Item::AwaitsDatagram { holds_lock },
            Event::Note(text) => Item::Note(text),
            Event::Stalls => Item::Stalls,
            Event::Ends => Item::Ends,
        })
    }
}

impl Trace {
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn record(&mut self, thread: &'static str, item: Item) {
        self.0.push((thread, item));
    }

    /// Words the panic of this execution. Those of loom name only its internals.
    pub(super) fn explain(&self, panic: &str) -> String {
        let (place, message) = panic.split_once(":\n").unwrap_or(("", panic));
        let message = if message.starts_with("deadlock") {
            "deadlock: each thread waits, and none can wake another".into()
        } else if message.starts_with("Model exceeded maximum number of branches") {
            "livelock: a thread keeps looping without ever sleeping".into()
        } else {
            format!("{message}\n{place}")
                .trim_end()
                .replace('\n', "\n        ")
        };
        let last = BTreeMap::from_iter(self.0.iter().map(|(thread, item)| (thread, item)));
        let waits = last.into_iter().filter_map(|(thread, item)| {
            let what = match item {
                Item::Section(_, _, Step::Waits(what), _) => what.to_string(),
                Item::Section(node, _, Step::Wants, _) => format!("the lock of {node}"),
                Item::AwaitsDatagram { holds_lock: false } => "a datagram".into(),
                Item::AwaitsDatagram { holds_lock: true } => "a datagram, with the lock".into(),
                _ => return None,
            };
            Some(format!("\n        {thread} waits for {what}"))
        });
        message + &String::from_iter(waits)
    }

    /// One line for each section and each message, with its thread.
    fn lines(&self) -> Vec<(&'static str, String)> {
        let (mut lines, mut received, mut entered) = (Vec::new(), BTreeMap::new(), None);
        for &(thread, ref item) in &self.0 {
            match item {
                Item::Section(node, name, step @ (Step::Entered | Step::Woke), view) => {
                    let wakes = if *step == Step::Woke { "wakes to " } else { "" };
                    let datagram: String = received.remove(thread).unwrap_or_default();
                    entered = view.map(|view| (lines.len(), view));
                    lines.push((thread, format!("{node}: {wakes}{name}{datagram}")));
                }
                Item::Section(_, _, step, Some(after)) => {
                    let Some((at, before)) = entered.take() else {
                        continue;
                    };
                    lines[at].1 += &changes(&before, after);
                    if let Step::Waits(what) = step {
                        lines[at].1 += &format!("; waits for {what}");
                    }
                }
                Item::Receives(Some(it)) => {
                    let name = it.body.name();
                    let text = it.to_string();
                    let content = text.find(':').map_or("", |at| &text[at..]);
                    let title = format!(" ({name} of {} from {}{content})", it.term, it.from);
                    received.insert(thread, title);
                }
                Item::Receives(None) => drop(received.insert(thread, " (no message)".into())),
                Item::Sends(message) => lines.push((thread, format!("    sends {message}"))),
                Item::Stalls => lines.push((thread, "    stalls before it takes the lock".into())),
                Item::Note(text) => lines.push(("", format!("-- {text}"))),
                Item::Section(..) | Item::AwaitsDatagram { .. } | Item::Ends => {}
            }
        }
        lines
    }
}

impl Display for Trace {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut lines = self.lines();
        lines.dedup_by(|line, previous| line == previous && line.1.starts_with("-- time passes"));
        let last_event = lines.iter().rposition(|(thread, _)| thread.is_empty());
        let shown = last_event.unwrap_or(0) + MAX_LINES;
        for (thread, line) in lines.iter().take(shown) {
            writeln!(f, "  {thread:10}  {line}")?;
        }
        if lines.len() > shown {
            writeln!(f, "  and {} more lines", lines.len() - shown)?;
        }
        Ok(())
    }
}

fn changes(before: &View, after: &View) -> String {
    match after.changes_since(before).join(", ") {
        none if none.is_empty() => none,
        facts => format!(" -> {facts}"),
    }
}
