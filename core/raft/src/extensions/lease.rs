//! Leader leases, which let a leader serve reads without a heartbeat round (dissertation, 6.4.1).
//!
//! A lease relies on a *promise* from each follower that answers a heartbeat: for the leader's
//! minimum election timeout, the follower will neither campaign nor vote for another node. The
//! follower's own timeout may be shorter, because settings are changed one node at a time. Each
//! heartbeat therefore carries the required duration in its [`LeaseTerms`].
//!
//! Promises are not persisted. After a restart, a node with leases enabled assumes that it has just
//! made the longest promise that a leader can ask for.

use std::time::Duration;

use biglock_base::Time;

use crate::message::wire::LeaseTerms;
use crate::{HeartbeatRound, LeaderState, Progress, Raft, ReadId, ReadRefused, StepContext};

/// The longest time for which a leader with a lease can ask its followers not to vote or campaign.
const MAX_PROMISE: Duration = Duration::from_secs(1);

/// The maximum lease duration. It is shorter than `MAX_PROMISE` to allow for clock drift.
const MAX_LEASE: Duration = Duration::from_millis(900);

/// A node's state for leader leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Lease {
    /// How long after the leader's last message this node must not vote or campaign, because the
    /// leader's lease relies on that. Zero if the leader uses no lease.
    promise: Duration,
    /// Reads with an ID below this value must be confirmed by a heartbeat round, not by the lease.
    first_leased_read: u64,
}

impl Raft {
    /// Like [`read`](Raft::read), but on a leader the read waits for a heartbeat round even if the
    /// lease is valid. Reads complete in order, so later reads cannot use the lease until this read
    /// has completed.
    #[doc(hidden)]
    pub fn read_without_lease(&mut self, at: StepContext) -> Result<ReadId, ReadRefused> {
        self.ext.lease.first_leased_read = self.own_reads.next + 1;
        self.read(at)
    }

    /// Whether a pending read must be confirmed by a heartbeat round, even if the lease is valid.
    pub(super) fn read_needs_round(&self) -> bool {
        let first = self.own_reads.waiting.first_key_value();
        first.is_some_and(|(id, _)| id.0 < self.ext.lease.first_leased_read)
    }

    /// The number of a new leader's first heartbeat round. With leases, its upper bits tell the
    /// followers how long they must refrain from voting after each heartbeat.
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
        // Sending TimeoutNow voids the lease, because the transfer's target can be elected before
        // the lease expires.
        !leading.has_sent_timeout_now && sent.flatten().is_some_and(|sent| now < sent + lease)
    }

    /// How long after the leader's last message this node must not vote or campaign, because the
    /// leader's lease relies on that. Zero if the leader uses no lease.
    pub(crate) fn lease_promise(&self) -> Duration {
        self.ext.lease.promise
    }

    /// Promises not to campaign or vote for another node for the duration that the leader requests
    /// in `round`. Returns the heartbeat round to echo in the reply.
    pub(super) fn renew_promise(&mut self, round: HeartbeatRound) -> HeartbeatRound {
        let mut lease = round.lease();
        self.make_promise(lease.promise.min(MAX_PROMISE));
        // A node that has leases disabled would not honour this promise after a restart. Flag that
        // in the reply, so that the leader does not count this node towards its lease.
        lease.ends_with_restart |= self.settings.lease.is_none() && !lease.promise.is_zero();
        round.with_lease(lease)
    }

    /// If leases are enabled, refrains from voting and campaigning for a while after startup. A
    /// leader's lease may still rely on a heartbeat that this node acknowledged before it
    /// restarted.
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

    /// Postpones the election deadline until the leader's lease no longer relies on this node.
    ///
    /// Granting a vote resets the deadline, so call this after a vote too. A lease can already
    /// exist at that point: in a leadership transfer, the new leader's first heartbeat can overtake
    /// its vote request.
    pub(super) fn keep_promise(&mut self) {
        if let Some(contact) = self.last_contact {
            self.deadline = self.deadline.max(contact + self.lease_promise());
        }
    }
}
