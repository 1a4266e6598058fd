//! Saves the node's data again, from memory, after another program has deleted files.
//!
//! A *repair* begins as soon as a check finds the loss, and has up to two steps:
//!
//! 1. The node takes a snapshot, unless the current one is intact and has all applied entries.
//! 2. If the directory has the log, one write *restates* that snapshot and all later entries. The
//!    log in memory is compacted only afterwards, so a failure leaves nothing to undo.
//!
//! Nobody has asked for a repair, and the node may hold the only copy of the data. So its failure
//! should not stop the node:
//!
//! | situation | reaction |
//! |---|---|
//! | the directory of a `WithSnapshotFiles` is missing | no repair until it exists again |
//! | the snapshot does not fit | it is [abandoned](super::out_of_space) like any other |
//! | the snapshot or the new segment fails otherwise, or is deleted | the repair is abandoned |
//! | the new segment's directory fsync fails | **the node stops** |
//! | the storage inside a `WithSnapshotFiles` cannot record the snapshot | **the node stops** |
//! | the state machine fails, unless its snapshot lacks space | **the node stops** |
//!
//! Each attempt is followed by a pause, except the last one, at
//! [shutdown](crate::node::handle::last_repair). A snapshot that a caller or the size of the log
//! requires is taken during the pause too, and then fails like any other.

use std::time::Duration;

use super::NodeState;
use crate::disk_parts::LostFiles;
use crate::node::Stopped;
use crate::raft::{Batch, SnapshotHead, Write};
use crate::{StorageError, Time};

/// The pause after an attempt. It doubles while successful attempts follow each other closely, so
/// that a job that keeps deleting files causes few snapshots.
const SHORTEST_PAUSE: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// What the node knows about lost files, and about its attempts to repair them.
#[derive(Default)]
pub(super) struct Repair {
    /// The result of the latest check.
    lost: Option<LostFiles>,
    step: Step,
    /// The snapshot that the first step has saved, until the log has recorded it.
    saved: Option<SnapshotHead>,
    pause: Pause,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Idle,
    TakingSnapshot,
    RestatementDue,
    Restating,
}

#[derive(Default)]
struct Pause {
    length: Duration,
    end: Time,
    /// Cleared by the first check of the files after `end`, so that the pause needs no timer.
    is_running: bool,
}

/// What a node that has stopped must write in order to repair its files.
pub(crate) struct LastRepair {
    /// The snapshot to take first.
    pub(crate) head: Option<SnapshotHead>,
    /// The batch to write then. It lacks the length of that snapshot.
    pub(crate) batch: Option<Batch>,
}

impl NodeState {
    /// Handles the result of a check of the storage's files.
    pub(crate) fn files_checked(&mut self, now: Time, lost: Option<LostFiles>) {
        let repair = &mut self.disk.repair;
        repair.pause.is_running &= now < repair.pause.end;
        repair.lost = lost;
        if let Some(lost) = self.unrepaired()
            && lost.has_log
            && !lost.lacks_snapshot
            && !self.can_repair_by_snapshot(lost)
        {
            self.disk.repair.step = Step::RestatementDue;
        }
    }

    pub(super) fn has_lost_files(&self) -> bool {
        self.disk.repair.lost.is_some()
    }

    /// The loss, if a repair may begin now.
    fn unrepaired(&self) -> Option<LostFiles> {
        let repair = &self.disk.repair;
        let is_free = repair.step == Step::Idle && !repair.pause.is_running;
        repair.lost.filter(|lost| is_free && !lost.lacks_directory)
    }

    /// Whether the node can take a snapshot that would save more than its files now hold.
    fn can_repair_by_snapshot(&self, lost: LostFiles) -> bool {
        let (raft, applied) = (&self.raft, self.raft.applied());
        let covered = raft.snapshot().map_or(0, |snapshot| snapshot.last.index);
        // The same state can have other bytes, which must not replace those of a running transfer.
        let is_sent = self.stopped.is_none() && self.sends_snapshots();
        let replaces_file = lost.lacks_snapshot && applied == covered && !is_sent;
        (applied > covered || replaces_file)
            && raft.knows_members()
            && !self.replays_noted_commands()
    }

    /// Whether to take a snapshot now in order to repair lost files.
    pub(super) fn wants_repair(&self) -> bool {
        (self.unrepaired()).is_some_and(|lost| self.can_repair_by_snapshot(lost))
    }

