//! A socket with more requests than an iteration serves. The node is idle, and refuses each at
//! once.

use super::*;
use crate::codec::{AnyAsk, ClientRequest, STATUS_DATAGRAM};
use crate::transport::receiver::backlog::READ_AHEAD;
use crate::transport::receiver::overload::MAX_IN_A_ROW;

/// Far more than the iterations up to the first backlog serve.
const MANY: usize = 3 * MAX_IN_A_ROW;

fn request(client: usize) -> ClientRequest<AnyAsk> {
    let (client, xid, ask) = (client as u64, 1, AnyAsk::Transfer(NodeId(2)));
    ClientRequest { client, xid, ask }
}

fn requests(clients: impl Iterator<Item = usize>) -> Vec<Vec<u8>> {
    let encode = |client| {
        codec::encode_client_request(&mut [0; 64], CLUSTER, &request(client))
            .unwrap()
            .to_vec()
    };
    clients.map(encode).collect()
}

impl Fake {
    /// The clients that have got a reply, in that order.
    fn answered(&self) -> Vec<usize> {
        let sent = &self.0.lock().unwrap().contents;
        let replies = sent
            .iter()
            .flat_map(|it| codec::decode_client_reply(it, CLUSTER));
        replies.map(|(_, reply)| reply.client as usize).collect()
    }
}

/// Runs the iterations up to the first that leaves a backlog.
fn overloaded(datagrams: Vec<Vec<u8>>) -> (Arc<Fake>, UdpTransport, Receiver) {
    let (fake, transport, mut receiver) = start(datagrams);
    while !receiver.overload.has_backlog() {
        assert!(receiver.run_once(&mut Outside::caller()));
    }
    (fake, transport, receiver)
}

#[test]
fn without_an_overload_no_request_waits_for_later_datagrams() {
    let (fake, _transport, mut receiver) = start(Vec::new());
    for bursts in 1..=3 {
        fake.0.lock().unwrap().arrived = requests(0..MAX_IN_A_ROW).into();
        while fake.unread() > 0 {
            assert!(receiver.run_once(&mut Outside::caller()));
            assert_eq!(fake.answered().len() + fake.unread(), bursts * MAX_IN_A_ROW);
        }
    }
}

#[test]
fn messages_and_status_requests_overtake_the_backlog_but_fragmented_requests_do_not() {
    let content = codec::request_content(&request(MANY), 0);
    let long = Part::Piece(Fragment {
        transfer: 1,
        number: 1,
        total: content.len() as u32,
        size: 1000,
        index: 0,
        bytes: &content,
    });
    let mut datagrams = requests(0..MANY);
    datagrams.extend([
        datagram(Body::TimeoutNow),
        codec::encode_status_request(&mut [0; STATUS_DATAGRAM], CLUSTER).into(),
        encoded(&long, 0, 0),
        entry_after(5, 5),
    ]);
    let (fake, transport, mut receiver) = overloaded(datagrams);
    let (counters, answered) = (transport.counters(), fake.answered());
    assert_eq!((counters.delivered, counters.status_requests), (2, 1));
    assert_eq!(answered.len(), MAX_IN_A_ROW + MAX_DRAINED);
    while receiver.overload.has_backlog() {
        assert!(receiver.run_once(&mut Outside::caller()));
    }
    assert_eq!(fake.answered(), Vec::from_iter(0..=MANY));
}

#[test]
fn a_batch_counts_as_its_calls_and_is_dropped_like_a_small_request() {
    let batch = |client: u64| {
        let (sequence, command) = Default::default();
        let ask = AnyAsk::Commands {
            session: 1,
            seen: 1,
            commands: vec![codec::NumberedCommand { sequence, command }; MAX_IN_A_ROW],
        };
        let xid = 1;
        let content = codec::request_content(&ClientRequest { client, xid, ask }, 0);
        let fragment = Part::Piece(Fragment {
            transfer: client,
            number: 1,
            total: content.len() as u32,
            size: 5000,
            index: 0,
            bytes: &content,
        });
        let buffer = &mut [0; 6000];
        (fragment.encode(buffer, CLUSTER, NO_NODE, NO_NODE).unwrap()).to_vec()
    };
    let (fake, transport, mut receiver) = overloaded((1..=5).map(batch).collect());
    assert_eq!(
        fake.answered(),
        [1, 2],
        "one directly, and one from the backlog"
    );
    let (outside, later) = (&mut Outside::caller(), Time::from_millis(5000));
    transport.monitor().tick(outside, later);
    assert!(receiver.run_once(outside) && !receiver.overload.has_backlog());
    assert_eq!(fake.answered(), [1, 2]);
}

/// The fake socket panics at a wait for a further datagram.
#[test]
fn a_backlog_is_served_in_order_without_copies_or_a_wait() {
    let (fake, _transport, mut receiver) =
        overloaded(requests((0..MANY).chain(MAX_IN_A_ROW..MANY)));
    fake.0.lock().unwrap().arrived = requests(MANY..MANY + 1).into();
    while receiver.overload.has_backlog() {
        assert!(receiver.run_once(&mut Outside::caller()));
    }
    assert_eq!(fake.answered(), Vec::from_iter(0..=MANY));
}

#[test]
fn a_socket_that_stays_full_prevents_neither_replies_nor_a_stop() {
    let (fake, transport, mut receiver) = overloaded(requests(0..MANY + READ_AHEAD * MAX_DRAINED));
    transport.stop(&Outside::caller());
    assert!(!receiver.run_once(&mut Outside::caller()));
    assert!(fake.unread() > 0);
    assert_eq!(fake.answered().len(), MAX_IN_A_ROW + MAX_DRAINED);
}

#[test]
fn tickets_are_renewed_during_an_overload() {
    let (mut pair, outside) = (Pair::new(true), &mut Outside::caller());
    pair.run_once_with(&requests(0..MAX_IN_A_ROW + 2 * MAX_DRAINED));
    assert!(pair.receiver.overload.has_backlog());
    let due = pair.receiver.renewal;
    pair.transport.monitor().tick(outside, due);
    assert!(pair.receiver.run_once(outside));
    assert_eq!(pair.receiver.renewal, due + RENEW);
}
