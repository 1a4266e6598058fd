//! Callers that wait for a change of the node, threads and futures alike.
//!
//! The section that makes the change evaluates the [`WaitCondition`], and the caller gets the
//! result in its cell. The leader thread ends the waits whose time is up.

use std::collections::BTreeMap;
use std::time::Duration;

use super::NodeState;
use crate::Time;
use crate::node::{Completion, Leadership, Responder, Seen};
use crate::raft::{Change, NodeId, Raft, Term};

/// What a caller waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitCondition {
    /// The node knows a leader.
    Leader,
    /// Term or leader differ from these.
    Change(Leadership),
    /// The entry with this index is applied.
    Applied(u64),
    /// The learner has caught up and may be promoted, or does not within a few election timeouts.
    Learner(NodeId),
    /// A change of the members may begin, or is refused for another reason than
    /// [`ChangeRefused::TooEarly`](crate::raft::ChangeRefused::TooEarly), or neither happens within
    /// a few election timeouts.
    MemberChange {
        /// The node that will no longer vote.
        without: Option<NodeId>,
        /// When the change was requested.
        asked: Time,
    },
    /// The transfer that this node began in this term has ended.
    Transfer {
        /// The node that should become the leader.
        to: NodeId,
        /// The term.
        term: Term,
    },
    /// The node has stopped.
    Stop,
}

impl WaitCondition {
    /// A new leader has committed an entry of its own term.
    pub(crate) const FIRST_COMMIT: WaitCondition = WaitCondition::MemberChange {
        without: None,
        asked: Time::ZERO,
    };

    /// The condition of a caller that requested `change` at `asked`.
    pub(crate) fn begin_of(change: &Change, asked: Time) -> WaitCondition {
        let without = match change {
            Change::Remove(id) | Change::Demote(id) => Some(*id),
            _ => None,
        };
        WaitCondition::MemberChange { without, asked }
    }

    /// Whether the wait ends now. `by` is the time at which it ends in any case.
    pub(crate) fn is_reached(self, raft: &Raft, now: Time, by: Time) -> bool {
        let holds = match self {
            WaitCondition::Leader => raft.leader().is_some(),
            WaitCondition::Change(seen) => Leadership::of(raft) != seen,
            WaitCondition::Applied(index) => index <= raft.applied(),
            WaitCondition::Learner(id) => raft.learners_led().get(&id) != Some(&false),
            WaitCondition::MemberChange { without, asked } => match without {
                Some(id) => !raft.is_early(&Change::Remove(id), asked, now),
                None => !raft.lacks_first_commit(),
            },
            WaitCondition::Transfer { term, .. } => {
                // Rule 5: the transfer belongs to the term in which it began. At a shutdown, its
                // target may change.
                let going_on = raft.term() == term && raft.transferring_to().is_some();
                !going_on && raft.leader().is_some()
            }
            WaitCondition::Stop => false,
        };
        holds || (by <= now && by != Time::NEVER)
    }

    /// The next time at which the condition may hold without a change of the node.
    #[inline(never)]
    pub(crate) fn next_timeout(self, raft: &Raft, now: Time, by: Time) -> Time {
        let WaitCondition::MemberChange { asked, .. } = self else {
            return by;
        };
        // From then on, the change is refused if too few voters have replied.
        let refusal = asked + raft.settings().election_timeout_max;
        if now < refusal { refusal.min(by) } else { by }
    }

    /// Completes the sentence "the thread waits for ...".
    pub(crate) fn name(self) -> &'static str {
        match self {
            WaitCondition::Leader | WaitCondition::Change(_) | WaitCondition::Stop => {
                "a change of leadership"
            }
            WaitCondition::Applied(_) => "an entry",
            WaitCondition::Learner(_) => "a learner",
            WaitCondition::MemberChange { .. } => "replies",
            WaitCondition::Transfer { .. } => "the transfer",
        }
    }

    /// How long the wait lasts at most, unless its caller has a timeout.
    fn limit(self, raft: &Raft) -> Option<Duration> {
        let has_limit = matches!(
            self,
            WaitCondition::Learner(_)
                | WaitCondition::MemberChange { .. }
                | WaitCondition::Transfer { .. }
        );
        has_limit.then(|| raft.settings().operation_timeout())
    }
}

/// The callers that wait for a condition.
#[derive(Default)]
pub(super) struct Watches {
    /// Those that wait for an entry, by its index.
    applied: BTreeMap<u64, Vec<Responder<Seen>>>,
    /// Those whose wait has a limit.
    limited: Vec<(WaitCondition, Time, Responder<Seen>)>,
    /// Those that wait for another leadership, or for the end of the node.
    leadership: Vec<(WaitCondition, Responder<Seen>)>,
    /// The leadership with which these were compared last.
    compared: Leadership,
    /// The time at which the waits with a limit were evaluated last.
    evaluated: Time,
    /// At this number of callers, those that no longer wait are removed.
    clean_at: usize,
}

impl Watches {
    pub(super) fn len(&self) -> usize {
        let applied: usize = self.applied.values().map(Vec::len).sum();
        applied + self.limited.len() + self.leadership.len()
    }

    /// Whether a caller waits until an entry is applied.
    pub(super) fn awaits_entries(&self) -> bool {
        !self.applied.is_empty()
    }

    fn add(&mut self, condition: WaitCondition, by: Time, caller: Responder<Seen>) {
        match condition {
            WaitCondition::Applied(index) => self.applied.entry(index).or_default().push(caller),
            _ if by != Time::NEVER => self.limited.push((condition, by, caller)),
            _ => self.leadership.push((condition, caller)),
        }
    }

