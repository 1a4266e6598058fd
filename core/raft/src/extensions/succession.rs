//! Succession in order: the followers of a silent leader campaign one after the other.
//!
//! With the random timeouts of the paper (5.2), the first campaign begins somewhere in their range,
//! and two may begin together. Here each voter has a *slot*, by the order of the ids after the
//! leader's. The first slot begins at the minimum election timeout, and the others divide the
//! range.
//!
//! - A successor whose log is behind passes its slot to the voter that refused it, with TimeoutNow.
//! - If a leader was recently silent for long and then returned, the slots begin later. So a busy
//!   machine causes about as many needless elections as with random timeouts.
//! - Each follower has one slot. If that fails, the timeouts are random.
//! - A failed election widens a narrow range of timeouts, in which the same candidates would split
//!   the votes again and again.
//! - Elections that fail repeatedly lengthen the timeouts, until a leader commits an entry. So they
//!   end although the disks or the network are slower than the settings assume.
//!
//! All of this only chooses the times of campaigns, on which safety does not depend.

use std::time::Duration;

use biglock_base::Time;

use crate::{Body, NodeId, Raft, Refusal, StepContext, Term, VoteResult};

/// One failed election may be a split vote. Each further one doubles the timeouts, up to this
/// number of times.
const MAX_DOUBLINGS: u8 = 3;

/// After a long pause of a leader, the slots begin later for this many shortest timeouts.
const PAUSE_MEMORY: u32 = 200;

/// A successor first repeats its request after this part of the heartbeat interval.
const FIRST_REPETITION: u32 = 16;

/// What chooses the time of a campaign besides the settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Succession {
    /// Whether the followers have slots. If not, the other fields keep their defaults.
    is_ordered: bool,
    /// The term and the time of the latest message from a leader.
    contact: Option<(Term, Time)>,
    /// Until when the slots begin later, because a leader has paused.
    expects_pauses_until: Time,
    /// When the running pre-vote began, if it is this node's slot.
    slot_began: Option<Time>,
    /// Whether this node took part in an election whose winner has not committed an entry yet.
    awaits_result: bool,
    /// The number of such elections that have failed in a row, up to a limit.
    failures: u8,
}

impl Raft {
    /// Makes followers campaign in node ID order instead of after the paper's random timeouts. See
    /// `Config::ordered_succession`.
    pub fn order_succession(&mut self) {
        self.ext.succession.is_ordered = true;
    }

    /// Replaces the random election deadline after a message from the leader.
    pub(super) fn await_slot(&mut self, at: StepContext, leader: NodeId) {
        self.forget_failed_elections();
        if self.ext.succession.is_ordered {
            self.record_pause(at.now);
            let (min, max) = (
                self.settings.election_timeout_min,
                self.settings.election_timeout_max,
            );
            // Later than the first of two random timeouts on average, and not in the slot of a
            // follower that has seen no pause.
            let first = if at.now < self.ext.succession.expects_pauses_until {
                min + (max - min) / 5 * 3
            } else {
                min
            };
            let slot = (max - first) / self.successors(leader).count().max(1) as u32;
            self.deadline = at.now + self.lengthened(first + slot * self.slot_after(leader));
        }
    }

    /// Records the time since the leader's previous message. It is long if the heartbeat was late
    /// by a third of the time that remains until the shortest timeout.
    fn record_pause(&mut self, now: Time) {
        let (min, heartbeat) = (self.settings.election_timeout_min, self.settings.heartbeat);
        let (term, long) = (self.term(), heartbeat + min.saturating_sub(heartbeat) / 3);
        let previous = self.ext.succession.contact.replace((term, now));
        if previous.is_some_and(|(of, at)| of == term && now.since(at) > long) {
            self.ext.succession.expects_pauses_until = now + min.saturating_mul(PAUSE_MEMORY);
        }
    }

    /// The voters that may succeed this leader, each with its place in the order.
    fn successors(&self, leader: NodeId) -> impl Iterator<Item = (bool, NodeId)> {
        let others = self.members().voters().filter(move |&id| id != leader);
        others.map(move |id| (id < leader, id))
    }

