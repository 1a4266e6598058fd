//! The voter's side of an election (5.2, 5.4.1): granting or refusing votes and pre-votes.

use biglock_base::Time;

use crate::extensions::events;
use crate::{
    Body, HardState, Message, NodeId, Position, Raft, Refusal, Role, StepContext, Term, VoteResult,
};

/// A request for a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PreVote {
    pub(crate) term: Term,
    pub(crate) attempt: u64,
    pub(crate) last: Position,
}

impl Raft {
    /// Replies whether this node would vote for the sender, and changes no term, vote or deadline.
    pub(crate) fn on_pre_vote(&mut self, at: StepContext, from: NodeId, request: PreVote) {
        // A pre-vote changes no state. In particular it does not reset this node's deadline
        // (etcd#8243).
        let answer = self.check_pre_vote(at.now, from, request);
        let attempt = request.attempt;
        self.send(from, Body::PreVoteReply { attempt, answer });
    }

    /// Decides whether to grant the pre-vote request of the candidate `from` at time `now`.
    pub(crate) fn check_pre_vote(&self, now: Time, from: NodeId, request: PreVote) -> VoteResult {
        let has_leader = self.has_leader_contact(now) || self.awaits_winner(now, from);
        let objection = has_leader.then_some(Refusal::LeaderAlive);
        self.check_vote_request(from, request.term, request.last, objection)
    }

    /// Handles RequestVote (figure 2): grants at most one vote per term.
    pub(crate) fn on_request_vote(
        &mut self,
        at: StepContext,
        from: NodeId,
        term: Term,
        last: Position,
        handed_over: bool,
    ) {
        let voted_for = self.hard_state().voted_for;
        let objection = match voted_for {
            Some(other) => (other != from).then_some(Refusal::VotedForAnother),
            // Refuse while in contact with a leader. `ignores_vote_request` checks this only for
            // requests of a later term, but another message may already have advanced our term.
            None if self.protects_leader(at.now, handed_over) => Some(Refusal::LeaderAlive),
            None => None,
        };
        let answer = self.check_vote_request(from, term, last, objection);
        // A repeated request gets the same answer and changes nothing.
        if answer == VoteResult::Granted && voted_for.is_none() {
            self.become_follower(at, self.leader());
            self.reset_deadline(at);
            self.await_winner(at.now);
            self.set_hard_state(HardState {
                term,
                voted_for: Some(from),
            });
        }
        self.send(from, Body::VoteReply { answer });
    }

    /// Decides on a vote or pre-vote request by checking the candidate's term and log. `objection`
    /// is a reason to refuse that the caller has already found, such as an earlier vote.
    fn check_vote_request(
        &self,
        from: NodeId,
        term: Term,
        last: Position,
        objection: Option<Refusal>,
    ) -> VoteResult {
        if term < self.term() {
            VoteResult::Refused(Refusal::StaleTerm)
        } else if let Some(objection) = objection {
            self.refuse(from, objection)
        } else if last < self.log.last() {
            // "The voter denies its vote if its own log is more up-to-date than that of the
            // candidate" (5.4.1).
            self.refuse(from, Refusal::LogBehind)
        } else if events::candidate_is_behind(self, last) {
            // This node is still joining, so it cannot tell whether the candidate was removed.
            VoteResult::Refused(Refusal::LogBehind)
        } else {
            VoteResult::Granted
        }
    }

    /// Whether to ignore a vote request of a later term: "if a server receives a RequestVote
    /// request within the minimum election timeout of hearing from a current leader, it does not
    /// update its term or grant its vote" (dissertation, 4.2.3). Requests of a leadership transfer
    /// are not ignored. Nor are pre-votes, so a removed or disconnected server that already has a
    /// later term deposes the leader once.
    pub(crate) fn ignores_vote_request(&self, at: StepContext, message: &Message) -> bool {
        let Body::RequestVote { handed_over, .. } = message.body else {
            return false;
        };
        message.term > self.term() && self.protects_leader(at.now, handed_over)
    }

    /// Whether this node refuses a candidate because it is in contact with a leader.
    fn protects_leader(&self, now: Time, handed_over: bool) -> bool {
        self.settings.check_quorum && !handed_over && self.has_leader_contact(now)
    }

    /// Whether this node leads, or has received a message from a leader "within the minimum
    /// election timeout" (dissertation, 4.2.3).
    pub(crate) fn has_leader_contact(&self, now: Time) -> bool {
        let timeout = events::contact_timeout(self, self.settings.election_timeout_min);
        let is_recent = |contact: Time| now < contact + timeout;
        self.role.leading().is_some() || self.last_contact.is_some_and(is_recent)
    }

    /// Records when this node voted, so that it can briefly refuse pre-votes that would disrupt the
    /// likely winner. See [`awaits_winner`](Raft::awaits_winner).
    fn await_winner(&mut self, now: Time) {
        if let Role::Follower(following) = &mut self.role
            && self.settings.pre_vote
        {
            following.voted = Some(now);
        }
    }

    /// Whether this node recently voted for a candidate other than `from`, and so should refuse
    /// `from` a pre-vote.
    ///
    /// The other candidate has probably won. If `from` passed its pre-vote, it would start a new
    /// term and depose that winner, only to lose the election because the voters have just heard
    /// from a leader.
    fn awaits_winner(&self, now: Time, from: NodeId) -> bool {
        let voted = self.role.following().and_then(|following| following.voted);
        let wait = self.lengthened(self.settings.election_timeout_min);
        self.hard_state().voted_for != Some(from) && voted.is_some_and(|voted| now < voted + wait)
    }
}
