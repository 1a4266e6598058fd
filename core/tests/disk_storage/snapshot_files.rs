//! `WithSnapshotFiles`: the snapshots of another storage are in files.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use biglock::kv::{Command, KvStore};
use biglock::raft::{Identity, SnapshotHead, StorageId, Stored};
use biglock::{
    Batch, Clock, Config, DiskStorage, LocalNetwork, Members, NodeId, Outside, Snapshot,
    StartError, Storage, StorageError, Time, WithSnapshotFiles,
};
use biglock_doubles::data_dir::{entry, snapshot, state};
use biglock_doubles::manual_time::tick;
use biglock_doubles::watchdog::start_node;
use biglock_doubles::{HookedStorage, SharedStorage};

use crate::dir;

/// Runs the only node of a cluster, appends a letter, and takes a snapshot. Returns all letters.
fn run(storage: impl Storage + 'static, letter: &'static str) -> Result<String, StartError> {
    let (mut config, store) = (Config::new(1, [1]), KvStore::new());
    config.clock = Clock::manual();
    let transport = LocalNetwork::new().transport(1);
    let node = start_node(config, storage, transport, store.clone())?;
    tick(&node, 300);
    node.wait_for_leader(Duration::from_secs(30)).unwrap();
    // The periodic work of a node must accept a directory without a log.
    tick(&node, 3000);
    let proposal = node.propose(Command::append("word", letter)).unwrap();
    proposal.wait().unwrap();
    node.snapshot().unwrap();
    node.shutdown().unwrap();
    Ok(String::from_utf8_lossy(&store.get("word").unwrap()).into())
}

fn with_files(log: &SharedStorage, dir: &Path) -> WithSnapshotFiles<SharedStorage> {
    WithSnapshotFiles::open(log.clone(), dir).unwrap()
}

fn snapshot_files(dir: &Path) -> usize {
    let names = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name());
    names.filter(|name| name != "lock").count()
}

#[test]
fn a_storage_with_a_snapshot_gets_files_and_keeps_only_the_latest() {
    let (log, dir) = (SharedStorage::default(), dir());
    let bytes_in_log = || log.stored().snapshot.as_ref().unwrap().data.len();
    run(log.clone(), "a").unwrap();
    assert!(bytes_in_log() > 0);
    assert_eq!(run(with_files(&log, dir.path()), "b").unwrap(), "ab");
    assert_eq!(run(with_files(&log, dir.path()), "c").unwrap(), "abc");
    assert_eq!((bytes_in_log(), snapshot_files(dir.path())), (0, 1));

    // A wrapper that does not forward the store passes snapshots with their data.
    let basic = HookedStorage::basic(with_files(&log, dir.path()));
    assert_eq!(run(basic, "d").unwrap(), "abcd");
    assert_eq!((bytes_in_log(), snapshot_files(dir.path())), (0, 1));
    assert_eq!(run(with_files(&log, dir.path()), "e").unwrap(), "abcde");
}

#[test]
fn a_directory_that_does_not_fit_is_refused_and_keeps_its_files() {
    let (log, root) = (SharedStorage::default(), dir());
    let [own, empty, disk] = ["own", "empty", "disk"].map(|name| root.path().join(name));
    let refusal = |log: &SharedStorage, dir: &Path| {
        let opened = WithSnapshotFiles::open(log.clone(), dir);
        let ran = opened
            .map_err(StartError::from)
            .and_then(|storage| run(storage, "x"));
        ran.unwrap_err().to_string()
    };
    run(with_files(&log, &own), "a").unwrap();
    assert!(refusal(&log, &empty).contains("it is missing"));
    assert!(refusal(&SharedStorage::default(), &own).contains("the storage is new"));
    let (folder, registry) = (StorageId(7), None);
    let new = Stored::default().with_identity(Some(Identity { folder, registry }));
    assert!(refusal(&SharedStorage::new(new), &own).contains("the storage is new"));
    drop(DiskStorage::create(&disk, 1).unwrap());
    assert!(refusal(&log, &disk).contains("the directory of a `DiskStorage`"));
    let open = with_files(&log, &own);
    assert!(refusal(&log, &own).contains("is in use"));
    assert_eq!(run(open, "b").unwrap(), "ab");
}

/// A storage with two entries, in a cluster with these initial members.
fn log_of(members: &[u64]) -> SharedStorage {
    let founders = Members::voting(members.iter().copied().map(NodeId));
    let stored = Stored::new(state(1, None)).with_founders(Some(founders));
    SharedStorage::new(stored.with_entries([entry(1, "a"), entry(1, "b")]))
}

