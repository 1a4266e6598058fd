//! Speeds up failover by detecting that the leader's process has exited, or its machine is gone.
//!
//! When a process exits, its host rejects datagrams sent to its port, which a transport can detect.
//! So a follower that misses a heartbeat asks the transport to *probe* the leader, instead of
//! waiting for the election timeout. It probes immediately if a client or another voter cannot
//! reach the leader. A report that the leader is dead may be wrong, so it has only two effects:
//!
//! - The follower no longer refuses votes because of its recent contact with the leader. It still
//!   honours the leader's [lease](super::lease).
//! - The follower campaigns earlier, always with a pre-vote. Other voters may get false reports
//!   too, so the leader has a *veto*: if it refuses the pre-vote, the candidate waits for its next
//!   heartbeat. The refusal must arrive within twice the time that the first other voter took to
//!   reply. If the leader really is down, this delays failover by at most one round trip.
//!
//! A message from the leader cancels both effects. It also exposes the report as a false alarm, and
//! the follower stops probing for the rest of the term. To discover unreliable probes before they
//! can do harm, the follower sends one test probe while heartbeats are still arriving.
//!
//! A transport can also report that the leader's *machine* answers no probe. The cause may be a
//! queue or a broken link, so the pre-vote then waits until all other voters agree, but no longer
//! than this node would have waited without the report. Grants from that time still count, even if
//! their voters have heard the leader since. The transport handles false alarms of this kind
//! itself, so they do not stop the probes.
//!
//! The veto has a cost when leases are enabled. A leader that crashed and restarted at once refuses
//! all pre-votes for a while, which the followers take for a veto. This delays the election by up
//! to two heartbeat intervals.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock_base::Time;

use crate::paper::election::voter::PreVote;
use crate::{NodeId, Raft, Refusal, StepContext, Term, VoteResult};

/// The maximum number of times per heartbeat interval that a follower probes the leader, however
/// many clients report that they cannot reach it.
const MAX_CHECKS_PER_INTERVAL: u32 = 8;

/// The default number of heartbeat intervals in the minimum election timeout.
const INTERVALS_PER_TIMEOUT: u32 = 5;

/// Healthy virtual machines stall for almost this long now and then.
const MIN_PATIENCE: Duration = Duration::from_millis(20);

/// A request to the transport's failure detector: has the given node's process exited?
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ProcessCheck {
    /// The node to probe, which is the current leader.
    pub node: NodeId,
    /// The term in which the probed node is the leader.
    term: Term,
    /// When the follower had last heard from the leader at the time of this probe.
    last_contact: Time,
    /// The least time for which the leader's machine must be silent before it is reported.
    #[doc(hidden)]
    pub patience: Duration,
    is_unanswered: bool,
}

#[doc(hidden)]
impl ProcessCheck {
    /// A silence of this length causes an election even without a report.
    pub fn timeout(&self) -> Duration {
        self.patience.saturating_mul(INTERVALS_PER_TIMEOUT)
    }

    /// Turns this check into a report that the leader's machine answers no probe.
    pub fn unanswered(mut self) -> ProcessCheck {
        self.is_unanswered = true;
        self
    }

    /// Whether this is a report about a silent machine, rather than about an exited process.
    pub fn is_unanswered(&self) -> bool {
        self.is_unanswered
    }
}

