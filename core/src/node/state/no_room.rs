//! Keeps a node running when a snapshot does not fit on its disk, which
//! [`free_space`](super::free_space) tries to prevent.
//!
//! The node abandons the snapshot and pauses snapshots, with exponential backoff. After the pause,
//! it only tries again if the log is large enough to need a snapshot, or if a caller asks for one.
//! What else it must do depends on how the snapshot was being stored:
//!
//! - A snapshot in its own file has no effect until it is complete, so there is nothing to undo.
//! - A snapshot passed to `Storage::write` has already replaced its entries in memory, perhaps
//!   before they were written. The node keeps those entries, and retries the write with them
//!   instead of the snapshot.
//! - If that snapshot came from the leader, the node has no such entries. It retries the same write
//!   after the pause.
//!
//! The pause grows from 4 to 64 times the maximum election timeout. Requesting a snapshot shortens
//! it to one timeout.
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
use crate::node::Stopped;
use crate::raft::{Entry, Position, Suffix, Write};
use crate::{StorageError, Time};

/// How long snapshots are paused after the first one fails for lack of space, in maximum election
/// timeouts. Retries are spaced out because each attempt briefly fills the disk.
const FIRST_PAUSE: u32 = 4;

/// The pause doubles with each failure, at most this many times. It is capped because a follower
/// that needs a snapshot has to wait until the pause ends.
const MAX_DOUBLINGS: u32 = 4;

/// The state needed to keep running, and to retry, when a snapshot does not fit on the disk.
#[derive(Default)]
pub(super) struct Shortage {
    /// The number of consecutive snapshots that failed for lack of disk space.
    failures: u32,
    /// The size in bytes of the entries that were compacted in memory but still occupy the disk,
    /// because their snapshot has not been stored.
    covered_bytes: usize,
    /// Set while snapshots are paused because the last one did not fit on the disk.
    pause: Option<Pause>,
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

/// The backoff period after a snapshot failed for lack of disk space.
#[derive(Clone, Copy)]
struct Pause {
    began: Time,
    end: Time,
}

impl NodeState {
    /// Handles a snapshot that did not fit on the disk.
    pub(super) fn abandon_snapshot(&mut self, error: StorageError) {
        self.snapshot_attempt_ended(false);
        self.measures.disk.snapshot_abandoned(&error);
        self.postpone_snapshots(error);
    }

    /// Fails the callers waiting for a snapshot, and pauses snapshots with exponential backoff.
    pub(super) fn postpone_snapshots(&mut self, error: StorageError) {
        self.pause_early_snapshots(false);
        let shortage = &mut self.disk.shortage;
        let timeouts = FIRST_PAUSE << shortage.failures.min(MAX_DOUBLINGS);
        let timeout = self.raft.settings().election_timeout_max;
        shortage.failures = shortage.failures.saturating_add(1);
        shortage.pause = Some(Pause {
            began: self.now,
            end: self.now + timeout.saturating_mul(timeouts),
        });
        self.raft.pause_snapshots();
        self.pending
            .fail_snapshots(&Stopped::SnapshotAbandoned(error));
    }

    /// Records that a snapshot was stored successfully, which resets the backoff and ends any
    /// pause.
    pub(super) fn snapshot_stored(&mut self) {
        self.disk.shortage.failures = 0;
        if !self.raft.has_unwritten_snapshot() {
            self.disk.shortage.covered_bytes = 0;
        }
        self.snapshot_attempt_ended(true);
        self.pause_early_snapshots(true);
        self.measures.disk.snapshot_stored();
        self.resume_snapshots();
    }

    /// When to resume snapshots after the disk was full. An explicit snapshot request shortens the
    /// pause to one election timeout, because the operator may have freed some space.
    pub(super) fn snapshot_pause_end(&self) -> Option<Time> {
        let Pause { began, end } = self.disk.shortage.pause?;
        if self.pending.awaits_snapshots() {
            return Some(began + self.raft.settings().election_timeout_max);
        }
        // If the latest snapshot did not fit and is only in memory, ending the pause would write it
        // again, and could fill the disk again. So stay paused until that write is needed: the log
        // on disk is due for compaction, or other writes are queued behind the snapshot.
        let is_due = self.is_compaction_due() || self.holds_write();
        (is_due || !self.raft.has_unstored_snapshot()).then_some(end)
    }

    /// Whether the log on disk is so large that the node will retry a snapshot after the pause.
    pub(super) fn is_compaction_due(&self) -> bool {
        if !self.raft.has_unstored_snapshot() {
            return self.raft.wants_snapshot();
        }
        let stored = self.disk.shortage.covered_bytes + self.raft.bytes_since_snapshot();
        stored >= self.raft.settings().snapshot_every
    }

    /// Resumes snapshots if the pause that followed a full disk has expired.
    pub(super) fn end_snapshot_pause(&mut self, now: Time) {
        if self.snapshot_pause_end().is_some_and(|end| end <= now) {
            self.renew_unstored_snapshot();
            self.resume_snapshots();
        }
    }

    fn resume_snapshots(&mut self) {
        self.disk.shortage.pause = None;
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
