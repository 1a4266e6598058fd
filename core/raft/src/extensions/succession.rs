//! Ordered succession: when the leader goes silent, its followers campaign one after another.
//!
//! With the paper's random timeouts (5.2), the first campaign starts later than necessary, and two
//! campaigns may collide. Here, each voter instead has a time *slot* in which to campaign, in order
//! of node ID, starting after the leader's ID. The first slot begins at the minimum election
//! timeout, and the others are spread evenly over the timeout range.
//!
//! - A pre-candidate that is refused because its log is behind offers its slot to the voter that
//!   refused.
//! - If a leader recently paused and then came back, the slots begin later. A busy machine then
//!   causes about as many needless elections as it would with random timeouts.
//! - Each follower gets only one slot. If that campaign fails, it falls back to random timeouts.
//! - A failed election widens a narrow timeout range, which would otherwise cause repeated split
//!   votes.
//! - Repeated failures increase the timeouts until a leader commits an entry. An election therefore
//!   succeeds eventually, even if the disks or the network are slower than the settings assume.
//!
//! These rules only affect when nodes campaign, so they cannot affect safety.
//!
//! With the default timeouts, a leader's pause of over 70 ms raises the earliest election timeout
//! from 150 to 240 ms for the next 30 s.
//!
//! With a narrow range, the vote may still split a second time, because the first retry keeps the
//! configured timeout, which tests with fixed timeouts rely on.

use std::time::Duration;

use biglock_base::Time;

use crate::message::wire::ExtensionMessage;
use crate::{NodeId, Raft, Refusal, StepContext, Term, VoteResult};

/// How many times the election timeouts can double. They double with each consecutive failed
/// election except the first, which may just be a split vote.
const MAX_DOUBLINGS: u8 = 3;

/// For how long a follower uses a longer election timeout after it has seen a late heartbeat, as a
/// multiple of the minimum election timeout.
const PAUSE_MEMORY: u32 = 200;

/// In its first pre-vote after losing the leader, a node initially retries after the heartbeat
/// interval divided by this value.
const FIRST_RETRY_DIVISOR: u32 = 16;

/// The state for timing campaigns: the followers' turns after a leader fails, and election backoff.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Succession {
    /// Whether followers campaign in order of node ID. If false, timeouts are random as in the
    /// paper, and backoff is limited as [`Raft::record_election`] describes.
    is_ordered: bool,
    /// The term and the time of the latest message from a leader.
    contact: Option<(Term, Time)>,
    /// Until this time, the node waits longer before it campaigns, because a late heartbeat has
    /// suggested that the leader's machine is busy.
    expects_pauses_until: Time,
    /// When the current pre-vote began, if it is this node's first one after losing the leader.
    slot_began: Option<Time>,
    /// Whether this node took part in an election whose winner has not committed an entry yet.
    awaits_result: bool,
    /// The number of consecutive failed elections that this node took part in, capped at
    /// `MAX_DOUBLINGS + 1`.
    failures: u8,
}

impl Raft {
    /// Makes followers campaign in node ID order instead of after the paper's random timeouts. See
    /// `Config::ordered_succession`.
    pub fn order_succession(&mut self) {
        self.ext.succession.is_ordered = true;
    }

    /// Called after a message from the leader. With ordered succession, replaces the random
    /// election deadline with this node's slot: its turn to campaign, in order of node ID.
    pub(super) fn await_slot(&mut self, at: StepContext, leader: NodeId) {
        self.forget_failed_elections();
        if self.ext.succession.is_ordered {
            self.record_pause(at.now);
            let (min, max) = (
                self.settings.election_timeout_min,
                self.settings.election_timeout_max,
            );
            // The first follower in line normally campaigns after `min`. If a heartbeat was late
            // recently, the leader may just be busy, so wait for `min + 3/5 × (max - min)` instead.
            //
            // The factor 3/5 is more patient than random timeouts, where the first of two followers
            // campaigns at 1/3 of the range on average. For most cluster sizes, it also avoids a
            // collision with followers that saw no late heartbeat and keep their normal turns.
            let first = if at.now < self.ext.succession.expects_pauses_until {
                min + (max - min) / 5 * 3
            } else {
                min
            };
            let slot = (max - first) / self.successors(leader).count().max(1) as u32;
            self.deadline = at.now + self.lengthened(first + slot * self.slot_after(leader));
        }
    }

    /// Checks whether the leader paused before its latest message, and if so, makes this node
    /// slower to campaign for a while. A pause is a gap between messages of more than
    /// `heartbeat + (minimum election timeout - heartbeat) / 3`.
    fn record_pause(&mut self, now: Time) {
        let (min, heartbeat) = (self.settings.election_timeout_min, self.settings.heartbeat);
        let (term, long) = (self.term(), heartbeat + min.saturating_sub(heartbeat) / 3);
        let previous = self.ext.succession.contact.replace((term, now));
        if previous.is_some_and(|(of, at)| of == term && now.since(at) > long) {
            self.ext.succession.expects_pauses_until = now + min.saturating_mul(PAUSE_MEMORY);
        }
    }

