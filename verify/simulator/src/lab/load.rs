//! Helpers that give the fault tests a cluster under load from key-value clients.

use biglock::NodeId;

use super::cluster::Cluster;
use super::kv::{anything, check, stop_clients};
use crate::LinkFaults;

/// A cluster with clients that run random commands.
pub(super) fn busy(seed: u64, nodes: u64, clients: u64) -> Cluster {
    let mut cluster = Cluster::with(seed, nodes, |settings| {
        settings.snapshot_every = 2000;
        settings.keep_entries = 5;
    });
    for _ in 0..clients {
        cluster.sim.add_client(anything());
    }
    cluster
}

/// Ends all faults, stops the clients, and checks their results.
pub(super) fn conclude(mut cluster: Cluster) {
    let network = cluster.sim.network();
    network.weather = LinkFaults::fair();
    network.to_clients = LinkFaults::fair();
    network.local_weather.clear();
    network.narrow.clear();
    network.loses_acks = false;
    cluster.connect_all();
    cluster.sim.start_all();
    stop_clients(&mut cluster);
    check(&mut cluster.sim);
    cluster.finish();
}

/// Makes this node the leader.
pub(super) fn lead(cluster: &mut Cluster, id: NodeId) {
    for _ in 0..20 {
        let leader = cluster.check_one_leader();
        if leader == id {
            return;
        }
        // If the leader refuses the transfer, the loop retries it.
        let _ = cluster.sim.transfer(leader, id);
    }
    panic!("{id} never leads");
}
