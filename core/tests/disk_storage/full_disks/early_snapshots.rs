//! How often a node with a nearly full disk tries a snapshot.

use std::sync::Mutex;

use biglock::kv::KvStore;
use biglock::{Applied, Bytes, RestoreError, StateMachine};
use biglock_doubles::gate::{Gate, gate};

use super::ALL;
use super::cluster::{Cluster, MIB, delete, put};

fn failures(cluster: &Cluster) -> u64 {
    cluster.nodes[&1].metrics().disk_abandoned_snapshots
}

/// A cluster with 128 keys, whose nodes have each tried one snapshot in vain.
fn after_a_failure() -> Cluster {
    let mut cluster = Cluster::new().started();
    (0..128).for_each(|key| drop(cluster.write(put(key)).unwrap()));
    cluster.limit(ALL, Some(2 * MIB));
    assert_eq!(failures(&cluster), 1);
    cluster
}

#[test]
fn an_idle_node_retries_a_failed_snapshot_only_with_more_space() {
    let mut cluster = after_a_failure();
    cluster.pass_seconds(60);
    assert_eq!(failures(&cluster), 1);
    cluster.limit(ALL, Some(10 * MIB));
    assert_eq!(cluster.nodes[&1].metrics().snapshots_taken, 1);
}

#[test]
fn under_load_the_retries_become_rarer_but_find_deleted_data() {
    let mut cluster = after_a_failure();
    for _ in 0..100 {
        cluster.write(delete(1000)).unwrap();
        cluster.pass_seconds(1);
    }
    // The pauses have been 5, 10, 20 and 40 seconds.
    assert_eq!(failures(&cluster), 5);
    (0..128).for_each(|key| drop(cluster.write(delete(key)).unwrap()));
    cluster.until("room", |it| it.write(put(0)).is_ok());
}

/// A state of 2 MiB, whose first encoding waits at `ENCODING`.
struct SlowToEncode;

static ENCODING: Mutex<Option<Gate<()>>> = Mutex::new(None);

impl StateMachine for SlowToEncode {
    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&mut self) -> Bytes {
        let gate = ENCODING.lock().unwrap().take();
        gate.and_then(|gate| gate.wait());
        vec![7; 2 * MIB].into()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }

    fn growth_check(&self) -> Option<fn(&[u8]) -> bool> {
        Some(|_| true)
    }
}

#[test]
fn a_slow_encoding_lengthens_the_pause_even_if_the_log_is_long() {
    let (opener, encoding) = gate();
    *ENCODING.lock().unwrap() = Some(encoding);
    let mut cluster = Cluster::new();
    cluster.machine = |id| match id {
        2 => Box::new(SlowToEncode),
        _ => Box::new(KvStore::new()),
    };
    let mut cluster = cluster.started();
    let snapshots = |it: &Cluster| it.nodes[&2].metrics().snapshots_taken;
    (0..64).for_each(|key| drop(cluster.write(put(key)).unwrap()));
    // The encoding takes at least four of these five seconds.
    cluster.limit(&[2], Some(9 * MIB));
    opener.send(());
    cluster.settle();
    assert_eq!(snapshots(&cluster), 1);

    (0..40).for_each(|key| drop(cluster.write(put(key)).unwrap()));
    cluster.pass_seconds(30);
    assert_eq!(snapshots(&cluster), 1);
    cluster.until("second snapshot", |it| snapshots(it) == 2);
}
