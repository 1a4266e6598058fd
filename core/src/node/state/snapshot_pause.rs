//! The pause that follows each snapshot attempt, and the snapshots that must wait for its end.
//!
//! | reason for a snapshot | after a success | after a failure |
//! |---|---|---|
//! | the log has its usual limit; a repair; the leader sends one | at once | after the pause |
//! | a caller asks for one | at once | after one election timeout |
//! | the log exceeds the remaining [usable space](super::free_space) | at once | after the pause¹ |
//! | the same, with hardly any space left | after the pause | after the pause¹ |
//! | the disk is nearly full, and a command has run | after the pause² | after the pause¹ |
//! | new entries wait, because the reserve is used up | at once | no entries wait |
//!
//! ¹ And only if a command has run since the failure, or the disk has more free space.
//!
//! ² And only after the six checks of the free space that find how much the last one has freed.
//!
//! The pause lasts nine times as long as the attempt, which limits early snapshots to a tenth of
//! the time. A failed attempt has also filled the disk for a moment, which endangers its other
//! users. So after a failure, the pause lasts at least 4 maximum election timeouts. That doubles up
//! to 64 with further failures, but the pause ends once the disk has space again.
//!
//! A node that does not know its free space takes no early snapshots, and does not time its
//! attempts. It pauses only after a failure.

use super::NodeState;
use crate::Time;

/// The pause after the first failure, in maximum election timeouts.
const AFTER_FAILURE: u32 = 4;

/// The pause doubles with each failure, at most this many times. Refused writes, and a follower
/// that needs a snapshot, have to wait until it ends.
const MAX_DOUBLINGS: u32 = 4;

#[derive(Default)]
pub(super) struct SnapshotPause {
    /// The start and the end of the pause, while it lasts.
    period: Option<(Time, Time)>,
    /// The number of consecutive attempts that have failed.
    failures: u32,
    /// When the running attempt began, if the node knows its free space.
    pub(super) attempt_began: Option<Time>,
}

impl SnapshotPause {
    pub(super) fn is_running(&self) -> bool {
        self.period.is_some()
    }

    pub(super) fn follows_failure(&self) -> bool {
        self.failures > 0
    }

    /// Makes the pause end at `now`, if it would last longer.
    pub(super) fn cut_short(&mut self, now: Time) {
        self.period = self.period.map(|(began, end)| (began, end.min(now)));
    }
}

impl NodeState {
    /// Begins the pause after a snapshot that this node has taken or received, or has failed to.
    pub(super) fn begin_snapshot_pause(&mut self, is_stored: bool) {
        let (now, has_ended) = (self.now, !self.takes_snapshot());
        let pause = &mut self.disk.pause;
        let began = pause.attempt_began.take_if(|_| has_ended);
        let length = 9 * now.since(began.unwrap_or(now));
        if is_stored {
            pause.failures = 0;
            pause.period = (!length.is_zero()).then_some((now, now + length));
            return self.resume_snapshots();
        }
        let timeouts = AFTER_FAILURE << pause.failures.min(MAX_DOUBLINGS);
        let timeout = self.raft.settings().election_timeout_max;
        pause.failures = pause.failures.saturating_add(1);
        pause.period = Some((now, now + length.max(timeout.saturating_mul(timeouts))));
        self.raft.pause_snapshots();
        self.raft.set_reserve(None);
    }

    /// When the pause ends. A request for a snapshot shortens it to one election timeout, because
    /// the operator may have freed some space.
    pub(super) fn snapshot_pause_end(&self) -> Option<Time> {
        let (began, end) = self.disk.pause.period?;
        if self.pending.awaits_snapshots() {
            return Some(began + self.raft.settings().election_timeout_max);
        }
        // If the latest snapshot did not fit and is only in memory, ending the pause would write it
        // again, and could fill the disk again. So stay paused until that write is needed: the log
        // on disk is due for compaction, or other writes are queued behind the snapshot.
        let is_needed = || self.is_compaction_due() || self.holds_write();
        (!self.raft.has_unstored_snapshot() || is_needed()).then_some(end)
    }

    /// Ends the pause if it has expired.
    pub(super) fn end_snapshot_pause(&mut self, now: Time) {
        if self.snapshot_pause_end().is_some_and(|end| end <= now) {
            self.disk.pause.period = None;
            self.renew_unstored_snapshot();
            self.resume_snapshots();
        }
    }
}
