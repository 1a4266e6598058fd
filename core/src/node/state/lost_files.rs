//! Repairs the loss of files that another program has deleted, by taking a snapshot.
//!
//! **While files are lost, a snapshot is due as soon as an entry that came after the loss was found
//! is applied, and durable on this node.** That write shows that the log still works, and the
//! snapshot covers everything that was lost. The node appends no entry for this purpose, because on
//! a full disk that write would stop a node that may hold the only copy of the data.
//!
//! Nobody has asked for this snapshot, so its failure should not stop the node either:
//!
//! | situation | reaction |
//! |---|---|
//! | no entry arrives, or the node only replays its log | no snapshot |
//! | the directory of a `WithSnapshotFiles` is missing | no snapshot until it exists again |
//! | the snapshot does not fit | it is [abandoned](super::no_room) like any other |
//! | the store fails otherwise, as on a read-only disk | the repair is abandoned |
//! | the new snapshot is gone when `save` returns | the repair is abandoned |
//! | it is deleted after the log has recorded it | a new loss, which a later write repairs |
//! | it is deleted after `save`, but before the log records it | **the node stops** |
//! | the log cannot write that record | **the node stops** |
//! | the state machine fails, unless its snapshot lacks space | **the node stops** |
//!
//! The last three exits are those of any snapshot. The log in memory is already compacted when the
//! record is written, and a state machine may rely on getting no further call after its error.
//!
//! Each attempt is followed by a pause, and needs an entry that no earlier attempt has covered. A
//! snapshot that a caller or the size of the log requires is taken during the pause too, and then
//! fails like any other.

use std::time::Duration;

use super::NodeState;
use crate::Time;
use crate::disk_parts::LostFiles;
use crate::raft::Position;

/// The pause after an attempt. It doubles while the attempts follow each other closely, so that a
/// job that keeps deleting files causes few snapshots.
const SHORTEST_PAUSE: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// What the node knows about lost files, and about its attempts to repair them.
#[derive(Default)]
pub(super) struct Repair {
    loss: Option<Loss>,
    /// Whether the snapshot in progress is a repair.
    is_running: bool,
    pause: Pause,
}

struct Loss {
    /// The result of the latest check.
    files: LostFiles,
    /// Only an entry after this position makes a snapshot due.
    after: Position,
}

#[derive(Default)]
struct Pause {
    length: Duration,
    end: Time,
    /// Cleared by the first check of the files after `end`, so that the pause needs no timer.
    is_running: bool,
}

impl NodeState {
    /// Handles the result of a check of the storage's files.
    pub(crate) fn files_checked(&mut self, now: Time, lost: Option<LostFiles>) {
        let repair = &mut self.disk.repair;
        repair.pause.is_running &= now < repair.pause.end;
        repair.loss = lost.map(|files| {
            // If the active segment is lost too, earlier writes no longer show that the log works.
            let known = repair.loss.take();
            let known = known.filter(|known| known.files.active_segments == files.active_segments);
            let after = known.map_or(self.raft.log().last(), |known| known.after);
            Loss { files, after }
        });
    }

    pub(super) fn has_lost_files(&self) -> bool {
        self.disk.repair.loss.is_some()
    }

    /// Whether to take a snapshot now in order to repair lost files.
    pub(super) fn wants_repair(&self) -> bool {
        let Repair { loss, pause, .. } = &self.disk.repair;
        let Some(loss) = loss else {
            return false;
        };
        let (raft, applied) = (&self.raft, self.raft.applied());
        let index = applied.min(raft.durable_log());
        // Compare positions, because a new leader may replace the end of the log by fewer entries.
        let is_new = |term| Position { term, index } > loss.after;
        raft.log().term_at(index).is_some_and(is_new)
            && !pause.is_running
            && !loss.files.lacks_directory
            && raft.snapshot().is_none_or(|old| old.last.index < applied)
            && raft.knows_members()
    }

    /// Call this when the node begins a snapshot up to `last`, for whatever reason.
    pub(super) fn begin_repair(&mut self, last: Position) {
        let is_repair = self.wants_repair();
        let repair = &mut self.disk.repair;
        repair.is_running = is_repair;
        if let Some(loss) = repair.loss.as_mut().filter(|_| is_repair) {
            loss.after = last;
        }
    }

    /// Whether the snapshot that the node is taking is a repair.
    pub(crate) fn is_repairing(&self) -> bool {
        self.disk.repair.is_running
    }

    /// Call this when a snapshot has been saved or has failed. If it was a repair, a pause begins.
    pub(super) fn end_repair(&mut self, now: Time) {
        if !std::mem::take(&mut self.disk.repair.is_running) {
            return;
        }
        let pause = &mut self.disk.repair.pause;
        let length = if now < pause.end + LONGEST_PAUSE {
            (2 * pause.length).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
        } else {
            SHORTEST_PAUSE
        };
        *pause = Pause {
            length,
            end: now + length,
            is_running: true,
        };
    }
}
