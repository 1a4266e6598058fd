//! The socket, the resolver and the clock of a client. Time passes only while the client waits.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use biglock::{NodeId, Time};
use biglock_doubles::network::{Link, VirtualNetwork};
use biglock_udp::codec::SAFE_DATAGRAM;
use biglock_udp::internals::{
    CLIENT_RECEIVE_BUFFER, ClientDatagrams, ClientSystem, Datagrams, HostLookups, Received,
};
use biglock_udp::{Client, ClientConfig, NodeAddress};
use fastrand::Rng;

use super::ms;
use super::node::{Node, State};
use crate::cluster::CLUSTER;

/// More datagrams than the client sends in any cell.
const MAX_DATAGRAMS: u32 = 20_000;

/// The address of a host. No real socket has its port.
pub fn address(host: u64) -> SocketAddr {
    ([127, 0, 0, host as u8], 0).into()
}

/// The configuration of a client that lists these nodes, each at the host of its number.
pub fn listing(ids: &[u64], timeout: Duration) -> ClientConfig {
    let mut config = ClientConfig::new(CLUSTER, ids.iter().map(|id| (NodeId(*id), address(*id))));
    (config.timeout, config.patience) = (timeout, Duration::from_secs(3600));
    config
}

/// The nodes, by their hosts.
pub type Nodes = BTreeMap<u64, Node>;

enum Event {
    ToNode(u64, Vec<u8>),
    /// It has crossed the slow link of its node.
    AtLink(u64, Vec<u8>),
    FromNode(u64, Vec<u8>),
    Change(Box<dyn FnOnce(&mut Nodes) + Send>),
}

#[derive(Default)]
pub struct Site {
    pub nodes: Nodes,
    network: VirtualNetwork<Event>,
    /// The two directions of the client's link.
    to_nodes: Link,
    to_client: Link,
    /// The longest time that a datagram has spent on the link of its node.
    pub longest_queue: Duration,
    /// The share of datagrams that are lost before the client's link, in each direction.
    pub loss_percent: u8,
    random: Rng,
    /// The bytes that have crossed that link towards the client, and those of each node.
    pub carried: usize,
    pub sent_by: BTreeMap<u64, usize>,
    /// The first node that has sent so many bytes gets this state. Another one leads then.
    pub failure: Option<(usize, State)>,
    closed_ports: VecDeque<SocketAddr>,
    lookup: Option<NodeAddress>,
    sent: u32,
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

    /// Makes a datagram from this host arrive at the client.
    pub fn arrive_after(&mut self, wait: Duration, host: u64, datagram: Vec<u8>) {
        self.network
            .schedule(self.now() + wait, Event::FromNode(host, datagram));
    }

    /// Lets time pass while the client is idle.
    pub fn pause(&mut self, time: Duration) {
        let (until, mut unread) = (self.now() + time, Vec::new());
        while self.now() < until {
            unread.extend(self.run(until));
        }
        for (host, datagram) in unread {
            self.network
                .schedule(until, Event::FromNode(host, datagram));
        }
    }

    /// Lets time pass up to `until`, a closed port, or a datagram for the client.
    fn run(&mut self, until: Time) -> Option<(u64, Vec<u8>)> {
        loop {
            let work = (self.nodes.values().map(Node::due)).fold(Time::NEVER, Time::min);
            let Some(event) = self.network.advance(work.min(until)) else {
                if work > until {
                    return None;
                }
                self.send_replies();
                continue;
            };
            let state = |nodes: &Nodes, host| nodes.get(&host).map_or(State::Killed, |it| it.state);
            match event {
                Event::Change(change) => change(&mut self.nodes),
                Event::AtLink(host, datagram) => self.send_to_client(host, datagram),
                Event::FromNode(host, datagram) if state(&self.nodes, host) == State::Runs => {
                    return Some((host, datagram));
                }
                Event::ToNode(host, datagram) if state(&self.nodes, host) == State::Runs => {
                    let (now, has_leader) = (self.now(), self.nodes[&host].has_leader(&self.nodes));
                    self.nodes
                        .get_mut(&host)?
                        .receive(now, &datagram, has_leader);
                }
                Event::ToNode(host, _) if state(&self.nodes, host) == State::Killed => {
                    self.closed_ports.push_back(address(host));
                    return None;
                }
                _ => {}
            }
        }
    }

