//! Creates nodes: configuration, transport and storage.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use biglock::{Config, MemoryStorage, Node, NodeId, Storage, Transport};
use biglock_doubles::{HookedStorage, open_or_create};
use biglock_udp::{UdpConfig, UdpTransport};
use serde::{Deserialize, Serialize};

use super::stopwatch::{now, pause};

/// The kind of storage. Its `Display` text appears in benchmark names and result tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Store {
    /// [`MemoryStorage`].
    Memory,
    /// `DiskStorage`, on the disk that holds the target directory.
    Durable,
    /// [`MemoryStorage`] that sleeps for 1 ms in each write. Writes on different nodes do not delay
    /// each other, as if each node had its own disk. The measured lower bounds on latency do not
    /// include this sleep.
    Simulated,
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Store::Memory => "memory",
            Store::Durable => "durable",
            Store::Simulated => "simulated",
        })
    }
}

/// The default configuration for the node with zero-based index `node`. Its node ID is `node + 1`.
pub fn config(node: usize, nodes: usize) -> Config {
    let id = |node: usize| node as u64 + 1;
    let mut config = Config::new(id(node), (0..nodes).map(id));
    config.seed = Some(id(node));
    config
}

/// A configuration with election timeouts so long that scheduling delays on a busy machine do not
/// trigger elections.
pub fn long_timeouts(node: usize, nodes: usize) -> Config {
    let mut config = config(node, nodes);
    config.election_timeout_min = Duration::from_millis(500);
    config.election_timeout_max = Duration::from_millis(1000);
    config.heartbeat_interval = Duration::from_millis(50);
    config
}

/// Waits until a leader has committed an entry of its term. Returns the leader's index in `nodes`.
///
/// # Panics
/// If there is no leader within a minute.
pub fn wait_for_ready_leader(nodes: &[Node]) -> usize {
    let (begin, limit) = (now(), Duration::from_secs(60));
    loop {
        assert!(now().since(begin) < limit, "no leader commits in {limit:?}");
        let seen = nodes[0].wait_for_leader(limit);
        let leader = seen
            .expect("a leader in time")
            .leader
            .expect("a known leader");
        let index = usize::try_from(leader.0 - 1).expect("a small cluster");
        // A read succeeds only after the leader has committed an entry of its term.
        if nodes[index].leadership().leader == Some(leader) && nodes[index].read_barrier().is_ok() {
            return index;
        }
    }
}

/// Creates a node's storage. A durable storage gets its own subdirectory of `dir`.
pub fn store(store: Store, dir: &Path, node: usize) -> Box<dyn Storage> {
    match store {
        Store::Memory => Box::new(MemoryStorage::new()),
        Store::Durable => {
            let storage = open_or_create(node_dir(dir, node), node as u64 + 1);
            // Hide the ID that identifies this storage. Otherwise the first leader would register
            // the storage ID of every node, and the messages for that would disturb the measured
            // election.
            Box::new(HookedStorage::new(storage.expect("a storage")).without_identity())
        }
        Store::Simulated => {
            let memory = HookedStorage::basic(MemoryStorage::new());
            Box::new(memory.on_write(|memory, outside, batch| {
                pause(Duration::from_millis(1));
                memory.write(outside, batch)
            }))
        }
    }
}

/// The path of a node's data directory within `dir`.
pub fn node_dir(dir: &Path, node: usize) -> PathBuf {
    dir.join(format!("node-{}", node + 1))
}

/// One UDP transport on loopback per node, connected to each other.
pub fn transports(nodes: usize) -> Vec<Arc<dyn Transport>> {
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let bind = |node| {
        let mut config = UdpConfig::new(NodeId(node as u64 + 1), CLUSTER, listen);
        config.insecure = true;
        // Turn off the failure detector. The election benchmarks advance manual clocks in jumps, so
        // a probe of the leader's process would become due just as the measured election starts.
        config.check_processes = false;
        UdpTransport::bind(config).expect("a socket")
    };
    let bound: Vec<UdpTransport> = (0..nodes).map(bind).collect();
    let peers: BTreeMap<NodeId, SocketAddr> = bound
        .iter()
        .enumerate()
        .map(|(node, transport)| (NodeId(node as u64 + 1), transport.local_addr()))
        .collect();
    bound
        .into_iter()
        .map(|transport| Arc::new(transport.with_peers(peers.clone())) as Arc<dyn Transport>)
        .collect()
}

/// The cluster ID. Clusters can share this ID, because each cluster uses its own ports.
pub const CLUSTER: u64 = 1;
