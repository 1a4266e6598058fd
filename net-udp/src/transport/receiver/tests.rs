//! The iterations of a receiver on a socket whose datagrams the test provides.

mod mixed_sizes;
mod moved_members;
mod overload;
mod reply_addresses;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Mutex, OnceLock, mpsc};

use biglock::node::NodeThreads;
use biglock::raft::{Body, HeartbeatRound, Position};
use biglock::{Clock, Config, Entry, MemoryStorage, Node, Payload, Receive, Term, Transport};
use biglock_doubles::HookedTransport;

use super::*;
use crate::authentication::Tickets;
use crate::authentication::{self, RENEW};
use crate::codec::{Fragment, NO_NODE, Part};
use crate::fragment::Packet;
use crate::link::system::OperatingSystem;
use crate::locked_state::TransportState;
use crate::locked_state::long_messages::To;
use crate::socket::{Datagrams, Received};
use crate::transport::Sender;
use crate::{Keys, UdpConfig, UdpTransport};
use biglock::NodeId;

const CLUSTER: u64 = 1;
const KEY: &str = "0123456789abcdef0123456789abcdef";

/// The address to which all datagrams were sent.
const OWN: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 9));

fn peer() -> SocketAddr {
    ([127, 0, 0, 2], 2).into()
}

/// The socket and the node of the receiver. The requests of clients go to an idle node.
#[derive(Default)]
struct Fake(Mutex<Records>, OnceLock<(Inbox, Node)>);

#[derive(Default)]
struct Records {
    arrived: VecDeque<Vec<u8>>,
    /// The source and the destination of each of these. The default is `peer()` and `OWN`.
    routes: VecDeque<(SocketAddr, IpAddr)>,
    /// The length of the datagrams in each of these, if the system has joined them.
    stride: Option<usize>,
    failed_reads: usize,
    /// The number of messages in each section of the node.
    sections: Vec<usize>,
    /// The destination and the source of each datagram.
    sent: Vec<(SocketAddr, Option<IpAddr>)>,
    contents: Vec<Vec<u8>>,
    refuses_batches: bool,
    batches: usize,
}

impl Fake {
    /// A datagram arrives from this source, at this address of the node.
    fn arrive(&self, datagram: Vec<u8>, route: (SocketAddr, IpAddr)) {
        let mut records = self.0.lock().unwrap();
        records.arrived.push_back(datagram);
        records.routes.push_back(route);
    }

    fn unread(&self) -> usize {
        self.0.lock().unwrap().arrived.len()
    }
}

impl Datagrams for Fake {
    fn send(&self, bytes: &[u8], to: SocketAddr, own: Option<IpAddr>) -> io::Result<()> {
        let mut records = self.0.lock().unwrap();
        records.sent.push((to, own));
        records.contents.push(bytes.into());
        Ok(())
    }

