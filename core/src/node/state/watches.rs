//! Callers that wait for a change of the node, threads and futures alike.
//!
//! The section that makes the change evaluates the [`WaitCondition`], and the caller gets the
//! result in its cell. The leader thread ends the waits whose time is up.

use std::collections::BTreeMap;

use crate::Time;
use crate::node::{Leadership, Responder, Seen, WaitCondition};
use crate::raft::Raft;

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
    pub(super) evaluated: Time,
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

    pub(super) fn add(&mut self, condition: WaitCondition, by: Time, caller: Responder<Seen>) {
        match condition {
            WaitCondition::Applied(index) => self.applied.entry(index).or_default().push(caller),
            _ if by != Time::NEVER => self.limited.push((condition, by, caller)),
            _ => self.leadership.push((condition, caller)),
        }
    }

    /// When the next wait may end without a change of the node.
    pub(super) fn due(&self, raft: &Raft) -> Option<Time> {
        let (all, now) = (self.limited.iter(), self.evaluated);
        all.map(|(it, by, _)| it.next_timeout(raft, now, *by)).min()
    }

    /// The conditions, each with its deadline. Of those for entries, only the first one.
    pub(super) fn conditions(&self) -> impl Iterator<Item = (WaitCondition, Time)> {
        let applied = self
            .applied
            .keys()
            .take(1)
            .copied()
            .map(WaitCondition::Applied);
        let unlimited = applied.chain(self.leadership.iter().map(|watch| watch.0));
        let limited = self.limited.iter().map(|watch| (watch.0, watch.1));
        unlimited.map(|it| (it, Time::NEVER)).chain(limited)
    }

    /// A quick test: if it is false, no wait ends now.
    pub(super) fn may_end(&self, current: Leadership) -> bool {
        self.awaits_entries() || !self.limited.is_empty() || self.compared != current
    }

    /// Removes the callers whose wait ends now.
    pub(super) fn take_reached(&mut self, raft: &Raft, now: Time) -> Vec<Responder<Seen>> {
        self.evaluated = now;
        let mut reached = Vec::new();
        while let Some(first) = self.applied.first_entry()
            && *first.key() <= raft.applied()
        {
            reached.append(&mut first.remove());
        }
        let limited = &mut self.limited;
        let ended = limited.extract_if(.., |(it, by, _)| it.is_reached(raft, now, *by));
        reached.extend(ended.map(|(.., caller)| caller));
        let current = Leadership::of(raft);
        if std::mem::replace(&mut self.compared, current) != current {
            let all = &mut self.leadership;
            let ended = all.extract_if(.., |(it, _)| it.is_reached(raft, now, Time::NEVER));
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
    pub(super) fn take_abandoned(&mut self) -> Vec<Responder<Seen>> {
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
