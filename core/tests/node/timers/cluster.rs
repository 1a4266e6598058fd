//! Timers while the leadership moves between nodes whose clocks advance together.

use biglock::raft::Change;
use biglock::{Clock, Config, LocalNetwork, MemoryStorage, Node, NodeId, Outside, Payload};
use biglock_doubles::watchdog::start_node;

use super::{Lease, Quirk, grant};
use crate::harness::{add_learner, config, settle_cluster, tick};

struct Cluster {
    network: LocalNetwork,
    nodes: Vec<Node>,
    leases: Vec<Lease>,
    millis: u64,
}

impl Cluster {
    /// Nodes 1 to 3, led by node 1, which has the given quirk and has granted the lease.
    fn with_lease(first: Quirk) -> Cluster {
        let mut cluster = Cluster {
            network: LocalNetwork::new(),
            nodes: Vec::new(),
            leases: Vec::new(),
            millis: 300,
        };
        for (id, quirk) in (1..).zip([first, Quirk::None, Quirk::None]) {
            cluster.start(config(id, 3), quirk);
        }
        tick(&cluster.nodes[0], cluster.millis);
        settle_cluster(&cluster.nodes);
        // The followers' clocks catch up in steps that are too short for an election timeout.
        for millis in [100, 200, 300] {
            cluster.nodes[0].read_barrier().unwrap();
            settle_cluster(&cluster.nodes);
            cluster.nodes[1..].iter().for_each(|it| tick(it, millis));
        }
        grant(&cluster.nodes[0]);
        settle_cluster(&cluster.nodes);
        cluster
    }

    fn start(&mut self, mut config: Config, quirk: Quirk) {
        config.trailing_entries = 0;
        let (transport, lease) = (self.network.transport(config.id.0), Lease::with(quirk));
        let node = start_node(config, MemoryStorage::new(), transport, lease.clone());
        self.nodes.push(node.unwrap());
        self.leases.push(lease);
    }

    fn pass(&mut self, millis: u64) {
        for _ in 0..millis / 10 {
            self.millis += 10;
            for node in &self.nodes {
                tick(node, self.millis);
                settle_cluster(&self.nodes);
            }
        }
    }

    /// A transfer between nodes with a `MemoryStorage` appends nothing. Like a crash, it therefore
    /// loses the time since the last entry.
    fn fail_over_to(&self, id: u64) {
        let leader = self.nodes.iter().find(|node| node.is_leader());
        leader.unwrap().transfer_leadership(id).unwrap();
        settle_cluster(&self.nodes);
    }

    /// The number of nodes on which the lease is held.
    fn holders(&self) -> usize {
        self.leases.iter().filter(|lease| lease.is_held()).count()
    }
}

#[test]
fn a_lease_expires_although_the_leader_changes_every_half_second() {
    let mut cluster = Cluster::with_lease(Quirk::None);
    for id in [2, 3, 1, 2, 3, 1] {
        cluster.pass(490);
        assert_eq!(cluster.holders(), 3, "log time outruns the clocks");
        cluster.pass(10);
        cluster.fail_over_to(id);
    }
    // Each failover has lost less than a heartbeat interval, and the followers need one more.
    cluster.pass(7 * 30);
    assert_eq!(cluster.holders(), 0);
}

#[test]
fn timers_wait_for_a_leader_that_has_them() {
    let mut cluster = Cluster::with_lease(Quirk::WithoutTimers);
    cluster.pass(4000);
    assert_eq!(cluster.holders(), 3);
    assert_eq!(cluster.leases[1].state().deadline_calls, 0);

    let before = cluster.nodes[0].status().last_log.index;
    cluster.fail_over_to(2);
    cluster.pass(3030);
    assert_eq!(cluster.holders(), 0);

    // The old node has received only what it has always understood, and no session.
    let (monitor, outside) = (
        cluster.nodes[0].internals().monitor(),
        &mut Outside::caller(),
    );
    let others = monitor.enter(outside, "inspect", |state| {
        let entries = state.raft.log().iter_from(before + 1);
        let payloads = entries.map(|(_, entry)| entry.payload.clone());
        Vec::from_iter(payloads.filter(|payload| *payload != Payload::Noop))
    });
    assert_eq!(others, [Payload::Command("expire".into())]);
}

#[test]
fn a_leader_knows_a_deadline_that_it_has_received_in_a_snapshot() {
    let mut cluster = Cluster::with_lease(Quirk::None);
    cluster.nodes[0].snapshot().unwrap();
    let mut joining = Config::joining(4);
    joining.clock = Clock::manual();
    cluster.start(joining, Quirk::None);
    tick(&cluster.nodes[3], cluster.millis);
    cluster.nodes[0].change_members(&add_learner(4)).unwrap();
    cluster.pass(100);
    assert_eq!(cluster.nodes[3].metrics().snapshots_received, 1);
    let promotion = Change::Promote(NodeId(4));
    cluster.nodes[0].change_members(&promotion).unwrap();
    cluster.pass(100);

    cluster.fail_over_to(4);
    cluster.pass(2790);
    assert_eq!(cluster.holders(), 4);
    cluster.pass(10 + 2 * 30);
    assert_eq!(cluster.holders(), 0);
}
