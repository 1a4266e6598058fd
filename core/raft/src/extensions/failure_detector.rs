//! Failure detection: whether the process of the leader still runs.
//!
//! If a process ends, its machine refuses the datagrams that arrive for it, and a transport can
//! notice that. So a follower that misses a heartbeat asks the transport, and need not wait for the
//! election timeout. It asks at once if a client or another voter misses the leader. An answer may
//! be wrong. It has these effects and no others:
//!
//! - The follower forgets its contact with the leader. It grants votes, but keeps its
//!   [promise](super::lease) to a leader with a lease.
//! - It campaigns earlier, always with a pre-vote. The other voters may get wrong answers, too, so
//!   the leader has a *veto*: its refusal holds up this pre-vote until its next heartbeat, if it
//!   takes at most twice as long as the first reply of another voter. That costs the failover from
//!   a leader that stays down one round trip at most.
//!
//! A message from the leader ends both. It also proves that the answer was wrong, and the follower
//! asks no more in this term. To find that out before it matters, the follower asks once while it
//! receives heartbeats: then the answer has no effect if it is right, and none if it is wrong.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock_base::Time;

use crate::paper::election::voter::PreVote;
use crate::{NodeId, Raft, Refusal, StepContext, Term, VoteResult};

/// However many clients miss the leader, a follower asks this often per heartbeat interval at most.
const MAX_CHECKS_PER_INTERVAL: u32 = 8;

/// A request to the transport's failure detector: has the given node's process exited?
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
pub(super) struct FailureDetector {
    /// Whether the transport can answer.
    can_ask: bool,
    /// The leader and its term.
    leader: Option<(Term, NodeId)>,
    /// The latest round of heartbeats, and when its first message arrived.
    heartbeat: (u64, Time),
    /// When to ask next, unless a message arrives first.
    ask_at: Time,
    /// When the first question was asked, which tests the answers, and when the latest one.
    asked: Option<(Time, Time)>,
    /// Whether another party misses the leader, and no message from the leader has arrived since.
    is_suspected: bool,
    /// When the latest answer arrived that the process has ended.
    reported: Option<Time>,
    /// Whether a message arrived after such an answer.
    answers_are_wrong: bool,
    /// Whether the process is taken for ended.
    has_ended: bool,
    /// The pre-votes that this node has refused because of its contact with the leader.
    refused: BTreeMap<NodeId, PreVote>,
    /// Why the running pre-vote is held up. The veto ends with that hold.
    veto: Option<Veto>,
}

/// The chance of a leader that is taken for ended to refuse the pre-vote against it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Veto {
    leader: NodeId,
    /// When the pre-vote began.
    began: Time,
}

impl Veto {
    /// The latest end of a veto. A leader that runs has sent a heartbeat by then, which ends the
    /// pre-vote. One that has restarted may refuse for longer, because of a lease.
    fn latest_end(self, interval: Duration) -> Time {
        self.began + interval.saturating_mul(2)
    }
}

impl FailureDetector {
    /// When to ask next. `None` if an answer would be of no use.
    fn next_check(&self) -> Option<Time> {
        (self.can_ask && !self.has_ended && !self.answers_are_wrong).then_some(self.ask_at)
    }

    /// Records a question. `interval` is that of the heartbeats, here and below.
    fn record_check(&mut self, now: Time, interval: Duration) {
        self.asked = Some((self.asked.map_or(now, |(first, _)| first), now));
        // The answer to an early question has no effect. If the next one were early too, this node
        // would learn of the end an interval late, and campaign during the slot of another one.
        self.ask_at = match self.missing_at(interval) {
            missing_at if now < missing_at => missing_at,
            _ => now + interval,
        };
    }

    /// Records that another party misses the leader. That counts only if the answers have passed
    /// their test, so that it cannot make a wrong answer depose a leader.
    fn record_suspicion(&mut self, now: Time, interval: Duration) {
        let tested =
            |&(first, _): &(Time, Time)| now >= first + interval && self.reported.is_none();
        if let Some((_, latest)) = self.asked.filter(tested) {
            self.is_suspected = true;
            let earliest = latest + interval / MAX_CHECKS_PER_INTERVAL;
            self.ask_at = self.ask_at.min(now.max(earliest));
        }
    }

    /// Records an answer that the process has ended in the present silence, and returns whether it
    /// counts. It does not while nothing else is amiss: if the next heartbeat arrives, the answer
    /// was wrong.
    fn record_end(&mut self, now: Time, interval: Duration) -> bool {
        self.has_ended = self.is_suspected || now >= self.missing_at(interval);
        self.has_ended
    }

    /// Records a message from a leader, which belongs to this round of heartbeats.
    fn record_message(
        &mut self,
        now: Time,
        leader: (Term, NodeId),
        round: u64,
        interval: Duration,
    ) {
        if !self.can_ask {
            return;
        }
        if self.leader != Some(leader) {
            *self = FailureDetector {
                can_ask: true,
                leader: Some(leader),
                heartbeat: (round, now),
                ask_at: now + interval / 2,
                ..FailureDetector::default()
            };
            return;
        }
        // An earlier message may have been in flight when the process ended.
        self.answers_are_wrong |= self.reported.is_some_and(|at| now >= at + interval);
        self.has_ended = false;
        self.is_suspected = false;
        self.refused.clear();
        if round > self.heartbeat.0 {
            self.heartbeat = (round, now);
        }
        if self.asked.is_some() {
            // Entries do not put off the next heartbeat. But one question is enough for each.
            self.ask_at = self.ask_at.max(self.missing_at(interval));
        }
    }

