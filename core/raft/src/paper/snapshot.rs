//! Snapshots (section 7): a stored state replaces the log entries that led to it.
//!
//! The data of a snapshot is in memory, or in files. With files, the protocol decides which chunk
//! is sent or written next. A thread reads and writes the data without the lock, and reports the
//! result.
//!
//! This file has the snapshots of a node, and the compaction of its log by one of its own.

mod pause;
pub(crate) mod receive;
pub(crate) mod send;

use biglock_base::Time;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use self::receive::Incoming;
use crate::{Entries, IncomingChunk, LeaderState, Members, OutgoingChunk, Position, Raft, Term};

/// The state after an entry, with the metadata that Raft needs in place of the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Snapshot {
    /// The position of the last entry that it covers: "the last included index and term" (section
    /// 7).
    pub last: Position,
    /// The log time of that entry.
    pub time: Time,
    /// "The latest configuration in the log as of last included index" (section 7).
    pub members: Members,
    /// The encoded session table and state machine.
    pub data: Bytes,
}

/// The metadata of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotHead {
    /// The position of the last entry that it covers.
    pub last: Position,
    /// The log time of that entry.
    pub time: Time,
    /// The members at that entry.
    pub members: Members,
    /// The length of the encoded state, in bytes.
    pub length: u64,
}

impl SnapshotHead {
    /// The snapshot with this metadata. `data` is empty if it is in a file.
    pub(crate) fn with_data(self, data: Bytes) -> Snapshot {
        Snapshot {
            last: self.last,
            time: self.time,
            members: self.members,
            data,
        }
    }
}

/// A chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Chunk {
    /// Identifies the snapshot: the position of the last entry that it covers.
    pub last: Position,
    /// The metadata. Only the first chunk has it.
    pub head: Option<SnapshotHead>,
    /// The offset of this chunk in the encoded state, in bytes.
    pub offset: u64,
    /// The data of this chunk.
    pub bytes: Bytes,
}

/// A snapshot that is being received, and how much of it has arrived.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PartialSnapshot {
    /// The term in which it is sent. Another leader may encode the same state differently, so a
    /// snapshot transfer can only be resumed in the same term.
    pub term: Term,
    /// The metadata.
    pub head: SnapshotHead,
    /// The number of bytes that have arrived.
    pub received: u64,
}

/// The snapshots of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Snapshots {
    /// The latest one.
    pub(crate) latest: Option<Snapshot>,
    /// The length of its data in bytes, if snapshots are in files. Zero without a snapshot.
    pub(crate) stored_length: Option<u64>,
    /// The size of the entries that are still in memory although it covers them, in bytes.
    pub(crate) kept_bytes: usize,
    /// The one that is being received.
    pub(crate) incoming: Option<Incoming>,
    /// The chunks that wait for the disk. Both are empty unless snapshots are in files.
    pub(crate) to_send: Vec<OutgoingChunk>,
    pub(crate) to_store: Vec<IncomingChunk>,
    /// Whether a snapshot has lately found no room, so that the node takes none.
    pub(crate) is_paused: bool,
    /// Whether that was a received one, so that the node receives none either.
    refuses_chunks: bool,
    /// Whether the storage has the entries that the latest snapshot covers, in place of it.
    is_unstored: bool,
}

impl Snapshots {
    pub(crate) fn loaded(latest: Option<Snapshot>) -> Snapshots {
        Snapshots {
            latest,
            ..Snapshots::default()
        }
    }

    /// The position of the last entry that the latest snapshot covers. Index 0 if there is none.
    pub(crate) fn last(&self) -> Position {
        let latest = self.latest.as_ref();
        latest.map(|snapshot| snapshot.last).unwrap_or_default()
    }

    /// Records the length of a new snapshot, if snapshots are in files.
    pub(crate) fn set_stored_length(&mut self, length: u64) {
        self.stored_length = self.stored_length.map(|_| length);
    }

    /// Forgets the partial snapshot and the queued chunks. They are valid only in their term.
    pub(crate) fn forget_chunks(&mut self) {
        self.to_send.clear();
        self.to_store.clear();
        self.incoming = None;
    }
}

