//! The sockets, the resolver and the clock of a client. Time passes only while the client waits.
//!
//! A call on the test's own thread runs the network while it waits. Concurrent calls need a
//! [`World`](super::world::World), which runs the network for them.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use biglock::{NodeId, Time};
use biglock_doubles::network::{Link, VirtualNetwork};
use biglock_udp::codec::SAFE_DATAGRAM;
use biglock_udp::internals::{
    CLIENT_RECEIVE_BUFFER, ClientDatagrams, ClientSystem, Datagrams, HostLookups, LaneSocket,
    Received,
};
use biglock_udp::{Client, ClientConfig, NodeAddress};
use fastrand::Rng;

use super::node::{Node, State};
use super::store::{Store, calls_of};
use super::{baton, ms};
use crate::cluster::CLUSTER;
use crate::fake_node::request;

/// More datagrams than a socket sends in any cell.
const MAX_DATAGRAMS: u32 = 20_000;

const DUPLICATE_DELAY: Duration = ms(3000);

/// Hosts that are not on loopback, where a client would first try datagrams that this link drops.
pub const REMOTE: [u64; 3] = [91, 92, 93];

/// The address of a host. No real socket has its port.
pub fn address(host: u64) -> SocketAddr {
    if REMOTE.contains(&host) {
        ([192, 0, 2, host as u8], 0).into()
    } else {
        ([127, 0, 0, host as u8], 0).into()
    }
}

/// The configuration of a client that lists these nodes, each at the host of its number.
pub fn listing(ids: &[u64], timeout: Duration) -> ClientConfig {
    let mut config = ClientConfig::new(CLUSTER, ids.iter().map(|id| (NodeId(*id), address(*id))));
    (config.timeout, config.patience) = (timeout, Duration::from_secs(3600));
    config
}

/// The nodes, by their hosts.
pub type Nodes = BTreeMap<u64, Node>;

/// The client's sockets are numbered in the order in which it has opened them.
pub type Socket = usize;

/// A datagram between a socket and a host, in either direction.
#[derive(Clone)]
struct Datagram {
    socket: Socket,
    host: u64,
    bytes: Vec<u8>,
}

#[derive(Default)]
pub struct Inbox {
    datagrams: VecDeque<Datagram>,
    closed_ports: VecDeque<SocketAddr>,
    sent: u32,
}

enum Event {
    ToNode(Datagram),
    /// It has crossed the slow link of its node.
    AtLink(Datagram),
    FromNode(Datagram),
    Change(Box<dyn FnOnce(&mut Nodes) + Send>),
}

#[derive(Default)]
pub struct Site {
    pub nodes: Nodes,
    /// The replicated state of the nodes, whose IDs must then equal their hosts.
    pub store: Option<Store>,
    pub sockets: Vec<Inbox>,
    /// The limit on open files.
    pub max_sockets: Option<usize>,
    network: VirtualNetwork<Event>,
    /// The two directions of the client's link.
    to_nodes: Link,
    to_client: Link,
    /// The longest time that a datagram has spent on the link of its node.
    pub longest_queue: Duration,
    /// The share of datagrams that are lost before the client's link, in each direction.
    pub loss_percent: u8,
    /// The share of datagrams that arrive twice. The duplicate is up to `DUPLICATE_DELAY` late.
    pub duplicate_percent: u8,
    /// The maximum random delay of each datagram, which reorders them.
    pub jitter: Duration,
    /// A datagram with one of these calls stays in the network until [`release`](Site::release).
    pub detains: BTreeSet<usize>,
    detained: Vec<Datagram>,
    random: Rng,
    /// The bytes that have crossed that link towards the client, and those of each node.
    pub carried: usize,
    pub sent_by: BTreeMap<u64, usize>,
    /// The first node that has sent so many bytes gets this state. Another one leads then.
    pub failure: Option<(usize, State)>,
    lookups: VecDeque<NodeAddress>,
    pub dns_queries: usize,
    pub dns_fails: bool,
    /// How long the thread that begins a lookup is held up, as on a busy machine.
    pub dns_stall: Duration,
}