/// A follower's state for detecting that its leader's process has exited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct FailureDetector {
    /// Whether the transport can probe if another node's process is running.
    can_probe: bool,
    /// The leader that is being monitored, and its term.
    leader: Option<(Term, NodeId)>,
    /// The leader's latest heartbeat round, which determines when the next heartbeat is overdue.
    heartbeat: LatestHeartbeat,
    /// When to probe the leader next, unless a heartbeat arrives first.
    next_probe: Time,
    /// When the current leader was probed. `None` before the first probe.
    probed: Option<ProbeTimes>,
    /// Whether a client or another voter has reported the leader unreachable since this node last
    /// heard from the leader.
    is_suspected: bool,
    /// When the transport last reported that the leader's process had exited.
    reported: Option<Time>,
    /// Whether the leader has sent a message after being reported dead. Probes are then unreliable,
    /// and stop for the rest of the term.
    had_false_alarm: bool,
    /// Whether this node currently believes that the leader's process has exited.
    has_ended: bool,
    /// If the latest report that was believed is about a silent machine, the election deadline that
    /// this node had before.
    usual_deadline: Option<Time>,
    /// The pre-vote requests that this node refused because the leader seemed alive. They are
    /// answered again if the leader turns out to be dead.
    refused: BTreeMap<NodeId, PreVote>,
    /// Set while the current pre-vote waits for a possible objection from the supposedly dead
    /// leader.
    veto: Option<Veto>,
}

/// The latest heartbeat round that a follower has received from its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct LatestHeartbeat {
    round: u64,
    /// When the first message of the round arrived.
    arrived: Time,
}

/// When a follower probed whether its current leader's process is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ProbeTimes {
    /// The time of the first probe, which tests whether the transport raises false alarms.
    first: Time,
    latest: Time,
}

/// A waiting period in a pre-vote, during which a leader that was reported dead can object. It
/// keeps a false alarm from deposing a healthy leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Veto {
    leader: NodeId,
    /// When the pre-vote began.
    began: Time,
    /// When the pre-vote stops waiting. This deadline is needed because the old leader may have
    /// restarted. It then no longer leads, but can keep refusing pre-votes to honour a lease.
    latest_end: Time,
}

impl FailureDetector {
    /// When to probe the leader next. `None` if probes are unsupported or unreliable, or if the
    /// leader is already considered dead.
    fn next_check(&self) -> Option<Time> {
        (self.can_probe && !self.has_ended && !self.had_false_alarm).then_some(self.next_probe)
    }

    /// Records that a probe was sent, and schedules the next one. `interval` is the heartbeat
    /// interval.
    fn record_check(&mut self, now: Time, interval: Duration) {
        let first = self.probed.map_or(now, |probed| probed.first);
        self.probed = Some(ProbeTimes { first, latest: now });
        // Probe again as soon as the next heartbeat is overdue, because that is normally the
        // earliest time at which a crash report is believed. Waiting a full `interval` could split
        // the vote: followers campaign one interval apart, so this node would campaign at the same
        // time as the next follower.
        self.next_probe = match self.overdue_at(interval) {
            overdue_at if now < overdue_at => overdue_at,
            _ => now + interval,
        };
    }

    /// Probes the leader sooner, because a client or another voter cannot reach it.
    ///
    /// Does nothing until probes have proved reliable, so that a false alarm cannot depose a
    /// healthy leader. They count as reliable if the first probe was sent at least `interval` ago,
    /// and no probe has reported this leader dead.
    fn record_suspicion(&mut self, now: Time, interval: Duration) {
        let tested =
            |probed: &ProbeTimes| now >= probed.first + interval && self.reported.is_none();
        if let Some(probed) = self.probed.filter(tested) {
            self.is_suspected = true;
            let earliest = probed.latest + interval / MAX_CHECKS_PER_INTERVAL;
            self.next_probe = self.next_probe.min(now.max(earliest));
        }
    }

    /// Handles a report that the leader's process has exited, and returns whether to believe it.
    /// The report alone is not enough: a heartbeat must be overdue as well, or a client or another
    /// voter must have failed to reach the leader.
    fn record_end(&mut self, now: Time, interval: Duration) -> bool {
        self.has_ended = self.is_suspected || now >= self.overdue_at(interval);
        self.has_ended
    }