    /// Begins a snapshot in a file, for whatever reason.
    pub(super) fn begin_stored_snapshot(&mut self) -> Option<SnapshotHead> {
        if !self.wants_repair() {
            return self.raft.begin_snapshot();
        }
        self.disk.repair.step = Step::TakingSnapshot;
        self.raft.begin_any_snapshot()
    }

    /// Whether the snapshot that the node is taking is a repair.
    pub(crate) fn is_repairing(&self) -> bool {
        self.disk.repair.step == Step::TakingSnapshot
    }

    /// Whether a repair has yet to finish its write. No other snapshot may begin until then.
    pub(super) fn awaits_restatement(&self) -> bool {
        matches!(
            self.disk.repair.step,
            Step::RestatementDue | Step::Restating
        )
    }

    /// Handles a snapshot that has been saved, whether or not it is a repair.
    pub(super) fn snapshot_saved(&mut self, head: SnapshotHead) {
        let is_new = !self.raft.replace_snapshot_file(&head);
        let repair = &mut self.disk.repair;
        if repair.step == Step::TakingSnapshot && repair.lost.is_some_and(|lost| lost.has_log) {
            (repair.step, repair.saved) = (Step::RestatementDue, is_new.then_some(head));
        } else {
            self.raft.compact_stored(head);
            self.end_repair_snapshot(true);
        }
    }

    /// Takes the write of a repair, if one is due. The storage must be free.
    pub(super) fn take_restatement(&mut self) -> Option<Write> {
        if self.disk.repair.step != Step::RestatementDue {
            return None;
        }
        let Some(mut batch) = self.raft.restatement(self.disk.repair.saved.as_ref()) else {
            // So many entries have been written since the snapshot that the log evidently works. If
            // the snapshot does not cover the whole loss, the next one will.
            self.end_restatement(Ok(()));
            return None;
        };
        (self.disk.repair.step, batch.repairs_files) = (Step::Restating, true);
        let id = self.raft.durable_write();
        Some(Write { id, batch })
    }

    /// Whether the write in progress is that of a repair.
    pub(super) fn is_restating(&self) -> bool {
        self.disk.repair.step == Step::Restating
    }

    pub(super) fn end_restatement(&mut self, result: Result<(), StorageError>) {
        let saved = self.disk.repair.saved.take();
        self.end_repair(result.is_ok());
        match (result, saved) {
            (Ok(()), Some(head)) => self.raft.compact_stored(head),
            (Ok(()), None) => {}
            (Err(error), _) if error.is_refusal() => self.measures.disk.repair_abandoned(&error),
            (Err(error), _) => self.stop(Stopped::Storage(error)),
        }
    }

    /// Call this when a snapshot has been recorded or has failed. If it was a repair, that ends.
    pub(super) fn end_repair_snapshot(&mut self, has_succeeded: bool) {
        if self.is_repairing() {
            self.end_repair(has_succeeded);
        }
    }

    fn end_repair(&mut self, has_succeeded: bool) {
        let (now, repair) = (self.now, &mut self.disk.repair);
        let length = if has_succeeded && now < repair.pause.end + LONGEST_PAUSE {
            (2 * repair.pause.length).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
        } else {
            SHORTEST_PAUSE
        };
        repair.step = Step::Idle;
        repair.pause = Pause {
            length,
            end: now + length,
            is_running: true,
        };
    }

    /// Plans the repair of a node whose threads have ended. The status no longer shows the loss,
    /// because the result of the shutdown reports it.
    pub(crate) fn plan_last_repair(&mut self, lost: Option<LostFiles>) -> Option<LastRepair> {
        self.disk.repair.lost = None;
        let lost = lost?;
        let can_snapshot = self.can_repair_by_snapshot(lost);
        let head = can_snapshot
            .then(|| self.raft.begin_any_snapshot())
            .flatten();
        let current = self.raft.snapshot().map(|snapshot| snapshot.last);
        let is_new = head.as_ref().is_some_and(|head| Some(head.last) != current);
        let mut batch = (self.raft.restatement(head.as_ref())).filter(|_| lost.has_log || is_new);
        if let Some(batch) = &mut batch {
            (batch.repairs_files, batch.keep_from) = (lost.has_log, None);
        }
        Some(LastRepair { head, batch })
    }
}
