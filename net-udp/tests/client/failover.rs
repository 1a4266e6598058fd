//! What clients and nodes do when a reply is missing.

use std::net::UdpSocket;
use std::sync::mpsc;
use std::time::Duration;

use biglock::raft::{Body, HeartbeatRound};
use biglock::{Clock, Config, Message, NodeId, Position, SessionRequest, Term};
use biglock_doubles::udp::FakeServer;
use biglock_udp::KvClient;
use biglock_udp::codec::{self, AnyAsk, ClientRequest, Outcome, SAFE_DATAGRAM};

use crate::cluster::{CLUSTER, Cluster, Server, bind};
use crate::common::{TIMEOUT, client_config, loopback, socket};
use crate::fake_node::request;

/// The number of a query about the request 1.
const QUERY: u64 = 1 << 63 | 1;

/// Sends a request as the client of this release does, and returns the first answer.
fn ask(socket: &UdpSocket, server: &Server, request: &ClientRequest<AnyAsk>) -> Outcome {
    let buffer = &mut [0; SAFE_DATAGRAM];
    let length = codec::encode_client_request(buffer, CLUSTER, request);
    let length = length.unwrap().len();
    codec::accept_long_reply(buffer);
    let to = server.transport.local_addr();
    socket.send_to(&buffer[..length], to).unwrap();
    receive(socket)
}

fn receive(socket: &UdpSocket) -> Outcome {
    let buffer = &mut [0; SAFE_DATAGRAM];
    let length = socket.recv(buffer).unwrap();
    let (_, reply) = codec::decode_client_reply(&buffer[..length], CLUSTER).unwrap();
    reply.outcome
}

/// The call ends before the first repetition is due, so only the closed port can move the request.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn a_client_notices_a_closed_port() {
    // If the last node has an IPv6 address, the client has an IPv6 socket.
    for last in ["127.0.0.1:0", "[::1]:0"].map(UdpSocket::bind) {
        let Ok(last) = last else { continue };
        let (arrived, arrivals) = mpsc::channel();
        let second = FakeServer::new(move |_, datagram, _| drop(arrived.send(request(datagram))));
        // It keeps its port, and the system refuses all other senders.
        let first = socket();
        first.connect(second.address).unwrap();
        let addresses = [first.local_addr(), Ok(second.address), last.local_addr()];
        let servers = (1..).map(NodeId).zip(addresses.map(Result::unwrap));
        let mut config = client_config(CLUSTER, servers);
        config.timeout = Duration::from_millis(90);
        // On a busy machine, the call may end even earlier.
        let attempt = |_| {
            let client = KvClient::connect(config.clone()).unwrap();
            client.get("a").unwrap_err();
            let mut requests = arrivals.try_iter().flatten();
            requests.any(|request| matches!(request.ask, AnyAsk::Read(_)))
        };
        assert!((0..30).any(attempt));
    }
}

#[test]
fn a_thousand_waiting_clients_get_one_answer_when_there_is_a_leader() {
    let (leader, mut config) = (socket(), Config::new(1, [1, 2]));
    let address = leader.local_addr().unwrap();
    config.clock = Clock::manual();
    let transport = bind(1, loopback()).with_peers([(NodeId(2), address)].into());
    let server = Server::start(config, transport);
    // Each socket has room for the answers to its 50 clients.
    let sockets: Vec<UdpSocket> = (0..20).map(|_| socket()).collect();
    for (client, socket) in (0..1000).zip(sockets.iter().cycle()) {
        let (xid, ask) = (1, AnyAsk::Session(SessionRequest::Close { session: 1 }));
        let outcome = self::ask(socket, &server, &ClientRequest { client, xid, ask });
        assert_eq!(outcome, Outcome::NotLeader { leader: None });
    }
    let heartbeat = Message {
        from: NodeId(2),
        to: NodeId(1),
        term: Term(1),
        body: Body::AppendEntries {
            prev: Position::default(),
            entries: Vec::new().into(),
            commit: 0,
            beat: HeartbeatRound::default(),
        },
    };
    let buffer = &mut [0; SAFE_DATAGRAM];
    let datagram = codec::encode_message(buffer, CLUSTER, &heartbeat).unwrap();
    let to = server.transport.local_addr();
    for _ in 0..2 {
        leader.send_to(datagram, to).unwrap();
    }
    let leader = Some((NodeId(2), Some(address)));
    // The latest clients are still held, even if the first ones took seconds.
    assert_eq!(receive(&sockets[19]), Outcome::NotLeader { leader });
    biglock_udp::query_status(to, CLUSTER, TIMEOUT).unwrap();
    server.node.shutdown().unwrap();
    for socket in &sockets {
        socket.set_nonblocking(true).unwrap();
        let answers = std::iter::from_fn(|| socket.recv(buffer).ok()).count();
        assert!(answers <= 50, "{answers} answers to 50 clients");
    }
}

#[test]
fn no_client_can_depose_a_live_leader() {
    let cluster = Cluster::led_by_1();
    let leadership = |server: &Server| server.node.wait_for_leader(TIMEOUT).unwrap();
    let before: Vec<_> = cluster.nodes.values().map(leadership).collect();
    let socket = socket();
    for (client, server) in (0..1000).zip(cluster.nodes.values().cycle()) {
        let (xid, ask) = (QUERY, AnyAsk::Transfer(NodeId(0)));
        let outcome = self::ask(&socket, server, &ClientRequest { client, xid, ask });
        let leader = Some((NodeId(1), Some(cluster.addresses[&NodeId(1)])));
        assert_eq!(outcome, Outcome::NotLeader { leader });
    }
    cluster.client().put("a", "1").unwrap();
    assert!(cluster.nodes.values().map(leadership).eq(before));
}
