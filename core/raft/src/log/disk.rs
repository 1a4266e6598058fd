//! The part of the log that is only on disk.
//!
//! A node whose storage can read the log keeps only its end in memory. The rest is committed and
//! applied, so only followers that lag behind need it. A thread reads it without the lock.

pub(crate) mod state;

use self::state::DiskLog;
use crate::{Entries, EntriesToRead, NodeId, Position, Progress, ProgressState, Raft};

/// The maximum size of the log in memory, in bytes.
const MAX_MEMORY: usize = 32 << 20;

#[doc(hidden)]
impl Raft {
    /// Keeps only the end of the log in memory from now on. The storage can read the rest.
    pub fn read_log_from_disk(&mut self) {
        self.disk_log = Some(DiskLog {
            memory: MAX_MEMORY.min(self.settings.snapshot_every / 2),
            first: self.log.first(),
            ..DiskLog::default()
        });
    }

    /// Changes the size of the log that stays in memory, in bytes, for models and simulators.
    pub fn limit_log_memory_to(&mut self, bytes: usize) {
        if let Some(disk) = &mut self.disk_log {
            disk.memory = bytes;
        }
    }

    /// Removes entries from memory that are durable and applied, if the log takes too much of it.
    pub(crate) fn limit_log_memory(&mut self) {
        let Some(limit) = self.disk_log.as_ref().map(|disk| disk.memory) else {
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
        if let Some(disk) = &mut self.disk_log {
            disk.left += removed - covered;
        }
    }

    /// Sends what a follower needs that is no longer in memory: entries that must be read first, or
    /// a snapshot.
    pub(crate) fn send_older(&mut self, to: NodeId, next: u64, empty: bool) {
        if !self.is_on_disk(next - 1) {
            return self.send_snapshot(to);
        }
        // A probe takes the place of a heartbeat, so it must leave while its entries are awaited.
        let is_probe = |it: &Progress| matches!(it.sending, ProgressState::Probing { .. });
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

    /// The first entry that the storage must keep although the latest snapshot covers it.
    pub(crate) fn keep_from(&self) -> Option<u64> {
        let last = self.snapshots.last().index;
        let disk = self.disk_log.as_ref()?;
        Some(disk.first).filter(|first| *first <= last)
    }

    /// Whether the entries that follow `index` can be read, and the term at `index` is known or can
    /// be read.
    fn is_on_disk(&self, index: u64) -> bool {
        let first = self.disk_log.as_ref().map(|disk| disk.first);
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
        let max_payload = self.message_payload();
        if let Some(disk) = &mut self.disk_log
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
    pub(crate) fn reads_entries_for(&self, to: NodeId) -> bool {
        let disk = self.disk_log.as_ref();
        disk.is_some_and(|disk| disk.reading.contains(&to)) || self.awaits_replacement(to)
    }

    /// The entries that are due to be read. [`Raft::entries_read`] reports each result.
    pub fn take_entries_to_read(&mut self) -> Vec<EntriesToRead> {
        let disk = self.disk_log.as_mut();
        disk.map_or(Vec::new(), |disk| std::mem::take(&mut disk.to_read))
    }

    /// Whether entries are due to be read.
    pub fn has_entries_to_read(&self) -> bool {
        let disk = self.disk_log.as_ref();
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
        if let Some(disk) = &mut self.disk_log {
            disk.reading.remove(&to);
            if found.is_none() {
                if !is_covered {
                    return;
                }
                disk.first = disk.first.max(first + 1);
            }
        }
        // A reply may have changed the next index meanwhile.
        let expects = |it: &Progress| it.next == first && it.snapshot_sent().is_none();
        if let Some((prev, entries)) = found
            && self.follower(to).is_some_and(expects)
        {
            self.send_entries_after(to, prev, entries);
        }
        if !of.only_term {
            self.send_to(to);
        }
    }
}
