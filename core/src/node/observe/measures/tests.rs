//! When a node logs that it was removed from its cluster, or that it has reused a node ID.

use biglock_doubles::cluster::{Cluster, HEARTBEAT, MAX, append, protected};

use super::{Reported, Work};
use crate::raft::{Change, NodeId};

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

#[test]
fn only_the_leader_warns_and_only_when_it_adds_a_former_voter() {
    let mut cluster = Cluster::with(3, protected);
    let mut reported = [Reported::default(), Reported::default()];
    cluster.elect(1);
    let add = |id: u64| Change::AddLearner {
        id: NodeId(id),
        address: String::new(),
    };
    for (change, expected) in [
        (add(4), None),
        (Change::Remove(NodeId(4)), None),
        (add(4), None),
        (Change::Demote(NodeId(3)), None),
        (Change::Remove(NodeId(3)), None),
        (add(5), None),
        (add(3), Some(NodeId(3))),
        (Change::Promote(NodeId(3)), None),
    ] {
        cluster
            .with_raft(1, |raft, at| raft.force_change(at, &change))
            .unwrap();
        cluster.deliver_without(&[4, 5]);
        let warnings = [1, 1, 2].map(|id: u64| {
            let mut work = Work::default();
            reported[id as usize - 1].add_changes(cluster.raft(id), cluster.now, 0, &mut work);
            work.events.reused_id
        });
        assert_eq!(warnings, [expected, None, None], "{change:?}");
    }
}
