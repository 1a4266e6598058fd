//! How often a node with a nearly full disk tries a snapshot.

use std::cell::Cell;

use biglock::{Applied, BoxError, Bytes, RestoreError, StateMachine, Time};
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
fn under_load_the_pause_grows_to_a_limit_so_that_deleted_data_is_found() {
    let mut cluster = after_a_failure();
    for _ in 0..32 {
        cluster.write(delete(1000)).unwrap();
        cluster.pass_seconds(10);
    }
    // The pauses double from 3.2 to 51.2 seconds, which are 64 election timeouts.
    assert_eq!(failures(&cluster), 10);
    (0..128).for_each(|key| drop(cluster.write(delete(key)).unwrap()));
    cluster.until("space", |it| it.write(put(0)).is_ok());
}

/// A state of 2 MiB with a timer that is never due. Its first encoding waits at its gate.
struct Bulky(Option<Gate<()>>);

impl StateMachine for Bulky {
    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&mut self) -> Bytes {
        self.0.take().and_then(|gate| gate.wait());
        vec![7; 2 * MIB].into()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }

    fn next_deadline(&mut self) -> Result<Option<(Time, Bytes)>, BoxError> {
        Ok(Some((Time::from_millis(1 << 30), Bytes::new())))
    }

    fn growth_check(&self) -> Option<fn(&[u8]) -> bool> {
        Some(|_| true)
    }
}

fn snapshots(cluster: &Cluster, id: u64) -> u64 {
    cluster.nodes[&id].metrics().snapshots_taken
}

/// A cluster in which only node `full` lacks space. Its snapshot has taken over four seconds.
fn after_a_slow_snapshot(full: u64) -> Cluster {
    let (opener, encoding) = gate();
    let (encoding, mut cluster) = (Cell::new(Some(encoding)), Cluster::new());
    cluster.machine =
        Box::new(move |id| Box::new(Bulky((id == full).then(|| encoding.take()).flatten())));
    let mut cluster = cluster.started();
    (0..64).for_each(|key| drop(cluster.write(put(key)).unwrap()));
    cluster.limit(&[full], Some(9 * MIB));
    opener.send(());
    cluster.settle();
    assert_eq!(snapshots(&cluster, full), 1);
    cluster
}

#[test]
fn a_slow_encoding_lengthens_the_pause_even_if_the_log_is_long() {
    let mut cluster = after_a_slow_snapshot(2);
    (0..34).for_each(|key| drop(cluster.write(put(key)).unwrap()));
    cluster.pass_seconds(30);
    assert_eq!(snapshots(&cluster, 2), 1);
    cluster.until("second snapshot", |it| snapshots(it, 2) == 2);
}

#[test]
fn a_node_that_the_majority_does_not_need_stays_within_its_reserve() {
    for full in [1, 2] {
        let mut cluster = after_a_slow_snapshot(full);
        (0..400).for_each(|key| drop(cluster.write(put(key)).unwrap()));
        assert_eq!(cluster.running(), ALL, "a node has exited");
        let last = cluster.leader().status().last_log.index;
        cluster.until("catch-up", |it| {
            it.nodes[&full].status().applied_index >= last
        });
    }
}

#[test]
fn the_no_ops_for_a_pending_timer_cause_no_snapshots() {
    let mut cluster = after_a_slow_snapshot(2);
    cluster.limit(ALL, Some(6 * MIB));
    cluster.until("warning", |it| it.leader().status().disk.lacks_room);
    cluster.pass_seconds(20);
    assert_eq!(snapshots(&cluster, 1), 1);
}
