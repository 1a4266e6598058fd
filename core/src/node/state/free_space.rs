//! Estimates how many more entries a node's disk can take, and takes snapshots that free space.
//!
//! The node's *data* is its snapshot plus the log since then. The next snapshot can be as large as
//! that, so the node keeps this much space free, plus a reserve for the commands that are never
//! refused. A new entry takes space twice, in the log and in the next snapshot, so at most half
//! of the remaining space is the node's [`Room`]. The [leader](super::growth) refuses commands
//! beyond the room of a majority.
//!
//! The estimate is pessimistic, because the log may overwrite or delete data. Only a snapshot shows
//! that, so the node takes one early:
//!
//! - when the log since the last snapshot is larger than the room that is left, and
//! - after any new entry while the disk is nearly full.
//!
//! With hardly any room left, these snapshots take at most a tenth of the time. An attempt that
//! fails has filled the disk for a moment, which endangers its other users. So the next one needs
//! new entries or more free space, and the pause before it doubles with each failure.
//!
//! Some storages cannot tell their free space, and the figure ignores most quotas. A node therefore
//! also has no room from the failure of a snapshot that was due until a retry succeeds.
//!
//! All of this is off unless the state machine has a
//! [`growth_check`](crate::StateMachine::growth_check).

use std::time::Duration;

use super::NodeState;
use crate::Time;
use crate::raft::Room;

/// The smallest reserve, and the smallest log that is worth an early snapshot, in bytes.
const MIN_RESERVE: u64 = 1 << 20;

/// The most that a storage needs beyond its data, in bytes: the preallocated log segment, the one
/// that a snapshot covers only in part, and the headroom that a new snapshot must leave. All three
/// are smaller while there is little data.
const MAX_OVERHEAD: u64 = 24 << 20;

/// A disk is nearly full if its room is below this, or below its data if that is smaller. It is the
/// size of the largest command over UDP, so that a disk is nearly full before it causes a refusal.
const LITTLE_ROOM: u64 = 16 << 20;

/// The shortest pause between the snapshots of a nearly full disk. It leaves time for the checks
/// that find whether a snapshot has helped.
const MIN_PAUSE: Duration = Duration::from_secs(5);

/// The room of a node with `data` bytes in its snapshot and log, on a disk with `free` bytes.
///
/// After `room` more bytes, the disk must still have space for all data, for a sixteenth of it as
/// the log of deletes, for `MIN_RESERVE`, and for the smaller of `MAX_OVERHEAD` and `3 × data`.
fn room_for(free: u64, data: u64) -> u64 {
    let room = |fixed: u64, sixteenths: u64| {
        let spare = free.saturating_sub(MIN_RESERVE + fixed + data / 16 * sixteenths);
        spare / (16 + sixteenths) * 16
    };
    room(MAX_OVERHEAD, 17).max(room(0, 17 + 3 * 16))
}

/// What a node knows about its free disk space.
#[derive(Default)]
pub(super) struct FreeSpace {
    /// The last durable index when the running check began. The check may miss later entries.
    durable: u64,
    /// The result of the latest check, and the index of the snapshot at that time.
    measured: Option<(u64, u64)>,
    /// Whether a snapshot that was due did not fit, and none has been stored since.
    has_failed: bool,
    /// Whether the disk is nearly full, and a snapshot should now show if data was deleted.
    is_snapshot_due: bool,
    /// The earliest time for the next such snapshot.
    pause_end: Time,
    /// Until when snapshots have taken more than a tenth of the time, and whether that was so at
    /// the latest check.
    rest_end: Time,
    is_resting: bool,
    /// The snapshot that the node is taking.
    attempt: Option<Attempt>,
    /// Set if the latest such attempt has failed.
    backoff: Option<Backoff>,
    /// The index that a snapshot must reach to replace one in memory that did not fit.
    replaced_until: u64,
}

/// The time, the applied index and the free bytes when a snapshot began.
#[derive(Clone, Copy)]
struct Attempt {
    began: Time,
    applied: u64,
    free: u64,
}

/// Holds back early snapshots after one or more failures in a row.
struct Backoff {
    failed: Attempt,
    pause: Duration,
    end: Time,
    /// Whether the latest check has found that a retry is worthwhile.
    allows_retry: bool,
}

impl FreeSpace {
    /// Ends the pauses that are over. A snapshot is expected to fit if the node `has_room`.
    fn update_pauses(&mut self, now: Time, applied: u64, free: u64, has_room: bool) {
        self.is_resting = now < self.rest_end;
        let Some(backoff) = &mut self.backoff else {
            return;
        };
        let has_grown = free.saturating_sub(backoff.failed.free) >= MIN_RESERVE;
        let may_fit = has_grown || applied > backoff.failed.applied;
        backoff.allows_retry = may_fit && backoff.end <= now;
        if has_grown && has_room {
            self.backoff = None;
        }
    }
}

impl NodeState {
    /// Call this before the storage is asked for its free space.
    pub(crate) fn begin_space_check(&mut self) {
        self.disk.space.durable = self.raft.durable_log();
    }

