//! Estimates how many more entries a node's disk can take, and takes snapshots that free space.
//!
//! The node's *data* is its snapshot plus the log since then. The next snapshot can be as large as
//! that, so the node keeps this much space free, plus a reserve for the commands that are never
//! refused. A new entry takes space twice, in the log and in the next snapshot, so at most half
//! of the remaining space is the node's [`UsableSpace`]. The [leader](super::growth) refuses
//! commands beyond the usable space of a majority.
//!
//! The estimate is pessimistic, because the log may overwrite or delete data. Only a snapshot shows
//! that, so the node takes one early:
//!
//! - when the log since the last snapshot is larger than the usable space that is left, and
//! - after any command while the disk is nearly full. The no-ops of an idle leader do not count.
//!
//! The [pause](super::snapshot_pause) between snapshots limits their rate.
//!
//! The leader needs only a majority with space, so the other nodes get entries beyond theirs, for
//! example while their snapshot still has data that was deleted. Such a node could outgrow a disk
//! that is large enough. So once these entries would use up its reserve, it takes a snapshot at
//! once, and no more entries until then. If a snapshot does not fit either, the node accepts all
//! entries, because deletes may be among them.
//!
//! Some storages cannot tell their free space, and the figure ignores most quotas. A node therefore
//! also has no usable space from the failure of a snapshot that was due until a retry succeeds.
//!
//! All of this is off unless the state machine has a
//! [`growth_check`](crate::StateMachine::growth_check).

use super::NodeState;
use crate::Time;
use crate::raft::{Entries, Entry, Payload, UsableSpace};

/// The smallest reserve, and the smallest log that is worth an early snapshot, in bytes.
const MIN_RESERVE: u64 = 1 << 20;

/// The most that a storage needs beyond its data, in bytes: the preallocated log segment, the one
/// that a snapshot covers only in part, and the headroom that a new snapshot must leave. All three
/// are smaller while there is little data.
const MAX_OVERHEAD: u64 = 24 << 20;

/// A disk is nearly full if its usable space is below this, or below its data if that is smaller.
/// It is the size of the largest command over UDP, so that a disk is nearly full before it causes a
/// refusal.
const LITTLE_SPACE: u64 = 16 << 20;

/// A nearly full node checks its free space this many times, once a second, before a command makes
/// it take another snapshot. The checks find how much the last one has freed. Without them, the
/// leader could never give a final refusal.
const CHECKS_PER_SNAPSHOT: u8 = 6;

/// The usable space of a node with `data` bytes in its snapshot and log, on a disk with `free`
/// bytes.
///
/// After that many more bytes, the disk must still have space for all data, for a sixteenth of it
/// as the log of deletes, for `MIN_RESERVE`, and for the smaller of `MAX_OVERHEAD` and `3 × data`.
fn space_for(free: u64, data: u64) -> u64 {
    let space = |fixed: u64, sixteenths: u64| {
        let spare = free.saturating_sub(MIN_RESERVE + fixed + data / 16 * sixteenths);
        spare / (16 + sixteenths) * 16
    };
    space(MAX_OVERHEAD, 17).max(space(0, 17 + 3 * 16))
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
    is_nearly_full: bool,
    /// How many of the [`CHECKS_PER_SNAPSHOT`] have yet to follow the latest snapshot.
    checks_left: u8,
    /// The index of the latest entry other than a no-op that was passed to the state machine.
    pub(super) last_command: u64,
    /// The applied index and the free bytes at the start of the latest attempt, until a snapshot is
    /// stored or the disk has more free space.
    tried: Option<(u64, u64)>,
    /// The index that a snapshot must reach to replace one in memory that did not fit.
    replaced_until: u64,
}

impl FreeSpace {
    /// Call this when the state machine gets these entries, which begin at the index `first`.
    pub(super) fn entries_taken(&mut self, first: u64, entries: &Entries) {
        let is_command = |it: &Entry| !matches!(it.payload, Payload::Noop);
        if let Some(last) = entries.iter().rposition(is_command) {
            self.last_command = first + last as u64;
        }
    }
}

impl NodeState {
    /// Call this before the storage is asked for its free space.
    pub(crate) fn begin_space_check(&mut self) {
        self.disk.space.durable = self.raft.durable_log();
    }

