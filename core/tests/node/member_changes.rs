//! Callers that change the members or transfer the leadership, and the guards for them.

use std::sync::Arc;
use std::time::Duration;

use biglock::raft::{Change, ChangeRefused};
use biglock::{
    ChangeError, DiskStorage, LocalNetwork, MemoryStorage, NoLeader, NodeId, Outside, ReadError,
};
use biglock_doubles::HookedTransport;
use biglock_doubles::watchdog::start_node;

use crate::harness::{Bench, TIMEOUT, append, begin, bench_of, config, ends, leader, matched};
use crate::harness::{leader_of_three, settle_cluster, tick};

fn add(id: u64, address: &str) -> Change {
    let (id, address) = (NodeId(id), address.into());
    Change::AddLearner { id, address }
}

/// Node 1 leads three nodes, and no other one has answered since its election.
fn new_leader() -> Bench {
    let bench = bench_of(3, MemoryStorage::new(), (), |config| {
        config.pre_vote = false;
        config.check_quorum = false;
    });
    bench.elect();
    bench
}

/// The first commit of its term wakes the caller.
#[test]
fn a_change_waits_for_the_first_commit_of_a_new_leader() {
    let bench = new_leader();
    let node = bench.node.clone();
    let waiting = begin("change", move || node.change_members(&add(4, "")));
    bench.until_watches("caller");
    bench.deliver(2, 1, matched(1));
    bench.until_left("change the members");
    bench.deliver(2, 1, matched(2));
    waiting.result().unwrap();
}

/// Without that commit, the call ends after a few election timeouts, at 300 ms and three of the
/// longest ones.
#[test]
fn a_change_does_not_wait_for_ever() {
    let bench = new_leader();
    let node = bench.node.clone();
    let waiting = begin("change", move || node.change_members(&add(4, "")));
    bench.until_watches("caller");
    bench.tick(1199);
    assert!(!waiting.has_ended());
    bench.tick(1200);
    let ended = waiting.result();
    assert!(
        matches!(ended, Err(ChangeError::Refused(ChangeRefused::TooEarly))),
        "{ended:?}"
    );
}

/// A new cluster adds no node before its first registry, but the caller need not know that. The
/// clock stands still, so the registry cannot wait for a heartbeat.
#[test]
fn an_addition_right_after_the_first_election_is_recorded() {
    for n in [1, 3] {
        let (root, network) = (tempfile::tempdir().unwrap(), LocalNetwork::new());
        let start = |id: u64| {
            let storage = DiskStorage::create(root.path().join(id.to_string()), id).unwrap();
            Arc::new(start_node(config(id, n), storage, network.transport(id), ()).unwrap())
        };
        let nodes = Vec::from_iter((1..=n).map(start));
        tick(&nodes[0], 300);
        leader(&nodes[0]).unwrap();
        let node = nodes[0].clone();
        ends("change", move || node.change_members(&add(4, ""))).unwrap();
        let monitor = nodes[0].internals().monitor();
        let registry = monitor.enter(&mut Outside::caller(), "look", |state| {
            state.raft.registry().cloned()
        });
        assert_eq!(registry.unwrap().folders.len() as u64, n);
    }
}

#[test]
fn a_transfer_to_the_leader_itself_succeeds() {
    let bench = new_leader();
    let before = bench.node.leadership();
    assert_eq!(bench.node.transfer_leadership(1).unwrap(), before);
    assert_eq!(bench.node.force_transfer_leadership(1).unwrap(), before);
}

/// Two of three nodes run. Without one of them, the cluster would stop.
#[test]
fn a_needed_voter_is_removed_only_by_force() {
    let network = LocalNetwork::new();
    let start = |id| {
        let mut config = config(id, 3);
        config.check_quorum = false;
        let transport = network.transport(id);
        Arc::new(start_node(config, MemoryStorage::new(), transport, ()).unwrap())
    };
    let nodes = [1, 2, 3].map(start);
    tick(&nodes[0], 300);
    leader(&nodes[0]).unwrap();
    let proposal = nodes[0].propose(b"x".as_slice()).unwrap();
    ends("propose", move || proposal.wait()).unwrap();
    settle_cluster(nodes.iter().map(Arc::as_ref));
    network.cut(3);
    tick(&nodes[0], 330);
    let remove = |id| {
        let node = nodes[0].clone();
        begin("remove", move || {
            node.change_members(&Change::Remove(NodeId(id)))
        })
    };
    let mut now = 340;
    let mut pass = || {
        now += 10;
        tick(&nodes[0], now);
    };
    let refused = remove(2).result_while(|| {
        pass();
        // Time passes only after node 2 has replied, however late its threads run.
        let node = nodes[0].clone();
        ends("read", move || node.read_barrier()).unwrap();
    });
    let Err(ChangeError::Refused(ChangeRefused::NoMajority { silent, .. })) = refused else {
        panic!("{refused:?}");
    };
    assert_eq!(silent, [NodeId(3)].into());
    let proposal = nodes[0].propose(b"y".as_slice()).unwrap();
    ends("propose", move || proposal.wait()).unwrap();

    let node = nodes[0].clone();
    let forced = begin("force", move || {
        node.force_change_members(&Change::Remove(NodeId(2)))
    });
    let forced = forced.result_while(&mut pass);
    assert!(
        matches!(forced, Err(ChangeError::Undecided(_))),
        "{forced:?}"
    );
    network.mend(3);
    let node = nodes[0].clone();
    let committed = begin("commit", move || {
        while !node.status().members_committed {
            let _ = node.wait_for_change(node.leadership(), Some(Duration::from_millis(10)));
        }
    });
    committed.result_while(&mut pass);
    let members = nodes[0].status().members;
    assert_eq!(members, [1, 3].map(NodeId).into());
}

/// A node whose log shows its removal names it, and refuses reads at once.
#[test]
fn a_removed_node_names_the_removal() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let node = bench.node.clone();
    let removing = begin("remove", move || {
        node.force_change_members(&Change::Remove(NodeId(1)))
    });
    bench.until_left("change the members");
    for id in [2, 3] {
        bench.deliver(id, 1, matched(2));
    }
    removing.result().unwrap();
    let status = bench.node.status();
    assert_eq!(status.no_leader, Some(NoLeader::Removed));
    let node = bench.node.clone();
    let read = ends("read", move || node.read_barrier());
    assert!(matches!(read, Err(ReadError::Removed)), "{read:?}");
    // It is added again, and receives a message.
    bench.deliver(2, 2, append(2, 1, &[2], 2));
    assert_eq!(bench.node.status().no_leader, None);
}

#[test]
fn an_address_is_checked_before_it_is_in_the_log() {
    let transport = HookedTransport::unconnected().on_check_address(|node, address| {
        if !address.contains('.') {
            return Err(format!("{address} of {node} has no dot"));
        }
        Ok(())
    });
    let node = start_node(config(1, 1), MemoryStorage::new(), Arc::new(transport), ()).unwrap();
    let node = Arc::new(node);
    tick(&node, 300);
    assert!(node.wait_for_leader(TIMEOUT).is_ok());
    let there = node.clone();
    let (added, refused) = ends("change", move || {
        let added = there.change_members(&add(2, "a.b"));
        let moved = there.move_member(2, "a.c");
        let wrong = [
            there.change_members(&add(3, "ab")),
            there.move_member(2, "ab"),
        ];
        (added.and(moved), wrong.map(Result::unwrap_err))
    });
    added.unwrap();
    for refused in refused {
        assert!(refused.to_string().ends_with("has no dot"), "{refused}");
    }
    assert_eq!(node.status().learners, [NodeId(2)].into());
}
