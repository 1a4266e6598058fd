//! Callers that wait for a change of the node, and have no thread for it: futures.
//!
//! A thread that waits on the lock evaluates its predicate whenever it wakes. Here, the section
//! that makes the change evaluates the [`WaitCondition`], and the caller gets the result in its cell.

use std::collections::BTreeMap;

use super::critical_sections::leadership;
use super::pending::{Completion, Responder};
use super::{Leadership, NodeState, NodeThreads, Stopped, TransferError};
use crate::lock::OneshotReceiver;
use crate::raft::{Change, NodeId, Raft, Term};
use crate::{Outside, Time};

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

/// The leadership when the goal was reached, or the reason why it never will be.
pub type Seen = Result<Leadership, Stopped>;

impl WaitCondition {
    /// A new leader has committed an entry of its own term.
    pub(super) const FIRST_COMMIT: WaitCondition = WaitCondition::MemberChange {
        without: None,
        asked: Time::ZERO,
    };

    /// The goal of a caller that requested `change` at `asked`.
    pub(super) fn begin_of(change: &Change, asked: Time) -> WaitCondition {
        let without = match change {
            Change::Remove(id) | Change::Demote(id) => Some(*id),
            _ => None,
        };
        WaitCondition::MemberChange { without, asked }
    }

    /// Whether the wait ends now. `by` is the time at which a wait with a limit ends in any case.
    pub(super) fn is_reached(self, raft: &Raft, now: Time, by: Time) -> bool {
        match self {
            WaitCondition::Leader => raft.leader().is_some(),
            WaitCondition::Change(seen) => leadership(raft) != seen,
            WaitCondition::Applied(index) => index <= raft.applied(),
            WaitCondition::Learner(id) => by <= now || raft.learners_led().get(&id) != Some(&false),
            WaitCondition::MemberChange { without, asked } => {
                let is_early = match without.map(Change::Remove) {
                    Some(change) => raft.is_early(&change, asked, now),
                    None => raft.lacks_first_commit(),
                };
                by <= now || !is_early
            }
            WaitCondition::Transfer { to, term } => {
                // Rule 5: the transfer belongs to the term in which it began.
                let going_on = raft.term() == term && raft.transferring_to() == Some(to);
                by <= now || (!going_on && raft.leader().is_some())
            }
            WaitCondition::Stop => false,
        }
    }

    /// The next time at which the goal may be reached without a change of the node.
    pub(super) fn next_timeout(self, raft: &Raft, now: Time, by: Time) -> Time {
        let WaitCondition::MemberChange { asked, .. } = self else {
            return by;
        };
        // From then on, the change is refused if too few voters have replied.
        let refusal = asked + raft.settings().election_timeout_max;
        if now < refusal { refusal.min(by) } else { by }
    }

    /// Whether time alone can end the wait.
    fn has_limit(self) -> bool {
        matches!(
            self,
            WaitCondition::Learner(_)
                | WaitCondition::MemberChange { .. }
                | WaitCondition::Transfer { .. }
        )
    }
}

/// The result of a transfer of the leadership to this node that ended with this leadership.
pub(super) fn transferred(to: NodeId, seen: Leadership) -> Result<Leadership, TransferError> {
    match seen.leader == Some(to) {
        true => Ok(seen),
        false => Err(TransferError::Failed(seen)),
    }
}

