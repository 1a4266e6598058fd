//! Writers of small and of large values share an overloaded receiver, in virtual time.
//!
//! Each writer sends its next command when it has the reply to the previous one. It never retries,
//! so every request that the receiver drops is a failed call.

use std::mem::take;

use biglock::SessionRequest;

use super::*;
use crate::codec::cluster_tag::mark;
use crate::codec::{AnyAsk, ClientRequest, Outcome, SAFE_DATAGRAM, leader_query};

/// The writers of 100 bytes. They are enough to keep the backlog from emptying.
const SMALL_WRITERS: usize = 640;
const FRAGMENT_SIZE: u16 = 60_000;

/// The writers begin new calls during this many iterations of the receiver.
const ITERATIONS: usize = 50;

#[derive(Clone, Copy, Default)]
struct Writer {
    size: usize,
    begun: u64,
    answered: u64,
}

impl Writer {
    fn begin_call(&mut self, client: u64, fake: &Fake) {
        self.begun += 1;
        let ask = AnyAsk::Session(SessionRequest::Call {
            session: client,
            sequence: self.begun,
            seen: 0,
            command: vec![7; self.size].into(),
        });
        let xid = self.begun;
        let request = ClientRequest { client, xid, ask };
        let route = (
            SocketAddr::new(peer().ip(), 1000 + (client % 1000) as u16),
            OWN,
        );
        if let Ok(whole) = codec::encode_client_request(&mut [0; SAFE_DATAGRAM], CLUSTER, &request)
        {
            return fake.arrive(whole.into(), route);
        }
        let content = codec::request_content(&request, self.size);
        let mut buffer = vec![0; MAX_DATAGRAM];
        for (bytes, index) in content.chunks(FRAGMENT_SIZE.into()).zip(0..) {
            let part = Part::Piece(Fragment {
                transfer: xid,
                number: index + 1,
                total: content.len() as u32,
                size: FRAGMENT_SIZE,
                index,
                bytes,
            });
            let datagram = part.encode(&mut buffer, CLUSTER, NO_NODE, NO_NODE);
            fake.arrive(datagram.unwrap().into(), route);
        }
    }
}

/// Runs the small writers and `count` writers of `size` bytes, and returns these two groups.
fn run(count: usize, size: usize, time_per_reply: Duration) -> [Vec<Writer>; 2] {
    let ((fake, transport, mut receiver), outside) = (start(Vec::new()), &mut Outside::caller());
    let mut writers = vec![Writer::default(); SMALL_WRITERS + count];
    for (client, writer) in writers.iter_mut().enumerate() {
        writer.size = if client < SMALL_WRITERS { 100 } else { size };
        writer.begin_call(client as u64, &fake);
    }
    let (mut now, mut iterations) = (Time::ZERO, 0);
    while fake.unread() > 0 || receiver.overload.has_backlog() {
        assert!(receiver.run_once(outside));
        iterations += 1;
        let sent = take(&mut fake.0.lock().unwrap().contents);
        for (_, reply) in sent
            .iter()
            .flat_map(|it| codec::decode_client_reply(it, CLUSTER))
        {
            let writer = &mut writers[reply.client as usize];
            writer.answered += 1;
            now = now + time_per_reply;
            if iterations < ITERATIONS {
                writer.begin_call(reply.client, &fake);
            }
        }
        transport.monitor().tick(outside, now);
    }
    let large = writers.split_off(SMALL_WRITERS);
    [writers, large]
}

fn failed_calls(writers: &[Writer]) -> u64 {
    writers.iter().map(|it| it.begun - it.answered).sum()
}

#[test]
fn all_writers_get_the_same_share_whatever_the_size_of_their_values() {
    for (count, size) in [(150, 2000), (60, 100_000), (6, 1_000_000)] {
        let writers = run(count, size, Duration::from_millis(3)).concat();
        let calls = || writers.iter().map(|writer| writer.answered);
        let (fewest, most) = (calls().min().unwrap(), calls().max().unwrap());
        assert!(most <= fewest + 1, "{size} B: {fewest} to {most} calls");
        assert_eq!(failed_calls(&writers), 0, "{size} B");
    }
}

#[test]
fn no_call_fails_if_the_large_values_exceed_the_backlog() {
    for (count, size) in [(170, 100_000), (17, 1_000_000)] {
        let writers = run(count, size, Duration::from_millis(1)).concat();
        assert_eq!(failed_calls(&writers), 0, "{size} B");
    }
}

#[test]
fn only_small_requests_are_dropped_for_their_age() {
    for size in [2000, 100_000, 1_000_000] {
        let [small, large] = run(2, size, Duration::from_millis(20));
        assert!(failed_calls(&small) > 0, "{size} B");
        assert_eq!(failed_calls(&large), 0, "{size} B");
    }
}

/// Without that answer, the client would upload its value again.
#[test]
fn only_a_query_about_a_queued_fragmented_request_is_answered_at_once() {
    for client in [999, mark(999)] {
        for (size, subject, is_answered) in
            [(100_000, 1, true), (100_000, 5, false), (100, 1, false)]
        {
            let (fake, _transport, mut receiver) = start(Vec::new());
            let outside = &mut Outside::caller();
            let leader = message(2, 1, biglock_doubles::cluster::heartbeat());
            fake.node().unwrap().receive(outside, leader);
            for other in 0..900 {
                Writer::default().begin_call(other, &fake);
            }
            let mut writer = Writer {
                size,
                ..Writer::default()
            };
            writer.begin_call(client, &fake);
            let (query, buffer) = (
                leader_query::request(client, subject),
                &mut [0; SAFE_DATAGRAM],
            );
            let query = codec::encode_client_request(buffer, CLUSTER, &query).unwrap();
            fake.arrive(query.into(), (peer(), OWN));
            while fake.unread() > 0 {
                assert!(receiver.run_once(outside));
            }
            assert!(receiver.overload.has_backlog());
            let sent = take(&mut fake.0.lock().unwrap().contents);
            let replies = sent
                .iter()
                .flat_map(|it| codec::decode_client_reply(it, CLUSTER));
            let own = replies.filter(|(_, reply)| reply.client == client);
            let outcomes = Vec::from_iter(own.map(|(_, reply)| reply.outcome));
            let expected = Vec::from_iter(is_answered.then_some(Outcome::Busy));
            assert_eq!(outcomes, expected, "{size} B, request {subject}");
        }
    }
}
