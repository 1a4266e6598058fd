use std::net::UdpSocket;
use std::time::Duration;

use biglock::raft::{Body, HeartbeatRound};
use biglock::{
    Clock, Config, Entry, MemoryStorage, Message, Node, NodeId, Outside, Payload, Position, Term,
    Time, Transport,
};

use crate::codec::{self, MAX_DATAGRAM, Part};
use crate::{Client, ClientConfig, Keys, UdpConfig, UdpTransport};

/// Runs a program twice that seeds its thread's generator. It sends to this socket, and returns a
/// number that has arrived there.
fn differs_in_each_run<T: PartialEq + std::fmt::Debug>(run: impl Fn(&UdpSocket) -> T) {
    let [first, second] = [(); 2].map(|()| {
        let peer = UdpSocket::bind("127.0.0.1:0").unwrap();
        peer.set_read_timeout(Some(Duration::from_secs(20)))
            .unwrap();
        fastrand::seed(7);
        run(&peer)
    });
    assert_ne!(first, second);
}

fn receive(peer: &UdpSocket) -> Vec<u8> {
    let mut buffer = vec![0; MAX_DATAGRAM];
    let length = peer.recv(&mut buffer).unwrap();
    buffer[..length].to_vec()
}

fn keys() -> Option<Keys> {
    Keys::new(["46f1c5a3d2b07e98c4416a0be5d92f73"]).ok()
}

/// The first datagram of a new client.
fn request(peer: &UdpSocket, keys: Option<Keys>) -> Vec<u8> {
    let mut config = ClientConfig::new(1, [(NodeId(2), peer.local_addr().unwrap())]);
    config.insecure = true;
    (config.keys, config.timeout) = (keys, Duration::from_millis(500));
    let _ = Client::connect(config).and_then(|client| client.read("x"));
    receive(peer)
}

fn start(peer: &UdpSocket, keys: Option<Keys>) -> (Node, UdpTransport) {
    let mut udp = UdpConfig::new(NodeId(1), 1, "127.0.0.1:0".parse().unwrap());
    udp.insecure = true;
    udp.peers.insert(NodeId(2), peer.local_addr().unwrap());
    udp.keys = keys;
    let transport = UdpTransport::bind(udp).unwrap();
    let mut config = Config::new(1, [1, 2]);
    config.clock = Clock::manual();
    let node = Node::start(config, MemoryStorage::new(), transport.clone(), ());
    (node.unwrap(), transport)
}

#[test]
fn a_seeded_program_gets_new_client_numbers() {
    differs_in_each_run(|peer| {
        let request = codec::decode_client_request(&request(peer, None), 1);
        request.unwrap().unwrap().client
    });
}

#[test]
fn a_seeded_program_gets_new_tickets() {
    differs_in_each_run(|peer| request(peer, keys())[2..10].to_vec());
    differs_in_each_run(|peer| {
        let _node = start(peer, keys());
        receive(peer)[2..10].to_vec()
    });
}

#[test]
fn a_seeded_program_gets_new_transfer_numbers() {
    differs_in_each_run(|peer| {
        let (_node, transport) = start(peer, None);
        let (from, to, term) = (NodeId(1), NodeId(2), Term(1));
        let (time, payload) = (Time::ZERO, Payload::Command(vec![7; 5000].into()));
        let body = Body::AppendEntries {
            prev: Position::default(),
            entries: vec![Entry {
                term,
                time,
                payload,
            }]
            .into(),
            commit: 0,
            beat: HeartbeatRound::default(),
        };
        transport.send(
            &Outside::caller(),
            &[Message {
                from,
                to,
                term,
                body,
            }],
        );
        let transfer =
            (0..100).find_map(
                |_| match codec::decode_part(&receive(peer), 1).unwrap()?.2 {
                    Part::Piece(fragment) => Some(fragment.transfer >> 32),
                    Part::Greeting { number, length } => {
                        let (reply, mut buffer) = (
                            Part::GreetingReply {
                                number,
                                length,
                                buffer: 0,
                            },
                            [0; 64],
                        );
                        let reply = reply.encode(&mut buffer, 1, to, from).unwrap();
                        peer.send_to(reply, transport.local_addr()).unwrap();
                        None
                    }
                    _ => None,
                },
            );
        transfer.expect("a fragment follows the handshakes")
    });
}
