//! Snapshots that find no room. The node abandons them, serves on, and takes none during a pause.
//! After it, only a long log or a new request leads to another attempt.
//!
//! A snapshot in a file changes nothing until it is complete. One inside a write has already
//! replaced its entries in memory. So the node repeats that write with the entries in its place. It
//! has no entries for a received snapshot, so that write waits for the end of the pause.

use super::NodeState;
use crate::node::Stopped;
use crate::raft::{Entry, Position, Suffix, Write};
use crate::{StorageError, Time};

/// The first pause, in election timeouts. Each attempt fills the disk for a moment.
const FIRST_PAUSE: u32 = 4;

/// The pause doubles this often. A follower that needs a snapshot waits for its end.
const MAX_DOUBLINGS: u32 = 4;

/// What this node needs to continue after a snapshot that finds no room.
#[derive(Default)]
pub(super) struct Shortage {
    /// How many snapshots in a row have found none.
    failures: u32,
    /// The size of the stored entries that only a snapshot in memory covers, in bytes.
    covered_bytes: usize,
    /// When the latest of them failed, and when the pause after it ends.
    pause: Option<(Time, Time)>,
    /// The end of this node's snapshot for the next write, and the covered entries that no write
    /// has had.
    covered: Option<(Position, Vec<Entry>)>,
    /// A copy of the write in progress, if it has the data of a snapshot. Also the entries that can
    /// take the place of that snapshot, unless it was received.
    pub(super) attempt: Option<(Write, Option<Vec<Entry>>)>,
    /// The write that follows a refused one.
    pub(super) repeated: Option<Write>,
}

impl NodeState {
    /// Fails the callers that wait for a snapshot, and begins a pause.
    pub(super) fn abandon_snapshot(&mut self, error: StorageError) {
        let shortage = &mut self.disk.shortage;
        let timeouts = FIRST_PAUSE << shortage.failures.min(MAX_DOUBLINGS);
        let timeout = self.raft.settings().election_timeout_max;
        shortage.failures = shortage.failures.saturating_add(1);
        shortage.pause = Some((self.now, self.now + timeout.saturating_mul(timeouts)));
        self.raft.pause_snapshots();
        self.measures.disk.snapshot_abandoned(&error);
        self.pending
            .fail_snapshots(&Stopped::SnapshotAbandoned(error));
    }

    /// Records that a snapshot has found room.
    pub(super) fn snapshot_stored(&mut self) {
        self.disk.shortage.failures = 0;
        if !self.raft.has_unwritten_snapshot() {
            self.disk.shortage.covered_bytes = 0;
        }
        self.measures.disk.snapshot_stored();
        self.resume_snapshots();
    }

    /// When the pause ends. A caller shortens it, because its operator may have made room.
    pub(super) fn snapshot_pause_end(&self) -> Option<Time> {
        let (began, end) = self.disk.shortage.pause?;
        if self.pending.awaits_snapshots() {
            return Some(began + self.raft.settings().election_timeout_max);
        }
        // The end of the pause writes a snapshot again that is only in memory, so it needs a reason.
        let stored = self.disk.shortage.covered_bytes + self.raft.bytes_since_snapshot();
        let is_due = stored >= self.raft.settings().snapshot_every || self.holds_write();
        (is_due || !self.raft.has_unstored_snapshot()).then_some(end)
    }

    /// Ends the pause if its time is over.
    pub(super) fn end_snapshot_pause(&mut self, now: Time) {
        if self.snapshot_pause_end().is_some_and(|end| end <= now) {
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

    /// Keeps the unwritten entries that a snapshot of this node is about to remove from the log.
    pub(super) fn keep_covered_entries(&mut self, last: Position) {
        let latest = self.raft.snapshot().map(|snapshot| snapshot.last);
        if latest >= Some(last) {
            return;
        }
        self.disk.shortage.covered_bytes += self.raft.bytes_since_snapshot();
        let mut entries = match self.disk.shortage.covered.take() {
            Some((of, entries)) if Some(of) == latest => entries,
            // The storage lacks a received snapshot, and no entries can replace that.
            _ if self.raft.has_unwritten_snapshot() => return,
            _ => Vec::new(),
        };
        entries.extend(self.raft.unwritten_entries(last.index).cloned());
        self.disk.shortage.covered = Some((last, entries));
    }

    /// Whether the storage gets no write until the pause ends.
    pub fn holds_write(&self) -> bool {
        let repeated = self.disk.shortage.repeated.as_ref();
        repeated.is_some_and(|write| write.batch.snapshot.is_some()) && self.raft.pauses_snapshots()
    }

    /// The next write. One with the data of a snapshot is remembered until it ends.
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

    /// Prepares what follows a write whose snapshot the storage has refused.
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
