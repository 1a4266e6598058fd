//! The snapshot files beside the log of another storage.

use std::sync::Arc;

use biglock::{Batch, Clock, MemoryStorage, Outside, Snapshot, Storage, WithSnapshotFiles};

use super::fake_disk::State;
use super::folder::ModelFolder;
use super::reference::{check_data, snapshot};
use super::workload::{Layout, save};
use crate::loom::checker;
use crate::loom::world::{World, at};

/// The disk thread names a new snapshot and closes the storage, while the old one is open. The
/// storage thread retires the old one.
pub fn replaced(world: &World) {
    let folder = ModelFolder::new(world, State::default());
    let (files, sizes) = (Arc::new(folder.clone()), Layout::Recycled.sizes());
    let storage = WithSnapshotFiles::open_in(MemoryStorage::new(), files, sizes, Clock::manual());
    let mut storage = storage.expect("the folder is sound");
    let store = storage.snapshot_store().expect("it has one");
    let (old, new) = (snapshot(at(1, 2), 20), snapshot(at(1, 5), 20));
    save(&*store, &old).expect("the folder is sound");
    let first = storage.write(&Outside::claim("disk"), naming(&old));
    first.expect("the snapshot is saved");
    save(&*store, &new).expect("the folder is sound");
    let mut reader = store.open(old.last).expect("it is the latest snapshot");
    // The storage thread runs until it sleeps.
    checker::yield_now();
    world.run.forget();
    world.run.register_lock(storage.monitor());
    folder.controls().mutexes = Some(Default::default());
    let (closed, batch) = (folder.clone(), naming(&new));
    world.thread("disk", move |outside| {
        storage.monitor().disturb(outside);
        let written = storage.write(outside, batch);
        written.expect("the snapshot is saved");
        drop(storage);
        closed.controls().is_closed = true;
    });
    world.finally(move || {
        check_data(&mut *reader, &old);
        let left = folder.list("snapshot-", "");
        let latest = ["snapshot-000000000005-1.biglock"];
        assert_eq!(left, latest, "only the latest snapshot stays");
    });
}

fn naming(saved: &Snapshot) -> Batch {
    let mut batch = Batch::default();
    batch.snapshot_length = Some(saved.data.len() as u64);
    batch.with_snapshot(Snapshot {
        data: Default::default(),
        ..saved.clone()
    })
}
