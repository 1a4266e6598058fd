use bytes::Bytes;
use fastrand::Rng;

use super::*;
use crate::codec::SAFE_DATAGRAM;
use crate::fragment::Packet;

/// No socket is opened.
fn address(client: usize) -> SocketAddr {
    ([192, 0, 2, 1], client as u16).into()
}

fn begin(replies: &mut LongReplies, now: Time, client: usize, id: RequestId, of: &Bytes) -> bool {
    let senders = &mut SenderFactory {
        max_datagram: SAFE_DATAGRAM,
        safe_datagram: SAFE_DATAGRAM,
        has_offload: true,
        random: Rng::with_seed(1),
    };
    let of = &of.clone().into();
    let (sender, own) = (address(client), None);
    replies.begin(
        now,
        (Origin { sender, own }, id),
        of,
        senders,
        &mut Vec::new(),
    )
}

/// Runs until all replies are abandoned. Returns the number of datagrams.
fn run_without_acks(replies: &mut LongReplies) -> usize {
    let mut packets = Vec::new();
    for seconds in 0..4 {
        let now = Time::from_millis(1000 * seconds);
        for _ in 0..replies.to.len() {
            replies.poll(now, &mut packets, &mut Vec::new());
        }
        assert_eq!(replies.check(), Ok(()));
    }
    assert_eq!(replies.due(), None);
    packets.len()
}

#[test]
fn replies_have_a_limit_and_abandoned_ones_leave_room() {
    let (replies, now) = (&mut LongReplies::default(), Time::ZERO);
    let content = Bytes::from(vec![0; MAX_BYTES / 100]);
    assert!((0..100).all(|client| begin(replies, now, client, (1, 1), &content)));
    assert!(!begin(replies, now, 100, (1, 1), &content));
    assert!(begin(replies, now, 0, (1, 2), &content), "it replaces one");
    assert_eq!(run_without_acks(replies), 100, "one handshake for each");
    assert!(begin(replies, now, 100, (1, 1), &content));
}

#[test]
fn the_clients_that_were_idle_the_longest_are_forgotten() {
    let (replies, content) = (&mut LongReplies::default(), Bytes::from(vec![0; 2000]));
    // The first client is used again at the end.
    let clients = [0].into_iter().chain((0..MAX_IDLE + 10).rev());
    for (client, nanos) in clients.zip(0..) {
        begin(replies, Time::from_nanos(nanos), client, (1, 1), &content);
    }
    assert_eq!(run_without_acks(replies), MAX_IDLE + 10);
    assert!(replies.to.keys().copied().eq((0..MAX_IDLE).map(address)));
}

/// The first requests of all clients have the same number.
#[test]
fn a_new_client_at_the_address_of_another_gets_its_own_reply() {
    let (replies, content) = (&mut LongReplies::default(), Bytes::from(vec![0; 2000]));
    for id in [(1, 1), (2, 1)] {
        assert!(!replies.answers(address(1), id));
        begin(replies, Time::ZERO, 1, id, &content);
        assert!(replies.answers(address(1), id) && !replies.answers(address(2), id));
    }
}

/// Each client asks again as soon as it was served, and still none is passed over.
#[test]
fn clients_are_served_a_few_at_a_time_in_the_order_of_their_wait() {
    let (replies, content) = (&mut LongReplies::default(), Bytes::from(vec![0; 2000]));
    let (clients, mut served) = (Vec::from_iter((0..3 * CLIENTS_AT_ONCE).rev()), Vec::new());
    for (&client, nanos) in clients.iter().zip(0..) {
        begin(replies, Time::from_nanos(nanos), client, (1, 1), &content);
    }
    for millis in 1..=3 {
        let (now, mut packets) = (Time::from_millis(millis), Vec::new());
        replies.poll(now, &mut packets, &mut Vec::new());
        assert_eq!(packets.len(), CLIENTS_AT_ONCE);
        for (_, to, _) in packets {
            served.push(usize::from(to.port()));
            begin(replies, now, to.port().into(), (1, 2), &content);
        }
    }
    assert_eq!(served, clients);
}

/// Otherwise a new client of a busy node would get short datagrams for a long time.
#[test]
fn the_longer_handshake_leaves_also_after_a_wait_behind_other_clients() {
    for waited in [0, 10, 1000] {
        let mut sender = FragmentSender::new(32_000, 1200, 1);
        sender.begin(Time::ZERO, Bytes::from(vec![0; 100_000]));
        let Some(Packet::Handshake { number, length }) = sender.poll(Time::ZERO) else {
            panic!("a transfer begins with a handshake");
        };
        sender.on_reply(
            Time::from_millis(1),
            &Part::handshake_reply(number, length, 1 << 20),
        );
        let next = sender.poll(Time::from_millis(1 + waited));
        assert!(
            matches!(next, Some(Packet::Handshake { length: 32_000, .. })),
            "after {waited} ms"
        );
        // Without a reply to it, the fragments follow.
        assert!(matches!(
            sender.poll(sender.due().unwrap()),
            Some(Packet::Fragment { .. })
        ));
    }
}
