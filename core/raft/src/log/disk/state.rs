//! What a node knows of its log on disk.

use std::collections::BTreeSet;

use biglock_base::Time;

use crate::{NodeId, Position, Term};

/// Entries that must be read for a follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EntriesToRead {
    /// The follower.
    pub to: NodeId,
    /// The term in which this node leads.
    pub term: Term,
    /// The index of the first entry to send.
    pub first: u64,
    /// The position before it. `None` if the entry there must be read, too, for its term.
    pub prev: Option<Position>,
    /// The index of the last entry that may be read.
    pub last: u64,
    /// Whether to read only the term before the first entry, for a message without entries.
    pub only_term: bool,
    /// The maximum size of the entries, in bytes. A single entry may be longer.
    pub max_payload: usize,
}

/// What a node knows of its log on disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct DiskLog {
    /// The size of the log that stays in memory, in bytes.
    pub(super) memory: usize,
    /// The index of the first entry that the storage has.
    pub(crate) first: u64,
    /// The size of the entries after the latest snapshot that are no longer in memory, in bytes.
    pub(crate) left: usize,
    /// The size of the entries since the previous snapshot that the snapshot in progress covers.
    pub(crate) covered: usize,
    pub(crate) to_read: Vec<EntriesToRead>,
    /// The followers for which entries are being read.
    pub(crate) reading: BTreeSet<NodeId>,
}

/// Stored data that could not be read, and the snapshot that will replace it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Damage {
    /// The entries up to this index are not read from disk any more.
    pub(crate) entries: u64,
    /// The snapshots up to this index are not read any more.
    pub(crate) snapshot: u64,
    /// The first entry that was written after the damage was found. With a snapshot that covers it,
    /// the storage needs none of the damaged files.
    pub(crate) replaced_at: u64,
    /// When the leader stops waiting for the commit of that entry.
    pub(crate) deadline: Time,
    /// Whether that time has passed.
    pub(crate) is_overdue: bool,
}

impl Damage {
    /// The index that a snapshot must reach to give followers what they lack.
    pub(crate) fn needed(&self) -> u64 {
        match self.snapshot {
            0 => self.entries,
            snapshot => self.entries.max(snapshot + 1),
        }
    }
}