impl Raft {
    /// The latest snapshot.
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshots.latest.as_ref()
    }

    /// Whether the log has grown enough to take another snapshot. `bytes` is the size of the
    /// applied entries after the last one.
    pub(crate) fn is_snapshot_due(&self, bytes: usize) -> bool {
        let last = self.snapshots.last().index;
        let leading = self.role.leading();
        let sends = || leading.is_some_and(LeaderState::sends_snapshots);
        let limit = match self.snapshots.stored_length {
            Some(length) => self.log_limit(last, length),
            None if bytes < self.settings.snapshot_every => return false,
            // While a follower receives a snapshot, it falls behind. If a new snapshot removed the
            // entries in between, the follower would need that one too. So the limit is higher.
            None if sends() => self.settings.snapshot_every.saturating_mul(4),
            None => self.settings.snapshot_every,
        };
        bytes >= limit && self.applied > last && self.knows_members()
    }

    /// Whether a snapshot taken now would include the members. A node that joins a cluster does not
    /// know them before it applies the entry that adds it.
    pub fn knows_members(&self) -> bool {
        !self.members_at(self.applied).is_empty()
    }

    /// The size of the log at which a node with stored snapshots takes the next one. It grows with
    /// the snapshot, so the cost per command stays the same however large the state is
    /// (dissertation, 5.1.2). It differs from node to node and from time to time, so that the nodes
    /// of a cluster do not all write their state at once.
    fn log_limit(&self, last: u64, length: u64) -> usize {
        // The files of the log are a little longer than its entries.
        let length = usize::try_from(length - length / 8).unwrap_or(usize::MAX);
        let least = self.settings.snapshot_every.max(length);
        let mixed = (self.id().0 ^ last.rotate_left(32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        // Up to a quarter more.
        least.saturating_add(least / 1024 * (mixed >> 56) as usize)
    }

    /// The size of the applied entries in memory after the latest snapshot, in bytes.
    pub(crate) fn memory_since_snapshot(&self) -> usize {
        // Entries that are not yet applied would not be covered.
        let uncounted = self.snapshots.kept_bytes + self.unapplied;
        self.log.bytes().saturating_sub(uncounted)
    }

    /// The metadata of a snapshot that covers the entries up to `index`. `None` if that entry is no
    /// longer in memory or not yet applied.
    pub fn snapshot_head(&self, index: u64) -> Option<(Position, Time, Members)> {
        let last = Position {
            term: self.log.term_at(index)?,
            index,
        };
        let time = self.log.get(index)?.time;
        (index <= self.applied).then(|| (last, time, self.members_at(index).clone()))
    }

    /// Installs a snapshot that this node has taken, and removes the covered entries from the log.
    /// The last few stay for followers that lag. Returns false, and does nothing, if there is a
    /// later snapshot.
    pub fn compact(&mut self, snapshot: Snapshot) -> bool {
        let last = snapshot.last;
        if self.snapshot().is_some_and(|s| s.last >= last) {
            return false;
        }
        assert!(
            last.index <= self.applied && self.log.contains(last),
            "a snapshot covers only applied entries, and {last:?} is not applied"
        );
        // Entries that a follower needs stay as long as they are shorter than another snapshot.
        let shorter = self.log.first_within(snapshot.data.len()).saturating_sub(1);
        // A follower that has confirmed nothing does not count.
        let reached = self.reached_by_live().filter(|&index| index > 0).min();
        let needed = reached.map_or(last.index, |reached| reached.max(shorter));
        self.take_snapshot(snapshot);
        let trailing = last.index.saturating_sub(self.settings.keep_entries);
        self.compact_to(trailing.min(needed));
        self.snapshots.kept_bytes = self.log.bytes_until(last.index);
        true
    }

    /// The index that each follower has reached, or will reach with the snapshot that it receives.
    /// Followers that do not reply do not count.
    pub(crate) fn reached_by_live(&self) -> impl Iterator<Item = u64> {
        let (now, followers) = (self.current_round().sent, self.role.followers());
        let live = followers.filter(move |&(id, _)| self.is_live(id, now));
        live.map(|(_, peer)| peer.snapshot_sent().map_or(peer.matched, |last| last.index))
    }

    /// Removes the entries up to `index` from memory. A snapshot covers them, or the disk has them.
    pub(crate) fn compact_to(&mut self, index: u64) {
        self.discarded.0.extend(self.log.compact_to(index));
        self.membership.compact_to(index);
    }

    /// Takes the entries that were removed from the log. Freeing them may be slow, so drop them
    /// outside the lock.
    pub fn take_discarded(&mut self) -> Vec<Entries> {
        std::mem::take(&mut self.discarded.0)
    }

    pub(crate) fn take_snapshot(&mut self, snapshot: Snapshot) {
        self.snapshots.latest = Some(snapshot);
        self.snapshots.is_unstored = false;
        self.durability.snapshot_changed();
    }
}
