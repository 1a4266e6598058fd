//! Suspends snapshots after one did not fit on the disk. The caller decides when to try again.

use crate::{Entry, Raft};

#[doc(hidden)]
impl Raft {
    /// Stops taking snapshots until [`resume_snapshots`](Raft::resume_snapshots) is called.
    pub fn pause_snapshots(&mut self) {
        self.snapshots.is_paused = true;
    }

    /// Discards the partly received snapshot because the disk is full, and ignores further chunks
    /// until `resume_snapshots` is called. This node's next reply then reports zero bytes received,
    /// which makes the leader restart the transfer.
    pub fn abandon_reception(&mut self) {
        self.snapshots.incoming = None;
        self.snapshots.to_store.clear();
        self.snapshots.storing = None;
        self.snapshots.refuses_chunks = true;
    }

    /// Records that the snapshot in the current write did not fit on the disk, so the storage keeps
    /// the log entries that the snapshot covers instead.
    pub fn leave_snapshot_unstored(&mut self) {
        // If a newer snapshot is already waiting for the next write, this one needs no retry.
        self.snapshots.is_unstored = !self.durability.snapshot_unwritten;
    }

    /// Resumes taking and receiving snapshots. If the latest snapshot could not be stored, the next
    /// write tries again.
    pub fn resume_snapshots(&mut self) {
        let snapshots = &mut self.snapshots;
        (snapshots.is_paused, snapshots.refuses_chunks) = (false, false);
        if std::mem::take(&mut snapshots.is_unstored) {
            self.durability.snapshot_changed();
        }
    }

    /// Whether snapshots are suspended because a recent one did not fit on the disk.
    pub fn pauses_snapshots(&self) -> bool {
        self.snapshots.is_paused
    }

    /// Whether the latest snapshot exists only in memory because it did not fit on the disk. The
    /// storage then still holds the entries that the snapshot covers.
    pub fn has_unstored_snapshot(&self) -> bool {
        self.snapshots.is_unstored
    }

    /// Whether the latest snapshot still has to be handed to the storage.
    pub fn has_unwritten_snapshot(&self) -> bool {
        self.durability.snapshot_unwritten
    }

    /// The entries up to `last` that have not been handed to the storage yet, excluding those that
    /// the latest snapshot covers.
    pub fn unwritten_entries(&self, last: u64) -> impl Iterator<Item = &Entry> {
        let unwritten = self.durability.unwritten.unwrap_or(last + 1);
        let first = unwritten.max(self.snapshots.last().index + 1);
        (first..=last).filter_map(|index| self.log.get(index))
    }
}
