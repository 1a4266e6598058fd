//! Lets a node write its persistent state again from memory, after its storage has lost files.
//!
//! The protocol does not wait for such a write, and learns nothing from it. It may contain changes
//! that are not durable yet, which the next ordinary write simply repeats.

use bytes::Bytes;

use crate::{Batch, Raft, SnapshotHead, Suffix};

#[doc(hidden)]
impl Raft {
    /// Like [`begin_snapshot`](Raft::begin_snapshot), but if nothing was applied since the current
    /// snapshot, returns that snapshot's head, so that its file can be written again.
    pub fn begin_any_snapshot(&mut self) -> Option<SnapshotHead> {
        match self.snapshot().filter(|it| it.last.index == self.applied) {
            Some(current) => Some(SnapshotHead {
                last: current.last,
                time: current.time,
                members: current.members.clone(),
                length: 0,
            }),
            None => self.begin_snapshot(),
        }
    }

    /// Records that the current snapshot's file was written again, and may have another length.
    /// Returns false, and does nothing, if `head` is that of another snapshot.
    pub fn replace_snapshot_file(&mut self, head: &SnapshotHead) -> bool {
        let is_current = self.snapshot().is_some_and(|it| it.last == head.last);
        if is_current {
            self.snapshots.set_stored_length(head.length);
        }
        is_current
    }

    /// A batch with the term, the vote, the snapshot and all later entries. The snapshot is `saved`
    /// if that is newer than the current one. `None` if some of the entries are no longer in
    /// memory.
    pub fn restatement(&self, saved: Option<&SnapshotHead>) -> Option<Batch> {
        let mut batch = Batch::new(self.hard_state());
        (batch.snapshot, batch.snapshot_length) = match saved {
            Some(head) if head.last.index > self.snapshots.last().index => (
                Some(head.clone().with_data(Bytes::new())),
                Some(head.length),
            ),
            _ => (self.snapshot().cloned(), Some(self.snapshot_bytes())),
        };
        let covered = batch.snapshot.as_ref().map_or(0, |it| it.last.index);
        (covered >= self.log.before().index).then(|| {
            let (first, entries) = (covered + 1, self.log.share(covered + 1, usize::MAX));
            batch.log = Some(Suffix { first, entries });
            // Followers may still need older entries. The next ordinary snapshot decides that.
            batch.keep_from = batch.snapshot.as_ref().map(|_| 1);
            batch
        })
    }
}
