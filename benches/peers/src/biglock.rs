//! Biglock's nodes with their threads, started as an application starts them.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use biglock::node::{Applied, Proposal, RestoreError};
use biglock::{Config, LocalNetwork, MemoryStorage, Node, NodeId, StateMachine, Transport};
use biglock_benches::support::nodes::CLUSTER;
use biglock_udp::{UdpConfig, UdpTransport};
use bytes::Bytes;

use crate::in_flight::Window;
use crate::stopwatch::now;
use crate::{ELECTION_TIMEOUT, HEARTBEAT, MeasuredCluster, NODES, REPLY_TIMEOUT, command, number};

/// A cluster on any transport.
pub struct Cluster {
    /// All nodes, with the leader at index 0.
    nodes: Vec<Node>,
    proposed: u64,
}

impl Cluster {
    /// Starts a cluster over the channels of `LocalNetwork`, and waits for a leader.
    ///
    /// # Panics
    /// If a node does not start, or no leader is elected.
    pub fn local() -> Cluster {
        let network = LocalNetwork::new();
        Cluster::start((1..=NODES).map(|id| network.transport(id)))
    }

    /// Starts a cluster whose messages are direct function calls, and waits for a leader. The
    /// sending thread runs the receiving node's message handler.
    ///
    /// openraft has no such mode: its nodes use channels, like those of [`local`](Cluster::local).
    ///
    /// # Panics
    /// If a node does not start, or no leader is elected.
    pub fn direct() -> Cluster {
        let network = LocalNetwork::direct();
        Cluster::start((1..=NODES).map(|id| network.transport(id)))
    }

    /// Starts a cluster over UDP on loopback with `max_datagram` at 60,000, and waits for a leader.
    ///
    /// # Panics
    /// If a node does not start, or no leader is elected.
    pub fn udp() -> Cluster {
        // Loopback carries datagrams of this size without IP fragmentation. The raft-rs benchmark
        // uses the same limit.
        Cluster::udp_with(|config| config.max_datagram = 60_000)
    }

    /// Starts a cluster over UDP on loopback with the default settings, and waits for a leader.
    pub(crate) fn default_udp() -> Cluster {
        Cluster::udp_with(|_| {})
    }

    fn udp_with(change: fn(&mut UdpConfig)) -> Cluster {
        let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let bind = |id| {
            let mut config = UdpConfig::new(NodeId(id), CLUSTER, listen);
            config.insecure = true;
            change(&mut config);
            UdpTransport::bind(config).expect("a socket")
        };
        let bound: Vec<UdpTransport> = (1..=NODES).map(bind).collect();
        let addresses = bound.iter().map(UdpTransport::local_addr);
        let peers: BTreeMap<NodeId, SocketAddr> = (1..=NODES).map(NodeId).zip(addresses).collect();
        let connect = |transport: UdpTransport| transport.with_peers(peers.clone());
        Cluster::start(bound.into_iter().map(connect))
    }

    fn start<T: Transport + 'static>(transports: impl Iterator<Item = T>) -> Cluster {
        let node = |(id, transport)| {
            let node = Node::start(config(id), MemoryStorage::new(), transport, Echo);
            node.expect("a node that starts")
        };
        let mut nodes: Vec<Node> = (1..=NODES).zip(transports).map(node).collect();
        let led = nodes[0].wait_for_leader(REPLY_TIMEOUT).expect("a leader");
        let leader = led.leader.expect("a known leader").0;
        nodes.swap(0, leader as usize - 1);
        Cluster { nodes, proposed: 0 }
    }
}

/// The default configuration, with the timeouts that all libraries share.
fn config(id: u64) -> Config {
    let mut config = Config::new(id, 1..=NODES);
    config.election_timeout_min = ELECTION_TIMEOUT;
    config.election_timeout_max = 2 * ELECTION_TIMEOUT;
    config.heartbeat_interval = HEARTBEAT;
    config.seed = Some(id);
    config
}

impl MeasuredCluster for Cluster {
    fn commit(&mut self, commands: u64, in_flight: usize) -> Duration {
        let leader = &self.nodes[0];
        let first = self.proposed;
        self.proposed += commands;
        let mut proposals: VecDeque<Proposal> = VecDeque::with_capacity(in_flight);
        let begin = now();
        let mut window = Window::new(first..self.proposed, in_flight);
        while !window.is_over() {
            let commands = window.open().map(|number| command(number).to_vec());
            let (proposed, all) = leader.propose_all(commands);
            all.expect("a leader that is not busy");
            proposals.extend(proposed);
            // Blocks on the oldest proposal, then collects any further replies that are ready.
            let mut timeout = REPLY_TIMEOUT;
            while let Some(oldest) = proposals.pop_front() {
                match oldest.wait_for(timeout) {
                    Ok(reply) => window.reply(number(&reply.expect("a committed command"))),
                    Err(waiting) => {
                        assert!(timeout.is_zero(), "a reply in time");
                        proposals.push_front(waiting);
                        break;
                    }
                }
                timeout = Duration::ZERO;
            }
        }
        begin.elapsed()
    }
}

/// Replies to each command with the command itself.
struct Echo;

impl StateMachine for Echo {
    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        Bytes::copy_from_slice(command)
    }

    fn is_instant(&self) -> bool {
        true
    }

    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}
