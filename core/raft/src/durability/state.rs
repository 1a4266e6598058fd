//! Which changes are durable, and the messages that wait for the others.

use std::collections::VecDeque;

use crate::{Message, Position};

/// The number of a change to the persistent state. The loaded state has 0, and each change has the
/// next number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct WriteId(pub u64);

/// A message, and the write that must be durable before it is sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Outgoing {
    pub(crate) relies_on: WriteId,
    pub(crate) message: Message,
}

/// The write in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Writing {
    pub(super) id: WriteId,
    /// The end of the log that the write makes durable. The term is needed because a different
    /// entry may have replaced that index when the write finishes.
    pub(super) end: Position,
    /// The length of the snapshot data in the write, in bytes.
    pub(super) snapshot: usize,
}

/// Which parts of the persistent state are durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Durability {
    /// The latest change.
    pub(super) latest: WriteId,
    /// The latest change to the term or the vote.
    pub(super) hard_state: WriteId,
    /// The latest change that is durable.
    pub(super) durable: WriteId,
    /// The write in progress.
    pub(super) writing: Option<Writing>,
    /// The index of the first entry that is not in any write yet.
    pub(crate) unwritten: Option<u64>,
    /// The change that installed the latest snapshot.
    pub(super) snapshot: WriteId,
    /// Whether the latest snapshot is not in any write yet.
    pub(crate) snapshot_unwritten: bool,
    /// The index up to which the current log is durable.
    pub(crate) log: u64,
    pub(crate) outbox: VecDeque<Outgoing>,
}

impl Durability {
    pub(crate) fn loaded(last: u64) -> Durability {
        Durability {
            log: last,
            ..Durability::default()
        }
    }

    /// The length of the snapshot data in the write in progress, in bytes. A storage without files
    /// for snapshots writes each one in a batch.
    pub(crate) fn snapshot_being_written(&self) -> u64 {
        self.writing.map_or(0, |writing| writing.snapshot as u64)
    }

    /// Records a change to the term or the vote.
    pub(crate) fn hard_state_changed(&mut self) {
        self.add_change();
        self.hard_state = self.latest;
    }

    /// Records that the log changed from `index` on.
    pub(crate) fn log_changed(&mut self, index: u64) {
        self.add_change();
        let first = self.unwritten.map_or(index, |first| first.min(index));
        self.unwritten = Some(first);
        self.log = self.log.min(index - 1);
    }

    /// Records that the whole log was replaced by one that begins at `index`.
    pub(crate) fn log_replaced(&mut self, index: u64) {
        self.add_change();
        self.unwritten = Some(index);
        self.log = 0;
    }

    /// Records a change that the next write includes in any case, such as a new registry.
    pub(crate) fn add_change(&mut self) {
        self.latest.0 += 1;
    }

    /// Records a new snapshot.
    pub(crate) fn snapshot_changed(&mut self) {
        self.add_change();
        self.snapshot = self.latest;
        self.snapshot_unwritten = true;
    }
}
