//! An abstract log that stores only the term at each index. The specification needs nothing else,
//! because index and term identify an entry (log matching).

use biglock::node::TracedState;
use biglock::{Position, Term};

/// A log, represented by the position of each term's last entry. Terms never decrease along a log,
/// so these positions determine the term at every index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Log {
    /// The snapshot's last included entry. The terms of the entries before it are not known.
    pub before: Position,
    /// The last entry of each term, in order.
    pub ends: Vec<Position>,
}

impl Log {
    /// Extracts the abstract log from a node's traced state.
    pub fn of(node: &TracedState) -> Log {
        Log {
            before: node.before,
            ends: node.log.clone(),
        }
    }

    /// Creates an empty log that starts right after the position `before`.
    pub fn after(before: Position) -> Log {
        let ends = Vec::new();
        Log { before, ends }
    }

    /// The position of the last entry: `LAST` in the TLA+.
    pub fn last(&self) -> Position {
        self.ends.last().copied().unwrap_or(self.before)
    }

    /// The term at this index, if it is known.
    pub fn term_at(&self, index: u64) -> Option<Term> {
        if index <= self.before.index {
            return (index == self.before.index).then_some(self.before.term);
        }
        let at = self.ends.partition_point(|end| end.index < index);
        self.ends.get(at).map(|end| end.term)
    }

    /// The entry at this index, if it is known.
    pub fn at(&self, index: u64) -> Option<Position> {
        let term = self.term_at(index)?;
        Some(Position { term, index })
    }

    /// Whether the log contains `entry`. Entries that were compacted away are assumed to match.
    pub fn has(&self, entry: Position) -> bool {
        entry.index < self.before.index || self.term_at(entry.index) == Some(entry.term)
    }

    /// The first index at which two logs differ. If one log is a prefix of the other, this is the
    /// index after the shorter log's end. Entries that were compacted away are assumed to match.
    pub fn differs_at(&self, other: &Log) -> u64 {
        let end = self.last().index.min(other.last().index);
        let mut index = self.before.index.max(other.before.index);
        while index <= end {
            if self.term_at(index) != other.term_at(index) {
                return index;
            }
            // Returns the last index in `log` that has the same term as entry `index + 1`.
            let run = |log: &Log| {
                let at = log.ends.partition_point(|end| end.index <= index);
                log.ends.get(at).map_or(u64::MAX, |end| end.index)
            };
            // Within a run of entries from the same term, the logs cannot differ. So if both logs
            // continue the current entry's term, skip to the end of the shorter run. Otherwise
            // advance by one entry.
            let next = run(self).min(run(other));
            let here = self.term_at(index);
            let whole = self.term_at(next.min(end)) == here && other.term_at(next.min(end)) == here;
            index = if whole { next.min(end) + 1 } else { index + 1 };
        }
        end.max(self.before.index.max(other.before.index)) + 1
    }

    /// Whether both logs reach `index` and match up to it. Entries that were compacted away are
    /// assumed to match.
    pub fn agree_up_to(&self, other: &Log, index: u64) -> bool {
        let reach = |log: &Log| log.last().index >= index;
        reach(self) && reach(other) && self.differs_at(other) > index
    }

    /// Adds an entry at the end.
    pub fn push(&mut self, entry: Position) {
        match self.ends.last_mut() {
            Some(end) if end.term == entry.term => end.index = entry.index,
            _ => self.ends.push(entry),
        }
    }

    /// The entries up to this index.
    pub fn up_to(&self, index: u64) -> Log {
        let mut log = Log::after(self.before);
        for &end in &self.ends {
            let first = log.last().index + 1;
            if first <= index {
                log.ends.push(Position {
                    index: end.index.min(index),
                    ..end
                });
            }
        }
        log
    }

    /// The index of the last entry of `term`, if any. This can be the snapshot's last included
    /// entry.
    pub fn last_of(&self, term: Term) -> Option<u64> {
        let all = [self.before].into_iter().chain(self.ends.iter().copied());
        all.filter(|end| end.term == term && end.index > 0)
            .map(|end| end.index)
            .next_back()
    }

    /// The first index in this log that is known to have an entry of `term`.
    pub fn first_of(&self, term: Term) -> Option<u64> {
        if self.before.term == term && self.before.index > 0 {
            return Some(self.before.index);
        }
        let mut before = self.before.index;
        for end in &self.ends {
            if end.term == term {
                return Some(before + 1);
            }
            before = end.index;
        }
        None
    }
}
