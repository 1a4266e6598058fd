//! Sockets and transports on loopback, for all groups of tests.

#![allow(dead_code, reason = "each group uses a part")]

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use biglock::NodeId;
use biglock_udp::{ClientConfig, UdpConfig, UdpTransport};

/// The limit for every wait; only a test that hangs reaches it.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The same for tests that keep the machine busy.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(60);

/// Any free port.
pub fn loopback() -> SocketAddr {
    ([127, 0, 0, 1], 0).into()
}

/// A socket that plays a node or a client.
pub fn socket() -> UdpSocket {
    let socket = UdpSocket::bind(loopback()).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
}

/// The default configuration of a node without keys, whose datagrams a test can read and forge.
pub fn udp_config(id: NodeId, cluster: u64, listen: SocketAddr) -> UdpConfig {
    let mut config = UdpConfig::new(id, cluster, listen);
    config.insecure = true;
    config
}

/// The default configuration of a client without keys.
pub fn client_config(
    cluster: u64,
    servers: impl IntoIterator<Item = (NodeId, SocketAddr)>,
) -> ClientConfig {
    let mut config = ClientConfig::new(cluster, servers);
    config.insecure = true;
    config
}

/// A transport with the default configuration, and without keys.
pub fn bind(id: u64, cluster: u64) -> UdpTransport {
    UdpTransport::bind(udp_config(NodeId(id), cluster, loopback())).unwrap()
}

/// The addresses of the nodes from 1 on.
pub fn addresses(transports: &[UdpTransport]) -> BTreeMap<NodeId, SocketAddr> {
    let addresses = transports.iter().map(UdpTransport::local_addr);
    (1..).map(NodeId).zip(addresses).collect()
}
