//! Lets a model query the entries that have been committed in the current execution.

use biglock::node::{Applier, Job};
use biglock::{Entry, Members, NodeId, Outside, Payload, Snapshot};

use super::World;
use super::fakes::Commands;

impl World {
    /// The committed entries from `first` on, with their indexes.
    pub(crate) fn committed_from(&self, first: u64) -> Vec<(u64, Entry)> {
        let facts = self.decisions();
        let entries = facts.invariants.committed.entries(first..=u64::MAX);
        entries
            .map(|(index, entry)| (index, entry.clone()))
            .collect()
    }

    /// Asserts that restoring `snapshot` gives the same state as applying the committed entries up
    /// to the snapshot's last index.
    pub(crate) fn check_commands(&self, snapshot: &Snapshot) {
        let mut applier = Applier::new(Commands::default());
        applier.run(&Outside::caller(), Job::Restore(snapshot.clone()));
        let mut correct = Applier::new(Commands::default());
        let entries = self.committed_from(1).into_iter();
        let entries = entries.take(snapshot.last.index as usize);
        let entries = Vec::from_iter(entries.map(|(_, entry)| entry)).into();
        correct.run(&Outside::caller(), Job::Apply { first: 1, entries });
        assert!(
            applier.machine() == correct.machine(),
            "a snapshot has another state than that after the entries up to its end"
        );
    }

    /// The highest commit index that any node has had.
    pub(crate) fn commit_index(&self) -> u64 {
        self.decisions().known_committed()
    }

    /// The latest committed membership, or the initial members if no change has been committed.
    pub(crate) fn committed_members(&self) -> Members {
        let facts = self.decisions();
        let entries = facts.invariants.committed.entries(1..=u64::MAX);
        let changes = entries.filter_map(|(_, entry)| match &entry.payload {
            Payload::Members(members) => Some(members),
            _ => None,
        });
        let founders = facts.disks[&NodeId(1)].founders.as_ref();
        changes
            .last()
            .or(founders)
            .expect("node 1 is an initial member")
            .clone()
    }
}