impl Site {
    pub fn now(&self) -> Time {
        self.network.now()
    }

    /// Sets the time that a byte takes on the client's link.
    pub fn set_byte_time(&mut self, time: Duration) {
        (self.to_nodes.byte_time, self.to_client.byte_time) = (time, time);
    }

    /// Sets the delay of the client's link in each direction.
    pub fn set_delay(&mut self, delay: Duration) {
        (self.to_nodes.delay, self.to_client.delay) = (delay, delay);
    }

    pub fn change_after(
        &mut self,
        wait: Duration,
        change: impl FnOnce(&mut Nodes) + Send + 'static,
    ) {
        self.network
            .schedule(self.now() + wait, Event::Change(Box::new(change)));
    }

    /// Makes a datagram from this host arrive at the client's first socket.
    pub fn arrive_after(&mut self, wait: Duration, host: u64, bytes: Vec<u8>) {
        let datagram = Datagram {
            socket: 0,
            host,
            bytes,
        };
        (self.network).schedule(self.now() + wait, Event::FromNode(datagram));
    }

    /// Delivers the detained datagrams, and detains no more.
    pub fn release(&mut self) {
        self.detains.clear();
        for datagram in std::mem::take(&mut self.detained) {
            self.network.schedule(self.now(), Event::ToNode(datagram));
        }
    }

    pub fn set_seed(&mut self, seed: u64) {
        self.random.seed(seed);
    }

    pub fn node(&mut self, host: u64) -> &mut Node {
        self.nodes.get_mut(&host).unwrap()
    }

    pub fn store(&mut self) -> &mut Store {
        self.store.as_mut().unwrap()
    }

    /// Ends the leader's term, and gives it this state. Only `kept` of its uncommitted entries
    /// commit. The other nodes keep naming it until the next election.
    pub fn depose(&mut self, kept: usize, state: State) {
        for node in self.nodes.values_mut().filter(|node| node.leads()) {
            (node.leader, node.state) = (None, state);
        }
        self.store().truncate(kept);
    }

    pub fn elect(&mut self, leader: u64) {
        let (now, store) = (self.now(), self.store.as_mut().unwrap());
        for node in self.nodes.values_mut() {
            node.on_election(now, leader, store);
        }
    }

    /// Lets time pass while the client is idle.
    pub fn pause(&mut self, time: Duration) {
        let until = self.now() + time;
        while self.step(until) {}
    }

    /// Whether a thread that waits for this socket must wake up.
    pub fn has_input(&self, socket: Socket) -> bool {
        let inbox = &self.sockets[socket];
        !inbox.datagrams.is_empty() || !inbox.closed_ports.is_empty()
    }

    /// Handles the next events. Returns false if the time has reached `until` without any.
    pub fn step(&mut self, until: Time) -> bool {
        let commit = self.store.as_ref().map_or(Time::NEVER, Store::due);
        let work = (self.nodes.values().map(Node::due)).fold(commit, Time::min);
        let Some(first) = self.network.advance(work.min(until)) else {
            if work <= until {
                self.send_replies();
            }
            return work <= until;
        };
        self.handle(first);
        while let Some(simultaneous) = self.network.advance(self.now()) {
            self.handle(simultaneous);
        }
        true
    }

    fn handle(&mut self, event: Event) {
        let state = |it: &Datagram| self.nodes.get(&it.host).map_or(State::Killed, |n| n.state);
        match event {
            Event::Change(change) => change(&mut self.nodes),
            Event::AtLink(datagram) => self.send_to_client(datagram),
            Event::FromNode(it) if state(&it) == State::Runs => {
                self.sockets[it.socket].datagrams.push_back(it);
            }
            Event::ToNode(it) if state(&it) == State::Runs => {
                let (now, has_leader) = (self.now(), self.nodes[&it.host].has_leader(&self.nodes));
                let node = self.nodes.get_mut(&it.host).unwrap();
                node.receive(now, (it.socket, &it.bytes), has_leader, self.store.as_mut());
            }
            Event::ToNode(it) if state(&it) == State::Killed => {
                (self.sockets[it.socket].closed_ports).push_back(address(it.host));
            }
            _ => {}
        }
    }

