//! When a node logs that it was removed from its cluster, that it has reused a node ID, or that a
//! peer belongs to another cluster.

use biglock_doubles::cluster::{Cluster, HEARTBEAT, MAX, append, protected};

use super::{MAX_MISMATCHES, Reported, Work};
use crate::Stored;
use crate::raft::{
    Body, Change, ClusterId, Identity, Introduction, MAX_MEMBERS, NodeId, StorageId,
};

/// Node 1 leads, and has committed the removal of node 3.
fn remove(cluster: &mut Cluster) {
    cluster.elect(1);
    let change = Change::Remove(NodeId(3));
    cluster
        .with_raft(1, |raft, at| raft.change_members(at, &change))
        .unwrap();
    cluster.deliver_all();
}

fn logs_removal(reported: &mut Reported, cluster: &Cluster) -> bool {
    let mut work = Work::default();
    reported.add_changes(cluster.raft(3), cluster.now, 0, &mut work);
    work.removal == Some(true)
}

#[test]
fn a_running_member_logs_its_removal_at_once() {
    let (mut cluster, mut reported) = (Cluster::with(3, protected), Reported::default());
    assert!(!logs_removal(&mut reported, &cluster));
    remove(&mut cluster);
    assert!(logs_removal(&mut reported, &cluster));
}

/// The heartbeat could be the last one of the removal, or come from a leader that has added the
/// node again. Only the silence afterwards tells them apart.
#[test]
fn a_node_that_restarts_with_its_removal_logs_it_once_the_leader_is_silent() {
    let (mut cluster, mut reported) = (Cluster::with(3, protected), Reported::default());
    remove(&mut cluster);
    cluster.restart(3);
    cluster.inject(3, 1, 1, append(&cluster.log(3), &[], cluster.end(3)));
    assert!(!logs_removal(&mut reported, &cluster));
    cluster.run(HEARTBEAT / 4, cluster.now + MAX * 2, &[]);
    assert!(logs_removal(&mut reported, &cluster));
}

/// Node 1 leads a cluster whose ID is committed.
fn registered() -> Cluster {
    let mut cluster = Cluster::of(3);
    for id in 1..=3 {
        let identity = Identity {
            folder: StorageId(id),
            registry: None,
        };
        cluster.restart_with(id, Stored::default().with_identity(Some(identity)));
    }
    cluster.elect(1);
    cluster.heartbeat(1);
    cluster.deliver_all();
    cluster
}

/// The node `id` of another cluster introduces itself to node 1. Returns whom node 1 warns about.
fn meet(reported: &mut Reported, cluster: &mut Cluster, id: u64) -> Vec<u64> {
    let foreign = Introduction {
        cluster: Some(ClusterId(77)),
        folder: Some(StorageId(id)),
        member: false,
        yours: None,
        asks: false,
    };
    cluster.inject(1, id, 0, Body::Introduction(foreign));
    let mut work = Work::default();
    reported.add_changes(cluster.raft(1), cluster.now, 0, &mut work);
    work.mismatches.iter().map(|(id, _)| id.0).collect()
}

/// Node 9 keeps sending, while each of the others sends once.
#[test]
fn each_mismatch_is_logged_once_however_many_have_come_and_gone() {
    let (mut cluster, mut reported) = (registered(), Reported::default());
    assert_eq!(meet(&mut reported, &mut cluster, 9), [9]);
    for id in (10..).take(3 * MAX_MISMATCHES) {
        cluster.pass(MAX);
        assert_eq!(meet(&mut reported, &mut cluster, id), [id]);
        assert!(meet(&mut reported, &mut cluster, 9).is_empty());
        assert!(reported.mismatches.len() <= MAX_MISMATCHES);
    }
}

#[test]
fn a_new_mismatch_displaces_only_expired_ones() {
    let (mut cluster, mut reported) = (registered(), Reported::default());
    for id in (10..).take(MAX_MEMBERS) {
        assert_eq!(meet(&mut reported, &mut cluster, id), [id]);
    }
    let half = cluster.raft(1).settings().operation_timeout() / 2;
    cluster.pass(half);
    for id in [9, 10] {
        assert!(meet(&mut reported, &mut cluster, id).is_empty());
    }
    cluster.pass(half);
    assert_eq!(meet(&mut reported, &mut cluster, 9), [9]);
    let in_status = cluster.raft(1).mismatches(cluster.now);
    assert!(in_status.into_keys().eq([9, 10].map(NodeId)));
    // A peer that returns after a pause has been logged already.
    assert!(meet(&mut reported, &mut cluster, 11).is_empty());
}
