//! Nodes and clients with shared keys, and a network that alters and repeats datagrams.

use std::net::UdpSocket;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::raft::{Body, Position};
use biglock::{Message, NodeId, Term};
use biglock_doubles::udp::FakeServer;
use biglock_udp::codec::{self, SAFE_DATAGRAM};
use biglock_udp::{ClientError, Keys, KvClient, Report, query_status_with_keys};
use bytes::Bytes;

use crate::cluster::{CLUSTER, Cluster};
use crate::common::{TIMEOUT, loopback};

const KEY: &str = "0123456789abcdef0123456789abcdef";
const OTHER: &str = "fedcba9876543210fedcba9876543210";

fn keys(key: &str) -> Keys {
    Keys::new([key]).unwrap()
}

fn report(cluster: &Cluster, id: u64) -> Report {
    let address = cluster.addresses[&NodeId(id)];
    query_status_with_keys(address, CLUSTER, TIMEOUT, cluster.keys.as_ref()).unwrap()
}

#[test]
fn nodes_and_clients_with_the_same_key_work_as_without() {
    let mut cluster = Cluster::start_with_keys(3, &keys(KEY));
    let client = cluster.client();
    let long = Bytes::from(vec![7; 1 << 20]);
    client.put("long", long.clone()).unwrap();
    cluster.stop(cluster.leader());
    assert_eq!(client.get("long").unwrap(), Some(long));
    for id in cluster.nodes.keys() {
        let counters = report(&cluster, *id).counters;
        assert_eq!(counters.dropped(), 0, "{counters}");
    }
}

#[test]
fn a_process_without_the_key_gets_no_answer_and_changes_nothing() {
    let cluster = Cluster::start_with_keys(1, &keys(KEY));
    cluster.client().put("a", "1").unwrap();
    let term = report(&cluster, 1).status.term;
    for other in [None, Some(keys(OTHER))] {
        let mut config = cluster.config();
        config.keys = other;
        config.timeout = Duration::from_millis(300);
        let client = KvClient::connect(config).unwrap();
        let error = client.put("a", "2").unwrap_err();
        assert!(matches!(error, ClientError::TimedOut { .. }), "{error}");
        assert!(error.to_string().contains("the keys"), "{error}");
    }
    let forged = Message {
        from: NodeId(2),
        to: NodeId(1),
        term: Term(1000),
        body: Body::RequestVote {
            last: Position::default(),
            handed_over: true,
        },
    };
    let mut buffer = [0; SAFE_DATAGRAM];
    let forged = codec::encode_message(&mut buffer, CLUSTER, &forged).unwrap();
    let before = report(&cluster, 1).counters;
    let socket = UdpSocket::bind(loopback()).unwrap();
    socket
        .send_to(forged, cluster.addresses[&NodeId(1)])
        .unwrap();
    let after = report(&cluster, 1);
    assert_eq!(after.status.term, term);
    let refused = after.counters.unauthenticated - before.unauthenticated;
    assert_eq!(refused, 1, "{}", after.counters);
    let text = after.to_string();
    assert!(text.contains("not authenticated"), "{text}");
    assert_eq!(
        cluster.client().get("a").unwrap().as_deref(),
        Some(&b"1"[..])
    );
}

/// The network keeps a copy of each datagram of a client, and sends all of them again: as they
/// were, and altered.
#[test]
fn altered_and_replayed_requests_are_counted_and_change_nothing() {
    let cluster = Cluster::start_with_keys(1, &keys(KEY));
    let server = cluster.addresses[&NodeId(1)];
    let seen = Arc::new(Mutex::new(Vec::new()));
    let sent = seen.clone();
    let network = FakeServer::relay(None, server, move |datagram| {
        if !datagram.is_reply {
            sent.lock().unwrap().push(datagram.bytes.to_vec());
        }
        datagram.forward();
    });
    let mut config = cluster.config();
    config.servers = [(NodeId(1), network.address)].into();
    let client = KvClient::connect(config).unwrap();
    for _ in 0..10 {
        client.append("log", "x").unwrap();
        // A snapshot has no session that would detect a repetition.
        client.client().snapshot(1).unwrap();
    }
    assert_eq!(client.get("log").unwrap().unwrap().len(), 10);

    let before = report(&cluster, 1);
    let socket = UdpSocket::bind(loopback()).unwrap();
    let seen = seen.lock().unwrap().clone();
    // The first ones only ask for a ticket, which changes nothing.
    let questions = seen.iter().filter(|datagram| datagram[1] == 1).count() as u64;
    for datagram in &seen {
        socket.send_to(datagram, server).unwrap();
        let mut altered = datagram.clone();
        altered[40] ^= 1;
        socket.send_to(&altered, server).unwrap();
    }
    let after = report(&cluster, 1);
    let (old, new) = (before.counters, after.counters);
    let all = seen.len() as u64;
    assert!(all > 20 && questions > 0);
    assert_eq!(new.unauthenticated - old.unauthenticated, all);
    assert_eq!(new.replayed - old.replayed, all - questions);
    assert_eq!(new.client_requests, old.client_requests);
    assert_eq!(after.status, before.status);
}
