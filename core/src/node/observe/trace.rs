//! A record of the protocol's state after each critical section, to check the steps of a node
//! against a specification.
//!
//! A [`Recorder`] takes a [`Note`] with the lock held, from an [`Observer`](crate::lock::Observer).
//! It copies a few numbers and increments reference counts. Expensive work, such as the digests of
//! payloads, is done from the note without the lock.

use serde::{Deserialize, Serialize};

use crate::codec;
use crate::raft::{HardState, NodeId, Payload, Position, Raft, RoleKind, WriteId};

/// The state of a node between two critical sections.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TracedState {
    /// Term and vote.
    pub hard_state: HardState,
    /// Whether term and vote are durable.
    pub hard_state_durable: bool,
    /// The role.
    pub role: RoleKind,
    /// The last entry that the snapshot replaced. The log begins after it.
    pub before: Position,
    /// The last entry of each term in the log, in order. Together with `before` it gives the term
    /// at each index.
    pub log: Vec<Position>,
    /// The highest index up to which the current log is durable.
    pub log_durable: u64,
    /// The highest index that the node knows to be committed.
    pub commit: u64,
    /// The voters, according to the latest members in the log.
    pub voters: Vec<NodeId>,
    /// Whether the node has stopped.
    pub stopped: bool,
}

impl TracedState {
    /// The current state of this node.
    pub fn of(raft: &Raft, stopped: bool) -> TracedState {
        let log = raft.log();
        let mut ends = Vec::new();
        let mut last = log.last();
        while last.index > log.before().index {
            ends.push(last);
            let first = log.first_of(last.term);
            let index = first - 1;
            let term = log.term_at(index).unwrap_or_default();
            last = Position { term, index };
        }
        ends.reverse();
        TracedState {
            hard_state: raft.hard_state(),
            hard_state_durable: raft.is_hard_state_durable(),
            role: raft.role().kind(),
            before: log.before(),
            log: ends,
            log_durable: raft.durable_log(),
            commit: raft.commit(),
            voters: raft.members().voters().collect(),
            stopped,
        }
    }

    /// The last entry of the log.
    pub fn last(&self) -> Position {
        self.log.last().copied().unwrap_or(self.before)
    }

    /// The term of the entry at `index`, if the log or the snapshot has it.
    pub fn term_at(&self, index: u64) -> Option<crate::Term> {
        if index <= self.before.index {
            return (index == self.before.index).then_some(self.before.term);
        }
        let end = self.log.iter().find(|end| index <= end.index);
        end.map(|end| end.term)
    }

    /// The highest index up to which this log equals that of `old`, or the index before its first
    /// entry if they have none in common.
    fn same_as(&self, old: &TracedState) -> u64 {
        let mut index = self.last().index.min(old.last().index);
        while index > self.before.index && self.term_at(index) != old.term_at(index) {
            index -= 1;
        }
        index.max(self.before.index)
    }
}

/// An entry in a record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Mark {
    /// Its position.
    pub at: Position,
    /// A digest of its payload.
    pub digest: u64,
    /// The voters from this entry on, if it changes the members.
    pub voters: Option<Vec<NodeId>>,
}

impl Mark {
    /// The mark of an entry.
    pub fn of(at: Position, payload: &Payload) -> Mark {
        let voters = match payload {
            Payload::Members(members) => Some(members.voters().collect()),
            _ => None,
        };
        // FNV-1a. It distinguishes payloads, and does not resist deliberate collisions.
        let fold = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        let digest = codec::encode(payload)
            .iter()
            .fold(0xcbf2_9ce4_8422_2325, fold);
        Mark { at, digest, voters }
    }
}

/// The record of one critical section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The node.
    pub node: NodeId,
    /// The thread that held the lock.
    pub thread: String,
    /// The name of the section. The first record after each start of a node is called [`START`].
    pub section: String,
    /// The state of the node when the lock was released.
    pub now: TracedState,
    /// The entries that were not in its log before.
    pub entries: Vec<Mark>,
}

/// The name of the record with the state that a node loaded from its storage.
pub const START: &str = "start";

/// The part of a record that is collected with the lock held.
#[derive(Clone, Debug)]
pub struct Note {
    node: NodeId,
    thread: &'static str,
    section: &'static str,
    /// The state of the node.
    pub now: TracedState,
    entries: Vec<(Position, Payload)>,
}

impl Note {
    /// The entries that were not in the log before.
    pub fn marks(&self) -> Vec<Mark> {
        let mark = |(at, payload): &(Position, Payload)| Mark::of(*at, payload);
        self.entries.iter().map(mark).collect()
    }
}

impl From<&Note> for Record {
    fn from(note: &Note) -> Record {
        Record {
            node: note.node,
            thread: note.thread.into(),
            section: note.section.into(),
            now: note.now.clone(),
            entries: note.marks(),
        }
    }
}

/// Collects the notes of a node from one start to the next.
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    seen: Option<(WriteId, TracedState)>,
}

impl Recorder {
    /// Whether there is no note yet. The next one is called [`START`].
    pub fn is_new(&self) -> bool {
        self.seen.is_none()
    }

    /// Takes a note of the current state. No digest is computed here, because the lock is held.
    pub fn note(
        &mut self,
        thread: &'static str,
        section: &'static str,
        raft: &Raft,
        stopped: bool,
    ) -> Note {
        let section = if self.is_new() { START } else { section };
        let changes = raft.latest_write();
        let (now, first) = match self.seen.take() {
            // The log has not changed.
            Some((seen, old)) if seen == changes => {
                let now = TracedState {
                    hard_state_durable: raft.is_hard_state_durable(),
                    role: raft.role().kind(),
                    log_durable: raft.durable_log(),
                    commit: raft.commit(),
                    stopped,
                    ..old
                };
                (now, None)
            }
            Some((_, old)) => {
                let now = TracedState::of(raft, stopped);
                let first = now.same_as(&old) + 1;
                (now, Some(first))
            }
            None => (TracedState::of(raft, stopped), Some(raft.log().first())),
        };
        let mut entries = Vec::new();
        for (index, entry) in first.iter().flat_map(|first| raft.log().iter_from(*first)) {
            let term = entry.term;
            entries.push((Position { term, index }, entry.payload.clone()));
        }
        self.seen = Some((changes, now.clone()));
        Note {
            node: raft.id(),
            thread,
            section,
            now,
            entries,
        }
    }
}

#[cfg(test)]
mod tests;
