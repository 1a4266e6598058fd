//! Nodes that listen on all addresses of their machine, and over IPv4 and IPv6.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use biglock::{Config, NodeId};
use biglock_udp::{Keys, KvClient, UdpTransport, query_status_with_keys};
use bytes::Bytes;

use crate::cluster::{CLUSTER, Server, node_config};
use crate::common::{TIMEOUT, client_config, udp_config};

const KEY: &str = "0123456789abcdef0123456789abcdef";

fn bind(id: u64, listen: &str, keys: Option<&Keys>) -> UdpTransport {
    let mut config = udp_config(NodeId(id), CLUSTER, listen.parse().unwrap());
    config.keys = keys.cloned();
    UdpTransport::bind(config).unwrap()
}

fn has_ipv6() -> bool {
    UdpSocket::bind("[::1]:0").is_ok()
}

/// On other systems, only 127.0.0.1 is a loopback address, and replies may leave from another one.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn a_node_that_listens_everywhere_is_reached_at_each_address() {
    for keys in [None, Some(Keys::new([KEY]).unwrap())] {
        let mut cases: Vec<(&str, Vec<IpAddr>)> = vec![(
            "0.0.0.0:0",
            vec![[127, 0, 0, 2].into(), Ipv4Addr::LOCALHOST.into()],
        )];
        if has_ipv6() {
            let both = vec![Ipv6Addr::LOCALHOST.into(), [127, 0, 0, 2].into()];
            cases.push(("[::]:0", both));
        }
        for (listen, addresses) in cases {
            let transport = bind(1, listen, keys.as_ref());
            let port = transport.local_addr().port();
            let _server = Server::start(Config::new(1, [1]), transport);
            for ip in addresses {
                let at = SocketAddr::from((ip, port));
                let report = query_status_with_keys(at, CLUSTER, TIMEOUT, keys.as_ref());
                assert_eq!(report.unwrap().status.id, NodeId(1));

                let mut config = client_config(CLUSTER, [(NodeId(1), at)]);
                config.timeout = TIMEOUT;
                config.keys = keys.clone();
                let client = KvClient::connect(config).unwrap();
                let long = Bytes::from(vec![7; 1 << 20]);
                client.put("a", long.clone()).unwrap();
                assert!(client.get("a").unwrap() == Some(long));
                let (members, _) = client.client().members().unwrap();
                assert_eq!(members[&NodeId(1)].address, Some(at));
            }
        }
    }
}

/// Node 1 has only an IPv4 address, node 2 only an IPv6 address, and node 3 both.
#[test]
fn ipv4_and_ipv6_nodes_form_a_cluster_if_a_majority_reaches_both() {
    if !has_ipv6() {
        return;
    }
    let bound = [(1, "127.0.0.1:0"), (2, "[::]:0"), (3, "[::]:0")];
    let bound = bound.map(|(id, listen)| (id, bind(id, listen, None)));
    let port = |id: usize| bound[id - 1].1.local_addr().port();
    let v4 = |id| SocketAddr::from((Ipv4Addr::LOCALHOST, port(id)));
    let v6 = |id| SocketAddr::from((Ipv6Addr::LOCALHOST, port(id)));
    let peers = BTreeMap::from([(NodeId(1), v4(1)), (NodeId(2), v4(2)), (NodeId(3), v4(3))]);
    let mut of_three = peers.clone();
    of_three.insert(NodeId(2), v6(2));
    let servers = [(NodeId(1), v4(1)), (NodeId(2), v6(2))];
    let start = |(id, transport): (u64, UdpTransport)| {
        let peers = if id == 3 { &of_three } else { &peers };
        Server::start(node_config(id, 3), transport.with_peers(peers.clone()))
    };
    let _servers = bound.map(start);
    let mut config = client_config(CLUSTER, servers);
    config.timeout = TIMEOUT;
    let client = KvClient::connect(config).unwrap();
    for value in ["1", "2"] {
        client.put("a", value).unwrap();
        assert_eq!(client.get("a").unwrap().as_deref(), Some(value.as_bytes()));
    }
    for id in [3, 2, 1] {
        client.client().transfer_leadership(id).unwrap();
        client.append("a", "x").unwrap();
    }
}
