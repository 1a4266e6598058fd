//! Builds the diagram of an execution from its recorded events.

use std::collections::BTreeMap;

use biglock::NodeId;
use biglock::lock::Step;
use biglock_verify_report::diagram::{Act, Diagram, Row, Story};

use super::{Event, View};

/// The number of steps to draw from the start and from the end of a long execution.
const FIRST: usize = 300;
const LAST: usize = 60;

/// The name prefix of critical sections that handle a message. The diagram shows the message itself
/// instead of such a generic name.
const HANDLES: &str = "handle a ";

/// Builds the diagram of an execution. `broken` describes the property that was violated.
pub fn of_threads(events: &[Event], broken: &str) -> Diagram {
    let mut lanes: Vec<&'static str> = Vec::new();
    for event in events {
        if !lanes.contains(&event.thread()) {
            lanes.push(event.thread());
        }
    }
    let mut teller = Teller {
        lanes,
        rows: Vec::new(),
        seen: BTreeMap::new(),
        locks: BTreeMap::new(),
    };
    // Omit the middle of a very long execution, such as one in which a thread polls.
    let middle = events.len().saturating_sub(LAST).max(FIRST);
    for event in &events[..events.len().min(FIRST)] {
        teller.event(event);
    }
    if middle > FIRST {
        teller.rows.push(Row::LeftOut(middle - FIRST));
    }
    for event in &events[middle.min(events.len())..] {
        teller.event(event);
    }
    Diagram {
        locks: teller.locks,
        ..Diagram::new(
            teller.lanes.into_iter().map(String::from).collect(),
            Story::Threads(teller.rows),
            broken,
        )
    }
}

struct Teller {
    lanes: Vec<&'static str>,
    rows: Vec<Row>,
    /// The last visible state of each node.
    seen: BTreeMap<NodeId, View>,
    /// The names of locks that belong to no node.
    locks: BTreeMap<u64, String>,
}

impl Teller {
    fn event(&mut self, event: &Event) {
        let thread = event.thread();
        match *event {
            Event::Section {
                node,
                lock,
                section,
                step,
                view,
                ..
            } => {
                if !lock.is_empty() {
                    self.locks.entry(node.0).or_insert_with(|| lock.into());
                }
                match step {
                    Step::Wants => self.did(thread, Act::Wants(node.0, section.into())),
                    Step::Entered => self.did(thread, Act::Enters(node.0, section.into())),
                    Step::Woke => self.did(thread, Act::Wakes(node.0, section.into())),
                    Step::Wakes(other) => self.did(thread, Act::Rouses(self.lane(other))),
                    _ => {}
                }
                if let Some(view) = view {
                    self.changes(node, thread, view, step);
                }
                match step {
                    Step::Waits(what) => self.did(thread, Act::Sleeps(what.into())),
                    Step::Left(broadcast) => self.did(thread, Act::Leaves(broadcast)),
                    _ => {}
                }
            }
            Event::Handles { ref message, .. } => {
                let (from, to) = (message.from, message.to);
                let text = message.to_string();
                let text = text.replacen(&format!(" to {to}"), &format!(" from {from}"), 1);
                self.receives(thread, &text);
            }
            Event::Receives { ref text, .. } => self.receives(thread, text),
            Event::Sent { ref message, .. } => {
                self.did(thread, Act::Sends(message.to.0, message.to_string()));
            }
            Event::Wrote {
                node,
                hard_state,
                log,
                ..
            } => {
                let vote = match hard_state.voted_for {
                    Some(id) => format!("vote for {}", id.0),
                    None => "no vote".into(),
                };
                let log = match log {
                    Some((first, 0)) => format!(", nothing from {first} on"),
                    Some((first, many)) => {
                        format!(", entries {first} to {}", first + many as u64 - 1)
                    }
                    None => String::new(),
                };
                let line = format!("disk of {}: {}, {vote}{log}", node.0, hard_state.term);
                self.did(thread, Act::Writes(line));
            }
            Event::Changed { ref text, .. } => self.did(thread, Act::Changes(text.clone())),
            Event::Note { text, .. } => self.did(thread, Act::Notes(text.into())),
        }
    }

    /// Adds `message` to the title of the critical section that `thread` has just entered. If the
    /// section handles several messages, the title lists them all.
    fn receives(&mut self, thread: &'static str, message: &str) {
        let lane = self.lane(thread);
        if let Some(Row::Did(of, Act::Enters(_, section))) = self.rows.last_mut()
            && *of == lane
        {
            if section.starts_with(HANDLES) {
                *section = message.into()
            } else {
                *section += &format!("; {message}")
            }
        }
    }

    /// Adds a row to the column of `thread` for each difference between `view` and the node's
    /// previously recorded state. Adds no rows if the thread has only just acquired the node's
    /// lock, because it cannot have changed anything yet.
    fn changes(&mut self, node: NodeId, thread: &'static str, view: View, step: Step) {
        let before = self.seen.insert(node, view);
        if matches!(step, Step::Entered | Step::Woke) {
            return;
        }
        let changes = before.map(|before| before.changes(&view));
        for change in changes.unwrap_or_default() {
            self.did(thread, Act::Changes(change));
        }
    }

    fn did(&mut self, thread: &'static str, act: Act) {
        self.rows.push(Row::Did(self.lane(thread), act));
    }

    fn lane(&self, thread: &'static str) -> usize {
        let mut lanes = self.lanes.iter();
        lanes.position(|&name| name == thread).unwrap_or(0)
    }
}
