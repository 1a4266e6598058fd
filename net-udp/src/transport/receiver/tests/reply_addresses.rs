//! A node that listens on all addresses replies from the address that was asked, however many other
//! senders it has heard from since the request.

use super::*;
use crate::codec::{AnyAsk, ClientRequest, Outcome, leader_query};

/// More senders than the transport remembers, and than it holds for a notice of the next leader.
const SENDERS: u16 = 10_000;

/// The address of a client, and the address at which it asks the node.
fn route(client: u16) -> (SocketAddr, IpAddr) {
    let own = [127, 0, 1, client as u8];
    (([127, 0, 0, 3], client).into(), own.into())
}

fn send_request(fake: &Fake, request: &ClientRequest<AnyAsk>) {
    let buffer = &mut [0; 100];
    let encoded = codec::encode_client_request(buffer, CLUSTER, request);
    let mut datagram = encoded.unwrap().to_vec();
    codec::accept_long_reply(&mut datagram);
    fake.arrive(datagram, route(request.client as u16));
}

fn receive_everything(fake: &Fake, receiver: &mut Receiver) {
    while fake.unread() > 0 || receiver.overload.has_backlog() {
        assert!(receiver.run_once(&mut Outside::caller()));
    }
}

/// Many other senders each send a datagram that gets no reply.
fn flood(fake: &Fake, receiver: &mut Receiver) {
    for port in 0..SENDERS {
        fake.arrive(Vec::new(), (([127, 0, 0, 4], port).into(), OWN));
    }
    receive_everything(fake, receiver);
}

#[track_caller]
fn assert_replies(fake: &Fake, count: usize) {
    let sent = fake.0.lock().unwrap().sent.clone();
    let is_wrong = |(to, own): &&(SocketAddr, _)| *own != Some(route(to.port()).1);
    assert_eq!(
        (sent.len(), sent.iter().filter(is_wrong).count()),
        (count, 0)
    );
}

/// Replaces the idle node with the only member of a cluster, and waits until it is the leader.
fn start_leader(fake: &Fake) {
    let (_, node) = fake.1.get_or_init(|| unconnected_node(Config::new(1, [1])));
    node.wait_for_leader(Duration::from_secs(60)).unwrap();
}

#[test]
fn a_request_in_the_backlog_keeps_its_address_and_the_leader_advertises_it() {
    let fake = Arc::new(Fake::default());
    start_leader(&fake);
    let (_transport, mut receiver, _) = start_on(&fake, None);
    for client in 0..SENDERS {
        send_request(&fake, &leader_query::request(client.into(), 1));
    }
    receive_everything(&fake, &mut receiver);
    assert_replies(&fake, SENDERS.into());
    for datagram in &fake.0.lock().unwrap().contents {
        let (_, reply) = codec::decode_client_reply(datagram, CLUSTER).unwrap();
        let asked = SocketAddr::new(route(reply.client as u16).1, 1);
        let leader = Some((NodeId(1), Some(asked)));
        assert_eq!(reply.outcome, Outcome::NotLeader { leader });
    }
}

#[test]
fn a_request_that_waits_for_the_node_keeps_its_address() {
    let (fake, _transport, mut receiver) = start(Vec::new());
    let (client, xid, ask) = (7, 1, AnyAsk::Members);
    send_request(&fake, &ClientRequest { client, xid, ask });
    flood(&fake, &mut receiver);
    assert_replies(&fake, 0);
    fake.1.get().unwrap().1.shutdown().unwrap();
    assert_replies(&fake, 1);
}

#[test]
fn the_notice_of_a_new_leader_leaves_from_the_address_of_the_refused_request() {
    let (fake, _transport, mut receiver) = start(Vec::new());
    send_request(&fake, &leader_query::request(7, 1));
    flood(&fake, &mut receiver);
    assert_replies(&fake, 1);
    let heartbeat = Body::AppendEntries {
        prev: Position::default(),
        entries: Vec::new().into(),
        commit: 0,
        beat: HeartbeatRound::default(),
    };
    let (inbox, node) = fake.1.get().unwrap();
    inbox.deliver_all(&mut Outside::caller(), vec![message(2, 1, heartbeat)]);
    node.wait_for_leader(Duration::from_secs(60)).unwrap();
    fake.arrive(Vec::new(), (peer(), OWN));
    receive_everything(&fake, &mut receiver);
    assert_replies(&fake, 2);
}

#[test]
fn a_fragmented_reply_keeps_its_address() {
    let fake = Arc::new(Fake::default());
    start_leader(&fake);
    let (_transport, mut receiver, sender) = start_on(&fake, None);
    let (client, xid, ask) = (7, 1, AnyAsk::Read("key".into()));
    send_request(&fake, &ClientRequest { client, xid, ask });
    flood(&fake, &mut receiver);
    assert!(sender.run_once(&mut Outside::caller(), |_, _| {}));
    let handshakes = fake.0.lock().unwrap().sent.len();
    assert_replies(&fake, handshakes.max(1));
}

#[test]
fn clients_do_not_displace_the_address_that_another_node_uses() {
    for has_keys in [false, true] {
        let mut pair = Pair::new(has_keys);
        pair.run_once_with(&[datagram(Body::TimeoutNow)]);
        flood(&pair.fake, &mut pair.receiver);
        let reply = message(1, 2, Body::TimeoutNow);
        pair.transport.send(&Outside::caller(), &[reply]);
        // This also checks the addresses.
        assert_eq!(pair.take_sent().len(), 1);
    }
}
