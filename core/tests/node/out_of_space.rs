//! A snapshot that finds no space: the node reports it, and serves on.

use std::io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use biglock::backup::BackupError;
use biglock::{LocalNetwork, MemoryStorage, Node, Stopped, StorageError, Undecided};
use biglock_doubles::watchdog::start_node;
use biglock_doubles::{HookedStorage, SharedStorage};

use crate::database::{Database, Step};
use crate::harness::{bench_with, config, empty_snapshot, ends, only_node, pass_until, tick};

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
fn a_state_machine_without_space_for_a_snapshot_continues() {
    for (step, has_files, kind) in [
        (Step::Snapshot, false, StorageFull),
        (Step::Snapshot, true, QuotaExceeded),
        (Step::Freeze, true, StorageFull),
        (Step::WriteFrozen, true, FileTooLarge),
    ] {
        let (dir, database) = (tempfile::tempdir().unwrap(), Database::default());
        let node = if has_files {
            only_node(
                biglock_doubles::open_or_create(dir.path(), 1).unwrap(),
                &database,
            )
        } else {
            only_node(MemoryStorage::new(), &database)
        };
        database.file().failing = Some(step);
        database.file().kind = Some(kind);
        let why = abandoned(&node);
        assert!(why.contains("the database is full"), "{why}");
        put(&node, "afterwards");
        assert!(node.status().disk.lacks_room);

        // A request does not wait for the whole pause.
        database.file().failing = None;
        let (applied, taken) = (node.status().applied_index, node.snapshot_async().started());
        pass_until(&node, 1300, |node| !node.status().disk.lacks_room);
        drop(taken);
        assert!(node.status().last_snapshot.index >= applied);
    }
}

#[test]
fn a_command_without_space_still_stops_the_node() {
    let database = Database::default();
    let node = only_node(MemoryStorage::new(), &database);
    database.file().failing = Some(Step::EndBatch);
    database.file().kind = Some(StorageFull);
    let ended = node.propose("a").unwrap().wait();
    assert!(matches!(ended, Err(Undecided::Stopped(_))), "{ended:?}");
}

/// A disk without files.
#[derive(Default)]
struct SmallDisk {
    contents: SharedStorage,
    has_space: Arc<AtomicBool>,
}

impl SmallDisk {
    /// Its storage, which refuses each write with a snapshot until there is space.
    fn storage(&self) -> HookedStorage {
        self.failing_with(StorageError::no_room("/data is full"))
    }

    fn failing_with(&self, error: StorageError) -> HookedStorage {
        let has_space = self.has_space.clone();
        HookedStorage::new(self.contents.clone()).on_write(move |inner, outside, batch| {
            if batch.snapshot.is_some() && !has_space.load(Ordering::SeqCst) {
                return Err(error.clone());
            }
            inner.write(outside, batch)
        })
    }
}

#[test]
fn a_due_snapshot_inside_a_write_is_tried_again_after_growing_pauses() {
    let (disk, mut config) = (SmallDisk::default(), config(1, 1));
    config.snapshot_after_bytes = 4096;
    let transport = LocalNetwork::new().transport(1);
    let node = Arc::new(start_node(config, disk.storage(), transport, ()).unwrap());
    pass_until(&node, 1000, Node::is_leader);
    node.propose(vec![0; 4096]).unwrap().wait().unwrap();
    pass_until(&node, 1000, |node| node.status().disk.lacks_room);
    let attempts = |node: &Node| node.metrics().disk_abandoned_snapshots;

    // Four election timeouts of 300 ms, and then eight.
    tick(&node, 2199);
    put(&node, "during the first pause");
    assert_eq!(attempts(&node), 1);
    pass_until(&node, 2200, |node| {
        node.metrics().disk_abandoned_snapshots == 2
    });
    tick(&node, 4599);
    put(&node, "during the second pause");
    assert_eq!((attempts(&node), node.metrics().disk_lacks_room), (2, 1));
    let stored = disk.contents.stored().clone();
    assert_eq!(
        (stored.snapshot, stored.log.last()),
        (None, node.status().last_log)
    );

    disk.has_space.store(true, Ordering::SeqCst);
    pass_until(&node, 4600, |node| node.metrics().disk_lacks_room == 0);
    assert!(disk.contents.stored().snapshot.is_some());
}

/// Each attempt fills the disk, which other programs may share.
#[test]
fn a_failed_request_is_over() {
    let (disk, dir) = (SmallDisk::default(), tempfile::tempdir().unwrap());
    let database = Database::default();
    let with_files = only_node(
        biglock_doubles::open_or_create(dir.path(), 1).unwrap(),
        &database,
    );
    database.file().failing = Some(Step::WriteFrozen);
    database.file().kind = Some(StorageFull);
    for node in [with_files, only_node(disk.storage(), &Database::default())] {
        abandoned(&node);
        for minute in 1..5 {
            tick(&node, minute * 60_000);
            // Each is an iteration of the threads that would take or write the snapshot.
            ["one", "two"]
                .into_iter()
                .for_each(|command| put(&node, command));
        }
        assert_eq!(node.metrics().disk_abandoned_snapshots, 1);
    }
}

#[test]
fn a_received_snapshot_inside_a_write_waits_for_space() {
    let disk = SmallDisk::default();
    let bench = bench_with(3, disk.storage(), |_| {});
    bench.deliver(2, 1, empty_snapshot(5, 1));
    pass_until(&bench.node, 0, |node| node.status().disk.lacks_room);
    assert_eq!(bench.node.status().durable_index, 0);

    disk.has_space.store(true, Ordering::SeqCst);
    pass_until(&bench.node, 1200, |node| node.status().durable_index == 5);
    assert_eq!(disk.contents.stored().log.before().index, 5);
    bench.shutdown().unwrap();
}

#[test]
fn a_backup_without_space_fails_with_the_error_of_the_storage() {
    let node = only_node(SmallDisk::default().storage(), &Database::default());
    let asks = node.clone();
    let error = ends("backup", move || asks.backup().err());
    assert!(matches!(error, Some(BackupError::Storage(_))), "{error:?}");
    put(&node, "afterwards");
}

/// The storage may have kept a part of the batch.
#[test]
fn a_write_that_fails_for_a_full_disk_and_is_not_refused_stops_the_node() {
    let torn = StorageError::new("torn").caused_by(std::io::Error::from(StorageFull));
    let storage = SmallDisk::default().failing_with(torn);
    let node = only_node(storage, &Database::default());
    let why = ends("snapshot", move || node.snapshot());
    assert!(matches!(why, Err(Stopped::Storage(_))), "{why:?}");
}
