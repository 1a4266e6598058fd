//! The identity of a directory, and nodes that return with another one.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use biglock::disk_parts::Sizes;
use biglock::kv::{Command, KvStore};
use biglock::raft::{ClusterId, Identity, Mismatch, Registry};
use biglock::{
    Batch, Clock, Config, DiskStorage, LocalNetwork, NoLeader, Node, NodeId, Outside, Storage,
    StorageError,
};
use biglock_doubles::data_dir::{WRITES, open, refusal, state, write};
use biglock_doubles::disk::FakeDisk;
use biglock_doubles::watchdog::start_node;

use crate::dir;
use crate::scripted::open_fake;

const FILE: &str = "identity.biglock";
const TIMEOUT: Duration = Duration::from_secs(60);

fn identity(storage: &mut DiskStorage) -> Result<Identity, StorageError> {
    let identity = storage.identity(&Outside::claim("test"))?;
    Ok(identity.expect("a directory has an identity"))
}

#[test]
fn a_directory_keeps_its_number_and_the_registry() {
    let dir = dir();
    let first = identity(&mut open(dir.path(), 1)).unwrap();
    assert_eq!(first.registry, None);
    let mut storage = open(dir.path(), 1);
    assert_eq!(identity(&mut storage).unwrap(), first);

    let registry = Registry {
        cluster: ClusterId(7),
        folders: [(NodeId(1), Some(first.folder))].into(),
    };
    let mut batch = Batch::new(state(1, None));
    batch.registry = Some((3, registry.clone()));
    write(&mut storage, &batch);
    write(&mut storage, &Batch::new(state(2, None)));
    drop(storage);
    let kept = identity(&mut open(dir.path(), 1)).unwrap();
    assert_eq!(
        (kept.folder, kept.registry),
        (first.folder, Some((3, registry)))
    );
}

#[test]
fn a_stored_registry_proves_that_the_log_was_lost() {
    for is_registered in [false, true] {
        let dir = dir();
        let mut storage = open(dir.path(), 1);
        let registry = Registry {
            cluster: ClusterId(7),
            folders: [(NodeId(1), Some(identity(&mut storage).unwrap().folder))].into(),
        };
        let mut batch = Batch::new(state(1, None));
        batch.registry = is_registered.then_some((3, registry));
        write(&mut storage, &batch);
        drop(storage);
        for name in [crate::FILE, WRITES] {
            fs::remove_file(dir.path().join(name)).unwrap();
        }
        DiskStorage::open(dir.path(), 1).unwrap_err();
        if is_registered {
            let why = refusal(dir.path(), 1);
            assert!(why.contains(FILE) && why.contains("only copy"), "{why}");
            assert!(!dir.path().join(crate::FILE).exists());
        } else {
            // No interrupted creation leaves this file, so it would be refused. It is missing
            // where a file's creation time changes, as under Wine.
            let _ = fs::remove_file(dir.path().join("biglock.place"));
            assert!(open(dir.path(), 1).is_new());
        }
    }
}

#[test]
fn two_directories_have_different_numbers() {
    let (one, other) = (dir(), dir());
    let number = |path: &Path| identity(&mut open(path, 1)).unwrap().folder;
    assert_ne!(number(one.path()), number(other.path()));
    // Like a directory of an earlier release, which has no identity.
    let before = number(one.path());
    fs::remove_file(one.path().join(FILE)).unwrap();
    assert_ne!(number(one.path()), before);
}

#[test]
fn a_damaged_or_foreign_identity_is_refused() {
    let dir = dir();
    identity(&mut open(dir.path(), 1)).unwrap();
    let file = dir.path().join(FILE);
    let sound = fs::read(&file).unwrap();
    let refused = |id: u64, bytes: &[u8], words: &str| {
        for has_log in [false, true] {
            let other = crate::dir();
            let storage = has_log.then(|| open(other.path(), id));
            fs::write(other.path().join(FILE), bytes).unwrap();
            let error = match storage {
                Some(mut storage) => identity(&mut storage).unwrap_err().to_string(),
                // The file might hold a registry, so no new log is created next to it.
                None => refusal(other.path(), id),
            };
            assert!(error.contains(words) && error.contains(FILE), "{error}");
        }
    };
    refused(2, &sound, "it belongs to node 1, and this is node 2");
    refused(1, &sound[..10], "it is damaged");
    for at in 0..sound.len() {
        let mut damaged = sound.clone();
        damaged[at] ^= 1;
        refused(1, &damaged, "it");
    }
}