    fn send_replies(&mut self) {
        let (now, mut replies) = (self.now(), Vec::new());
        while let Some((to, outcome)) = self.store.as_mut().and_then(|it| it.commit(now)) {
            self.node(to.host).complete(to.socket, to.xid, outcome);
        }
        for (&host, node) in &mut self.nodes {
            let datagram = |(socket, bytes)| Datagram {
                socket,
                host,
                bytes,
            };
            replies.extend(node.take_replies(now).into_iter().map(datagram));
        }
        for datagram in replies {
            let uplink = &mut self.nodes.get_mut(&datagram.host).unwrap().uplink;
            let arrival = uplink.carry(now, datagram.bytes.len());
            self.longest_queue = self.longest_queue.max(uplink.backlog(now));
            match arrival {
                later if later > now => self.network.schedule(later, Event::AtLink(datagram)),
                _ => self.send_to_client(datagram),
            }
        }
    }

    fn send_to_client(&mut self, datagram: Datagram) {
        let (host, length) = (datagram.host, datagram.bytes.len());
        if self.loses() || self.nodes[&host].state != State::Runs {
            return;
        }
        self.carried += length;
        let sent = self.sent_by.entry(host).or_default();
        *sent += length;
        if let Some((_, state)) = self.failure.take_if(|(after, _)| after <= sent) {
            self.fail(host, state);
        }
        let arrival = self.to_client.carry(self.network.now(), length);
        self.deliver(arrival, datagram, Event::FromNode);
    }

    fn send_to_node(&mut self, datagram: Datagram) {
        let length = datagram.bytes.len();
        // The client tries longer ones on loopback. This link does not carry them.
        if length > SAFE_DATAGRAM || self.loses() {
            return;
        }
        if !self.detains.is_empty()
            && let Some(request) = request(&datagram.bytes)
            && (calls_of(&request.ask).iter()).any(|(call, _)| self.detains.contains(call))
        {
            return self.detained.push(datagram);
        }
        let arrival = self.to_nodes.carry(self.network.now(), length);
        self.deliver(arrival, datagram, Event::ToNode);
    }

    fn deliver(&mut self, mut at: Time, datagram: Datagram, event: fn(Datagram) -> Event) {
        if !self.jitter.is_zero() {
            at = at + self.jitter.mul_f64(self.random.f64());
        }
        if self.duplicate_percent > 0 && self.random.u8(..100) < self.duplicate_percent {
            let later = at + DUPLICATE_DELAY.mul_f64(self.random.f64().powi(4));
            self.network.schedule(later, event(datagram.clone()));
        }
        self.network.schedule(at, event(datagram));
    }

    fn fail(&mut self, host: u64, state: State) {
        let successor = self.nodes.keys().copied().find(|other| *other != host);
        for node in self.nodes.values_mut() {
            node.leader = successor.map(|id| (id, id));
        }
        self.nodes.get_mut(&host).unwrap().state = state;
    }

    fn loses(&mut self) -> bool {
        self.random.u8(..100) < self.loss_percent
    }
}

#[derive(Clone)]
pub struct Network(Arc<Mutex<Site>>);

impl Network {
    /// Every host name resolves to host 2.
    pub fn with_client(nodes: Nodes, config: ClientConfig) -> (Network, Client) {
        Network::with_seeded_client(nodes, config, 1)
    }

    pub fn with_seeded_client(
        nodes: Nodes,
        mut config: ClientConfig,
        seed: u64,
    ) -> (Network, Client) {
        config.insecure = true;
        let mut site = Site {
            nodes,
            random: Rng::with_seed(1),
            ..Site::default()
        };
        site.set_delay(ms(1));
        let (clock, network) = (site.network.clock(), Network(Arc::new(Mutex::new(site))));
        let opener = network.clone();
        let system = ClientSystem {
            open_socket: Box::new(move || opener.open_socket(seed)),
            lookups: Box::new(network.clone()),
            clock,
            process_id: || PROCESS_ID.get(),
        };
        (network, Client::over(config, system).unwrap())
    }