/// A snapshot up to `index`, whose log time is `later` nanoseconds after that of those entries.
fn taken(index: u64, later: u64) -> Batch {
    let time = Time::from_nanos(entry(1, "").time.as_nanos() + later);
    Batch::new(state(1, None)).with_snapshot(Snapshot {
        time,
        ..snapshot(1, index, "data")
    })
}

/// Loads the storage, and writes a batch. With `crashes`, only the snapshot's file is written.
fn record(log: &SharedStorage, dir: &Path, batch: Batch, crashes: bool) {
    let mut log = HookedStorage::new(log.clone());
    if crashes {
        log = log.on_write(|_, _, _| Err(StorageError::new("a crash")));
    }
    let mut storage = WithSnapshotFiles::open(log, dir).unwrap();
    storage.load(&Outside::caller()).unwrap();
    assert_eq!(storage.write(&Outside::caller(), batch).is_err(), crashes);
}

fn load(log: &SharedStorage, dir: &Path) -> Result<Stored, StorageError> {
    with_files(log, dir).load(&Outside::caller())
}

#[test]
fn the_snapshot_of_another_storage_is_neither_served_nor_deleted() {
    let (owner, path) = (log_of(&[1, 2]), dir());
    record(&owner, path.path(), taken(2, 1), false);
    let before = load(&owner, path.path()).unwrap();
    let mut others = vec![log_of(&[1]), log_of(&[1, 2])];
    for index in [1, 2] {
        let (wrapped, unwrapped) = (log_of(&[1]), log_of(&[1]));
        record(&wrapped, dir().path(), taken(index, 0), false);
        unwrapped.stored().apply(taken(index, 0));
        others.extend([wrapped, unwrapped]);
    }
    for other in others {
        load(&other, path.path()).unwrap_err();
        assert_eq!(load(&owner, path.path()).unwrap(), before);
    }
}

#[test]
fn a_member_without_a_snapshot_refuses_the_directory_of_its_peer() {
    let path = dir();
    record(&log_of(&[1, 2]), path.path(), taken(2, 0), false);
    let why = load(&log_of(&[1, 2]), path.path()).unwrap_err().to_string();
    assert!(why.contains("seems to be another node's"), "{why}");
}

#[test]
fn a_node_starts_after_a_crash_between_its_first_snapshot_and_the_batch() {
    // Index 9 is in a leader's snapshot. Release 0.5.0 created no marker.
    for (members, index, has_marker) in
        [(&[1, 2][..], 2, true), (&[1, 2], 9, true), (&[1], 2, false)]
    {
        let (log, path) = (log_of(members), dir());
        record(&log, path.path(), taken(index, 0), true);
        if !has_marker {
            fs::remove_file(path.path().join("biglock.unrecorded")).unwrap();
        }
        assert_eq!(load(&log, path.path()).unwrap().log.last().index, 2);
        record(&log, path.path(), taken(1, 0), false);
        assert_eq!(snapshot_files(path.path()), 1);
    }
}

#[test]
fn a_node_does_not_start_after_the_wrapper_was_removed() {
    let (log, dir) = (SharedStorage::default(), dir());
    run(with_files(&log, dir.path()), "a").unwrap();
    let refusal = run(log.clone(), "x").unwrap_err().to_string();
    assert!(refusal.contains("wrap it again"), "{refusal}");
    assert_eq!(run(with_files(&log, dir.path()), "b").unwrap(), "ab");
}

#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn a_snapshot_is_saved_at_the_path_of_a_directory_that_is_replaced_meanwhile() {
    let (log, root) = (SharedStorage::default(), dir());
    let [path, moved] = ["snapshots", "moved"].map(|name| root.path().join(name));
    run(with_files(&log, &path), "a").unwrap();
    let snapshot = log.stored().snapshot.clone().unwrap();
    let head = SnapshotHead {
        last: snapshot.last,
        time: snapshot.time,
        members: snapshot.members,
        length: 0,
    };
    let mut storage = with_files(&log, &path);
    let store = storage.snapshot_store().unwrap();
    let mut data = store.open(head.last).unwrap();
    let saved = store.save(&head, &mut |output| {
        io::copy(&mut data, output)?;
        fs::rename(&path, &moved)?;
        fs::create_dir(&path)
    });
    saved.unwrap();
    drop((data, storage));
    assert_eq!(run(with_files(&log, &path), "b").unwrap(), "ab");
}
