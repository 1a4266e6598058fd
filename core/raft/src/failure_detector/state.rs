//! What a follower knows about the process of its leader, and when it asks next.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock_base::Time;

use crate::election::state::PreVote;
use crate::{NodeId, Term};

/// However many clients miss the leader, a follower asks this often per heartbeat interval at most.
const MAX_CHECKS_PER_INTERVAL: u32 = 8;

/// What a follower knows about the process of its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct FailureDetector {
    /// Whether the transport can answer.
    pub(super) can_ask: bool,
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
    pub(super) has_ended: bool,
    /// The pre-votes that this node has refused because of its contact with the leader.
    pub(super) refused: BTreeMap<NodeId, PreVote>,
    /// While it is there, the running pre-vote cannot be won.
    pub(crate) veto: Option<Veto>,
}

/// The chance of a leader that is taken for ended to refuse the pre-vote against it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Veto {
    pub(super) leader: NodeId,
    /// When the pre-vote began.
    pub(super) began: Time,
    /// When the chance ends.
    pub(crate) ends: Time,
}

impl Veto {
    /// The latest end of a veto. A leader that runs has sent a heartbeat by then, which ends the
    /// pre-vote. One that has restarted may refuse for longer, because of a lease.
    pub(super) fn latest_end(began: Time, interval: Duration) -> Time {
        began + interval.saturating_mul(2)
    }
}

impl FailureDetector {
    /// When to ask next. `None` if an answer would be of no use.
    pub(super) fn next_check(&self) -> Option<Time> {
        (self.can_ask && !self.has_ended && !self.answers_are_wrong).then_some(self.ask_at)
    }

    /// Records a question. `interval` is that of the heartbeats, here and below.
    pub(super) fn record_check(&mut self, now: Time, interval: Duration) {
        self.asked = Some((self.asked.map_or(now, |(first, _)| first), now));
        // The answer to an early question has no effect. If the next one were early too, this node
        // would learn of the end an interval late, and campaign during the turn of another one.
        self.ask_at = match self.missing_at(interval) {
            missing_at if now < missing_at => missing_at,
            _ => now + interval,
        };
    }

    /// Records that another party misses the leader. That counts only if the answers have passed
    /// their test, so that it cannot make a wrong answer depose a leader.
    pub(super) fn record_suspicion(&mut self, now: Time, interval: Duration) {
        let tested =
            |&(first, _): &(Time, Time)| now >= first + interval && self.reported.is_none();
        if let Some((_, latest)) = self.asked.filter(tested) {
            self.is_suspected = true;
            let earliest = latest + interval / MAX_CHECKS_PER_INTERVAL;
            self.ask_at = self.ask_at.min(now.max(earliest));
        }
    }

    /// Records an answer that the process has ended, so that a later message can disprove it.
    pub(super) fn record_report(&mut self, now: Time) {
        self.reported = Some(now);
    }

    /// Records such an answer about the present silence, and returns whether it counts. It does not
    /// while nothing else is amiss: if the next heartbeat arrives, the answer was wrong.
    pub(super) fn record_end(&mut self, now: Time, interval: Duration) -> bool {
        self.has_ended = self.is_suspected || now >= self.missing_at(interval);
        self.has_ended
    }

    /// Records that this node campaigns against this voter. The pre-vote now decides whether the
    /// leader has ended.
    pub(crate) fn campaign_began(&mut self, now: Time, leader: Option<NodeId>, interval: Duration) {
        let has_ended = std::mem::take(&mut self.has_ended);
        self.veto = leader.filter(|_| has_ended).map(|leader| Veto {
            leader,
            began: now,
            ends: Veto::latest_end(now, interval),
        });
    }

    /// Records a message from a leader, which belongs to this round of heartbeats.
    pub(super) fn record_message(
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