    fn send_batch(&self, batch: Batch<'_>, to: SocketAddr, own: Option<IpAddr>) -> io::Result<()> {
        self.0.lock().unwrap().batches += 1;
        if self.0.lock().unwrap().refuses_batches {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        batch.datagrams().try_for_each(|it| self.send(it, to, own))
    }

    fn receive_batch(&self, buffer: &mut [u8], soon: bool) -> io::Result<ReceivedBatch> {
        let received = Datagrams::receive(self, buffer, soon)?;
        Ok((
            received,
            self.0.lock().unwrap().stride.unwrap_or(received.0),
        ))
    }

    fn receive(&self, buffer: &mut [u8], _: bool) -> io::Result<Received> {
        Ok(self.receive_now(buffer).expect("a datagram"))
    }

    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        let mut records = self.0.lock().unwrap();
        records.failed_reads += usize::from(records.arrived.is_empty());
        let datagram = records.arrived.pop_front()?;
        buffer[..datagram.len()].copy_from_slice(&datagram);
        let (from, own) = records.routes.pop_front().unwrap_or((peer(), OWN));
        Some((datagram.len(), from, Some(own)))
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

    fn node(&self) -> Option<&NodeThreads> {
        Some(self.1.get_or_init(idle_node).0.node())
    }
}

/// A node whose clock stands still, so it knows no leader.
fn idle_node() -> (Inbox, Node) {
    let mut config = Config::new(1, [1, 2]);
    config.clock = Clock::manual();
    unconnected_node(config)
}

fn unconnected_node(config: Config) -> (Inbox, Node) {
    let (started, inboxes) = mpsc::channel();
    let transport = HookedTransport::unconnected().on_start(move |_, inbox| {
        started.send(inbox).unwrap();
        Ok(())
    });
    let node = Node::start(config, MemoryStorage::new(), transport, ()).unwrap();
    (inboxes.try_recv().unwrap(), node)
}

/// Node 1, which listens on all addresses and knows no other node.
fn start(datagrams: Vec<Vec<u8>>) -> (Arc<Fake>, UdpTransport, Receiver) {
    start_with_keys(datagrams, None)
}

fn start_with_keys(
    datagrams: Vec<Vec<u8>>,
    keys: Option<Keys>,
) -> (Arc<Fake>, UdpTransport, Receiver) {
    let fake = Arc::new(Fake::default());
    fake.0.lock().unwrap().arrived = datagrams.into();
    let (transport, receiver, _) = start_on(&fake, keys);
    (fake, transport, receiver)
}

/// The transport answers every read with a value that needs fragments.
fn start_on(fake: &Arc<Fake>, keys: Option<Keys>) -> (UdpTransport, Receiver, Sender) {
    let mut config = UdpConfig::new(NodeId(1), CLUSTER, ([0, 0, 0, 0], 1).into());
    config.keys = keys;
    let system = Arc::new(OperatingSystem);
    let transport = UdpTransport::over(config, fake.clone(), system, Clock::manual()).unwrap();
    let transport = transport.with_reader(|_| vec![7; 5000].into());
    let threads = transport.threads(&mut Outside::caller(), Inbox::new(fake.clone()));
    let (receiver, sender, _) = threads.unwrap();
    (transport, receiver, sender)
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
        assert!(receiver.run_once(&mut Outside::caller()));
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
        assert!(!receiver.run_once(&mut Outside::caller()));
        assert!(fake.0.lock().unwrap().sections.is_empty());
    }
}

#[test]
fn only_a_valid_message_gives_the_addresses_of_the_reply() {
    let valid = datagram(Body::TimeoutNow);
    for length in 0..=valid.len() {
        let (fake, transport, mut receiver) = start(vec![valid[..length].to_vec()]);
        assert!(receiver.run_once(&mut Outside::caller()));
        transport.send(&Outside::caller(), &[message(1, 2, Body::TimeoutNow)]);
        let expected = (length == valid.len()).then_some((peer(), Some(OWN)));
        assert_eq!(fake.0.lock().unwrap().sent, Vec::from_iter(expected));
    }
}

/// Node 1 and its peer, which has a ticket if there are keys.
struct Pair {
    fake: Arc<Fake>,
    receiver: Receiver,
    keys: Option<Keys>,
    tickets: Tickets,
    transport: UdpTransport,
}

impl Pair {
    fn new(has_keys: bool) -> Pair {
        let keys = has_keys.then(|| Keys::new([KEY]).unwrap());
        Pair::with_keys(keys.clone(), keys)
    }

    fn with_keys(of_node: Option<Keys>, keys: Option<Keys>) -> Pair {
        let (fake, transport, receiver) = start_with_keys(Vec::new(), of_node);
        let tickets = Tickets::new(2, 0);
        let mut pair = Pair {
            fake,
            receiver,
            keys,
            tickets,
            transport,
        };
        for _ in 0..2 {
            pair.run_once_with(&[Vec::new()]);
            pair.take_sent();
        }
        pair
    }

    /// One iteration, in which these datagrams of the peer arrive as one batch.
    fn run_once_with(&mut self, datagrams: &[Vec<u8>]) {
        self.run_once_altered(datagrams, |_| {});
    }

    /// Like `run_once_with`, but the network alters the datagrams.
    fn run_once_altered(&mut self, datagrams: &[Vec<u8>], alter: impl FnOnce(&mut [Vec<u8>])) {
        let mut datagrams = datagrams.to_vec();
        if let Some(keys) = &self.keys {
            for datagram in &mut datagrams {
                let header = self.tickets.outgoing(Time::ZERO, (OWN, 1).into(), datagram);
                *datagram = authentication::seal(&keys.ring(), header, datagram, <[u8]>::to_vec);
            }
        }
        alter(&mut datagrams);
        let mut records = self.fake.0.lock().unwrap();
        records.stride = Some(datagrams[0].len());
        records.arrived.push_back(datagrams.concat());
        drop(records);
        assert!(self.receiver.run_once(&mut Outside::caller()));
    }

