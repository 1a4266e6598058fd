//! A cluster within the test process.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::kv::KvStore;
use biglock::{Config, MemoryStorage, Node, NodeId};
use biglock_doubles::watchdog::start_node;
use biglock_udp::codec::SAFE_DATAGRAM;
use biglock_udp::{ClientConfig, Keys, KvClient, UdpTransport, kv_reader};

use crate::common::{TIMEOUT, addresses, client_config, loopback, udp_config};

pub const CLUSTER: u64 = 0xC2;

pub struct Cluster {
    pub nodes: BTreeMap<u64, Server>,
    pub addresses: BTreeMap<NodeId, SocketAddr>,
    pub keys: Option<Keys>,
}

pub struct Server {
    pub node: Node,
    pub transport: UdpTransport,
    pub store: KvStore,
}

pub fn bind(id: u64, listen: SocketAddr) -> UdpTransport {
    bind_with(id, listen, SAFE_DATAGRAM)
}

pub fn bind_with(id: u64, listen: SocketAddr, max_datagram: usize) -> UdpTransport {
    let mut config = udp_config(NodeId(id), CLUSTER, listen);
    config.max_datagram = max_datagram;
    UdpTransport::bind(config).unwrap()
}

/// The configuration of a node among several. With the default timeouts, a busy machine causes
/// elections, and ends transfers of the leadership before they succeed.
pub fn node_config(id: u64, count: u64) -> Config {
    let mut config = Config::new(id, 1..=count);
    if count > 1 {
        config.election_timeout_min = Duration::from_millis(500);
        config.election_timeout_max = Duration::from_millis(1000);
    }
    config
}

/// For changes of the members, which are refused if replies take a few election timeouts.
pub fn long_timeouts(config: &mut Config) {
    config.election_timeout_min = Duration::from_secs(2);
    config.election_timeout_max = Duration::from_secs(4);
    config.heartbeat_interval = Duration::from_millis(200);
}

/// The configuration of a node that is added later, and may then lead.
pub fn joining(id: u64) -> Config {
    let mut config = Config::joining(id);
    long_timeouts(&mut config);
    config
}

impl Server {
    pub fn start(config: Config, transport: UdpTransport) -> Server {
        let store = KvStore::new();
        let transport = transport.with_reader(kv_reader(store.clone()));
        let storage = MemoryStorage::new();
        let node = start_node(config, storage, transport.clone(), store.clone()).unwrap();
        Server {
            node,
            transport,
            store,
        }
    }
}

impl Cluster {
    /// Starts this number of nodes, which know each other.
    pub fn start(count: u64) -> Cluster {
        Cluster::start_with(count, SAFE_DATAGRAM, |_| {})
    }

    /// Starts nodes with another configuration.
    pub fn start_with(count: u64, max_datagram: usize, configure: fn(&mut Config)) -> Cluster {
        let bind = |id| bind_with(id, loopback(), max_datagram);
        Cluster::start_bound((1..=count).map(bind).collect(), configure, None)
    }

    /// Starts three nodes, of which node 1 leads for as long as it runs.
    pub fn led_by_1() -> Cluster {
        Cluster::start_with(3, SAFE_DATAGRAM, |config| {
            let timeout = Duration::from_secs(if config.id == NodeId(1) { 1 } else { 600 });
            (config.election_timeout_min, config.election_timeout_max) = (timeout, timeout);
            config.check_quorum = false;
        })
    }

    /// Starts nodes that share keys.
    pub fn start_with_keys(count: u64, keys: &Keys) -> Cluster {
        let bind = |id| {
            let mut config = udp_config(NodeId(id), CLUSTER, loopback());
            config.keys = Some(keys.clone());
            UdpTransport::bind(config).unwrap()
        };
        let configure = |config: &mut Config| {
            // A busy machine must not cause elections.
            config.election_timeout_min = Duration::from_secs(1);
            config.election_timeout_max = Duration::from_secs(2);
        };
        let bound = (1..=count).map(bind).collect();
        Cluster::start_bound(bound, configure, Some(keys.clone()))
    }

    fn start_bound(
        bound: Vec<UdpTransport>,
        configure: fn(&mut Config),
        keys: Option<Keys>,
    ) -> Cluster {
        let count = bound.len() as u64;
        let addresses = addresses(&bound);
        let start = |(id, transport): (u64, UdpTransport)| {
            let transport = transport.with_peers(addresses.clone());
            let mut config = node_config(id, count);
            configure(&mut config);
            (id, Server::start(config, transport))
        };
        Cluster {
            nodes: (1..).zip(bound).map(start).collect(),
            addresses,
            keys,
        }
    }

    /// The configuration of a client that knows all nodes.
    pub fn config(&self) -> ClientConfig {
        let mut config = client_config(CLUSTER, self.addresses.clone());
        config.timeout = TIMEOUT;
        config.keys = self.keys.clone();
        config
    }

    pub fn client(&self) -> KvClient {
        KvClient::connect(self.config()).unwrap()
    }

    /// A client that knows only these nodes.
    pub fn client_of(&self, ids: impl IntoIterator<Item = u64>) -> KvClient {
        let address = |id| (NodeId(id), self.addresses[&NodeId(id)]);
        let mut config = self.config();
        config.servers = ids.into_iter().map(address).collect();
        KvClient::connect(config).unwrap()
    }

    /// The leader, according to a running node.
    pub fn leader(&self) -> u64 {
        let (_, server) = self.nodes.first_key_value().unwrap();
        let leadership = server.node.wait_for_leader(TIMEOUT).unwrap();
        leadership.leader.unwrap().0
    }

    pub fn stop(&mut self, id: u64) {
        let server = self.nodes.remove(&id).unwrap();
        server.node.shutdown().unwrap();
    }
}