    /// Records a message that the leader sent in the heartbeat round `round`, and clears any
    /// suspicion that the leader is dead. A new leader or term resets the detector.
    fn record_message(
        &mut self,
        now: Time,
        leader: (Term, NodeId),
        round: u64,
        interval: Duration,
    ) {
        if !self.can_probe {
            return;
        }
        if self.leader != Some(leader) {
            *self = FailureDetector {
                can_probe: true,
                leader: Some(leader),
                heartbeat: LatestHeartbeat {
                    round,
                    arrived: now,
                },
                next_probe: now + interval / 2,
                ..FailureDetector::default()
            };
            return;
        }
        // A message proves a crash report wrong only if it arrives at least one heartbeat interval
        // after the report. An earlier message may have been in flight when the leader crashed.
        self.had_false_alarm |= self.reported.is_some_and(|at| now >= at + interval);
        self.has_ended = false;
        self.is_suspected = false;
        self.refused.clear();
        if round > self.heartbeat.round {
            self.heartbeat = LatestHeartbeat {
                round,
                arrived: now,
            };
        }
        if self.probed.is_some() {
            // Probe when the next heartbeat is overdue, even if entries arrived in between. Never
            // move the probe earlier, because one probe per missed heartbeat is enough.
            self.next_probe = self.next_probe.max(self.overdue_at(interval));
        }
    }

    /// When the next heartbeat counts as overdue: 1.5 heartbeat intervals after the latest one.
    fn overdue_at(&self, interval: Duration) -> Time {
        self.heartbeat.arrived + interval.saturating_add(interval / 2)
    }
}

#[doc(hidden)]
impl Raft {
    /// Enables the failure detector. Call this if the transport can probe whether the leader's
    /// process has exited; see [`check_process`](Raft::check_process).
    pub fn allow_process_checks(&mut self) {
        self.ext.detector.can_probe = true;
    }

    /// When to probe the leader's process next. `None` if no probe is needed, for example because
    /// this node has no leader or cannot campaign.
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn process_check_due(&self) -> Option<Time> {
        let follows = || self.role.followed().is_some() && self.may_campaign();
        self.ext.detector.next_check().filter(|_| follows())
    }

    /// Schedules an early probe of the leader's process, because a client or another voter cannot
    /// reach the leader.
    pub fn suspect_leader(&mut self, at: StepContext) {
        if self.process_check_due().is_some() {
            let heartbeat = self.settings.heartbeat;
            self.ext.detector.record_suspicion(at.now, heartbeat);
        }
    }

    /// Returns a probe of the leader's process for the transport to run, if one is due. If the
    /// process has exited, report that with [`process_ended`](Raft::process_ended).
    pub fn check_process(&mut self, at: StepContext) -> Option<ProcessCheck> {
        self.process_check_due().filter(|&due| due <= at.now)?;
        let (heartbeat, min) = (self.settings.heartbeat, self.settings.election_timeout_min);
        self.ext.detector.record_check(at.now, heartbeat);
        Some(ProcessCheck {
            node: self.leader()?,
            term: self.term(),
            last_contact: self.last_contact?,
            patience: heartbeat.max(min / INTERVALS_PER_TIMEOUT).max(MIN_PATIENCE),
            is_unanswered: false,
        })
    }

    /// Handles the transport's report that the probed process has exited. Returns whether this node
    /// now considers its leader dead.
    ///
    /// Reports about a former leader are ignored. If the leader has sent a message since the probe
    /// began, the report is only used to detect false alarms.
    pub fn process_ended(&mut self, at: StepContext, check: ProcessCheck) -> bool {
        if self.process_check_due().is_none()
            || (self.leader(), self.term()) != (Some(check.node), check.term)
        {
            return false;
        }
        // Record the crash report before the check below discards it as outdated. A busy leader
        // nearly always sends a message while a probe is running, so under load this node would
        // otherwise never notice that its probes raise false alarms.
        if !check.is_unanswered {
            self.ext.detector.reported = Some(at.now);
        }
        if self.last_contact != Some(check.last_contact) {
            return false;
        }
        let heartbeat = self.settings.heartbeat;
        if !self.ext.detector.record_end(at.now, heartbeat) {
            return false;
        }
        self.ext.detector.usual_deadline = check.is_unanswered.then_some(self.deadline);
        // All followers detect the crash at about the same time, and would split the vote if they
        // all campaigned now. So they take turns, one heartbeat interval apart. With leader leases,
        // the turns start only after their promise not to campaign has expired.
        let promised = check.last_contact + self.lease_promise();
        let slot = at.now.max(promised) + heartbeat.saturating_mul(self.slot_after(check.node));
        self.deadline = self.deadline.min(slot);
        self.alert_first_successor(check.node);
        for (candidate, request) in std::mem::take(&mut self.ext.detector.refused) {
            self.on_pre_vote(at, candidate, request);
        }
        true
    }

