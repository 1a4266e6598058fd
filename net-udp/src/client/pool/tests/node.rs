//! The surroundings of one client in virtual time: a slow link, and a node that speaks the real
//! format. They run while the client waits for a datagram.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::lock::{Guarded, Monitor};
use biglock::{Clock, NodeId, Outside, SessionReply, SessionRequest, Time, codec::decode};
use bytes::Bytes;
use fastrand::Rng;

use crate::client::system::ClientSystem;
use crate::codec::{
    self, AnyAsk, ClientReply, ClientRequest, Content, NO_NODE, Outcome, Part, SAFE_DATAGRAM,
    leader_query,
};
use crate::fragment::{FragmentSender, Reassembler, SenderFactory};
use crate::peers::{HostLookups, NodeAddress};
use crate::socket::{ClientDatagrams, Datagrams, Received};
use crate::{Client, ClientConfig};

const CLUSTER: u64 = 7;
const NODE: NodeId = NodeId(1);

/// The address of both ends. No socket exists. On loopback, fragments would be longer.
const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 1);

const LATENCY: Duration = Duration::from_millis(5);
const TIME_PER_BYTE: Duration = Duration::from_micros(50);
const RECEIVE_BUFFER: usize = 1 << 20;

/// A clock that the test moves.
pub(super) struct ManualClock(Monitor<Nothing>);

struct Nothing;

impl Guarded for Nothing {
    type Digest = ();
    type Audience = ();
    const AUDIENCES: &'static [()] = &[];

    fn digest(&self) {}
    fn check(&self, (): &()) -> Result<(), String> {
        Ok(())
    }
    fn give_up(&mut self, _: &'static str) {}
}

impl ManualClock {
    pub(super) fn new() -> ManualClock {
        ManualClock(Monitor::with_clock(Nothing, Clock::manual()))
    }

    pub(super) fn clock(&self) -> &Clock {
        self.0.clock()
    }

    pub(super) fn advance(&self, to: Time) {
        self.0.tick(&mut Outside::caller(), to);
    }
}

/// A command that the node answers after the time `work`, with `answer` bytes.
pub(super) fn command(number: usize, work: Duration, padding: usize, answer: usize) -> Bytes {
    let padding = Bytes::from(vec![0; padding]);
    biglock::codec::encode(&(number, work, answer, padding)).into()
}

/// About the time that a request and its reply spend on the link, if they have this many bytes.
pub(super) fn transfer_time(bytes: usize) -> Duration {
    LATENCY * 2 + TIME_PER_BYTE * (bytes as u32 + 150)
}

/// The datagrams on their way in one direction, and when they arrive.
#[derive(Default)]
struct Link(VecDeque<(Time, Vec<u8>)>);

impl Link {
    fn send(&mut self, now: Time, bytes: &[u8]) {
        let free = self.0.back().map_or(now, |(arrival, _)| *arrival);
        let arrival = free.max(now + LATENCY) + TIME_PER_BYTE * bytes.len() as u32;
        self.0.push_back((arrival, bytes.into()));
    }

    fn send_part(&mut self, now: Time, part: &Part<'_>) {
        let buffer = &mut [0; SAFE_DATAGRAM];
        self.send(now, part.encode(buffer, CLUSTER, NODE, NO_NODE).unwrap());
    }

    fn due(&self) -> Time {
        self.0.front().map_or(Time::NEVER, |(arrival, _)| *arrival)
    }

    fn take(&mut self, now: Time) -> Option<Vec<u8>> {
        (self.due() <= now).then(|| self.0.pop_front().unwrap().1)
    }
}

struct Node {
    clock: ManualClock,
    /// In this time, the node loses all datagrams and replies.
    outage: Range<Time>,
    to_node: Link,
    to_client: Link,
    reassembler: Reassembler,
    sender: FragmentSender,
    /// The replies by the numbers of their requests, and when they are ready.
    pending: BTreeMap<u64, (Time, ClientReply)>,
    /// The number of the latest request that ran, and those of all commands.
    latest_xid: u64,
    ran: BTreeSet<usize>,
}

impl Node {
    /// Runs until a datagram reaches the client, or up to this time.
    fn run(&mut self, until: Time) {
        loop {
            let replies = self.pending.values().map(|(ready, _)| *ready);
            let next = replies
                .chain(self.sender.due())
                .fold(self.to_node.due(), Time::min);
            let end = until.min(self.to_client.due());
            self.clock.advance(next.min(end));
            if next > end {
                return;
            }
            self.step(self.clock.clock().now());
        }
    }

    fn step(&mut self, now: Time) {
        let is_up = !self.outage.contains(&now);
        if let Some(datagram) = self.to_node.take(now).filter(|_| is_up) {
            self.receive(now, &datagram);
        }
        let ready = self.pending.iter().find(|(_, (ready, _))| *ready <= now);
        if let Some(xid) = ready.map(|(xid, _)| *xid)
            && let Some((_, reply)) = self.pending.remove(&xid).filter(|_| is_up)
        {
            self.reply(now, &reply);
        }
        if !is_up {
            self.sender.abandon();
        }
        while let Some(mut packet) = self.sender.poll(now) {
            self.to_client.send_part(now, &packet.part());
        }
    }

