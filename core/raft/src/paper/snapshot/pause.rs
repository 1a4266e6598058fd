//! The pause after a snapshot that has found no room. The node decides when it ends.

use crate::{Entry, Raft};

#[doc(hidden)]
impl Raft {
    /// Takes no snapshot until [`resume_snapshots`](Raft::resume_snapshots).
    pub fn pause_snapshots(&mut self) {
        self.snapshots.is_paused = true;
    }

    /// Forgets the snapshot that is being received, and ignores chunks until the pause ends. The
    /// reply to the next loss check then makes the leader begin again.
    pub fn abandon_reception(&mut self) {
        self.snapshots.incoming = None;
        self.snapshots.to_store.clear();
        self.snapshots.refuses_chunks = true;
    }

    /// Records that the write in progress has the covered entries in place of its snapshot.
    pub fn leave_snapshot_unstored(&mut self) {
        // A later snapshot is in the next write.
        self.snapshots.is_unstored = !self.durability.snapshot_unwritten;
    }

    /// Ends the pause. An unstored snapshot is in the next write.
    pub fn resume_snapshots(&mut self) {
        let snapshots = &mut self.snapshots;
        (snapshots.is_paused, snapshots.refuses_chunks) = (false, false);
        if std::mem::take(&mut snapshots.is_unstored) {
            self.durability.snapshot_changed();
        }
    }

    /// Whether a snapshot has lately found no disk space, and the next attempt is not due yet.
    pub fn pauses_snapshots(&self) -> bool {
        self.snapshots.is_paused
    }

    /// Whether the latest snapshot is only in memory, and the storage has its entries instead.
    pub fn has_unstored_snapshot(&self) -> bool {
        self.snapshots.is_unstored
    }

    /// Whether the latest snapshot is not in any write yet.
    pub fn has_unwritten_snapshot(&self) -> bool {
        self.durability.snapshot_unwritten
    }

    /// The entries after the latest snapshot and up to `last` that are not in any write yet.
    pub fn unwritten_entries(&self, last: u64) -> impl Iterator<Item = &Entry> {
        let unwritten = self.durability.unwritten.unwrap_or(last + 1);
        let first = unwritten.max(self.snapshots.last().index + 1);
        (first..=last).filter_map(|index| self.log.get(index))
    }
}