    /// The number of voters whose slot is before that of this node.
    pub(super) fn slot_after(&self, leader: NodeId) -> u32 {
        let own = (self.id() < leader, self.id());
        self.successors(leader).filter(|&other| other < own).count() as u32
    }

    /// Asks the first successor of a leader that has ended to campaign.
    pub(super) fn alert_first_successor(&mut self, leader: NodeId) {
        let first = self.successors(leader).min().map(|(_, id)| id);
        if let Some(first) = first.filter(|&id| self.ext.succession.is_ordered && id != self.id()) {
            self.send(first, Body::TimeoutNow);
        }
    }

    /// Ends the pre-vote of this node's slot if a voter has a better log. That voter gets the slot.
    pub(super) fn pass_slot(&mut self, at: StepContext, voter: NodeId, answer: VoteResult) {
        let is_behind = answer == VoteResult::Refused(Refusal::LogBehind);
        let granted = self.role.tally().map(|tally| &tally.granted);
        let has_majority = granted.is_some_and(|granted| self.members().are_majority(granted));
        if is_behind && self.ext.succession.slot_began.is_some() && !has_majority {
            self.ext.succession.slot_began = None;
            self.become_follower(at, None);
            self.send(voter, Body::TimeoutNow);
        }
    }

    /// Another follower offers this node a slot. That does not count against a leader that this
    /// node is in contact with.
    pub(super) fn on_slot_offered(&mut self, at: StepContext, from: NodeId) {
        if !self.members().votes(from) || !self.may_campaign() {
            return;
        }
        if self.has_leader_contact(at.now) {
            self.suspect_leader(at);
        } else if self.ext.succession.is_ordered && self.role.followed().is_some() {
            self.deadline = self.deadline.min(at.now);
        }
    }

    /// Records that a campaign begins, before the role changes.
    pub(super) fn record_campaign(&mut self, now: Time, pre_vote: bool) {
        let is_slot = self.ext.succession.is_ordered && pre_vote && self.role.followed().is_some();
        self.ext.succession.slot_began = is_slot.then_some(now);
        if std::mem::take(&mut self.ext.succession.awaits_result) {
            self.set_failures(self.ext.succession.failures + 1);
        }
    }

    /// Records that this node has voted, or has received a pre-vote too late. If it campaigns
    /// before a leader has committed an entry, an election has failed. Campaigns without answers do
    /// not count: a longer timeout does not help against nodes that are down.
    pub(super) fn record_election(&mut self) {
        self.ext.succession.awaits_result = self.ext.succession.is_ordered;
        self.ext.succession.slot_began = None;
    }

    /// Returns to the configured timeouts if the leader has committed an entry of its term.
    pub(super) fn forget_failed_elections(&mut self) {
        let is_pending = self.ext.succession.awaits_result || self.ext.succession.failures > 0;
        if is_pending && self.log.term_at(self.commit) == Some(self.term()) {
            self.ext.succession.awaits_result = false;
            self.set_failures(0);
        }
    }

    /// Whether failed elections have lengthened the timeouts.
    #[doc(hidden)]
    pub fn has_lengthened_timeouts(&self) -> bool {
        self.ext.succession.failures > 1
    }

    /// Records how many elections have failed in a row, and adapts the timeouts.
    fn set_failures(&mut self, failures: u8) {
        let failures = failures.min(MAX_DOUBLINGS + 1);
        self.ext.succession.failures = failures;
        self.parameters.timeout_factor = 1 << failures.saturating_sub(1);
        self.parameters.widens_timeouts = failures > 0;
    }

    /// After how long a campaign repeats its requests. In a slot, the voters' contact with the
    /// leader ends at nearly the same time as this node's, so the pauses begin short and double.
    /// But a leader that has paused before gets a heartbeat interval to return.
    pub(super) fn retry_interval(&self, now: Time, heartbeat: Duration) -> Duration {
        let shortest = (heartbeat / FIRST_REPETITION).max(Duration::from_nanos(1));
        let is_steady = now >= self.ext.succession.expects_pauses_until;
        let began = self.ext.succession.slot_began.filter(|_| is_steady);
        began.map_or(heartbeat, |at| now.since(at).max(shortest).min(heartbeat))
    }
}
