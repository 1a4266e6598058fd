//! Succession in order: the followers of a silent leader campaign one after the other.
//!
//! With the random timeouts of the paper (5.2), the first campaign begins somewhere in their range,
//! and two may begin together. Here each voter has a *turn*, by the order of the ids after the
//! leader's. The first turn begins at the shortest timeout, and the others divide the range.
//!
//! - A successor whose log is behind passes its turn to the voter that refused it, with TimeoutNow.
//! - If a leader was recently silent for long and then returned, the turns begin later. So a busy
//!   machine causes about as many needless elections as with random timeouts.
//! - Each follower has one turn. If that fails, the timeouts are random.
//! - Elections that fail repeatedly lengthen the timeouts, until a leader commits an entry. So they
//!   end although the disks or the network are slower than the settings assume.
//!
//! All of this only chooses the times of campaigns, on which safety does not depend.

use std::time::Duration;

use biglock_base::Time;

use crate::{Body, NodeId, Raft, Refusal, StepContext, VoteResult};

/// One failed election may be a split vote. Each further one doubles the timeouts, up to this
/// number of times.
const MAX_DOUBLINGS: u8 = 3;

/// After a long pause of a leader, the turns begin later for this many shortest timeouts.
const PAUSE_MEMORY: u32 = 200;

/// A successor first repeats its request after this part of the heartbeat interval.
const FIRST_REPETITION: u32 = 16;

impl Raft {
    /// Replaces the paper's random timeouts by turns, as
    /// `Config::ordered_succession` does.
    pub fn order_succession(&mut self) {
        self.succession.is_ordered = true;
    }

    /// Sets the election deadline after a message from the leader.
    pub(crate) fn await_turn(&mut self, at: StepContext, leader: NodeId) {
        self.forget_failed_elections();
        self.reset_deadline(at);
        if self.succession.is_ordered {
            self.record_pause(at.now);
            let (min, max) = (
                self.settings.election_timeout_min,
                self.settings.election_timeout_max,
            );
            // Later than the first of two random timeouts on average, and not in the turn of a
            // follower that has seen no pause.
            let first = if at.now < self.succession.expects_pauses_until {
                min + (max - min) / 5 * 3
            } else {
                min
            };
            let turn = (max - first) / self.successors(leader).count().max(1) as u32;
            self.deadline = at.now + self.lengthened(first + turn * self.turn_after(leader));
        }
    }

    /// Records the time since the leader's previous message. It is long if the heartbeat was late
    /// by a third of the time that remains until the shortest timeout.
    fn record_pause(&mut self, now: Time) {
        let (min, heartbeat) = (self.settings.election_timeout_min, self.settings.heartbeat);
        let (term, long) = (self.term(), heartbeat + min.saturating_sub(heartbeat) / 3);
        let previous = self.succession.contact.replace((term, now));
        if previous.is_some_and(|(of, at)| of == term && now.since(at) > long) {
            self.succession.expects_pauses_until = now + min.saturating_mul(PAUSE_MEMORY);
        }
    }

    /// The voters that may succeed this leader, each with its place in the order.
    fn successors(&self, leader: NodeId) -> impl Iterator<Item = (bool, NodeId)> {
        let others = self.members().voters().filter(move |&id| id != leader);
        others.map(move |id| (id < leader, id))
    }

    /// The number of voters whose turn is before that of this node.
    pub(crate) fn turn_after(&self, leader: NodeId) -> u32 {
        let own = (self.id() < leader, self.id());
        self.successors(leader).filter(|&other| other < own).count() as u32
    }

    /// Asks the first successor of a leader that has ended to take its turn.
    pub(crate) fn alert_first_successor(&mut self, leader: NodeId) {
        let first = self.successors(leader).min().map(|(_, id)| id);
        if let Some(first) = first.filter(|&id| self.succession.is_ordered && id != self.id()) {
            self.send(first, Body::TimeoutNow);
        }
    }

    /// Ends the pre-vote of this node's turn if a voter has a better log. That voter gets the turn.
    pub(super) fn pass_turn(&mut self, at: StepContext, voter: NodeId, answer: VoteResult) {
        let is_behind = answer == VoteResult::Refused(Refusal::LogBehind);
        let granted = self.role.tally().map(|tally| &tally.granted);
        let has_majority = granted.is_some_and(|granted| self.members().are_majority(granted));
        if is_behind && self.succession.turn_began.is_some() && !has_majority {
            self.succession.turn_began = None;
            self.become_follower(at, None);
            self.send(voter, Body::TimeoutNow);
        }
    }

    /// Another follower offers this node a turn. That does not count against a leader that this
    /// node is in contact with.
    pub(super) fn on_turn_offered(&mut self, at: StepContext) {
        if self.has_leader_contact(at.now) {
            self.suspect_leader(at);
        } else if self.succession.is_ordered && self.role.followed().is_some() {
            self.deadline = self.deadline.min(at.now);
        }
    }

    /// Records that a campaign begins, before the role changes.
    pub(super) fn record_campaign(&mut self, now: Time, pre_vote: bool) {
        let is_turn = self.succession.is_ordered && pre_vote && self.role.followed().is_some();
        self.succession.turn_began = is_turn.then_some(now);
        if std::mem::take(&mut self.succession.awaits_result) {
            self.succession.failures = (self.succession.failures + 1).min(MAX_DOUBLINGS + 1);
        }
    }

    /// Records that this node has voted, or has received a pre-vote too late. If it campaigns
    /// before a leader has committed an entry, an election has failed. Campaigns without answers do
    /// not count: a longer timeout does not help against nodes that are down.
    pub(super) fn record_election(&mut self) {
        self.succession.awaits_result = self.succession.is_ordered;
        self.succession.turn_began = None;
    }

    /// Returns to the configured timeouts if the leader has committed an entry of its term.
    pub(crate) fn forget_failed_elections(&mut self) {
        let is_pending = self.succession.awaits_result || self.succession.failures > 0;
        if is_pending && self.log.term_at(self.commit) == Some(self.term()) {
            (self.succession.awaits_result, self.succession.failures) = (false, 0);
        }
    }

    /// Whether failed elections have lengthened the timeouts.
    #[doc(hidden)]
    pub fn has_lengthened_timeouts(&self) -> bool {
        self.succession.failures > 1
    }

    /// A timeout after the elections that have failed.
    pub(crate) fn lengthened(&self, timeout: Duration) -> Duration {
        timeout.saturating_mul(1 << self.succession.failures.saturating_sub(1))
    }

    /// When a campaign next repeats its requests. In a turn, the voters' contact with the leader
    /// ends at nearly the same time as this node's, so the pauses begin short and double. But a
    /// leader that has paused before gets a heartbeat interval to return.
    pub(super) fn next_repetition(&self, now: Time) -> Time {
        let heartbeat = self.settings.heartbeat;
        let shortest = (heartbeat / FIRST_REPETITION).max(Duration::from_nanos(1));
        let is_steady = now >= self.succession.expects_pauses_until;
        let began = self.succession.turn_began.filter(|_| is_steady);
        now + began.map_or(heartbeat, |at| now.since(at).max(shortest).min(heartbeat))
    }
}