    /// Returns a sort key for each voter other than `leader`. The keys give the order in which the
    /// voters campaign: if node 3 of five nodes fails, the order is 4, 5, 1, 2.
    fn successors(&self, leader: NodeId) -> impl Iterator<Item = (bool, NodeId)> {
        let others = self.members().voters().filter(move |&id| id != leader);
        others.map(move |id| (id < leader, id))
    }

    /// The number of voters whose turn to campaign comes before this node's if `leader` fails.
    pub(super) fn slot_after(&self, leader: NodeId) -> u32 {
        let own = (self.id() < leader, self.id());
        self.successors(leader).filter(|&other| other < own).count() as u32
    }

    /// Tells the voter that is first in line to succeed `leader` that the leader's process seems
    /// dead, so that this voter can campaign early.
    pub(super) fn alert_first_successor(&mut self, leader: NodeId) {
        let first = self.successors(leader).min().map(|(_, id)| id);
        if let Some(first) = first.filter(|&id| self.ext.succession.is_ordered && id != self.id()) {
            self.send(first, ExtensionMessage::SlotOffer.encode());
        }
    }

    /// Lets `voter` campaign in this node's place, if `voter` refused the pre-vote because this
    /// node's log is behind. Applies only to this node's first pre-vote after losing the leader,
    /// and only while that pre-vote has no majority.
    pub(super) fn pass_slot(&mut self, at: StepContext, voter: NodeId, answer: VoteResult) {
        let is_behind = answer == VoteResult::Refused(Refusal::LogBehind);
        let granted = self.role.tally().map(|tally| &tally.granted);
        let has_majority = granted.is_some_and(|granted| self.members().are_majority(granted));
        if is_behind && self.ext.succession.slot_began.is_some() && !has_majority {
            self.ext.succession.slot_began = None;
            self.become_follower(at, None);
            self.send(voter, ExtensionMessage::SlotOffer.encode());
        }
    }

    /// Handles another follower's invitation to campaign early. If this node has heard from the
    /// leader recently, it only asks the failure detector to probe the leader.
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

    /// Records the start of a campaign, and counts the previous election as failed if it produced
    /// no working leader. Call this before the role changes, because it checks whether the node was
    /// following a leader.
    pub(super) fn record_campaign(&mut self, now: Time, pre_vote: bool) {
        let is_slot = self.ext.succession.is_ordered && pre_vote && self.role.followed().is_some();
        self.ext.succession.slot_began = is_slot.then_some(now);
        if std::mem::take(&mut self.ext.succession.awaits_result) {
            self.set_failures(self.ext.succession.failures + 1);
        }
    }

    /// Makes this node's first pre-vote after losing the leader retry as if it had just begun.
    pub(super) fn restart_slot(&mut self, now: Time) {
        self.ext.succession.slot_began = self.ext.succession.slot_began.map(|_| now);
    }

    /// Records that this node took part in the election of `candidate`. Called when the node votes,
    /// and when its own pre-vote request is granted too late to count.
    ///
    /// If the node campaigns again before a leader commits an entry, the election counts as failed,
    /// and repeated failures lengthen the timeouts. A pre-vote without replies is not recorded,
    /// because longer timeouts do not help when the other nodes are down.
    ///
    /// Without ordered succession, only the node's own elections count, and only if it uses
    /// pre-vote. A candidate that never wins must back off, because its campaigns restart the
    /// timers of voters that have backed off. For the same reason, each vote for another candidate
    /// undoes one step of this node's backoff, since that candidate may never back off.
    pub(super) fn record_election(&mut self, candidate: NodeId) {
        let is_ordered = self.ext.succession.is_ordered;
        let is_own = candidate == self.id();
        if !is_ordered && !is_own {
            self.set_failures(self.ext.succession.failures.saturating_sub(1));
        }
        self.ext.succession.awaits_result = is_ordered || (is_own && self.settings.pre_vote);
        self.ext.succession.slot_began = None;
    }

    /// Resets the election timeouts to their configured values if the leader has committed an entry
    /// of its term.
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

    /// How long a candidate waits before it resends its vote requests, normally `heartbeat`.
    ///
    /// The first pre-vote after losing the leader retries much sooner, with exponential backoff,
    /// because voters that still trust the leader are about to time out too. But if a heartbeat was
    /// late recently, the leader may just be busy again, so the normal interval applies.
    pub(super) fn retry_interval(&self, now: Time, heartbeat: Duration) -> Duration {
        let shortest = (heartbeat / FIRST_RETRY_DIVISOR).max(Duration::from_nanos(1));
        let is_steady = now >= self.ext.succession.expects_pauses_until;
        let began = self.ext.succession.slot_began.filter(|_| is_steady);
        began.map_or(heartbeat, |at| now.since(at).max(shortest).min(heartbeat))
    }
}