    /// Updates the node's usable space from the storage's `free` bytes.
    pub(crate) fn space_checked(&mut self, now: Time, free: Option<u64>) {
        let Some(free) = free.filter(|_| self.growth.is_checked()) else {
            return self.forget_free_space();
        };
        let (raft, old) = (&self.raft, self.raft.space());
        let log = raft.bytes_since_snapshot() + raft.unapplied_bytes();
        let data = raft.snapshot_bytes() + log as u64;
        let unwritten = raft.bytes_after(self.disk.space.durable);
        let mut left = space_for(free.saturating_sub(unwritten), data);
        let has_grown = |(_, before): &mut (u64, u64)| free >= before.saturating_add(MIN_RESERVE);
        let has_grown = self.disk.space.tried.take_if(has_grown).is_some();
        let has_failed = self.disk.pause.follows_failure();
        if has_failed && has_grown && left > 0 {
            self.disk.pause.cut_short(now);
        }
        let can_snapshot = !has_failed && free >= MIN_RESERVE && raft.knows_members();
        if self.takes_snapshot() && old != UsableSpace::UNLIMITED {
            // The unfinished snapshot fills the space that was kept for it.
            left = left.max(old.left);
        }
        let is_nearly_full = left < data.clamp(1, LITTLE_SPACE);
        let covered = self.covered_index();
        let space = &mut self.disk.space;
        let earlier = space.measured.replace((free, covered));
        if space.has_failed {
            return;
        }
        space.is_nearly_full = is_nearly_full;
        space.checks_left = space.checks_left.saturating_sub(1);
        self.raft.set_space(UsableSpace { left, ..old });
        let reserve = can_snapshot.then_some(MIN_RESERVE + data / 16);
        self.raft.set_reserve(reserve);

        // The files that a snapshot has made obsolete are deleted gradually.
        let is_steady = earlier.is_some_and(|(before, of)| free <= before && of == covered);
        let may_snapshot = self.wants_early_snapshot() && !self.raft.pauses_snapshots();
        let is_settled = is_steady && !may_snapshot && !self.takes_snapshot();
        let ceiling = if is_settled {
            left
        } else {
            left.max(old.ceiling)
        };
        self.raft.set_space(UsableSpace { left, ceiling });
        if is_settled || !is_nearly_full {
            self.measures.disk.space_checked(is_nearly_full, free);
        }
    }

    /// Drops the last estimate, because the storage no longer tells its free space.
    fn forget_free_space(&mut self) {
        if self.disk.space.measured.take().is_some() {
            self.measures.disk.space_checked(false, 0);
            self.raft.set_reserve(None);
            if !self.disk.space.has_failed {
                self.raft.set_space(UsableSpace::UNLIMITED);
            }
        }
    }

    /// Whether to take a snapshot before the log has reached its usual limit.
    pub(super) fn wants_early_snapshot(&self) -> bool {
        // An attempt is useless if not even the space of all data would restore the reserve.
        let (raft, space) = (&self.raft, &self.disk.space);
        let data = raft.snapshot_bytes() + raft.bytes_since_snapshot() as u64;
        let can_help = |(free, _): (u64, u64)| free >= MIN_RESERVE.saturating_sub(data);
        if !space.measured.is_some_and(can_help) {
            return false;
        }
        let (applied, covered) = (raft.applied(), self.covered_index());
        if let Some(awaited) = raft.awaited_snapshot() {
            return covered < awaited && awaited <= applied;
        }
        if space.tried.is_some_and(|(at, _)| space.last_command <= at) {
            return false;
        }
        let left = raft.space().left;
        let shortest = MIN_RESERVE.max(raft.snapshot_bytes() / 64);
        let is_long = raft.bytes_since_snapshot() as u64 > left.max(shortest);
        let is_wanted = if self.disk.pause.is_running() {
            is_long && left >= shortest
        } else {
            is_long
                || space.is_nearly_full && space.checks_left == 0 && space.last_command > covered
        };
        is_wanted && applied > covered && raft.knows_members()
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
        let space = &mut self.disk.space;
        space.tried = space.measured.map(|(free, _)| (self.raft.applied(), free));
        self.disk.pause.attempt_began = space.measured.map(|_| self.now);
    }

    /// Records that a snapshot was stored, or did not fit.
    pub(super) fn snapshot_attempt_ended(&mut self, has_fit: bool) {
        if !self.growth.is_checked() {
            return;
        }
        // Only a snapshot that is due will be retried, and so can end the shortage.
        let has_failed = !has_fit && self.is_compaction_due();
        let space = &mut self.disk.space;
        if has_fit {
            (space.tried, space.checks_left) = (None, CHECKS_PER_SNAPSHOT);
        }
        if has_failed {
            space.has_failed = true;
            let (left, ceiling) = (0, 0);
            self.raft.set_space(UsableSpace { left, ceiling });
        } else if has_fit && std::mem::take(&mut space.has_failed) && space.measured.is_none() {
            self.raft.set_space(UsableSpace::UNLIMITED);
        }
    }
}
