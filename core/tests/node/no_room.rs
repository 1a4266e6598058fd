//! A snapshot that finds no room: the node reports it, serves on, and tries again later.

use std::io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
use std::sync::{Arc, Mutex};

use biglock::backup::BackupError;
use biglock::{
    Batch, DiskStorage, LocalNetwork, MemoryStorage, Node, Outside, Stopped, Storage, StorageError,
    Stored, Undecided,
};
use biglock_doubles::watchdog::start_node;

use crate::database::{Database, Step};
use crate::harness::{bench_with, config, empty_snapshot, ends, leader, pass_until, tick};

/// The only node of a cluster, once it leads. Its clock is at one second.
fn start(storage: impl Storage + 'static, database: &Database) -> Arc<Node> {
    let transport = LocalNetwork::new().transport(1);
    let node = start_node(config(1, 1), storage, transport, database.reopen());
    let node = Arc::new(node.unwrap());
    tick(&node, 1000);
    leader(&node).unwrap();
    node.read_barrier().unwrap();
    node
}

fn put(node: &Node, command: &'static str) {
    node.propose(command).unwrap().wait().unwrap();
}

/// The text of the error of a snapshot that is abandoned.
fn abandoned(node: &Arc<Node>) -> String {
    let asks = node.clone();
    match ends("snapshot", move || asks.snapshot()) {
        Err(Stopped::SnapshotAbandoned(why)) => why.to_string(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_state_machine_without_room_for_a_snapshot_continues() {
    for (step, has_files, kind) in [
        (Step::Snapshot, false, StorageFull),
        (Step::Snapshot, true, QuotaExceeded),
        (Step::Freeze, true, StorageFull),
        (Step::WriteFrozen, true, FileTooLarge),
    ] {
        let (folder, database) = (tempfile::tempdir().unwrap(), Database::default());
        let node = if has_files {
            start(DiskStorage::open(folder.path(), 1).unwrap(), &database)
        } else {
            start(MemoryStorage::new(), &database)
        };
        database.file().failing = Some(step);
        database.file().kind = Some(kind);
        let why = abandoned(&node);
        assert!(why.contains("the database is full"), "{why}");
        put(&node, "afterwards");
        assert!(node.status().disk.lacks_room);

        // A request does not wait for the whole pause.
        database.file().failing = None;
        let (applied, taken) = (node.status().applied_index, node.snapshot_async());
        pass_until(&node, 1300, |node| !node.status().disk.lacks_room);
        drop(taken);
        assert!(node.status().last_snapshot.index >= applied);
    }
}

#[test]
fn a_command_without_room_still_stops_the_node() {
    let database = Database::default();
    let node = start(MemoryStorage::new(), &database);
    database.file().failing = Some(Step::EndBatch);
    database.file().kind = Some(StorageFull);
    let ended = node.propose("a").unwrap().wait();
    assert!(matches!(ended, Err(Undecided::Stopped(_))), "{ended:?}");
}

/// A storage without files. It returns this error for each write with a snapshot.
#[derive(Clone, Default)]
struct Small(Arc<Mutex<(Stored, Option<StorageError>)>>);

impl Small {
    fn full() -> Small {
        let small = Small::default();
        small.0.lock().unwrap().1 = Some(StorageError::no_room("/data is full"));
        small
    }
}

impl Storage for Small {
    fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
        Ok(self.0.lock().unwrap().0.clone())
    }

    fn write(&mut self, _: &Outside, batch: Batch) -> Result<(), StorageError> {
        let (stored, error) = &mut *self.0.lock().unwrap();
        if let Some(error) = error.clone().filter(|_| batch.snapshot.is_some()) {
            return Err(error);
        }
        stored.apply(batch);
        Ok(())
    }
}

#[test]
fn a_refused_snapshot_inside_a_write_is_tried_again_after_growing_pauses() {
    let storage = Small::full();
    let node = start(storage.clone(), &Database::default());
    put(&node, "before");
    assert!(abandoned(&node).contains("/data is full"));
    let attempts = |node: &Node| node.metrics().disk_abandoned_snapshots;

    // Four election timeouts of 300 ms, and then eight.
    tick(&node, 2199);
    put(&node, "during the first pause");
    assert_eq!(attempts(&node), 1);
    pass_until(&node, 2200, |it| it.metrics().disk_abandoned_snapshots == 2);
    tick(&node, 4599);
    put(&node, "during the second pause");
    assert_eq!((attempts(&node), node.metrics().disk_lacks_room), (2, 1));
    let stored = storage.0.lock().unwrap().0.clone();
    assert_eq!(
        (stored.snapshot, stored.log.last()),
        (None, node.status().last_log)
    );

    storage.0.lock().unwrap().1 = None;
    pass_until(&node, 4600, |node| node.metrics().disk_lacks_room == 0);
    assert!(storage.0.lock().unwrap().0.snapshot.is_some());
}

#[test]
fn a_received_snapshot_inside_a_write_waits_for_room() {
    let storage = Small::full();
    let bench = bench_with(3, storage.clone(), |_| {});
    bench.deliver(2, 1, empty_snapshot(5, 1));
    pass_until(&bench.node, 0, |node| node.status().disk.lacks_room);
    assert_eq!(bench.node.status().durable_index, 0);

    storage.0.lock().unwrap().1 = None;
    pass_until(&bench.node, 1200, |node| node.status().durable_index == 5);
    assert_eq!(storage.0.lock().unwrap().0.log.before().index, 5);
    bench.shutdown().unwrap();
}

#[test]
fn a_backup_without_room_fails_with_the_error_of_the_storage() {
    let node = start(Small::full(), &Database::default());
    let asks = node.clone();
    let error = ends("backup", move || asks.backup().err());
    assert!(matches!(error, Some(BackupError::Storage(_))), "{error:?}");
    put(&node, "afterwards");
}

/// The storage may have kept a part of the batch.
#[test]
fn a_write_that_fails_for_a_full_disk_and_is_not_refused_stops_the_node() {
    let (storage, cause) = (Small::default(), std::io::Error::from(StorageFull));
    storage.0.lock().unwrap().1 = Some(StorageError::new("torn").caused_by(cause));
    let node = start(storage, &Database::default());
    let why = ends("snapshot", move || node.snapshot());
    assert!(matches!(why, Err(Stopped::Storage(_))), "{why:?}");
}
