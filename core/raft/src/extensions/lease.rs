//! Reads by lease, and the promise behind it (dissertation, 6.4.1).
//!
//! A leader with a lease relies on the nodes that answered a heartbeat: for its own shortest
//! election timeout, they neither vote for another node nor campaign. Their timeouts may be
//! shorter, because settings change node by node. So each heartbeat names the promise that its
//! leader relies on, in the [`LeaseTerms`] of its round. Earlier releases return them unchanged.
//!
//! After a restart, a node does not know what it has promised. It keeps the longest promise that a
//! leader can ask for.

use std::time::Duration;

use biglock_base::Time;

use crate::message::LeaseTerms;
use crate::{HeartbeatRound, LeaderState, Progress, Raft, ReadId, ReadRefused, StepContext};

/// The longest promise, and the longest lease that relies on it.
const MAX_PROMISE: Duration = Duration::from_secs(1);

const MAX_LEASE: Duration = Duration::from_millis(900);

/// What a node has promised to a leader, and which of its own reads a lease may answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Lease {
    /// For how long after its last contact a leader with a lease relies on this node.
    promise: Duration,
    /// A lease answers no read with a lower number.
    first_leased_read: u64,
}

impl Raft {
    /// As [`read`](Raft::read), but a leader answers it only after a heartbeat round. A lease
    /// answers a node's reads in order, so it answers none until this one has ended.
    #[doc(hidden)]
    pub fn read_without_lease(&mut self, at: StepContext) -> Result<ReadId, ReadRefused> {
        self.ext.lease.first_leased_read = self.own_reads.next + 1;
        self.read(at)
    }

    /// Whether a read is pending that a lease must not answer.
    pub(super) fn read_needs_round(&self) -> bool {
        let first = self.own_reads.waiting.first_key_value();
        first.is_some_and(|(id, _)| id.0 < self.ext.lease.first_leased_read)
    }

    /// The number of the first round of a leader. It names the promise that the leader relies on.
    pub(super) fn first_round(&self) -> u64 {
        let relied_on = self.settings.election_timeout_min.min(MAX_PROMISE);
        let lease = LeaseTerms {
            promise: self.settings.lease.map_or(Duration::ZERO, |_| relied_on),
            ends_with_restart: false,
        };
        HeartbeatRound::default().with_lease(lease).round + 1
    }

    /// Whether this leader holds a valid lease. A majority answered recent heartbeats, and these
    /// nodes refuse to vote for another node for a while (dissertation, 6.4.1).
    pub(crate) fn has_lease(&self, leading: &LeaderState, now: Time) -> bool {
        let Some(lease) = self.settings.lease.map(|lease| lease.min(MAX_LEASE)) else {
            return false;
        };
        // Round 0 means that the follower has not answered yet.
        let promised = |f: &Progress| f.beat.round > 0 && !f.beat.lease().ends_with_restart;
        let answered = |f: &Progress| promised(f).then_some(f.beat.sent);
        let sent = self.reached_by_majority(leading, Some(now), answered);
        // After TimeoutNow, the voters may elect its receiver before the lease ends.
        !leading.has_sent_timeout_now && sent.flatten().is_some_and(|sent| now < sent + lease)
    }

    /// For how long after its last contact with a leader this node supports no other candidate.
    pub(crate) fn promise(&self) -> Duration {
        self.ext.lease.promise
    }

    /// Promises not to vote for another node, and not to campaign, for as long as the leader relies
    /// on it. Returns the round for the answer.
    pub(super) fn renew_promise(&mut self, round: HeartbeatRound) -> HeartbeatRound {
        let mut lease = round.lease();
        self.make_promise(lease.promise.min(MAX_PROMISE));
        // Without leases, this node forgets its promise in a restart.
        lease.ends_with_restart |= self.settings.lease.is_none() && !lease.promise.is_zero();
        round.with_lease(lease)
    }

    /// Before a restart, this node may have answered a leader. It keeps that promise.
    pub(super) fn promise_after_restart(&mut self, at: StepContext) {
        self.last_contact = self.settings.lease.map(|_| at.now);
        let has_answered = self.term().0 > 0;
        if self.settings.lease.is_some() && has_answered {
            self.make_promise(MAX_PROMISE);
        }
    }

    fn make_promise(&mut self, promise: Duration) {
        self.ext.lease.promise = promise;
        self.keep_promise();
    }

    /// Keeps a new election deadline outside the promise. The vote request of a transfer is granted
    /// within a promise, and may arrive after the first heartbeat of its winner.
    pub(super) fn keep_promise(&mut self) {
        if let Some(contact) = self.last_contact {
            self.deadline = self.deadline.max(contact + self.promise());
        }
    }
}