/// A node with its state, in the directory with its number. Node 1 leads, also on a busy machine.
fn start(network: &LocalNetwork, dir: &Path, id: u64) -> (Node, KvStore) {
    let storage = biglock_doubles::open_or_create(dir.join(id.to_string()), id).unwrap();
    let state = KvStore::new();
    let transport = network.transport(id);
    let mut config = Config::new(id, 1..=3);
    let timeout = Duration::from_secs(if id == 1 { 2 } else { 600 });
    (config.election_timeout_min, config.election_timeout_max) = (timeout, timeout);
    config.check_quorum = false;
    let node = start_node(config, storage, transport, state.clone());
    (node.unwrap(), state)
}

/// Waits, through changes of the leadership and reads, until the status fits.
fn until(node: &Node, fits: impl Fn(&Node) -> bool) {
    for _ in 0..10_000 {
        if fits(node) {
            return;
        }
        let seen = node.leadership();
        let _ = node.wait_for_change(seen, Some(Duration::from_millis(10)));
    }
    panic!("{}", node.status());
}

#[test]
fn a_node_that_lost_its_directory_is_refused_and_both_sides_say_why() {
    let (network, dir) = (LocalNetwork::new(), dir());
    let start = |id: u64| start(&network, dir.path(), id);
    let mut nodes: Vec<(Node, KvStore)> = (1..=3).map(start).collect();
    let leader = nodes[0].0.wait_for_leader(TIMEOUT).unwrap().leader.unwrap();
    let put = |node: &Node, value: &str| {
        node.propose(Command::put("key", value.to_owned()))
            .unwrap()
            .wait()
    };
    let leads = leader.0 as usize - 1;
    put(&nodes[leads].0, "value").unwrap();
    let registered = |id: u64| {
        let file = dir.path().join(id.to_string()).join(FILE);
        // With a registry, the file is longer.
        fs::read(file).is_ok_and(|bytes| bytes.len() > 60)
    };
    until(&nodes[leads].0, |_| (1..=3).all(registered));

    let lost = (leads + 1) % 3;
    let id = lost as u64 + 1;
    nodes[lost].0.shutdown().unwrap();
    fs::remove_dir_all(dir.path().join(id.to_string())).unwrap();
    nodes[lost] = start(id);
    until(&nodes[lost].0, |node| {
        let Some(NoLeader::Mismatched(all)) = node.status().no_leader else {
            return false;
        };
        all.get(&leader) == Some(&Mismatch::ThisFolder)
    });
    let status = nodes[leads].0.status();
    assert_eq!(
        status.mismatches.get(&NodeId(id)),
        Some(&Mismatch::OtherFolder)
    );
    assert_eq!(nodes[lost].1.get("key"), None);
    // The others go on.
    put(&nodes[leads].0, "other value").unwrap();
    assert_eq!(nodes[lost].0.status().last_log.index, 0);
}

#[test]
fn the_seed_of_the_program_decides_no_directory_number_and_no_seal() {
    let [one, other] = [dir(), dir()].map(|dir| {
        fastrand::seed(1);
        let number = identity(&mut open(dir.path(), 1)).unwrap().folder;
        let log = fs::read(dir.path().join(crate::FILE)).unwrap();
        (number, log)
    });
    assert_ne!(one.0, other.0);
    assert!(one.1 != other.1, "two logs have the same seal");
}

/// A new file would need disk space, and would lose the owner and permissions of the old one.
#[test]
fn an_ordinary_start_keeps_the_identity_file() {
    let disk = FakeDisk::default();
    let start = || {
        open_fake(&disk).identity(&Outside::caller()).unwrap();
        disk.file("identity.biglock").unwrap()
    };
    assert_eq!(start(), start());
}

/// A failed directory fsync at startup can discard a rename that a killed process left pending.
#[test]
fn an_identity_survives_a_kill_then_a_failed_start_then_a_power_failure() {
    let first = FakeDisk::default();
    let mut storage = open_fake(&first);
    first.take_tape();
    identity(&mut storage).unwrap();
    for killed in first.take_tape() {
        for syncs in 0..6 {
            let disk = FakeDisk::new(killed.clone());
            disk.fail_after(Some(syncs));
            let dir = Arc::new(disk.clone());
            let opened = DiskStorage::open_in(dir, NodeId(1), Sizes::default(), Clock::manual());
            drop(opened.and_then(|mut storage| identity(&mut storage)));
            disk.fail_after(None);
            let used = identity(&mut open_fake(&disk)).unwrap();
            let disk = FakeDisk::new(disk.state().crashed(|_, _| false));
            let found = identity(&mut open_fake(&disk)).unwrap();
            assert_eq!(found, used, "after {syncs} fsyncs");
        }
    }
}
