//! Keeps a node running when a snapshot does not fit on its disk, which
//! [`free_space`](super::free_space) tries to prevent.
//!
//! The node abandons the snapshot and [pauses](super::snapshot_pause). After the pause, it tries
//! again only if it still has a reason for a snapshot. What else it must do depends on how the
//! snapshot was being stored:
//!
//! - A snapshot in its own file has no effect until it is complete, so there is nothing to undo.
//! - A snapshot passed to `Storage::write` has already replaced its entries in memory, perhaps
//!   before they were written. The node keeps those entries, and retries the write with them
//!   instead of the snapshot.
//! - If that snapshot came from the leader, the node has no such entries. It retries the same write
//!   after the pause.
//!
//! # The log has priority
//!
//! A node needs its log to keep serving, so the log takes priority over snapshots. A new snapshot
//! must fit next to the previous one and leave 2 MiB free (or its own size, if smaller). Otherwise
//! the node abandons it, and `snapshot` and `backup` fail.
//!
//! If a log write runs out of space, the node deletes unfinished and obsolete files, even one that
//! a backup is reading, and retries once. It exits if the retry fails. So a snapshot that briefly
//! fills the disk does not stop the node, except in these cases:
//!
//! - The file system (NFS, for example) reports a full disk only on fsync, which is never retried.
//! - An on-disk state machine runs out of space while applying a command.
//! - The node has to delete an obsolete snapshot that it is still restoring. A restart restores the
//!   newer snapshot.
//! - The snapshot belongs to another node on the same disk. Give each node its own disk or a quota.

use super::NodeState;
use crate::StorageError;
use crate::node::Stopped;
use crate::raft::{Entry, Position, Suffix, Write};

/// The state needed to keep running, and to retry, when a snapshot does not fit on the disk.
#[derive(Default)]
pub(super) struct Shortage {
    /// The size in bytes of the entries that were compacted in memory but still occupy the disk,
    /// because their snapshot has not been stored.
    covered_bytes: usize,
    /// A fallback for a snapshot that this node has taken but not written yet. Holds the snapshot's
    /// last included index and term, and the entries that were compacted before they reached the
    /// disk. If the disk has no space for the snapshot, the node writes these entries instead.
    covered: Option<(Position, Vec<Entry>)>,
    /// A copy of the snapshot write in progress, kept for a retry if the disk is full, and the
    /// compacted entries that the retry writes instead of the snapshot. The entries are `None` if
    /// this node never had them all: the snapshot came from the leader, or builds on an unwritten
    /// snapshot from the leader.
    pub(super) attempt: Option<(Write, Option<Vec<Entry>>)>,
    /// The retry of a write that the storage refused for lack of space. It precedes any new write.
    pub(super) repeated: Option<Write>,
}

impl NodeState {
    /// Handles a snapshot that did not fit on the disk.
    pub(super) fn abandon_snapshot(&mut self, error: StorageError) {
        self.snapshot_attempt_ended(false);
        self.measures.disk.snapshot_abandoned(&error);
        self.postpone_snapshots(error);
    }

    /// Fails the callers waiting for a snapshot, and pauses snapshots.
    pub(super) fn postpone_snapshots(&mut self, error: StorageError) {
        self.begin_snapshot_pause(false);
        self.pending
            .fail_snapshots(&Stopped::SnapshotAbandoned(error));
    }

    /// Records that a snapshot was stored successfully.
    pub(super) fn snapshot_stored(&mut self) {
        if !self.raft.has_unwritten_snapshot() {
            self.disk.shortage.covered_bytes = 0;
        }
        self.snapshot_attempt_ended(true);
        self.measures.disk.snapshot_stored();
        self.begin_snapshot_pause(true);
    }

    /// Whether the log on disk is so large that the node will retry a snapshot after the pause.
    pub(super) fn is_compaction_due(&self) -> bool {
        if !self.raft.has_unstored_snapshot() {
            return self.raft.wants_snapshot();
        }
        let stored = self.disk.shortage.covered_bytes + self.raft.bytes_since_snapshot();
        stored >= self.raft.settings().snapshot_every
    }

    /// Lets the protocol take, receive and write snapshots again.
    pub(super) fn resume_snapshots(&mut self) {
        if self.raft.has_unstored_snapshot() {
            let latest = self.raft.snapshot();
            self.disk.shortage.covered = latest.map(|snapshot| (snapshot.last, Vec::new()));
        }
        self.raft.resume_snapshots();
    }

    /// Saves the unwritten entries that the local snapshot ending at `last` is about to remove from
    /// the log. If the snapshot does not fit on the disk, they must be written instead.
    pub(super) fn keep_covered_entries(&mut self, last: Position) {
        let latest = self.raft.snapshot().map(|snapshot| snapshot.last);
        if latest >= Some(last) {
            return;
        }
        self.disk.shortage.covered_bytes += self.raft.bytes_since_snapshot();
        let mut entries = match self.disk.shortage.covered.take() {
            Some((of, entries)) if Some(of) == latest => entries,
            // The new snapshot builds on a snapshot from the leader that is not on disk yet.
            // Writing only the later entries would leave a gap in the stored log, so there is no
            // point in keeping them.
            _ if self.raft.has_unwritten_snapshot() => return,
            _ => Vec::new(),
        };
        entries.extend(self.raft.unwritten_entries(last.index).cloned());
        self.disk.shortage.covered = Some((last, entries));
    }

    /// Whether all writes are held back, because the next one contains a snapshot that did not fit
    /// on the disk and must wait until snapshots resume.
    pub fn holds_write(&self) -> bool {
        let repeated = self.disk.shortage.repeated.as_ref();
        repeated.is_some_and(|write| write.batch.snapshot.is_some()) && self.raft.pauses_snapshots()
    }

    /// Takes the next write, starting with any pending retry. If the write contains snapshot data,
    /// keeps a copy in case the storage refuses it for lack of space.
    pub(super) fn next_write(&mut self) -> Option<Write> {
        let shortage = &mut self.disk.shortage;
        let write = shortage.repeated.take();
        let write = write.or_else(|| self.raft.take_write())?;
        if let Some(snapshot) = &write.batch.snapshot
            && write.batch.snapshot_length.is_none()
        {
            let covered = shortage.covered.take_if(|(of, _)| *of <= snapshot.last);
            let covered = covered.filter(|(of, _)| *of == snapshot.last);
            shortage.attempt = Some((write.clone(), covered.map(|(_, entries)| entries)));
        }
        Some(write)
    }

    /// Queues the retry of a write whose snapshot did not fit on the disk. If `covered` is given,
    /// the retry omits the snapshot and writes those entries, which were compacted before they
    /// reached the disk. Otherwise the write is retried unchanged.
    pub(super) fn repeat_write(&mut self, mut write: Write, covered: Option<Vec<Entry>>) {
        let batch = &mut write.batch;
        if let Some(mut entries) = covered
            && let Some(snapshot) = batch.snapshot.take()
        {
            if !entries.is_empty() {
                let first = snapshot.last.index + 1 - entries.len() as u64;
                entries.extend(batch.log.iter().flat_map(|log| &log.entries).cloned());
                let entries = entries.into();
                batch.log = Some(Suffix { first, entries });
            }
            self.raft.leave_snapshot_unstored();
        }
        self.disk.shortage.repeated = Some(write);
    }
}
