//! The part of the log that is only on disk.
//!
//! A node whose storage can read the log keeps only its end in memory. The rest is committed and
//! applied, so only followers that lag behind need it. A thread reads it without the lock.
//! A snapshot then lets the storage drop entries, and leaves the memory as it is.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::{
    Entries, NodeId, Position, Progress, ProgressState, Raft, Snapshot, SnapshotHead, Term,
};

/// The maximum size of the log in memory, in bytes.
const MAX_MEMORY: usize = 32 << 20;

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
    memory: usize,
    /// The index of the first entry that the storage has.
    pub(crate) first: u64,
    /// The size of the entries after the latest snapshot that are no longer in memory, in bytes.
    left: usize,
    /// The size of the entries since the previous snapshot that the snapshot in progress covers.
    covered: usize,
    pub(crate) to_read: Vec<EntriesToRead>,
    /// The followers for which entries are being read.
    pub(crate) reading: BTreeSet<NodeId>,
}

#[doc(hidden)]
impl Raft {
    /// Keeps only the end of the log in memory from now on. The storage can read the rest.
    pub fn read_log_from_disk(&mut self) {
        self.ext.disk_log = Some(DiskLog {
            memory: MAX_MEMORY.min(self.settings.snapshot_every / 2),
            first: self.log.first(),
            ..DiskLog::default()
        });
    }

    /// Changes the size of the log that stays in memory, in bytes, for models and simulators.
    pub fn limit_log_memory_to(&mut self, bytes: usize) {
        if let Some(disk) = &mut self.ext.disk_log {
            disk.memory = bytes;
        }
    }

    /// Removes entries from memory that are durable and applied, if the log takes too much of it.
    pub(super) fn limit_log_memory(&mut self) {
        let Some(limit) = self.disk_log().map(|disk| disk.memory) else {
            return;
        };
        if self.log.bytes() <= limit {
            return;
        }
        // The last applied entry stays, because a snapshot needs its time.
        let removable = self.applied.saturating_sub(1).min(self.durability.log);
        // Half of it, so that this is not due again at the next entry.
        let until = self.log.first_within(limit / 2).saturating_sub(1);
        let until = until.min(removable);
        if until <= self.log.before().index {
            return;
        }
        let before = self.log.bytes();
        self.compact_to(until);
        let removed = before - self.log.bytes();
        // The snapshot covers the first of them.
        let covered = removed.min(self.snapshots.kept_bytes);
        self.snapshots.kept_bytes -= covered;
        if let Some(disk) = &mut self.ext.disk_log {
            disk.left += removed - covered;
        }
    }

    /// Sends a follower the entries from `next` on, which must be read first.
    pub(super) fn send_from_disk(&mut self, to: NodeId, next: u64, empty: bool) {
        // A probe takes the place of a heartbeat, so it must leave while its entries are awaited.
        let is_probe = |peer: &Progress| matches!(peer.sending, ProgressState::Probing { .. });
        if empty || (self.reads_entries_for(to) && self.follower(to).is_some_and(is_probe)) {
            let known = self.known_position(next - 1);
            // A heartbeat does not wait for the disk. Every log matches at index 0. The message
            // with the term before the next entry follows, and shows whether one was lost.
            self.send_entries_after(to, known.unwrap_or_default(), Entries::default());
            if known.is_some() {
                return;
            }
        }
        if !self.awaits_replacement(to) {
            self.read_entries_for(to, next, empty);
        }
    }

    /// Forgets the requests for entries. They are valid only in their term.
    pub(super) fn cancel_disk_reads(&mut self) {
        if let Some(disk) = &mut self.ext.disk_log {
            disk.to_read.clear();
            disk.reading.clear();
        }
    }

    /// Records that the storage begins anew after a received snapshot that ends at `last`.
    pub(super) fn restart_disk_log(&mut self, last: u64) {
        if let Some(disk) = &mut self.ext.disk_log {
            (disk.first, disk.left, disk.covered) = (last + 1, 0, 0);
        }
        self.ext.damage.take_if(|damage| damage.replaced_at <= last);
    }

    /// The log on disk, if the storage can read it.
    pub(crate) fn disk_log(&self) -> Option<&DiskLog> {
        self.ext.disk_log.as_ref()
    }

    /// The first entry that the storage must keep although the latest snapshot covers it.
    pub(super) fn keep_from(&self) -> Option<u64> {
        let last = self.snapshots.last().index;
        let disk = self.disk_log()?;
        Some(disk.first).filter(|first| *first <= last)
    }

    /// Whether the entries that follow `index` can be read, and the term at `index` is known or can
    /// be read.
    pub(super) fn is_on_disk(&self, index: u64) -> bool {
        let first = self.disk_log().map(|disk| disk.first);
        let begins_here = |first| first == index + 1 && self.known_position(index).is_some();
        first.is_some_and(|first| first <= index || begins_here(first))
    }

    /// The position at `index`, if it is known without the entry there.
    fn known_position(&self, index: u64) -> Option<Position> {
        let known = [Position::default(), self.snapshots.last()];
        known.into_iter().find(|at| at.index == index)
    }

