//! Commands and replies that are longer than a datagram, in a network with faults.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use biglock::{Config, NodeId};
use biglock_udp::codec::{MAX_DATAGRAM, SAFE_DATAGRAM};
use biglock_udp::{KvClient, UdpTransport};
use bytes::Bytes;
use fastrand::Rng;

use crate::cluster::{CLUSTER, Server, bind_with};
use crate::common::{TIMEOUT, client_config, loopback};
use crate::lossy_network::LossyNetwork;

/// Three nodes, each connected to each other through the network. `seconds` is their shortest
/// election timeout.
fn start(network: &mut LossyNetwork, max_datagram: usize, seconds: u64) -> BTreeMap<u64, Server> {
    let bound = [1, 2, 3].map(|id| bind_with(id, loopback(), max_datagram));
    let mut peers: BTreeMap<u64, BTreeMap<NodeId, SocketAddr>> = BTreeMap::new();
    for (first, second) in [(1, 2), (1, 3), (2, 3)] {
        let address = |id: u64| bound[id as usize - 1].local_addr();
        let relay = network.connect(Some(address(first)), address(second));
        for (from, to) in [(first, second), (second, first)] {
            peers.entry(from).or_default().insert(NodeId(to), relay);
        }
    }
    let start = |(id, transport): (u64, UdpTransport)| {
        let mut config = Config::new(id, 1..=3);
        config.election_timeout_min = Duration::from_secs(seconds);
        config.election_timeout_max = Duration::from_secs(2 * seconds);
        let transport = transport.with_peers(peers[&id].clone());
        (id, Server::start(config, transport))
    };
    (1..).zip(bound).map(start).collect()
}

/// A client that reaches the nodes through the network.
fn client(network: &mut LossyNetwork, nodes: &BTreeMap<u64, Server>) -> KvClient {
    let reach = |(&id, server): (&u64, &Server)| {
        let to_node = network.connect(None, server.transport.local_addr());
        (NodeId(id), to_node)
    };
    let servers: Vec<_> = nodes.iter().map(reach).collect();
    let mut config = client_config(CLUSTER, servers);
    config.timeout = 2 * TIMEOUT;
    config.patience = 4 * TIMEOUT;
    KvClient::connect(config).unwrap()
}

fn value(seed: u64, length: usize) -> Bytes {
    let mut value = vec![0; length];
    Rng::with_seed(seed).fill(&mut value);
    value.into()
}

/// Heartbeats that wait for fragments would cause an election. So does a busy machine, which gets
/// longer timeouts.
#[test]
fn commands_and_replies_of_16_mib_survive_loss_without_an_election() {
    let kept = [1, 3, 9].into_iter().any(long_values_keep_the_term);
    assert!(kept, "heartbeats were late");
}

fn long_values_keep_the_term(seconds: u64) -> bool {
    let mut network = LossyNetwork::new(5, 2, 2, SAFE_DATAGRAM);
    let nodes = start(&mut network, SAFE_DATAGRAM, seconds);
    let client = client(&mut network, &nodes);
    client.put("a", "1").unwrap();
    let term = || nodes.values().map(|server| server.node.status().term).max();
    let first = term();
    for length in [2_000, 100_000, 1_000_000, (16 << 20) - 100] {
        let value = value(length as u64, length);
        client.put("a", value.clone()).unwrap();
        assert!(client.get("a").unwrap() == Some(value), "{length} bytes");
    }
    if term() != first {
        return false;
    }
    for server in nodes.values() {
        server.node.read_barrier().unwrap();
        assert_eq!(server.store.get("a").unwrap().len(), (16 << 20) - 100);
    }
    true
}

/// The network carries 9,000 bytes at first, and later drops longer datagrams than 1,400 bytes
/// without notice.
#[test]
fn long_datagrams_survive_a_smaller_path_mtu() {
    let mut network = LossyNetwork::new(0, 0, 0, 9000);
    let nodes = start(&mut network, 8900, 1);
    let client = client(&mut network, &nodes);
    for (number, longest) in (1..).zip([9000, 1400, MAX_DATAGRAM, SAFE_DATAGRAM]) {
        network.longest.store(longest, Ordering::Relaxed);
        for length in [1300, 5000, 300_000] {
            let value = value(number, length);
            client.put("a", value.clone()).unwrap();
            assert!(
                client.get("a").unwrap() == Some(value),
                "{length} of {longest}"
            );
        }
    }
}