    /// Whether this node believes that its leader's process has exited.
    pub fn leader_has_ended(&self) -> bool {
        self.ext.detector.has_ended
    }

    /// Whether the latest report that this node believed is about a silent machine.
    pub fn leader_was_silent(&self) -> bool {
        self.ext.detector.usual_deadline.is_some()
    }

    /// Tells the failure detector that the leader is alive, because a message from it has arrived.
    pub(super) fn leader_process_runs(&mut self, at: StepContext, leader: NodeId, round: u64) {
        let (leader, heartbeat) = ((self.term(), leader), self.settings.heartbeat);
        let detector = &mut self.ext.detector;
        detector.record_message(at.now, leader, round, heartbeat);
        if detector.veto.is_none() {
            self.parameters.pre_vote_held_until = None;
        }
    }

    /// Called when a pre-vote begins. If the leader was reported dead, delays the result of the
    /// pre-vote, so that the leader can object if it is alive after all.
    pub(super) fn offer_veto(&mut self, now: Time) {
        let leader = self.leader().filter(|&id| self.members().votes(id));
        let detector = &mut self.ext.detector;
        let has_ended = std::mem::take(&mut detector.has_ended);
        let leader = leader.filter(|_| has_ended);
        // Two heartbeat intervals are enough for a working leader to send a heartbeat.
        let soon = now + self.settings.heartbeat.saturating_mul(2);
        detector.veto = leader.map(|leader| Veto {
            leader,
            began: now,
            latest_end: detector.usual_deadline.unwrap_or(soon),
        });
        self.parameters.pre_vote_held_until = detector.veto.map(|veto| veto.latest_end);
    }

    /// Called after a pre-vote reply was counted. Updates how long the pre-vote waits for the
    /// leader that was reported dead:
    ///
    /// - If that leader has refused the pre-vote, waits long enough for its next heartbeat.
    /// - If its machine is merely silent, waits as long as another voter may still hear it.
    /// - If another voter replied, gives the leader one more round-trip time to answer.
    pub(super) fn await_veto(&mut self, now: Time, from: NodeId) {
        if let Some(veto) = self.ext.detector.veto
            && let Some(tally) = self.role.tally()
            && let Some(ends) = self.parameters.pre_vote_held_until
        {
            let objects = tally.refused.get(&veto.leader) == Some(&Refusal::LeaderAlive);
            let may_hear = |id| id != veto.leader && tally.awaits(id);
            let is_disputed = self.leader_was_silent() && self.members().voters().any(may_hear);
            let ends = if objects || is_disputed {
                veto.latest_end
            } else if from == veto.leader {
                // The old leader replied without objecting, so it no longer leads, for example
                // after a restart. Stop waiting.
                now
            } else {
                ends.min(now + now.since(veto.began))
            };
            self.parameters.pre_vote_held_until = Some(ends);
            self.expire_hold(now);
            self.forget_expired_veto(now);
        }
    }

    /// Clears the veto state once the pre-vote has stopped waiting for the old leader to object.
    pub(super) fn forget_expired_veto(&mut self, now: Time) {
        if self.parameters.pre_vote_held_until.is_none()
            && self.ext.detector.veto.take().is_some()
            && self.leader_was_silent()
        {
            // Voters that have not noticed the silence are about to time out.
            self.restart_slot(now);
        }
    }

    /// If this node is about to refuse a pre-vote because the leader seems alive, saves the request
    /// and probes the leader. Should the leader turn out to be dead, the request is answered again.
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
