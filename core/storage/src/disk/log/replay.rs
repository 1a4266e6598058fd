//! The entries of the log while it is replayed.

use std::collections::VecDeque;

use biglock_raft::{Entries, Log, Position, Term};

use super::state::{Change, Progress};

/// The entries of the log, as the records have them. The first ones may be missing until a snapshot
/// covers them, because their segment was deleted.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    parts: VecDeque<Part>,
}

#[derive(Debug)]
struct Part {
    /// The index of the first entry.
    first: u64,
    /// At least one entry.
    entries: Entries,
}

impl Part {
    /// The index after the last entry.
    fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// The entries from `from` on and before `until`.
    fn cut(mut self, from: u64, until: u64) -> Option<Part> {
        let (from, until) = (from.max(self.first), until.min(self.end()));
        if from >= until {
            return None;
        }
        let within = |index: u64| (index - self.first) as usize;
        self.entries = self.entries.part(within(from)..within(until));
        self.first = from;
        Some(self)
    }
}

impl Replayed {
    /// Applies a record. `snapshot` is the latest one after that.
    pub(crate) fn apply(&mut self, change: Change, snapshot: Position) {
        if change.snapshot.is_some() {
            while let Some(part) = self.parts.pop_front() {
                if let Some(rest) = part.cut(snapshot.index + 1, u64::MAX) {
                    self.parts.push_front(rest);
                    break;
                }
            }
        }
        let Some(suffix) = change.log else {
            return;
        };
        while let Some(part) = self.parts.pop_back() {
            if let Some(rest) = part.cut(0, suffix.first) {
                self.parts.push_back(rest);
                break;
            }
        }
        let new = Part {
            first: suffix.first,
            entries: suffix.entries,
        };
        self.parts.extend(new.cut(snapshot.index + 1, u64::MAX));
    }

    /// Appends the entries to `log`, which ends where they should begin, and checks them against
    /// the state.
    ///
    /// # Errors
    /// If an entry is missing, or has an impossible term.
    pub(crate) fn append_to(self, log: &mut Log, now: &Progress) -> Result<(), String> {
        for part in self.parts {
            let Position { mut term, index } = log.last();
            if part.first != index + 1 {
                return Err(missing(index + 1, now));
            }
            for (index, entry) in (part.first..).zip(&part.entries) {
                check_term(index, entry.term, term, now)?;
                term = entry.term;
            }
            log.append(part.entries);
        }
        match log.last().index {
            index if index < now.last => Err(missing(index + 1, now)),
            _ => Ok(()),
        }
    }
}

/// Checks that the `term` of an entry lies between that of the entry `before` and that of the node.
pub(crate) fn check_term(
    index: u64,
    term: Term,
    before: Term,
    now: &Progress,
) -> Result<(), String> {
    let current = now.hard_state.term;
    if term < before || term > current {
        return Err(format!(
            "entry {index} is of {term}, which can't be: the one before is of {before}, and the node is in {current}"
        ));
    }
    Ok(())
}

/// The description of a log that lacks this entry.
pub(crate) fn missing(index: u64, now: &Progress) -> String {
    let (first, last) = (now.snapshot.index + 1, now.last);
    format!("entry {index} is missing: it should have entries {first} to {last}")
}
