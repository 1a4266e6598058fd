//! Checks the properties that make leader leases safe (dissertation, 6.4.1), above all a follower's
//! *promise* not to vote or campaign while a lease relies on it.
//!
//! Each property involves only one node and its own clock. The checks deliberately duplicate the
//! decoding of heartbeat rounds, so that they cannot share a bug with the protocol.

use std::time::Duration;

use biglock_base::Time;

use crate::{Body, HeartbeatRound, Message, Raft, Role, StepContext, Term};

/// The longest time for which a leader of any release relies on a follower not to vote.
const MAX_PROMISE: Duration = Duration::from_secs(1);

/// The period in which a follower has promised not to vote or campaign, for its leader's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeasePromise {
    since: Time,
    until: Time,
    /// Whether the node's election deadline is at or after the end of the promised period.
    delays_campaign: bool,
}

impl LeasePromise {
    pub(crate) fn of(raft: &Raft) -> Option<LeasePromise> {
        let length = raft.lease_promise();
        let since = raft.last_contact.filter(|_| !length.is_zero())?;
        let until = since + length;
        Some(LeasePromise {
            since,
            until,
            delays_campaign: raft.deadline >= until,
        })
    }
}

#[doc(hidden)]
impl HeartbeatRound {
    fn asked_promise(self) -> Duration {
        Duration::from_micros(self.round >> 40).min(MAX_PROMISE)
    }

    /// Whether a reply that echoes this heartbeat round counts towards the leader's lease.
    pub fn grants_lease(self) -> bool {
        !self.asked_promise().is_zero() && self.sent.as_nanos() >> 63 == 0
    }
}

#[doc(hidden)]
impl Raft {
    /// Whether this node is a leader with a valid lease at time `now`.
    pub fn holds_lease(&self, now: Time) -> bool {
        let leading = self.role.leading();
        leading.is_some_and(|leading| self.has_lease(leading, now))
    }

    /// Whether this node would ignore a candidate of the next term at this time.
    pub fn ignores_candidates(&self, now: Time) -> bool {
        let request = Message {
            from: self.id(),
            to: self.id(),
            term: Term(self.term().0 + 1),
            body: Body::RequestVote {
                last: self.log.last(),
                handed_over: false,
            },
        };
        self.ignores_vote_request(StepContext { now, random: 0 }, &request)
    }

    /// Checks that a restarted node refrains from voting for as long as any lease could last. If
    /// its stored term is above zero, it may have acknowledged a heartbeat just before the restart.
    pub(crate) fn check_promise_after_restart(&self) -> Result<(), String> {
        let may_have_promised = self.settings.lease.is_some() && self.term() > Term(0);
        require!(
            !may_have_promised
                || (LeasePromise::of(self).is_some() && self.lease_promise() >= MAX_PROMISE),
            "a promise survives a restart (dissertation, 6.4.1)"
        );
        self.check_promise(None, false)
    }

    pub(crate) fn check_promise(
        &self,
        old: Option<LeasePromise>,
        new_term: bool,
    ) -> Result<(), String> {
        // Only followers need checking. A candidate cannot have campaigned too early, because its
        // election deadline was checked here while it was still a follower.
        let Role::Follower(following) = &self.role else {
            return Ok(());
        };
        let new = LeasePromise::of(self);
        let asked = following.round.asked_promise();
        require!(
            asked.is_zero() || (new.is_some() && self.lease_promise() >= asked),
            "a follower makes the promise that its leader relies on: {asked:?}"
        );
        if let Some(old) = old {
            // The current leader may shorten the time for which this node has promised not to vote.
            // That is safe, because the leases of earlier terms ended before that leader was
            // elected.
            let renewed = following.leader.is_some() || new_term;
            require!(
                self.last_contact >= Some(old.since)
                    && (renewed || new.is_some_and(|new| new.until >= old.until)),
                "only a leader shortens a promise: {old:?} became {new:?}"
            );
        }
        let Some(promise) = new else {
            return Ok(());
        };
        // A node must not campaign while a lease relies on it, unless it has received TimeoutNow
        // (`handed_over`). That flag can be cleared while the early election deadline from
        // TimeoutNow remains. So an early deadline is also accepted if this step left the promise
        // unchanged, or began a new term that has no leader yet.
        let released = self.handed_over || old == new || (new_term && following.leader.is_none());
        require!(
            promise.delays_campaign || released,
            "a node does not campaign within a promise: its deadline is {:?} too early",
            promise.until.since(self.deadline)
        );
        let last_moment = Time::from_nanos(promise.until.as_nanos() - 1);
        require!(
            !self.settings.check_quorum || self.ignores_candidates(last_moment),
            "a node does not vote within a promise"
        );
        Ok(())
    }

    pub(crate) fn check_lease(&self) -> Result<(), String> {
        let (Some(leading), Some(_)) = (self.role.leading(), self.settings.lease) else {
            return Ok(());
        };
        let end = |id| match leading.followers.get(&id).map(|follower| follower.beat) {
            Some(round) if round.grants_lease() => round.sent + round.asked_promise(),
            Some(_) => Time::ZERO,
            None => Time::NEVER,
        };
        let mut ends: Vec<Time> = self.members().voters().map(end).collect();
        ends.sort_unstable();
        let by_majority = ends.into_iter().nth_back(self.members().majority() - 1);
        let end = by_majority.unwrap_or(Time::NEVER);
        require!(
            end == Time::NEVER || !self.holds_lease(end.max(leading.now)),
            "a lease never outlasts the promises of a majority (dissertation, 6.4.1)"
        );
        Ok(())
    }
}