    fn open_socket(&self, seed: u64) -> io::Result<LaneSocket> {
        let mut site = self.site();
        let socket = site.sockets.len();
        if site.max_sockets.is_some_and(|limit| socket >= limit) {
            return Err(io::Error::other("too many open files"));
        }
        site.sockets.push(Inbox::default());
        Ok(LaneSocket {
            socket: Box::new(FakeSocket(self.clone(), socket)),
            local: address(100),
            seed: seed + ((socket as u64) << 32),
            salt: socket as u128,
        })
    }

    /// Waits until `socket`, if any, has input. Returns after `wait` at the latest.
    fn wait(&self, socket: Option<Socket>, wait: Duration) {
        let until = self.now() + wait;
        let has_input = |site: &Site| socket.is_some_and(|it| site.has_input(it));
        if !baton::is_held() {
            let mut site = self.site();
            while !has_input(&site) && site.step(until) {}
        } else if !wait.is_zero() && !has_input(&self.site()) {
            baton::hand_back(baton::Wait { socket, until });
        }
    }

    pub fn now(&self) -> Time {
        self.site().now()
    }

    pub fn site(&self) -> MutexGuard<'_, Site> {
        // A client also sends when a panic drops it.
        self.0
            .lock()
            .unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

struct FakeSocket(Network, Socket);

impl Datagrams for FakeSocket {
    fn send(&self, bytes: &[u8], to: SocketAddr, _: Option<IpAddr>) -> io::Result<()> {
        let (mut site, socket) = (self.0.site(), self.1);
        let sent = &mut site.sockets[socket].sent;
        *sent += 1;
        assert_ne!(*sent, MAX_DATAGRAMS, "the client sends without end");
        let host = (1..100).find(|host| address(*host) == to).unwrap();
        site.send_to_node(Datagram {
            socket,
            host,
            bytes: bytes.into(),
        });
        Ok(())
    }

    fn receive(&self, _: &mut [u8], _: bool) -> io::Result<Received> {
        panic!("the client waits without a timeout");
    }

    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        self.receive_within(buffer, Duration::ZERO).ok()
    }

    fn receive_buffer(&self) -> usize {
        // Linux doubles it.
        2 * CLIENT_RECEIVE_BUFFER
    }
}

impl ClientDatagrams for FakeSocket {
    fn receive_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<Received> {
        self.0.wait(Some(self.1), wait);
        let inbox = &mut self.0.site().sockets[self.1];
        if !inbox.closed_ports.is_empty() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let Datagram { host, bytes, .. } =
            inbox.datagrams.pop_front().ok_or(io::ErrorKind::TimedOut)?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok((bytes.len(), address(host), None))
    }

    fn next_closed_port(&self) -> Option<SocketAddr> {
        self.0.site().sockets[self.1].closed_ports.pop_front()
    }
}

/// A lookup takes no time.
impl HostLookups for Network {
    fn begin(&self, name: &NodeAddress) {
        let mut site = self.site();
        site.lookups.push_back(name.clone());
        site.dns_queries += 1;
        let stall = site.dns_stall;
        if !stall.is_zero() {
            site.pause(stall);
        }
    }

    fn next(&self, wait: Duration) -> Option<(NodeAddress, io::Result<Vec<SocketAddr>>)> {
        if !wait.is_zero() && self.site().lookups.is_empty() {
            self.wait(None, wait);
        }
        let mut site = self.site();
        let found = (!site.dns_fails).then(|| vec![address(2)]);
        let found = found.ok_or_else(|| io::Error::other("the name server is down"));
        Some((site.lookups.pop_front()?, found))
    }
}

thread_local! {
    /// The process that a client sees itself in. A test changes it to imitate a fork.
    pub static PROCESS_ID: Cell<u32> = const { Cell::new(1) };
}
