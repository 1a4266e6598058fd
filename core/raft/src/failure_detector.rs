//! Failure detection: whether the process of the leader still runs.
//!
//! If a process ends, its machine refuses the datagrams that arrive for it, and a transport can
//! notice that. So a follower that misses a heartbeat asks the transport, and need not wait for the
//! election timeout. It asks at once if a client or another voter misses the leader. An answer may
//! be wrong. It has these effects and no others:
//!
//! - The follower forgets its contact with the leader. It grants votes, but keeps its
//!   [promise](crate::lease) to a leader with a lease.
//! - It campaigns earlier, always with a pre-vote. The other voters may get wrong answers, too, so
//!   the leader has a *veto*: its refusal holds up this pre-vote until its next heartbeat, if it
//!   takes at most twice as long as the first reply of another voter. That costs the failover from
//!   a leader that stays down one round trip at most.
//!
//! A message from the leader ends both. It also proves that the answer was wrong, and the follower
//! asks no more in this term. To find that out before it matters, the follower asks once while it
//! receives heartbeats: then the answer has no effect if it is right, and none if it is wrong.

pub(super) mod state;

use biglock_base::Time;

use self::state::Veto;
use super::election::state::PreVote;
use super::{NodeId, Raft, Refusal, Role, StepContext, Term, VoteResult};

/// A question to the transport: has the process of this node ended?
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ProcessCheck {
    /// The node.
    pub node: NodeId,
    /// The term in which the node leads.
    term: Term,
    /// When the latest message from it had arrived.
    last_contact: Time,
}

#[doc(hidden)]
impl Raft {
    /// Lets this node ask its transport whether the process of its leader has ended:
    /// [`check_process`](Raft::check_process).
    pub fn allow_process_checks(&mut self) {
        self.failure_detector.can_ask = true;
    }

    /// When to ask next whether the process of the leader has ended. `None` if there is no use in
    /// asking.
    pub fn process_check_due(&self) -> Option<Time> {
        let follows = || self.role.followed().is_some() && self.may_campaign();
        self.failure_detector.next_check().filter(|_| follows())
    }

    /// Asks about the leader's process now, because a client or another voter misses the leader.
    pub fn suspect_leader(&mut self, at: StepContext) {
        if self.process_check_due().is_some() {
            let heartbeat = self.settings.heartbeat;
            self.failure_detector.record_suspicion(at.now, heartbeat);
        }
    }

    /// The question that is due now. [`process_ended`](Raft::process_ended) takes the answer.
    pub fn check_process(&mut self, at: StepContext) -> Option<ProcessCheck> {
        self.process_check_due().filter(|&due| due <= at.now)?;
        let heartbeat = self.settings.heartbeat;
        self.failure_detector.record_check(at.now, heartbeat);
        Some(ProcessCheck {
            node: self.leader()?,
            term: self.term(),
            last_contact: self.promise.last_contact?,
        })
    }

    /// The transport has found out that a process has ended. Returns whether this node takes its
    /// leader for ended because of it. Ignores answers about another leader. An answer from before
    /// its latest message only tests the answers.
    pub fn process_ended(&mut self, at: StepContext, check: ProcessCheck) -> bool {
        if self.process_check_due().is_none()
            || (self.leader(), self.term()) != (Some(check.node), check.term)
        {
            return false;
        }
        // Under load, a message arrives between nearly every question and its answer.
        self.failure_detector.record_report(at.now);
        if self.promise.last_contact != Some(check.last_contact) {
            return false;
        }
        let heartbeat = self.settings.heartbeat;
        if !self.failure_detector.record_end(at.now, heartbeat) {
            return false;
        }
        // The other followers know it at nearly the same time. If all of them campaigned now, they
        // would split the vote. So each leaves the ones before it the time for an election.
        let promised = check.last_contact + self.promise.length;
        let turn = at.now.max(promised) + heartbeat.saturating_mul(self.turn_after(check.node));
        self.deadline = self.deadline.min(turn);
        self.alert_first_successor(check.node);
        for (candidate, request) in std::mem::take(&mut self.failure_detector.refused) {
            self.on_pre_vote(at, candidate, request);
        }
        true
    }

    /// Whether this node takes the process of its leader for ended.
    pub fn leader_has_ended(&self) -> bool {
        self.failure_detector.has_ended
    }

    /// Records a message from the leader, which belongs to this round of heartbeats.
    pub(super) fn leader_process_runs(&mut self, at: StepContext, leader: NodeId, round: u64) {
        let (leader, heartbeat) = ((self.term(), leader), self.settings.heartbeat);
        let detector = &mut self.failure_detector;
        detector.record_message(at.now, leader, round, heartbeat);
    }

    /// Records a reply to the running pre-vote, after it was counted.
    pub(super) fn await_veto(&mut self, now: Time, from: NodeId) {
        let Some((veto, tally)) = self.failure_detector.veto.as_mut().zip(self.role.tally()) else {
            return;
        };
        veto.ends = if tally.refused.get(&veto.leader) == Some(&Refusal::LeaderAlive) {
            Veto::latest_end(veto.began, self.settings.heartbeat)
        } else if from == veto.leader {
            // It has restarted, and answers as any other voter.
            now
        } else {
            veto.ends.min(now + now.since(veto.began))
        };
        self.expire_veto(now);
    }

    /// The veto that holds up the running pre-vote.
    pub(super) fn veto(&self) -> Option<Veto> {
        let is_pre_vote = matches!(self.role, Role::PreCandidate { .. });
        self.failure_detector.veto.filter(|_| is_pre_vote)
    }

    /// Lets the pre-vote be won, if the leader has not refused it in time.
    pub(super) fn expire_veto(&mut self, now: Time) {
        let veto = &mut self.failure_detector.veto;
        veto.take_if(|veto| veto.ends <= now);
    }

    /// Remembers a pre-vote that this node refuses, and asks about the leader. If it learns that
    /// the leader has ended, like the candidate, it answers again.
    pub(super) fn remember_pre_vote(
        &mut self,
        at: StepContext,
        from: NodeId,
        request: PreVote,
        answer: VoteResult,
    ) {
        if answer == VoteResult::Refused(Refusal::LeaderAlive)
            && self.process_check_due().is_some()
            && self.members().votes(from)
        {
            self.failure_detector.refused.insert(from, request);
            self.suspect_leader(at);
        }
    }
}