    /// When the next wait may end without a change of the node.
    pub(super) fn due(&self, raft: &Raft) -> Option<Time> {
        let (all, now) = (self.limited.iter(), self.evaluated);
        all.map(|(until, by, _)| until.next_timeout(raft, now, *by))
            .min()
    }

    /// The conditions, each with its deadline. Of those for entries, only the first one.
    fn conditions(&self) -> impl Iterator<Item = (WaitCondition, Time)> {
        let first = self.applied.keys().take(1);
        let applied = first.map(|&index| WaitCondition::Applied(index));
        let unlimited = applied.chain(self.leadership.iter().map(|watch| watch.0));
        let limited = self.limited.iter().map(|watch| (watch.0, watch.1));
        unlimited.map(|until| (until, Time::NEVER)).chain(limited)
    }

    /// A quick test: if it is false, no wait ends now.
    fn may_end(&self, current: Leadership) -> bool {
        self.awaits_entries() || !self.limited.is_empty() || self.compared != current
    }

    /// Removes the callers whose wait ends now.
    #[inline(never)]
    fn take_reached(&mut self, raft: &Raft, now: Time) -> Vec<Responder<Seen>> {
        self.evaluated = now;
        let mut reached = Vec::new();
        while let Some(first) = self.applied.first_entry()
            && *first.key() <= raft.applied()
        {
            reached.append(&mut first.remove());
        }
        let limited = &mut self.limited;
        let ended = limited.extract_if(.., |(until, by, _)| until.is_reached(raft, now, *by));
        reached.extend(ended.map(|(.., caller)| caller));
        let current = Leadership::of(raft);
        if std::mem::replace(&mut self.compared, current) != current {
            let all = &mut self.leadership;
            let ended = all.extract_if(.., |(until, _)| until.is_reached(raft, now, Time::NEVER));
            reached.extend(ended.map(|(_, caller)| caller));
        }
        reached
    }

    /// Removes all callers.
    pub(super) fn take_all(&mut self) -> Vec<Responder<Seen>> {
        let all = std::mem::take(self);
        let limited = all.limited.into_iter().map(|(.., caller)| caller);
        let leadership = all.leadership.into_iter().map(|(_, caller)| caller);
        let applied = all.applied.into_values().flatten();
        applied.chain(limited).chain(leadership).collect()
    }

    /// Removes the callers that no longer wait. The number of the others doubles until the next
    /// time, so a program that often gives up a wait leaves only a few behind.
    fn take_abandoned(&mut self) -> Vec<Responder<Seen>> {
        if self.len() < self.clean_at.max(64) {
            return Vec::new();
        }
        let mut gone = Vec::new();
        for callers in self.applied.values_mut() {
            gone.extend(callers.extract_if(.., |caller| caller.is_abandoned()));
        }
        self.applied.retain(|_, callers| !callers.is_empty());
        let limited = &mut self.limited;
        let ended = limited.extract_if(.., |(.., caller)| caller.is_abandoned());
        gone.extend(ended.map(|(.., caller)| caller));
        let leadership = &mut self.leadership;
        let ended = leadership.extract_if(.., |(_, caller)| caller.is_abandoned());
        gone.extend(ended.map(|(_, caller)| caller));
        self.clean_at = 2 * self.len();
        gone
    }
}

impl NodeState {
    /// Lets a caller wait until this condition holds.
    pub fn watch(&mut self, now: Time, condition: WaitCondition, caller: Responder<Seen>) {
        self.watch_for(now, condition, None, caller);
    }

    /// The same with a timeout, after which the caller receives the present leadership.
    pub(crate) fn watch_for(
        &mut self,
        now: Time,
        condition: WaitCondition,
        timeout: Option<Duration>,
        caller: Responder<Seen>,
    ) {
        self.now = now;
        if let Some(why) = &self.stopped {
            let stopped = Err(why.clone());
            return self.pending.add_result(Completion::Seen(caller, stopped));
        }
        self.test_disks(condition);
        let timeout = timeout.or(condition.limit(&self.raft));
        let by = timeout.map_or(Time::NEVER, |timeout| now + timeout);
        if condition.is_reached(&self.raft, now, by) {
            let seen = Ok(self.leadership());
            return self.pending.add_result(Completion::Seen(caller, seen));
        }
        let abandoned = self.watches.take_abandoned();
        if !abandoned.is_empty() {
            self.pending.drop_later(abandoned);
        }
        self.watches.add(condition, by, caller);
    }

    /// The number of stored waits, for the models.
    #[doc(hidden)]
    pub fn watch_count(&self) -> usize {
        self.watches.len()
    }

    /// Ends the waits whose conditions hold at the end of this section.
    pub(super) fn end_watches(&mut self) {
        let seen = self.leadership();
        if !self.watches.may_end(seen) {
            return;
        }
        for caller in self.watches.take_reached(&self.raft, self.now) {
            self.pending.add_result(Completion::Seen(caller, Ok(seen)));
        }
    }

    /// Checks that no stored watch has a condition that holds, and that a timer ends each watch
    /// with a deadline.
    pub(super) fn check_watches(&self) -> Result<(), String> {
        let evaluated = self.watches.evaluated;
        for (condition, deadline) in self.watches.conditions() {
            if self.stopped.is_some() || condition.is_reached(&self.raft, evaluated, deadline) {
                return Err(format!(
                    "lost wake-up: a caller still waits for {condition:?}, which is reached"
                ));
            }
            // Time alone must not satisfy the condition before the leader thread wakes.
            let wakes = self.upkeep_due().unwrap_or(Time::NEVER);
            let asleep = Time::from_nanos(wakes.as_nanos().saturating_sub(1)).max(evaluated);
            if condition.is_reached(&self.raft, asleep, deadline) {
                return Err(format!("no timer ends the wait for {condition:?}"));
            }
        }
        Ok(())
    }
}
