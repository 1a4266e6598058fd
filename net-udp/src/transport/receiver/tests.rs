//! The turns of a receiver on a socket whose datagrams the test provides.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Mutex;

use biglock::raft::{Body, HeartbeatRound, Position};
use biglock::{Clock, Entry, Payload, Receive, Term, Transport};

use super::*;
use crate::link::system::OperatingSystem;
use crate::socket::Datagrams;
use crate::{UdpConfig, UdpTransport};

const CLUSTER: u64 = 1;

/// The address to which all datagrams were sent.
const OWN: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 9));

fn peer() -> SocketAddr {
    ([127, 0, 0, 2], 2).into()
}

/// The socket and the node of the receiver.
#[derive(Default)]
struct Fake(Mutex<Records>);

#[derive(Default)]
struct Records {
    arrived: VecDeque<Vec<u8>>,
    failed_reads: usize,
    /// The number of messages in each section of the node.
    sections: Vec<usize>,
    /// The destination and the source of each datagram.
    sent: Vec<(SocketAddr, Option<IpAddr>)>,
}

impl Datagrams for Fake {
    fn send(&self, _: &[u8], to: SocketAddr, own: Option<IpAddr>) -> io::Result<()> {
        self.0.lock().unwrap().sent.push((to, own));
        Ok(())
    }

    fn receive(&self, buffer: &mut [u8], _: bool) -> io::Result<Received> {
        Ok(self.receive_now(buffer).expect("a datagram"))
    }

    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        let mut records = self.0.lock().unwrap();
        records.failed_reads += usize::from(records.arrived.is_empty());
        let datagram = records.arrived.pop_front()?;
        buffer[..datagram.len()].copy_from_slice(&datagram);
        Some((datagram.len(), peer(), Some(OWN)))
    }

    fn receive_buffer(&self) -> usize {
        1 << 20
    }
}

impl Receive for Fake {
    fn receive(&self, outside: &mut Outside, message: Message) {
        self.receive_all(outside, vec![message]);
    }

    fn receive_all(&self, _: &mut Outside, messages: Vec<Message>) {
        self.0.lock().unwrap().sections.push(messages.len());
    }

    fn receiver_panicked(&self) {}
}

/// Node 1, which listens on all addresses and knows no other node.
fn start(datagrams: Vec<Vec<u8>>) -> (Arc<Fake>, UdpTransport, Receiver) {
    let fake = Arc::new(Fake::default());
    fake.0.lock().unwrap().arrived = datagrams.into();
    let config = UdpConfig::new(NodeId(1), CLUSTER, ([0, 0, 0, 0], 1).into());
    let system = Arc::new(OperatingSystem);
    let transport = UdpTransport::over(config, fake.clone(), system, Clock::manual()).unwrap();
    let threads = transport.threads(&mut Outside::caller(), Inbox::new(fake.clone()));
    (fake, transport, threads.unwrap().0)
}

fn message(from: u64, to: u64, body: Body) -> Message {
    let (from, to, term) = (NodeId(from), NodeId(to), Term(1));
    Message {
        from,
        to,
        term,
        body,
    }
}

fn datagram(body: Body) -> Vec<u8> {
    let buffer = &mut [0; 1200];
    let encoded = codec::encode_message(buffer, CLUSTER, &message(2, 1, body));
    encoded.unwrap().to_vec()
}

/// One entry after this index.
fn entry_after(index: u64, commit: u64) -> Vec<u8> {
    let (term, time, payload) = (Term(1), Time::ZERO, Payload::Noop);
    datagram(Body::AppendEntries {
        prev: Position { term, index },
        entries: Vec::from([Entry {
            term,
            time,
            payload,
        }])
        .into(),
        commit,
        beat: HeartbeatRound::default(),
    })
}

/// The sections of the node, and the number of reads that found nothing.
fn receive_all(datagrams: Vec<Vec<u8>>) -> (Vec<usize>, usize) {
    let (fake, _, mut receiver) = start(datagrams);
    while !fake.0.lock().unwrap().arrived.is_empty() {
        assert!(receiver.turn(&mut Outside::caller()));
    }
    let records = fake.0.lock().unwrap();
    (records.sections.clone(), records.failed_reads)
}

#[test]
fn no_read_fails_after_a_message_that_usually_comes_alone() {
    let alone = vec![datagram(Body::TimeoutNow), entry_after(5, 5)];
    assert_eq!(receive_all(alone), (vec![1, 1], 0));
}

#[test]
fn entries_that_have_piled_up_share_a_section() {
    // The leader waits for replies, or this node catches up.
    for commit in [4, 100] {
        let piled_up = (5..9).map(|index| entry_after(index, commit)).collect();
        assert_eq!(receive_all(piled_up), (vec![1, 3], 1));
    }
}

/// Otherwise a stream of such datagrams could keep the thread alive.
#[test]
fn every_datagram_ends_the_thread_after_a_stop() {
    let valid = datagram(Body::TimeoutNow);
    let cut = (0..=valid.len()).map(|length| valid[..length].to_vec());
    for datagram in cut.chain([entry_after(5, 4)]) {
        let (fake, transport, mut receiver) = start(vec![datagram]);
        transport.stop(&Outside::caller());
        assert!(!receiver.turn(&mut Outside::caller()));
        assert!(fake.0.lock().unwrap().sections.is_empty());
    }
}

#[test]
fn only_a_valid_message_gives_the_addresses_of_the_reply() {
    let valid = datagram(Body::TimeoutNow);
    for length in 0..=valid.len() {
        let (fake, transport, mut receiver) = start(vec![valid[..length].to_vec()]);
        assert!(receiver.turn(&mut Outside::caller()));
        transport.send(&Outside::caller(), &[message(1, 2, Body::TimeoutNow)]);
        let expected = (length == valid.len()).then_some((peer(), Some(OWN)));
        assert_eq!(fake.0.lock().unwrap().sent, Vec::from_iter(expected));
    }
}
