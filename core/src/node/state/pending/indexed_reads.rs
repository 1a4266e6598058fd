//! The reads that know their read index, and wait until this node has applied it.

use std::collections::{BTreeMap, BTreeSet};

use crate::Time;
use crate::node::{Responder, Served};
use crate::raft::ReadId;

/// The read index and the ID of a read.
type Key = (u64, ReadId);

/// The waiting reads, sorted both by read index and by deadline. A read times out only while its
/// index is above the [applicable index](super).
#[derive(Default)]
pub(super) struct IndexedReads {
    reads: BTreeMap<Key, (Time, Responder<Served>)>,
    /// The deadlines of the reads whose index is above `applicable`.
    timers: BTreeSet<(Time, Key)>,
    /// The applicable index at the last call of `update_timers`.
    applicable: u64,
}

impl IndexedReads {
    pub(super) fn len(&self) -> usize {
        self.reads.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }

    pub(super) fn first_index(&self) -> Option<u64> {
        self.reads.first_key_value().map(|(&(index, _), _)| index)
    }

    pub(super) fn insert(
        &mut self,
        key @ (index, _): Key,
        deadline: Time,
        caller: Responder<Served>,
    ) {
        self.reads.insert(key, (deadline, caller));
        if index > self.applicable {
            self.timers.insert((deadline, key));
        }
    }

    /// Stops the timers of the reads up to `applicable`. That index can also fall while a received
    /// snapshot is not durable yet, which restarts the timers above it.
    pub(super) fn update_timers(&mut self, applicable: u64) {
        let former = std::mem::replace(&mut self.applicable, applicable);
        if former == applicable || self.is_empty() {
            return;
        }
        let first = (former.min(applicable) + 1, ReadId(0));
        let last = (former.max(applicable), ReadId(u64::MAX));
        for (&key, &(deadline, _)) in self.reads.range(first..=last) {
            if former < applicable {
                self.timers.remove(&(deadline, key));
            } else {
                self.timers.insert((deadline, key));
            }
        }
    }

    /// The earliest deadline among the reads above `applicable`. After `update_timers`, that is the
    /// first timer.
    #[inline]
    pub(super) fn next_deadline(&self, applicable: u64) -> Option<Time> {
        let mut timers = self.timers.iter();
        timers.find_map(|&(deadline, (index, _))| (index > applicable).then_some(deadline))
    }

    /// Removes a read above `applicable` whose deadline has passed.
    pub(super) fn pop_expired(&mut self, applicable: u64, now: Time) -> Option<Responder<Served>> {
        self.update_timers(applicable);
        let &(_, key) = self
            .timers
            .first()
            .filter(|(deadline, _)| *deadline <= now)?;
        self.remove(key)
    }

    /// Removes the first read, if its index is at most `applied`.
    pub(super) fn pop_up_to(&mut self, applied: u64) -> Option<Responder<Served>> {
        let &key = self
            .reads
            .keys()
            .next()
            .filter(|(index, _)| *index <= applied)?;
        self.remove(key)
    }

    pub(super) fn into_callers(self) -> impl Iterator<Item = Responder<Served>> {
        self.reads.into_values().map(|(_, caller)| caller)
    }

    fn remove(&mut self, key: Key) -> Option<Responder<Served>> {
        let (deadline, caller) = self.reads.remove(&key)?;
        self.timers.remove(&(deadline, key));
        Some(caller)
    }
}