    /// The content of the datagrams for the peer.
    fn take_sent(&mut self) -> Vec<Vec<u8>> {
        let mut records = self.fake.0.lock().unwrap();
        assert!(records.sent.iter().all(|way| *way == (peer(), Some(OWN))));
        let mut sent = std::mem::take(&mut records.contents);
        if let Some(keys) = &self.keys {
            for datagram in &mut sent {
                let batch = &mut [authentication::open(&keys.ring(), datagram).unwrap()];
                self.tickets.admit(Time::ZERO, (OWN, 1).into(), batch);
                assert!(!batch[0].admission.refused);
                *datagram = batch[0].payload.to_vec();
            }
        }
        sent
    }
}

fn encoded(part: &Part<'_>, from: u64, to: u64) -> Vec<u8> {
    let buffer = &mut [0; 1200];
    let encoded = part.encode(buffer, CLUSTER, NodeId(from), NodeId(to));
    encoded.unwrap().into()
}

/// With keys, the receiver lengthens a handshake, which must not overwrite the next datagram.
#[test]
fn one_iteration_handles_all_datagrams_of_a_batch() {
    let (number, length) = (1, codec::STATUS_DATAGRAM as u32);
    let handshake = encoded(&Part::Greeting { number, length }, 2, 1);
    let short = datagram(Body::TimeoutNow);
    // Each with its count, and the messages and replies that they cause.
    let kinds = [
        (short.clone(), 2 * MAX_DRAINED, (2 * MAX_DRAINED, 0)),
        (entry_after(5, 5), 3, (3, 0)),
        (handshake, 3, (0, 3)),
        (vec![0xff; 100], 3, (0, 0)),
    ];
    for (first, count, (messages, replies)) in kinds {
        for has_keys in [false, true] {
            let (mut pair, mut batch) = (Pair::new(has_keys), vec![first.clone(); count]);
            batch.push(short.clone());
            pair.run_once_with(&batch);
            let delivered = pair.fake.0.lock().unwrap().sections.iter().sum();
            assert_eq!((delivered, pair.take_sent().len()), (messages + 1, replies));
        }
    }
}

/// The fragment of 1,000 bytes with this index, in a message of 100 kB.
fn fragment<B>(transfer: u64, index: u32, bytes: B) -> Fragment<B> {
    Fragment {
        transfer,
        number: index + 1,
        total: 100_000,
        size: 1000,
        index,
        bytes,
    }
}

/// The peer uses the node's second key. The network alters one datagram and repeats another.
#[test]
fn a_batch_loses_only_its_refused_fragments_and_they_are_counted() {
    let keys = |first, second| Some(Keys::new([first, second]).unwrap());
    let other = "fedcba9876543210fedcba9876543210";
    let mut pair = Pair::with_keys(keys(other, KEY), keys(KEY, other));
    let datagram_of =
        |transfer, index| encoded(&Part::Piece(fragment(transfer, index, &[7; 1000])), 2, 1);
    // A late fragment of an earlier transfer must not pass for number 6.
    let batch =
        Vec::from_iter((0..8).map(|index| datagram_of(if index == 6 { 1 } else { 2 }, index)));
    pair.run_once_altered(&batch, |batch| {
        batch[2][500] ^= 1;
        batch[4] = batch[3].clone();
    });
    let [ack] = &pair.take_sent()[..] else {
        panic!("one ack covers a batch")
    };
    let Ok(Some((_, _, Part::Receipt(ack)))) = codec::decode_part(ack, CLUSTER) else {
        panic!("{ack:?}");
    };
    assert_eq!((ack.next, ack.bits, ack.latest), (2, &[0b10_1010][..], 8));
    let counters = pair.transport.counters();
    assert_eq!((counters.unauthenticated, counters.replayed), (1, 1));
}

#[test]
fn the_same_datagrams_leave_whether_or_not_batches_are_refused() {
    let bytes = |index| vec![index as u8; 1000];
    let datagram_of = |index| encoded(&Part::Piece(fragment(1, index, &bytes(index))), 1, 2);
    let expected = Vec::from_iter((0..100).map(datagram_of));
    let run = |first| {
        let parts = (first..first + 50).map(|index| bytes(index).into());
        let fragment = fragment(1, first, parts.collect());
        (To::Node(NodeId(2)), peer(), Packet::Fragment { fragment })
    };
    for (has_keys, refuses) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut pair = Pair::new(has_keys);
        pair.fake.0.lock().unwrap().refuses_batches = refuses;
        (pair.receiver.link).send_packets(&mut Outside::caller(), vec![run(0), run(50)], 0);
        assert!(pair.take_sent() == expected, "{has_keys}, {refuses}");
        assert_eq!(pair.fake.0.lock().unwrap().batches, 2);
    }
}
