//! Directories that change under a running node.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use biglock::kv::{Command, KvStore};
use biglock::{Change, Clock, Config, LocalNetwork, Node, NodeId, Outside, Stopped, Storage};
use biglock_doubles::data_dir::{WRITES, open};
use biglock_doubles::manual_time::tick;
use biglock_doubles::watchdog::start_node;

use crate::{FILE, dir};

/// How long the test waits for an event before it fails.
const TIMEOUT: Duration = Duration::from_secs(60);

const KEYS: usize = 12;

fn value() -> String {
    "V".repeat(10_000)
}

fn start(network: &LocalNetwork, mut config: Config, dir: &Path) -> (Node, KvStore) {
    // No snapshot is due, but only half of this stays in memory.
    config.snapshot_after_bytes = 200_000;
    let (id, state) = (config.id.0, KvStore::new());
    let node = start_node(config, open(dir, id), network.transport(id), state.clone());
    (node.unwrap(), state)
}

/// A cluster of one with more entries than it keeps in memory.
fn filled(network: &LocalNetwork, dir: &Path) -> Node {
    let (node, _) = start(network, Config::new(1, [1]), dir);
    node.wait_for_leader(TIMEOUT).unwrap();
    for key in 0..KEYS {
        let proposal = node.propose(Command::put(key.to_string(), value()));
        proposal.unwrap().wait().unwrap();
    }
    node
}

/// Changes one bit of a value, in the first file whose name begins like this. Returns its path.
fn flip(dir: &Path, prefix: &str) -> PathBuf {
    let names = fs::read_dir(dir).unwrap();
    let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let path = dir.join(names.filter(|name| name.starts_with(prefix)).min().unwrap());
    let mut bytes = fs::read(&path).unwrap();
    let at = bytes.windows(100).position(|run| run == [b'V'; 100]);
    bytes[at.unwrap()] ^= 1;
    fs::write(&path, bytes).unwrap();
    path
}

fn assert_has_all(state: &KvStore) {
    for key in 0..KEYS {
        assert!(
            state
                .get(&key.to_string())
                .is_some_and(|found| found == value())
        );
    }
}

/// A new node gets all values, and the leader starts again without the damaged file.
fn check_replacement(network: &LocalNetwork, leader: Node, dir: &Path, damaged: &Path) {
    let second = crate::dir();
    let (learner, state) = start(network, Config::joining(2), second.path());
    let (id, address) = (NodeId(2), String::new());
    leader
        .change_members(&Change::AddLearner { id, address })
        .unwrap();
    let goal = leader.status().applied_index;
    learner.wait_for_applied(goal, TIMEOUT).unwrap();
    assert_has_all(&state);
    assert!(leader.metrics().disk_failed_reads > 0);
    // It returns when the latest snapshot is durable.
    leader.snapshot().unwrap();
    assert!(!leader.status().disk.damaged);
    leader.shutdown().unwrap();
    assert!(!damaged.exists());

    let (leader, state) = start(network, Config::new(1, [1]), dir);
    leader.wait_for_applied(goal, TIMEOUT).unwrap();
    assert_has_all(&state);
}

#[test]
fn a_damaged_log_is_replaced_by_a_snapshot() {
    let (network, dir) = (LocalNetwork::new(), dir());
    let leader = filled(&network, dir.path());
    let damaged = flip(dir.path(), "log-");
    check_replacement(&network, leader, dir.path(), &damaged);
}

#[test]
fn a_damaged_snapshot_is_replaced_by_a_new_one() {
    let (network, dir) = (LocalNetwork::new(), dir());
    let leader = filled(&network, dir.path());
    leader.snapshot().unwrap();
    let damaged = flip(dir.path(), "snapshot-");
    check_replacement(&network, leader, dir.path(), &damaged);
}

#[test]
fn a_snapshot_that_cannot_be_restored_stops_the_node_with_file_and_remedy() {
    let (network, dir) = (LocalNetwork::new(), dir());
    let node = filled(&network, dir.path());
    node.snapshot().unwrap();
    node.shutdown().unwrap();
    let damaged = flip(dir.path(), "snapshot-");
    let (node, state) = start(&network, Config::new(1, [1]), dir.path());
    let why = node.wait_until_stopped();
    assert!(matches!(why, Stopped::Storage(_)), "{why}");
    let path = damaged.to_str().unwrap();
    for part in ["cannot read its data", path, "remove this node"] {
        assert!(why.to_string().contains(part), "{why}");
    }
    assert_eq!(state.get("0"), None);
}

