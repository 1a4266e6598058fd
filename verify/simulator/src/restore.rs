//! Replaces a destroyed cluster with one restored by [`backup::restore_with`], while the simulated
//! clients keep running.

use std::io::Cursor;
use std::sync::Arc;

use biglock::backup::{self, Backup, RestoreOptions};
use biglock::kv::KvStore;
use biglock::node::{Applier, ApplyResult, Job};
use biglock::raft::{Identity, Members, RegistryAt, Snapshot};
use biglock::{
    Batch, NodeId, Outside, SnapshotStore, StateMachine, Storage, StorageError, Stored, Term,
};

use super::store::SimulatedStore;
use super::{Disk, Event, Sim, linearizable};

impl Sim {
    /// Restores `backup` onto the disk of node `first`, as the only member of a new cluster. All
    /// machines must be down and have empty disks. The checks are reset to follow the new cluster.
    pub(super) fn restore(&mut self, backup: &Snapshot, first: NodeId, above: Term) {
        if let Err(violation) = linearizable::check(self.history()) {
            panic!("{violation}");
        }
        let (number, index) = (first.0, backup.last.index);
        self.act(format!("server {number} gets a backup up to entry {index}"));
        let mut options = RestoreOptions::default();
        (options.above_term, options.random) = (above, Some(self.random().u64(..)));
        let (length, data) = (backup.data.len() as u64, Cursor::new(backup.data.clone()));
        let bytes = Backup::new(backup.last, backup.time, length, Box::new(data));
        let disk = self.disk(first).clone();
        if let Some(mut real) = disk.real() {
            let identity = real
                .open(first)
                .and_then(|it| it.identity(&self.context.outside));
            let identity = identity.expect("without faults, an empty directory opens");
            disk.set_stored(Stored::default().with_identity(identity));
        }
        let restored = backup::restore_with(bytes, &mut Directory(disk.clone()), first, &options);
        restored.expect("without faults, a backup is restored");

        let stored = disk.inspect(Stored::clone);
        let mut start = stored.snapshot.expect("a restore writes a snapshot");
        if let Some(data) = disk.snapshot_data(start.last) {
            start.data = data.expect("the snapshot has a file");
        }
        let (mut state, _) = self.state_of(backup);
        let (mut restored, registry) = self.state_of(&start);
        assert!(
            restored.snapshot() == state.snapshot() && start.last.index == index + 1,
            "a restored cluster has another state than its backup, or skips indexes"
        );
        assert!(
            stored.hard_state.term >= above.max(backup.last.term),
            "a restored cluster repeats a term"
        );

        for (&id, machine) in &mut self.machines {
            machine.settings.members = Members::voting((id == first).then_some(id));
        }
        let context = &mut self.context;
        context.checks = context.checks.after_restore(start, registry);
        // Drop the old cluster's replies that are still in flight, because they belong to the
        // client history that has just ended. Requests in flight may still reach the new cluster.
        (context.planned).retain(|_, event| !matches!(event, Event::Answer(..)));
        self.clients.outlive_cluster(context, &state);
    }

    pub(super) fn state_of(&self, snapshot: &Snapshot) -> (KvStore, Option<RegistryAt>) {
        let (store, job) = (KvStore::new(), Job::Restore(snapshot.clone()));
        let mut applier = Applier::new(SimulatedStore {
            store: store.clone(),
            ..SimulatedStore::default()
        });
        let result = applier.run(&self.context.outside, job);
        assert!(matches!(result, ApplyResult::Restored(_)), "{result:?}");
        (store, applier.registry().cloned())
    }
}

/// Wraps a `Disk` for a restore, which needs the `Storage` methods for the identity and the
/// snapshot store. `Disk` does not implement those methods, because simulated nodes do not use
/// them.
struct Directory(Disk);

impl Storage for Directory {
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError> {
        self.0.load(outside)
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        self.0.write(outside, batch)
    }

    fn identity(&mut self, _: &Outside) -> Result<Option<Identity>, StorageError> {
        Ok(self.0.inspect(|stored| stored.identity.clone()))
    }

    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        self.0.store()
    }
}
