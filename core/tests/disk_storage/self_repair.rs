//! A leader replaces damaged data with a snapshot. Once it reports that, a restart must succeed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use biglock::kv::{Command, KvStore};
use biglock::raft::{AppendResult, Conflict};
use biglock::{Change, Config, NodeId, Outside, Storage};
use biglock_doubles::HookedStorage;
use biglock_doubles::cluster::{appended, as_append};
use biglock_doubles::disk::{Directory, FakeDisk};
use biglock_doubles::gate::{Opener, gate};
use biglock_doubles::manual_time::{settle, tick};

use crate::scripted::{Scripted, open_fake};

fn files(disk: &FakeDisk, prefix: &str) -> Vec<String> {
    let names = disk.names().unwrap().into_iter();
    names.filter(|name| name.starts_with(prefix)).collect()
}

fn after_power_failure(disk: &FakeDisk) -> FakeDisk {
    FakeDisk::new(disk.state().crashed(|_, _| false))
}

/// Damages a sole voter's file with this prefix, and lets a learner ask for its data. The log write
/// that records the replacement waits for the returned gate.
fn begin_repair(disk: &FakeDisk, prefix: &str) -> (Scripted, Opener<()>) {
    let ((opener, writes), is_damaged) = (gate(), Arc::new(AtomicBool::new(false)));
    let holds = is_damaged.clone();
    let storage = HookedStorage::new(open_fake(disk)).on_write(move |inner, outside, batch| {
        if batch.snapshot.is_some() && holds.load(SeqCst) {
            writes.wait();
        }
        inner.write(outside, batch)
    });
    let mut config = Config::new(1, [1]);
    config.snapshot_after_bytes = 20_000;
    let leader = Scripted::start(config, storage.without_identity(), KvStore::new());
    tick(&leader.node, 900);
    // These are too many entries to stay in memory, but too few for a snapshot.
    for _ in 0..15 {
        let put = Command::put("key", vec![b'v'; 1_000]);
        leader.node.propose(put).unwrap().wait().unwrap();
    }
    if prefix == "snapshot-" {
        leader.node.snapshot().unwrap();
    }
    let mut file = disk.open(&files(disk, prefix)[0]).unwrap();
    file.write_at(700, b"!").unwrap();
    file.sync().unwrap();
    is_damaged.store(true, SeqCst);

    let (id, address) = (NodeId(2), String::new());
    leader
        .node
        .change_members(&Change::AddLearner { id, address })
        .unwrap();
    tick(&leader.node, 1_000);
    let ((prev, _), ..) = leader.take_sent().iter().rev().find_map(as_append).unwrap();
    let (term, first) = (None, 1);
    leader.deliver(
        1,
        appended(AppendResult::Conflict(Conflict { prev, term, first })),
    );
    let status = leader.node.status();
    assert!(
        status.disk.failed_reads > 0 && status.last_snapshot.index > prev,
        "{status:?}"
    );
    (leader, opener)
}

#[test]
fn a_repair_is_reported_only_when_a_restart_is_safe() {
    for prefix in ["log-", "snapshot-"] {
        let disk = FakeDisk::default();
        let (leader, opener) = begin_repair(&disk, prefix);
        let damaged = files(&disk, prefix).remove(0);
        assert!(leader.node.status().disk.damaged, "{prefix}");
        drop(opener);
        settle(&leader.node);
        assert!(!leader.node.status().disk.damaged, "{prefix}");

        let (disk, store) = (after_power_failure(&disk), KvStore::new());
        assert!(disk.file(&damaged).is_some());
        let _restarted = Scripted::start(Config::new(1, [1]), open_fake(&disk), store.clone());
        assert_eq!(store.get("key").unwrap(), vec![b'v'; 1_000]);
        assert_eq!(disk.file(&damaged), None);
    }
}

#[test]
fn a_start_that_fails_keeps_the_only_intact_snapshot() {
    let disk = FakeDisk::default();
    let (_leader, _opener) = begin_repair(&disk, "snapshot-");
    let disk = after_power_failure(&disk);
    let snapshots = files(&disk, "snapshot-");
    assert_eq!(snapshots.len(), 2);
    assert!(open_fake(&disk).load(&Outside::caller()).is_err());
    assert_eq!(files(&disk, "snapshot-"), snapshots);
}
