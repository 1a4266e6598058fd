//! Checks that a snapshot holds exactly the state produced by the committed entries up to its last
//! index (section 7 of the Raft paper).
//!
//! [`Reference`] collects the committed entries of the whole run. It computes the expected snapshot
//! from these entries alone, so it does not rely on the state of the node being checked.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use biglock::node::{Applier, ApplyResult, Job, StateMachine};
use biglock::raft::{Members, Payload, Raft, Snapshot};
use biglock::{Entry, NodeId, Outside, Position};

use super::{Refused, refused};

/// How many verified snapshots are cached, so that a later check need not replay from entry 1.
const KEPT: usize = 64;

/// Collects the committed entries of a run, and computes the expected snapshots from them.
#[derive(Clone, Debug, Default)]
pub struct Reference {
    entries: BTreeMap<u64, Entry>,
    /// The cluster's initial members, before any membership change.
    initial_members: Option<Members>,
    /// The initial snapshot, if the cluster was restored from a backup.
    start: Option<Snapshot>,
    /// Verified or trusted snapshots, keyed by their last included index.
    snapshots: BTreeMap<u64, Snapshot>,
}

impl Reference {
    /// Creates the reference for a cluster that starts from the snapshot `start`.
    #[doc(hidden)]
    pub fn after(start: Snapshot) -> Reference {
        Reference {
            start: Some(start),
            ..Reference::default()
        }
    }

    /// Adds the entries that this node has committed after index `known`.
    pub fn learn(&mut self, raft: &Raft, known: u64) {
        let initial_members = &raft.settings().members;
        if self.initial_members.is_none() && !initial_members.is_empty() {
            self.initial_members = Some(initial_members.clone());
        }
        let new = raft.log().iter_from(known + 1);
        for (index, entry) in new.take_while(|(index, _)| *index <= raft.commit()) {
            self.entries.entry(index).or_insert_with(|| entry.clone());
        }
    }

    /// Trusts a snapshot without checking it, for example because it comes from an untraced node.
    pub fn assume(&mut self, snapshot: Snapshot) {
        let last = snapshot.last.index;
        self.snapshots.entry(last).or_insert(snapshot);
    }

    /// The committed entry at `index`.
    pub fn entry(&self, index: u64) -> Option<&Entry> {
        self.entries.get(&index)
    }

    /// The committed entries with these indexes.
    pub fn entries(&self, range: RangeInclusive<u64>) -> impl Iterator<Item = (u64, &Entry)> {
        let known = self.entries.range(range);
        known.map(|(index, entry)| (*index, entry))
    }

    /// The last index that is known to be committed.
    pub fn last(&self) -> u64 {
        let start = self.start.as_ref().map_or(0, |start| start.last.index);
        self.entries
            .keys()
            .next_back()
            .map_or(start, |&index| index)
    }

    /// Checks a node's snapshot by replaying the committed entries on `new`, a fresh state machine.
    ///
    /// # Errors
    /// If the snapshot differs from the result of the replay.
    pub fn check<M: StateMachine>(
        &mut self,
        id: NodeId,
        snapshot: &Snapshot,
        new: M,
    ) -> Result<(), Refused> {
        let Position { term, index } = snapshot.last;
        let refuse = |why: &str| {
            let why = format!("has a snapshot up to entry {index} of {term}, {why} (section 7)");
            Err(refused(id, why))
        };
        let Some(correct) = self.snapshot_at(index, new) else {
            return refuse("and not all entries up to that one are committed");
        };
        if (correct.last, correct.time) != (snapshot.last, snapshot.time) {
            return refuse("and another entry is committed there");
        }
        if correct.members != snapshot.members {
            return refuse("with other members than the log has at that entry");
        }
        if correct.data != snapshot.data {
            return refuse("with another state than that after exactly these entries");
        }
        self.assume(correct);
        while self.snapshots.len() > KEPT {
            self.snapshots.pop_first();
        }
        Ok(())
    }

    /// Computes the expected snapshot at `index`, by applying committed entries on top of the
    /// latest earlier snapshot. Returns `None` if any of those entries is unknown.
    fn snapshot_at<M: StateMachine>(&self, index: u64, new: M) -> Option<Snapshot> {
        let earlier = self.snapshots.range(..=index).next_back();
        let earlier = earlier
            .map(|(_, snapshot)| snapshot)
            .or(self.start.as_ref());
        let first = earlier.map_or(1, |earlier| earlier.last.index + 1);
        if first > index {
            return earlier.cloned();
        }
        let entries = self.entries(first..=index).map(|(_, entry)| entry.clone());
        let entries: Vec<Entry> = entries.collect();
        let last = entries.last()?;
        if entries.len() as u64 != index + 1 - first {
            return None;
        }
        let (time, term) = (last.time, last.term);
        let named = entries.iter().rev().find_map(|entry| match &entry.payload {
            Payload::Members(members) => Some(members),
            _ => None,
        });
        let before = earlier.map(|earlier| &earlier.members);
        let members = named.or(before).or(self.initial_members.as_ref())?.clone();
        let outside = Outside::claim("reference");
        let mut applier = Applier::new(new);
        if let Some(earlier) = earlier {
            applier.run(&outside, Job::Restore(earlier.clone()));
        }
        let entries = entries.into();
        applier.run(&outside, Job::Apply { first, entries });
        let last = Position { term, index };
        let job = Job::Snapshot {
            last,
            time,
            members,
        };
        match applier.run(&outside, job) {
            ApplyResult::Taken(snapshot) => Some(snapshot),
            _ => None,
        }
    }
}