    /// Requests the entries from `first` on for a follower.
    fn read_entries_for(&mut self, to: NodeId, first: u64, only_term: bool) {
        let (term, last) = (self.term(), self.log.before().index);
        let prev = self.known_position(first - 1);
        let max_payload = self.parameters.max_payload;
        if let Some(disk) = &mut self.ext.disk_log
            && disk.reading.insert(to)
        {
            disk.to_read.push(EntriesToRead {
                to,
                term,
                first,
                prev,
                last,
                only_term,
                max_payload,
            });
        }
    }

    /// Whether entries are being read for this follower, or cannot be read until a snapshot
    /// replaces them.
    pub(super) fn reads_entries_for(&self, to: NodeId) -> bool {
        let disk = self.disk_log();
        disk.is_some_and(|disk| disk.reading.contains(&to)) || self.awaits_replacement(to)
    }

    /// The entries that are due to be read. [`Raft::entries_read`] reports each result.
    pub fn take_entries_to_read(&mut self) -> Vec<EntriesToRead> {
        let disk = self.ext.disk_log.as_mut();
        disk.map_or(Vec::new(), |disk| std::mem::take(&mut disk.to_read))
    }

    /// Whether entries are due to be read.
    pub fn has_entries_to_read(&self) -> bool {
        let disk = self.disk_log();
        disk.is_some_and(|disk| !disk.to_read.is_empty())
    }

    /// Sends entries that were read from disk. `found` has the position before them. It is `None`
    /// if the storage no longer has them or cannot read them. The follower then gets the snapshot,
    /// if that covers the first entry. Otherwise it waits for one that does.
    pub fn entries_read(&mut self, of: &EntriesToRead, found: Option<(Position, Entries)>) {
        let (to, first) = (of.to, of.first);
        if of.term != self.term() {
            return;
        }
        let is_covered = first <= self.snapshots.last().index;
        if let Some(disk) = &mut self.ext.disk_log {
            disk.reading.remove(&to);
            if found.is_none() {
                if !is_covered {
                    return;
                }
                disk.first = disk.first.max(first + 1);
            }
        }
        // A reply may have changed the next index meanwhile.
        let expects = |peer: &Progress| peer.next == first && peer.snapshot_sent().is_none();
        if let Some((prev, entries)) = found
            && self.follower(to).is_some_and(expects)
        {
            self.send_entries_after(to, prev, entries);
        }
        if !of.only_term {
            self.send_to(to);
        }
    }

    /// The size of the applied entries after the latest snapshot, in memory and on disk, in bytes.
    #[doc(hidden)]
    pub fn bytes_since_snapshot(&self) -> usize {
        self.memory_since_snapshot() + self.disk_log().map_or(0, |disk| disk.left)
    }

    /// Begins a stored snapshot of the applied state, and returns its metadata. The length is not
    /// known yet. [`Raft::compact_stored`] ends it.
    pub fn begin_snapshot(&mut self) -> Option<SnapshotHead> {
        let (last, time, members) = self.snapshot_head(self.applied)?;
        let covered = self.bytes_since_snapshot();
        if let Some(disk) = &mut self.ext.disk_log {
            disk.covered = covered;
        }
        Some(SnapshotHead {
            last,
            time,
            members,
            length: 0,
        })
    }

    /// Installs a stored snapshot that this node has taken. As [`compact`](Raft::compact), but if
    /// the storage can read the log, the size of the log in memory does not depend on snapshots.
    pub fn compact_stored(&mut self, head: SnapshotHead) {
        let (length, snapshot) = (head.length, head.with_data(Bytes::new()));
        let is_installed = match self.ext.disk_log {
            Some(_) => self.compact_on_disk(snapshot),
            None => self.compact(snapshot),
        };
        if is_installed {
            self.snapshots.set_stored_length(length);
            self.drop_damaged();
        }
    }

    /// Installs a snapshot, and lets the storage drop the entries that no live follower needs.
    /// Returns false, and does nothing, if there is a later snapshot.
    fn compact_on_disk(&mut self, snapshot: Snapshot) -> bool {
        let (previous, last) = (self.snapshots.last().index, snapshot.last);
        if last.index <= previous {
            return false;
        }
        assert!(
            last.index <= self.applied,
            "a snapshot covers only applied entries, and {last:?} is not applied"
        );
        let since_previous = self.bytes_since_snapshot();
        self.take_snapshot(snapshot);
        // The entry before the next one of a follower is read for its term.
        let needed = self.reached_by_live().min();
        // Covered entries that are not written yet never will be, and the storage keeps no gap.
        let is_on_disk = last.index <= self.durability.log;
        let needed = needed.filter(|_| is_on_disk).unwrap_or(u64::MAX);
        self.snapshots.kept_bytes = self.log.bytes_until(last.index);
        let in_memory = self.log.bytes() - self.snapshots.kept_bytes - self.unapplied;
        if let Some(disk) = &mut self.ext.disk_log {
            disk.left = since_previous.saturating_sub(disk.covered + in_memory);
            disk.covered = 0;
            let needed = needed.clamp(previous.max(1), last.index + 1);
            disk.first = disk.first.max(needed);
        }
        true
    }
}