    /// From this time on, the next heartbeat is missing.
    fn missing_at(&self, interval: Duration) -> Time {
        self.heartbeat.1 + interval.saturating_add(interval / 2)
    }
}

#[doc(hidden)]
impl Raft {
    /// Lets this node ask its transport whether the process of its leader has ended:
    /// [`check_process`](Raft::check_process).
    pub fn allow_process_checks(&mut self) {
        self.ext.detector.can_ask = true;
    }

    /// When to ask next whether the process of the leader has ended. `None` if there is no use in
    /// asking.
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn process_check_due(&self) -> Option<Time> {
        let follows = || self.role.followed().is_some() && self.may_campaign();
        self.ext.detector.next_check().filter(|_| follows())
    }

    /// Asks about the leader's process now, because a client or another voter misses the leader.
    pub fn suspect_leader(&mut self, at: StepContext) {
        if self.process_check_due().is_some() {
            let heartbeat = self.settings.heartbeat;
            self.ext.detector.record_suspicion(at.now, heartbeat);
        }
    }

    /// The question that is due now. [`process_ended`](Raft::process_ended) takes the answer.
    pub fn check_process(&mut self, at: StepContext) -> Option<ProcessCheck> {
        self.process_check_due().filter(|&due| due <= at.now)?;
        let heartbeat = self.settings.heartbeat;
        self.ext.detector.record_check(at.now, heartbeat);
        Some(ProcessCheck {
            node: self.leader()?,
            term: self.term(),
            last_contact: self.last_contact?,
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
        // A later message can disprove it. Under load, one arrives between nearly every question
        // and its answer.
        self.ext.detector.reported = Some(at.now);
        if self.last_contact != Some(check.last_contact) {
            return false;
        }
        let heartbeat = self.settings.heartbeat;
        if !self.ext.detector.record_end(at.now, heartbeat) {
            return false;
        }
        // The other followers know it at nearly the same time. If all of them campaigned now, they
        // would split the vote. So each leaves the ones before it the time for an election.
        let promised = check.last_contact + self.promise();
        let slot = at.now.max(promised) + heartbeat.saturating_mul(self.slot_after(check.node));
        self.deadline = self.deadline.min(slot);
        self.alert_first_successor(check.node);
        for (candidate, request) in std::mem::take(&mut self.ext.detector.refused) {
            self.on_pre_vote(at, candidate, request);
        }
        true
    }

    /// Whether this node takes the process of its leader for ended.
    pub fn leader_has_ended(&self) -> bool {
        self.ext.detector.has_ended
    }

    /// Records a message from the leader, which belongs to this round of heartbeats.
    pub(super) fn leader_process_runs(&mut self, at: StepContext, leader: NodeId, round: u64) {
        let (leader, heartbeat) = ((self.term(), leader), self.settings.heartbeat);
        let detector = &mut self.ext.detector;
        detector.record_message(at.now, leader, round, heartbeat);
        if detector.veto.is_none() {
            self.parameters.pre_vote_held_until = None;
        }
    }

    /// Records that a pre-vote begins. It now decides whether the leader has ended, and is held up
    /// while that leader may refuse it.
    pub(super) fn offer_veto(&mut self, now: Time) {
        let leader = self.leader().filter(|&id| self.members().votes(id));
        let detector = &mut self.ext.detector;
        let has_ended = std::mem::take(&mut detector.has_ended);
        let leader = leader.filter(|_| has_ended);
        detector.veto = leader.map(|leader| Veto { leader, began: now });
        let latest_end = |veto: Veto| veto.latest_end(self.settings.heartbeat);
        self.parameters.pre_vote_held_until = detector.veto.map(latest_end);
    }

    /// Records a reply to the running pre-vote, after it was counted.
    pub(super) fn await_veto(&mut self, now: Time, from: NodeId) {
        if let Some(veto) = self.ext.detector.veto
            && let Some(tally) = self.role.tally()
            && let Some(ends) = &mut self.parameters.pre_vote_held_until
        {
            *ends = if tally.refused.get(&veto.leader) == Some(&Refusal::LeaderAlive) {
                veto.latest_end(self.settings.heartbeat)
            } else if from == veto.leader {
                // It has restarted, and answers as any other voter.
                now
            } else {
                Time::min(*ends, now + now.since(veto.began))
            };
            self.expire_hold(now);
            self.forget_expired_veto();
        }
    }

    /// Forgets the veto if the pre-vote is no longer held up.
    pub(super) fn forget_expired_veto(&mut self) {
        if self.parameters.pre_vote_held_until.is_none() {
            self.ext.detector.veto = None;
        }
    }

    /// Remembers a pre-vote that this node is about to refuse, and asks about the leader. If it
    /// learns that the leader has ended, like the candidate, it answers again.
    pub(super) fn remember_pre_vote(&mut self, at: StepContext, from: NodeId, request: PreVote) {
        let leader_alive = VoteResult::Refused(Refusal::LeaderAlive);
        if request.term == self.term()
            && self.process_check_due().is_some()
            && self.members().votes(from)
            && self.check_pre_vote(at.now, from, request) == leader_alive
        {
            self.ext.detector.refused.insert(from, request);
            self.suspect_leader(at);
        }
    }
}
