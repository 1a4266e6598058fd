//! Stores the watches so that a critical section need not check each of them.
//!
//! Watches for the same kind of event share a queue, in the order in which their conditions become
//! true. It is therefore enough to check the head of each queue, and the earliest timer.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::ops::Bound::{self, Excluded, Unbounded};

use super::{Cleanup, WaitCondition};
use crate::Time;
use crate::node::{Responder, Seen};
use crate::raft::{NodeId, Raft, Term};

/// Abandoned watches are removed only while there are at least this many watches.
const SWEEP_THRESHOLD: usize = 64;

/// How many watches each new one checks for a caller that has given up.
const SWEEP_STEP: usize = 4;

/// How many watches of each queue are checked for lost wake-ups. This covers the few callers of a
/// model check, while thousands of waiting tasks do not slow down a debug build.
const CHECKED_PER_QUEUE: usize = 8;

/// Identifies a queue. Few queues exist at a time, because a wait ends at once if it concerns a
/// past term or a node that is not a member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Queue {
    /// This comes first, for `awaits_entries`.
    Applied,
    Leader,
    Change(Term, Option<NodeId>),
    Transfer(Term),
    Learner(NodeId),
    /// This and `Stop` come last, so that `take_reached` can skip them.
    MemberChange(Option<NodeId>),
    Stop,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    queue: Queue,
    /// If a watch's condition holds, so do all those of the same or a lower rank in its queue.
    rank: u64,
    /// A sequence number, which makes the key unique.
    number: u64,
}

impl Key {
    fn new(condition: WaitCondition, number: u64) -> Key {
        let (queue, rank) = match condition {
            WaitCondition::Applied(index) => (Queue::Applied, index),
            WaitCondition::Leader => (Queue::Leader, 0),
            WaitCondition::Change(seen) => (Queue::Change(seen.term, seen.leader), 0),
            WaitCondition::Transfer { term, .. } => (Queue::Transfer(term), 0),
            WaitCondition::Learner(id) => (Queue::Learner(id), 0),
            WaitCondition::MemberChange { without, asked } => {
                (Queue::MemberChange(without), asked.as_nanos())
            }
            WaitCondition::Stop => (Queue::Stop, 0),
        };
        Key {
            queue,
            rank,
            number,
        }
    }

    /// A key behind all watches of the same queue.
    fn end_of_queue(self) -> Key {
        Key {
            rank: u64::MAX,
            number: u64::MAX,
            ..self
        }
    }
}

struct Watch {
    condition: WaitCondition,
    deadline: Time,
    /// The [next time](WaitCondition::next_timeout) at which the wait may end by itself.
    timer: Time,
    caller: Responder<Seen>,
}

/// The callers that wait for a condition.
#[derive(Default)]
pub(crate) struct Watches {
    all: BTreeMap<Key, Watch>,
    /// The timers of the watches, except those that never fire.
    timers: BTreeSet<(Time, Key)>,
    next_number: u64,
    /// When the watches were last checked.
    pub(super) evaluated: Time,
    /// The last watch that `take_abandoned` has checked in its current pass.
    swept: Option<Key>,
}

impl Watches {
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// Whether a caller waits until an entry is applied.
    pub(crate) fn awaits_entries(&self) -> bool {
        self.first_queue() == Some(Queue::Applied)
    }

    /// The earliest time at which a watch could time out. The leader thread must wake up by then.
    pub(crate) fn due(&self) -> Option<Time> {
        self.timers.first().map(|&(timer, _)| timer)
    }

    pub(super) fn add(
        &mut self,
        raft: &Raft,
        now: Time,
        condition: WaitCondition,
        deadline: Time,
        caller: Responder<Seen>,
    ) {
        let key = Key::new(condition, self.next_number);
        self.next_number += 1;
        let timer = condition.next_timeout(raft, now, deadline);
        if timer != Time::NEVER {
            self.timers.insert((timer, key));
        }
        let watch = Watch {
            condition,
            deadline,
            timer,
            caller,
        };
        self.all.insert(key, watch);
    }

    /// The conditions and deadlines to check for lost wake-ups.
    pub(super) fn conditions(&self) -> impl Iterator<Item = (WaitCondition, Time)> {
        let heads = successors(self.first_from(Unbounded), |(key, _)| {
            self.first_from(Excluded(key.end_of_queue()))
        });
        let queues = heads.map(|(&head, _)| self.all.range(head..head.end_of_queue()));
        let checked = queues.flat_map(|queue| queue.take(CHECKED_PER_QUEUE));
        checked.map(|(_, watch)| (watch.condition, watch.deadline))
    }

    /// A cheap check before `take_reached`. If it returns false, no watch can have ended.
    pub(super) fn may_end(&self) -> bool {
        self.first_queue().is_some_and(|queue| queue != Queue::Stop) || !self.timers.is_empty()
    }

    /// Removes and returns the callers whose condition holds or whose deadline has passed.
    #[inline(never)]
    pub(super) fn take_reached(&mut self, raft: &Raft, now: Time) -> Vec<Responder<Seen>> {
        self.evaluated = now;
        // Before a leader's first commit, every membership change waits, whichever node it names.
        let first_skipped = if raft.lacks_first_commit() {
            Queue::MemberChange(None)
        } else {
            Queue::Stop
        };
        let (mut reached, mut from) = (Vec::new(), Unbounded);
        while let Some((&key, head)) = self.first_from(from)
            && key.queue < first_skipped
        {
            if head.condition.is_reached(raft, now, head.deadline) {
                reached.push(self.remove(key).caller);
            } else {
                from = Excluded(key.end_of_queue());
            }
        }
        while let Some(&(timer, key)) = self.timers.first()
            && timer <= now
        {
            let watch = self.remove(key);
            if watch.deadline == timer {
                reached.push(watch.caller);
            } else {
                self.add(raft, now, watch.condition, watch.deadline, watch.caller);
            }
        }
        reached
    }

    /// Removes all callers whose wait ends when the node stops.
    pub(in crate::node::state) fn take_all(&mut self, cleanup: Cleanup) -> Vec<Responder<Seen>> {
        self.timers.clear();
        let ends = |_: &Key, it: &mut Watch| !it.condition.outlasts_stop(it.deadline, cleanup);
        let ended = self.all.extract_if(.., ends);
        ended.map(|(_, watch)| watch.caller).collect()
    }

    /// Removes and returns some watches whose caller has given up, so that they do not accumulate.
    /// Each call continues a pass over all watches by a few steps.
    pub(super) fn take_abandoned(&mut self) -> Vec<Responder<Seen>> {
        let mut abandoned = Vec::new();
        if self.len() < SWEEP_THRESHOLD {
            return abandoned;
        }
        for _ in 0..SWEEP_STEP {
            let next = self.first_from(self.swept.map_or(Unbounded, Excluded));
            let is_abandoned = next.is_some_and(|(_, watch)| watch.caller.is_abandoned());
            self.swept = next.map(|(&key, _)| key);
            if let Some(key) = self.swept.filter(|_| is_abandoned) {
                abandoned.push(self.remove(key).caller);
            }
        }
        abandoned
    }

    fn first_queue(&self) -> Option<Queue> {
        self.all.first_key_value().map(|(key, _)| key.queue)
    }

    fn first_from(&self, from: Bound<Key>) -> Option<(&Key, &Watch)> {
        self.all.range((from, Unbounded)).next()
    }

    fn remove(&mut self, key: Key) -> Watch {
        let watch = self.all.remove(&key).expect("the key belongs to a watch");
        self.timers.remove(&(watch.timer, key));
        watch
    }
}
