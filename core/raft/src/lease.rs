//! The promise behind a lease (dissertation, 6.4.1).
//!
//! A leader with a lease relies on the nodes that answered a heartbeat: for its own shortest
//! election timeout, they neither vote for another node nor campaign. Their timeouts may be
//! shorter, because settings change node by node. So each heartbeat names the promise that its
//! leader relies on, in the upper bits of the number of its round. Earlier releases return that
//! number unchanged.
//!
//! After a restart, a node does not know what it has promised. It keeps the longest promise that a
//! leader can ask for.

pub(super) mod state;

use std::time::Duration;

use biglock_base::Time;

use super::{HeartbeatRound, LeaderState, Progress, Raft, StepContext};

/// The lower bits count the rounds. The upper ones are the promise in microseconds.
const COUNTER_BITS: u32 = 40;

/// This bit of the time in an answered heartbeat marks a promise that ends with a restart. No clock
/// reaches it.
const ENDS_WITH_RESTART: u64 = 1 << 63;

/// The longest promise, and the longest lease that relies on it.
const MAX_PROMISE: Duration = Duration::from_secs(1);
const MAX_LEASE: Duration = Duration::from_millis(900);

impl Raft {
    /// The number of the first round of a leader.
    pub(super) fn first_round(&self) -> u64 {
        let relied_on = self.settings.election_timeout_min.min(MAX_PROMISE);
        let promise = self.settings.lease.map_or(Duration::ZERO, |_| relied_on);
        ((promise.as_micros() as u64) << COUNTER_BITS) + 1
    }

    /// Whether this leader holds a valid lease. A majority answered recent heartbeats, and these
    /// nodes refuse to vote for another node for a while (dissertation, 6.4.1).
    pub(super) fn has_lease(&self, leading: &LeaderState, now: Time) -> bool {
        let Some(lease) = self.settings.lease.map(|lease| lease.min(MAX_LEASE)) else {
            return false;
        };
        // Round 0 means that the follower has not answered yet.
        let promised = |f: &Progress| f.beat.round > 0 && f.beat.outlasts_restart();
        let answered = |f: &Progress| promised(f).then_some(f.beat.sent);
        let sent = self.reached_by_majority(leading, Some(now), answered);
        !leading.lease_void && sent.flatten().is_some_and(|sent| now < sent + lease)
    }

    /// Promises not to vote for another node, and not to campaign, for as long as the leader relies
    /// on it. Returns the beat for the answer.
    pub(super) fn renew_promise(
        &mut self,
        at: StepContext,
        beat: HeartbeatRound,
    ) -> HeartbeatRound {
        self.promise.last_contact = Some(at.now);
        let asked = Duration::from_micros(beat.round >> COUNTER_BITS);
        self.make_promise(at, asked.min(MAX_PROMISE));
        match self.settings.lease {
            None if !asked.is_zero() => {
                // Without leases, this node forgets its promise in a restart.
                let sent = Time::from_nanos(beat.sent.as_nanos() | ENDS_WITH_RESTART);
                HeartbeatRound { sent, ..beat }
            }
            _ => beat,
        }
    }

    /// Before a restart, this node may have answered a leader. It keeps that promise.
    pub(super) fn promise_after_restart(&mut self, at: StepContext) {
        self.promise.last_contact = self.settings.lease.map(|_| at.now);
        let has_answered = self.term().0 > 0;
        if self.settings.lease.is_some() && has_answered {
            self.make_promise(at, MAX_PROMISE);
        }
    }

    fn make_promise(&mut self, at: StepContext, promise: Duration) {
        self.promise.length = promise;
        self.deadline = self.deadline.max(at.now + promise);
    }

    /// Keeps a new election deadline outside the promise. The vote request of a transfer is granted
    /// within a promise, and may arrive after the first heartbeat of its winner.
    pub(super) fn keep_promise(&mut self) {
        if let Some(contact) = self.promise.last_contact {
            self.deadline = self.deadline.max(contact + self.promise.length);
        }
    }

    /// Whether this node leads, or has received a message from a leader "within the minimum
    /// election timeout" (dissertation, 4.2.3) or within its promise.
    pub(super) fn has_leader_contact(&self, now: Time) -> bool {
        let refuses = if self.leader_has_ended() {
            self.promise.length
        } else {
            self.settings.election_timeout_min.max(self.promise.length)
        };
        let is_recent = |contact: Time| now < contact + refuses;
        self.role.leading().is_some() || self.promise.last_contact.is_some_and(is_recent)
    }
}

impl HeartbeatRound {
    /// When the leader sent the heartbeat, without the mark of the follower that answered it.
    pub(super) fn sent_at(self) -> Time {
        Time::from_nanos(self.sent.as_nanos() & !ENDS_WITH_RESTART)
    }

    /// Whether the follower that answered the heartbeat keeps its promise after a restart.
    fn outlasts_restart(self) -> bool {
        self.sent == self.sent_at()
    }
}