    /// Updates the node's room from the storage's `free` bytes.
    pub(crate) fn space_checked(&mut self, now: Time, free: Option<u64>) {
        let Some(free) = free.filter(|_| self.growth.is_checked()) else {
            return self.forget_free_space();
        };
        let (raft, old) = (&self.raft, self.raft.room());
        let log = raft.bytes_since_snapshot() + raft.unapplied_bytes();
        let data = raft.snapshot_bytes() + log as u64;
        let unwritten = raft.bytes_after(self.disk.space.durable);
        let mut left = room_for(free.saturating_sub(unwritten), data);
        (self.disk.space).update_pauses(now, raft.applied(), free, left > 0);
        if self.takes_snapshot() && old != Room::UNLIMITED {
            // The unfinished snapshot fills the space that was kept for it.
            left = left.max(old.left);
        }
        let is_nearly_full = left < data.clamp(1, LITTLE_ROOM);
        let covered = self.covered_index();
        let space = &mut self.disk.space;
        let earlier = space.measured.replace((free, covered));
        if space.has_failed {
            return;
        }
        space.is_snapshot_due = is_nearly_full && space.pause_end <= now;
        self.raft.set_room(Room { left, ..old });

        // The files that a snapshot has made obsolete are deleted gradually.
        let is_steady = earlier.is_some_and(|(before, of)| free <= before && of == covered);
        let may_snapshot = self.wants_early_snapshot() && !self.raft.pauses_snapshots();
        let is_settled = is_steady && !may_snapshot && !self.takes_snapshot();
        let ceiling = if is_settled {
            left
        } else {
            left.max(old.ceiling)
        };
        self.raft.set_room(Room { left, ceiling });
        if is_settled || !is_nearly_full {
            self.measures.disk.space_checked(is_nearly_full, free);
        }
    }

    /// Drops the last estimate, because the storage no longer tells its free space.
    fn forget_free_space(&mut self) {
        if self.disk.space.measured.take().is_some() {
            self.measures.disk.space_checked(false, 0);
            if !self.disk.space.has_failed {
                self.raft.set_room(Room::UNLIMITED);
            }
        }
    }

    /// Whether to take a snapshot before the log has reached its usual limit.
    pub(super) fn wants_early_snapshot(&self) -> bool {
        // On a disk without even the smallest reserve, an attempt would only endanger the log.
        let (raft, space) = (&self.raft, &self.disk.space);
        let Some((MIN_RESERVE.., _)) = space.measured else {
            return false;
        };
        if space.backoff.as_ref().is_some_and(|it| !it.allows_retry) {
            return false;
        }
        let (left, shortest) = (
            raft.room().left,
            MIN_RESERVE.max(raft.snapshot_bytes() / 64),
        );
        let is_long = raft.bytes_since_snapshot() as u64 > left.max(shortest)
            && (left >= shortest || !space.is_resting);
        let covered = self.covered_index();
        (is_long || space.is_snapshot_due) && raft.applied() > covered && raft.knows_members()
    }

    /// Call this when a pause of snapshots ends. Without snapshot files, the node would only retry
    /// the snapshot that it has in memory, and never find that data was deleted since.
    pub(super) fn renew_unstored_snapshot(&mut self) {
        if self.disk.space.has_failed && self.raft.has_unstored_snapshot() {
            self.disk.space.replaced_until = self.raft.applied();
        }
    }

    /// Whether such a renewal is due. The retry of the old snapshot can start another pause first,
    /// so this overrides a pause.
    pub(super) fn renews_snapshot(&self) -> bool {
        self.covered_index() < self.disk.space.replaced_until
    }

    /// Call this if the state machine gave no snapshot, so that the renewal waits for the pause.
    pub(super) fn cancel_renewal(&mut self) {
        self.disk.space.replaced_until = 0;
    }

    fn covered_index(&self) -> u64 {
        self.raft.snapshot().map_or(0, |it| it.last.index)
    }

    /// Call this when the apply thread gets the job to freeze or encode the state.
    pub(super) fn snapshot_attempt_begins(&mut self) {
        let (began, applied, space) = (self.now, self.raft.applied(), &mut self.disk.space);
        space.attempt = space.measured.map(|(free, _)| Attempt {
            began,
            applied,
            free,
        });
    }

    /// Starts the pauses that follow a snapshot, whether this node has taken or received it.
    pub(super) fn pause_early_snapshots(&mut self, is_stored: bool) {
        let (now, has_ended) = (self.now, !self.takes_snapshot());
        let space = &mut self.disk.space;
        let attempt = space.attempt.take_if(|_| has_ended);
        let rest = attempt.map_or(Duration::ZERO, |it| 9 * now.since(it.began));
        let pause = MIN_PAUSE.max(rest);
        (space.is_snapshot_due, space.pause_end) = (false, now + pause);
        (space.is_resting, space.rest_end) = (!rest.is_zero(), now + rest);
        if is_stored {
            space.backoff = None;
        } else if let Some(failed) = attempt {
            let doubled = space.backoff.as_ref().map(|it| it.pause.saturating_mul(2));
            let pause = pause.max(doubled.unwrap_or_default());
            space.backoff = Some(Backoff {
                failed,
                pause,
                end: now + pause,
                allows_retry: false,
            });
        }
    }

    /// Records that a snapshot was stored, or did not fit.
    pub(super) fn snapshot_attempt_ended(&mut self, has_fit: bool) {
        if !self.growth.is_checked() {
            return;
        }
        // Only a snapshot that is due will be retried, and so can end the shortage.
        let has_failed = !has_fit && self.is_compaction_due();
        let space = &mut self.disk.space;
        if has_failed {
            space.has_failed = true;
            let (left, ceiling) = (0, 0);
            self.raft.set_room(Room { left, ceiling });
        } else if has_fit && std::mem::take(&mut space.has_failed) && space.measured.is_none() {
            self.raft.set_room(Room::UNLIMITED);
        }
    }
}
