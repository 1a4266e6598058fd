//! Whether the process of the leader still runs.
//!
//! If a process ends, its machine refuses the datagrams that arrive for it, and a transport can
//! notice that. So a follower that misses a heartbeat asks the transport, and need not wait for the
//! election timeout. An answer may be wrong. It has these effects and no others:
//!
//! - The follower forgets its contact with the leader. It grants votes, but keeps its
//!   [promise](super::lease) to a leader with a lease.
//! - It campaigns earlier, always with a pre-vote, which the voters refuse that receive heartbeats.
//!
//! A message from the leader ends both. It also proves that the answer was wrong, and the follower
//! asks no more in this term. To find that out before it matters, the follower asks once while it
//! receives heartbeats: then the answer has no effect if it is right, and none if it is wrong.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{NodeId, Position, Raft, Refusal, Role, StepContext, Term, VoteResult};
use crate::Time;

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

/// What a follower knows about the process of its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LeaderProcess {
    /// Whether the transport can answer.
    can_ask: bool,
    /// The leader and its term.
    leader: Option<(Term, NodeId)>,
    /// The latest round of heartbeats, and when its first message arrived.
    heartbeat: (u64, Time),
    /// When to ask next, unless a message arrives first.
    ask_at: Time,
    /// Whether the first question was asked, which tests the answers.
    has_asked: bool,
    /// When the latest answer arrived that the process has ended.
    reported: Option<Time>,
    /// Whether a message arrived after such an answer.
    answers_are_wrong: bool,
    /// Whether the process is taken for ended.
    pub(super) has_ended: bool,
    /// The pre-votes that this node has refused because of its contact with the leader.
    refused: BTreeMap<NodeId, PreVote>,
}

/// A request for a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct PreVote {
    term: Term,
    attempt: u64,
    last: Position,
}

impl Raft {
    /// Lets this node ask its transport whether the process of its leader has ended:
    /// [`check_process`](Raft::check_process).
    pub fn allow_process_checks(&mut self) {
        self.leader_process.can_ask = true;
    }

    /// When to ask next whether the process of the leader has ended. `None` if there is no use in
    /// asking.
    pub fn process_check_due(&self) -> Option<Time> {
        let follows = match &self.role {
            Role::Follower(following) => following.leader.is_some(),
            _ => false,
        };
        let known = &self.leader_process;
        let asks = known.can_ask
            && follows
            && !known.has_ended
            && !known.answers_are_wrong
            && self.may_campaign();
        asks.then_some(known.ask_at)
    }

    /// The question that is due now. [`process_ended`](Raft::process_ended) takes the answer.
    pub fn check_process(&mut self, at: StepContext) -> Option<ProcessCheck> {
        self.process_check_due().filter(|&due| due <= at.now)?;
        self.leader_process.has_asked = true;
        // The answer to an early question has no effect. If the next one were early too, this node
        // would learn of the end an interval late, and campaign during the turn of another one.
        let missing_at = self.leader_process.heartbeat.1 + self.silence();
        self.leader_process.ask_at = match at.now < missing_at {
            true => missing_at,
            false => at.now + self.settings.heartbeat,
        };
        Some(ProcessCheck {
            node: self.leader()?,
            term: self.term(),
            last_contact: self.last_leader_contact?,
        })
    }

    /// The transport has found out that a process has ended. Returns whether this node takes its
    /// leader for ended because of it. Ignores answers about another leader, or from before its
    /// latest message.
    pub fn process_ended(&mut self, at: StepContext, check: ProcessCheck) -> bool {
        let since = self.last_leader_contact;
        if self.process_check_due().is_none()
            || (self.leader(), self.term()) != (Some(check.node), check.term)
            || since != Some(check.last_contact)
        {
            return false;
        }
        self.leader_process.reported = Some(at.now);
        if at.now < self.leader_process.heartbeat.1 + self.silence() {
            // No heartbeat is missing. If the next one arrives, the answer was wrong.
            return false;
        }
        self.leader_process.has_ended = true;
        // The other followers know it at nearly the same time. If all of them campaigned now, they
        // would split the vote. So each leaves the ones before it the time for an election.
        let heartbeat = self.settings.heartbeat;
        let turn = at.now + heartbeat.saturating_mul(self.turn_after(check.node));
        let promised = check.last_contact + self.promised;
        self.deadline = self.deadline.min(turn.max(promised));
        for (candidate, request) in std::mem::take(&mut self.leader_process.refused) {
            let PreVote {
                term,
                attempt,
                last,
            } = request;
            self.on_pre_vote(at, candidate, term, attempt, last);
        }
        true
    }

    /// Whether this node takes the process of its leader for ended.
    pub fn leader_has_ended(&self) -> bool {
        self.leader_process.has_ended
    }

    /// Records a message from the leader, which belongs to this round of heartbeats.
    pub(super) fn leader_process_runs(&mut self, at: StepContext, leader: NodeId, round: u64) {
        if !self.leader_process.can_ask {
            return;
        }
        let leader = Some((self.term(), leader));
        let (heartbeat, silence) = (self.settings.heartbeat, self.silence());
        let known = &mut self.leader_process;
        if known.leader != leader {
            *known = LeaderProcess {
                can_ask: true,
                leader,
                heartbeat: (round, at.now),
                ask_at: at.now + heartbeat / 2,
                ..LeaderProcess::default()
            };
            return;
        }
        // An earlier message may have been on its way when the process ended.
        let proves = |reported: Time| at.now >= reported + heartbeat;
        known.answers_are_wrong |= known.reported.is_some_and(proves);
        known.has_ended = false;
        known.refused.clear();
        if round > known.heartbeat.0 {
            known.heartbeat = (round, at.now);
        }
        if known.has_asked {
            // Entries do not put off the next heartbeat. But one question is enough for each.
            known.ask_at = known.ask_at.max(known.heartbeat.1 + silence);
        }
    }

    /// Remembers a pre-vote that this node refuses. If it soon learns that the leader has ended,
    /// like the candidate, it answers again.
    pub(super) fn remember_pre_vote(
        &mut self,
        candidate: NodeId,
        term: Term,
        attempt: u64,
        last: Position,
        answer: VoteResult,
    ) {
        if answer == VoteResult::Refused(Refusal::LeaderAlive)
            && self.process_check_due().is_some()
            && self.members().votes(candidate)
        {
            let request = PreVote {
                term,
                attempt,
                last,
            };
            self.leader_process.refused.insert(candidate, request);
        }
    }

    /// If the latest heartbeat is so old, the next one is missing.
    fn silence(&self) -> Duration {
        let heartbeat = self.settings.heartbeat;
        heartbeat.saturating_add(heartbeat / 2)
    }

    /// The number of voters that campaign before this one if this leader ends. The first one is the
    /// voter with the next higher id.
    fn turn_after(&self, leader: NodeId) -> u32 {
        let turn = |id: NodeId| (id < leader, id);
        let me = turn(self.id());
        let others = self.members().voters().filter(|&id| id != leader);
        others.filter(|&id| turn(id) < me).count() as u32
    }
}