    fn receive(&mut self, now: Time, datagram: &[u8]) {
        match codec::decode_part(datagram, CLUSTER).unwrap() {
            None => {
                let request = codec::decode_client_request(datagram, CLUSTER);
                self.serve(now, request.unwrap().expect("a request"));
            }
            Some((_, _, Part::Greeting { number, length })) => {
                let reply = Part::handshake_reply(number, length, RECEIVE_BUFFER);
                self.to_client.send_part(now, &reply);
            }
            Some((_, _, Part::Piece(fragment))) => {
                let whole = self.reassembler.add(now, (NO_NODE, ADDRESS), &fragment);
                let link = &mut self.to_client;
                self.reassembler
                    .send_acks(|_, ack| link.send_part(now, ack));
                if let Some(content) = whole.unwrap()
                    && let Ok(Content::Request(it)) = codec::decode_content(content, NO_NODE, NODE)
                {
                    self.serve(now, it);
                }
            }
            Some((_, _, reply)) => drop(self.sender.on_reply(now, &reply)),
        }
    }

    fn serve(&mut self, now: Time, ClientRequest { client, xid, ask }: ClientRequest<AnyAsk>) {
        let (mut ready, leader) = (now, Some((NODE, None)));
        let outcome = match (leader_query::subject(xid, &ask), ask) {
            (Some(subject), _) if self.pending.contains_key(&subject) => Outcome::Busy,
            (Some(_), _) => Outcome::NotLeader { leader },
            (_, AnyAsk::Session(SessionRequest::Open { .. })) => {
                Outcome::Session(SessionReply::Opened { session: 1 })
            }
            (_, AnyAsk::Session(SessionRequest::Close { .. })) => {
                Outcome::Session(SessionReply::Closed)
            }
            (_, AnyAsk::Session(SessionRequest::Call { command, .. })) => {
                let (number, work, answer, _): (_, Duration, _, Bytes) = decode(&command).unwrap();
                // A copy gets the stored reply.
                if std::mem::replace(&mut self.latest_xid, xid) != xid {
                    self.ran.insert(number);
                    ready = now + work;
                }
                Outcome::Session(SessionReply::Done(vec![0; answer].into()))
            }
            _ => return,
        };
        let reply = ClientReply {
            client,
            xid,
            outcome,
        };
        self.pending.entry(xid).or_insert((ready, reply));
    }

    fn reply(&mut self, now: Time, reply: &ClientReply) {
        match codec::encode_client_reply(&mut [0; SAFE_DATAGRAM], CLUSTER, NODE, reply) {
            Ok(datagram) => self.to_client.send(now, datagram),
            Err(_) => self.sender.begin(now, codec::reply_content(reply).into()),
        }
    }
}

/// The socket and the resolver of the client, and the test's access to the node.
#[derive(Clone)]
pub(super) struct Surroundings(Arc<Mutex<Node>>);

impl Surroundings {
    pub(super) fn new(outage: Range<Time>) -> Surroundings {
        let mut senders = SenderFactory {
            max_datagram: SAFE_DATAGRAM,
            safe_datagram: SAFE_DATAGRAM,
            random: Rng::with_seed(0),
        };
        Surroundings(Arc::new(Mutex::new(Node {
            clock: ManualClock::new(),
            outage,
            to_node: Link::default(),
            to_client: Link::default(),
            reassembler: Reassembler::new(RECEIVE_BUFFER, 0),
            sender: senders.to(ADDRESS),
            pending: BTreeMap::new(),
            latest_xid: 0,
            ran: BTreeSet::new(),
        })))
    }

    pub(super) fn client(&self, timeout: Duration, max_command_bytes: usize, seed: u64) -> Client {
        let mut config = ClientConfig::new(CLUSTER, [(NODE, ADDRESS)]);
        (config.timeout, config.max_command_bytes) = (timeout, Some(max_command_bytes));
        let system = ClientSystem {
            socket: Box::new(self.clone()),
            local: ADDRESS,
            lookups: Box::new(self.clone()),
            clock: self.0.lock().unwrap().clock.clock().clone(),
            seed,
        };
        Client::over(config, system)
    }

    pub(super) fn now(&self) -> Time {
        self.0.lock().unwrap().clock.clock().now()
    }

    /// Lets time pass in which the client makes no call. Datagrams for it are lost meanwhile.
    pub(super) fn pass(&self, until: Time) {
        while self.now() < until {
            let mut node = self.0.lock().unwrap();
            node.run(until);
            node.to_client.take(until);
        }
    }

    /// The numbers of the commands that have run.
    pub(super) fn ran(&self) -> BTreeSet<usize> {
        self.0.lock().unwrap().ran.clone()
    }
}

impl Datagrams for Surroundings {
    fn send(&self, bytes: &[u8], _: SocketAddr, _: Option<IpAddr>) -> io::Result<()> {
        // A client also sends when a panic drops it.
        if let Ok(mut node) = self.0.lock() {
            let now = node.clock.clock().now();
            node.to_node.send(now, bytes);
        }
        Ok(())
    }

    fn receive(&self, _: &mut [u8], _: bool) -> io::Result<Received> {
        panic!("the client waits without a timeout");
    }

    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        let now = self.now();
        let datagram = self.0.lock().unwrap().to_client.take(now)?;
        buffer[..datagram.len()].copy_from_slice(&datagram);
        Some((datagram.len(), ADDRESS, None))
    }

    fn receive_buffer(&self) -> usize {
        RECEIVE_BUFFER
    }
}

impl ClientDatagrams for Surroundings {
    fn receive_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<Received> {
        let until = self.now() + wait;
        self.0.lock().unwrap().run(until);
        self.receive_now(buffer)
            .ok_or(io::ErrorKind::TimedOut.into())
    }

    fn next_closed_port(&self) -> Option<SocketAddr> {
        None
    }
}

impl HostLookups for Surroundings {
    fn begin(&self, name: &NodeAddress) {
        panic!("the client has no host name, but looks up {name}");
    }

    fn next(&self, _: Duration) -> Option<(NodeAddress, io::Result<Vec<SocketAddr>>)> {
        None
    }
}