    fn send_replies(&mut self) {
        let (now, mut replies) = (self.now(), Vec::new());
        for (host, node) in &mut self.nodes {
            replies.extend(node.take_replies(now).into_iter().map(|it| (*host, it)));
        }
        for (host, datagram) in replies {
            let uplink = &mut self.nodes.get_mut(&host).unwrap().uplink;
            let arrival = uplink.carry(now, datagram.len());
            self.longest_queue = self.longest_queue.max(uplink.backlog(now));
            match arrival {
                later if later > now => self.network.schedule(later, Event::AtLink(host, datagram)),
                _ => self.send_to_client(host, datagram),
            }
        }
    }

    fn send_to_client(&mut self, host: u64, datagram: Vec<u8>) {
        if self.loses() || self.nodes[&host].state != State::Runs {
            return;
        }
        self.carried += datagram.len();
        let sent = self.sent_by.entry(host).or_default();
        *sent += datagram.len();
        if let Some((_, state)) = self.failure.take_if(|(after, _)| after <= sent) {
            self.fail(host, state);
        }
        let (length, arrival) = (datagram.len(), Event::FromNode(host, datagram));
        self.network.send(&mut self.to_client, length, arrival);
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

    pub fn with_seeded_client(nodes: Nodes, config: ClientConfig, seed: u64) -> (Network, Client) {
        let mut site = Site {
            nodes,
            random: Rng::with_seed(1),
            ..Site::default()
        };
        site.set_delay(ms(1));
        let (clock, network) = (site.network.clock(), Network(Arc::new(Mutex::new(site))));
        let system = ClientSystem::with_one_socket(network.clone(), (address(100), seed), clock);
        (network, Client::over(config, system).unwrap())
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

impl Datagrams for Network {
    fn send(&self, bytes: &[u8], to: SocketAddr, _: Option<IpAddr>) -> io::Result<()> {
        let site = &mut *self.site();
        site.sent += 1;
        assert_ne!(site.sent, MAX_DATAGRAMS, "the client sends without end");
        // The client tries longer ones on loopback. This link does not carry them.
        if bytes.len() > SAFE_DATAGRAM || site.loses() {
            return Ok(());
        }
        let host = (1..100).find(|host| address(*host) == to).unwrap();
        let arrival = Event::ToNode(host, bytes.into());
        site.network.send(&mut site.to_nodes, bytes.len(), arrival);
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

impl ClientDatagrams for Network {
    fn receive_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<Received> {
        let mut site = self.site();
        let until = site.now() + wait;
        if site.closed_ports.is_empty()
            && let Some((host, datagram)) = site.run(until)
        {
            buffer[..datagram.len()].copy_from_slice(&datagram);
            return Ok((datagram.len(), address(host), None));
        }
        Err(match site.closed_ports.front() {
            Some(_) => io::ErrorKind::ConnectionRefused.into(),
            None => io::ErrorKind::TimedOut.into(),
        })
    }

    fn next_closed_port(&self) -> Option<SocketAddr> {
        self.site().closed_ports.pop_front()
    }
}

impl HostLookups for Network {
    fn begin(&self, name: &NodeAddress) {
        self.site().lookup = Some(name.clone());
    }

    fn next(&self, wait: Duration) -> Option<(NodeAddress, io::Result<Vec<SocketAddr>>)> {
        let mut site = self.site();
        if site.lookup.is_none() {
            site.pause(wait);
        }
        Some((site.lookup.take()?, Ok(vec![address(2)])))
    }
}