/// The callers that wait for a goal.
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

    fn add(&mut self, goal: WaitCondition, by: Time, caller: Responder<Seen>) {
        match goal {
            WaitCondition::Applied(index) => self.applied.entry(index).or_default().push(caller),
            _ if goal.has_limit() => self.limited.push((goal, by, caller)),
            _ => self.leadership.push((goal, caller)),
        }
    }

    /// When the next wait ends without a change of the node.
    pub(super) fn due(&self) -> Option<Time> {
        self.limited.iter().map(|(_, by, _)| *by).min()
    }

    /// A quick test: if it is false, no wait ends now.
    fn may_end(&self, current: Leadership) -> bool {
        self.awaits_entries() || !self.limited.is_empty() || self.compared != current
    }

    /// Removes the callers whose wait ends now.
    fn take_reached(&mut self, raft: &Raft, now: Time) -> Vec<Responder<Seen>> {
        let mut reached = Vec::new();
        while let Some(first) = self.applied.first_entry()
            && *first.key() <= raft.applied()
        {
            reached.append(&mut first.remove());
        }
        let limited = &mut self.limited;
        let ended = limited.extract_if(.., |(goal, by, _)| goal.is_reached(raft, now, *by));
        reached.extend(ended.map(|(.., caller)| caller));
        let current = leadership(raft);
        if std::mem::replace(&mut self.compared, current) != current {
            let all = &mut self.leadership;
            let ended = all.extract_if(.., |(goal, _)| goal.is_reached(raft, now, Time::NEVER));
            reached.extend(ended.map(|(_, caller)| caller));
        }
        reached
    }

    /// Removes all callers.
    fn take_all(&mut self) -> Vec<Responder<Seen>> {
        let all = std::mem::take(self);
        let limited = all.limited.into_iter().map(|(.., caller)| caller);
        let leadership = all.leadership.into_iter().map(|(_, caller)| caller);
        let applied = all.applied.into_values().flatten();
        applied.chain(limited).chain(leadership).collect()
    }

    /// Removes the callers whose futures were dropped. The number of the others doubles until the
    /// next time, so a program that often gives up a wait leaves only a few behind.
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
    /// Lets a caller wait for this goal.
    pub fn watch(&mut self, now: Time, goal: WaitCondition, caller: Responder<Seen>) {
        self.set_now(now);
        if let Some(why) = &self.stopped {
            let stopped = Err(why.clone());
            return self.pending.add_result(Completion::Seen(caller, stopped));
        }
        let by = now + self.raft.settings().patience();
        if goal.is_reached(&self.raft, now, by) {
            let seen = Ok(self.leadership());
            return self.pending.add_result(Completion::Seen(caller, seen));
        }
        let abandoned = self.watches.take_abandoned();
        if !abandoned.is_empty() {
            self.pending.drop_later(abandoned);
        }
        self.watches.add(goal, by, caller);
    }

    /// Ends the waits whose goals are reached at the end of this section.
    pub(super) fn end_watches(&mut self) {
        let seen = self.leadership();
        if !self.watches.may_end(seen) {
            return;
        }
        for caller in self.watches.take_reached(&self.raft, self.now) {
            self.pending.add_result(Completion::Seen(caller, Ok(seen)));
        }
    }

    /// Checks that no stored watch has reached its goal, and that a timer ends each with a limit.
    pub(super) fn check_watches(&self) -> Result<(), String> {
        let Watches {
            applied,
            limited,
            leadership,
            ..
        } = &self.watches;
        let applied = applied
            .keys()
            .take(1)
            .map(|index| WaitCondition::Applied(*index));
        let unlimited = applied.chain(leadership.iter().map(|(goal, _)| *goal));
        let limited = limited.iter().map(|(goal, by, _)| (*goal, *by));
        for (goal, by) in unlimited.map(|goal| (goal, Time::NEVER)).chain(limited) {
            if self.stopped.is_some() || goal.is_reached(&self.raft, self.now, by) {
                return Err(format!(
                    "lost wake-up: a task still waits for the goal {goal:?}, which is reached"
                ));
            }
            if by < self.upkeep_due().unwrap_or(Time::NEVER) {
                return Err(format!("no timer ends the wait for the goal {goal:?}"));
            }
        }
        Ok(())
    }

    /// Ends all waits, because the node has stopped.
    pub(super) fn stop_watches(&mut self, why: &Stopped) {
        for caller in self.watches.take_all() {
            let stopped = Err(why.clone());
            self.pending.add_result(Completion::Seen(caller, stopped));
        }
    }
}

impl NodeThreads {
    /// Lets the caller wait for this goal, with or without a thread.
    pub fn watch(&self, outside: &mut Outside, goal: WaitCondition) -> OneshotReceiver<Seen> {
        let (caller, awaited) = Responder::promise();
        let work = self
            .monitor()
            .enter(outside, "watch for a change", |section| {
                let now = section.now();
                section.watch(now, goal, caller);
                section.take_work()
            });
        self.run_effects(outside, work);
        awaited
    }
}