#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn an_idle_node_stops_if_its_directory_is_deleted() {
    let dir = dir();
    let mut config = Config::joining(1);
    config.clock = Clock::manual();
    let (node, _) = start(&LocalNetwork::new(), config, dir.path());
    fs::remove_dir_all(dir.path()).unwrap();
    tick(&node, 1000);
    let why = node.wait_until_stopped().to_string();
    for part in [
        dir.path().to_str().unwrap(),
        "was deleted",
        "remove this node",
    ] {
        assert!(why.contains(part), "{why}");
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn the_check_fails_only_if_another_process_could_use_the_directory() {
    let moves = |data: &Path| fs::rename(data, data.with_file_name("moved")).unwrap();
    let replaces = |data: &Path| {
        moves(data);
        drop(open(data, 1));
    };
    let deletes = |name| move |data: &Path| fs::remove_file(data.join(name)).unwrap();
    let check = |change: &dyn Fn(&Path)| {
        let dir = dir();
        let data = dir.path().join("data");
        let mut storage = open(&data, 1);
        let store = storage.snapshot_store().unwrap();
        store.check_files().unwrap();
        change(&data);
        store.check_files()
    };
    check(&moves).unwrap_err();
    check(&replaces).unwrap_err();
    check(&deletes(WRITES)).unwrap_err();
    check(&deletes(FILE)).unwrap();
    check(&deletes("lock")).unwrap();
}

#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn copies_and_links_are_harmless_until_a_copy_replaces_the_log() {
    let (data, backup) = (crate::filled(), dir());
    let mut storage = open(data.path(), 1);
    let (store, monitor) = (storage.snapshot_store().unwrap(), storage.monitor());
    let warns = || {
        store.check_files().unwrap();
        monitor.enter(&mut Outside::caller(), "test", |state| {
            state.has_lost_files()
        })
    };
    for entry in fs::read_dir(&data).unwrap().map(Result::unwrap) {
        let copy = backup.path().join(entry.file_name());
        fs::copy(entry.path(), &copy).unwrap();
        fs::hard_link(entry.path(), format!("{}.link", copy.display())).unwrap();
    }
    assert!(!warns());
    fs::rename(backup.path().join(FILE), data.path().join(FILE)).unwrap();
    assert!(warns());
}

/// Until its `exec`, a child process has a copy of each descriptor, and so of each lock.
#[cfg(unix)]
#[test]
fn a_dropped_storage_frees_its_directory_beside_child_processes_and_its_readers() {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use biglock::{MemoryStorage, StorageError, WithSnapshotFiles};

    let (dir, is_done) = (dir(), AtomicBool::new(false));
    let mut readers = None;
    let mut reopen = || {
        let mut disk = biglock_doubles::open_or_create(dir.path().join("disk"), 1)?;
        let mut files = WithSnapshotFiles::open(MemoryStorage::new(), dir.path().join("files"))?;
        let stores = [disk.snapshot_store(), files.snapshot_store()];
        drop(readers.replace((stores, disk.log_reader())));
        Ok::<_, StorageError>(())
    };
    let reopened = std::thread::scope(|scope| {
        scope.spawn(|| {
            for _ in (0..2000).take_while(|_| !is_done.load(Relaxed)) {
                std::process::Command::new("true").status().unwrap();
            }
        });
        let reopened = (0..200).try_for_each(|_| reopen());
        is_done.store(true, Relaxed);
        reopened
    });
    reopened.unwrap();
}

#[cfg(unix)]
#[test]
fn new_directories_and_files_are_private_and_existing_ones_stay() {
    use std::os::unix::fs::PermissionsExt;

    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let set_mode = |path: &Path, mode| fs::set_permissions(path, PermissionsExt::from_mode(mode));
    let dir = dir();
    set_mode(dir.path(), 0o755).unwrap();
    let data = dir.path().join("new/data");
    let node = filled(&LocalNetwork::new(), &data);
    node.snapshot().unwrap();
    node.shutdown().unwrap();
    let dirs = [&data, data.parent().unwrap(), dir.path()];
    assert_eq!(dirs.map(mode), [0o700, 0o700, 0o755]);
    for entry in fs::read_dir(&data).unwrap() {
        let path = entry.unwrap().path();
        assert_eq!(mode(&path), 0o600, "{}", path.display());
    }

    let numbers = data.join(WRITES);
    set_mode(&data, 0o750).unwrap();
    set_mode(&numbers, 0o640).unwrap();
    biglock::DiskStorage::open(&data, 1).unwrap();
    assert_eq!((mode(&data), mode(&numbers)), (0o750, 0o640));
}
