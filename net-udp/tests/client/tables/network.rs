//! The socket, the resolver and the clock of a client. Time passes only while the client waits.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use biglock::lock::{Guarded, Monitor};
use biglock::{Clock, Outside, Time};
use biglock_udp::codec::SAFE_DATAGRAM;
use biglock_udp::internals::{
    CLIENT_RECEIVE_BUFFER, ClientDatagrams, ClientSystem, Datagrams, HostLookups, Received,
};
use biglock_udp::{Client, ClientConfig, NodeAddress};
use fastrand::Rng;

use super::ms;
use super::node::{Node, State};

/// More datagrams than the client sends in any cell.
const MAX_DATAGRAMS: u32 = 20_000;

/// The address of a host. No real socket has its port.
pub fn address(host: u64) -> SocketAddr {
    ([127, 0, 0, host as u8], 0).into()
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

pub struct Site {
    pub nodes: Nodes,
    /// The time that a byte takes on the client's link.
    pub byte_time: Duration,
    /// The delay of that link in each direction.
    pub delay: Duration,
    /// Until when that link is in use, towards the nodes and back.
    link_in_use: [Time; 2],
    /// The same for the link of each node.
    uplink_in_use: BTreeMap<u64, Time>,
    /// The bytes that pass those links at once before they become slow, as with a token bucket.
    pub burst: usize,
    /// The longest time that a datagram has spent there.
    pub longest_queue: Duration,
    /// The share of datagrams that are lost before the client's link, in each direction.
    pub loss_percent: u8,
    random: Rng,
    /// The bytes that have crossed that link towards the client, and those of each node.
    pub carried: usize,
    pub sent_by: BTreeMap<u64, usize>,
    /// The first node that has sent so many bytes gets this state. Another one leads then.
    pub failure: Option<(usize, State)>,
    /// In the order of their times.
    events: VecDeque<(Time, Event)>,
    closed_ports: VecDeque<SocketAddr>,
    lookup: Option<NodeAddress>,
    sent: u32,
    time: Monitor<NoState>,
}

impl Site {
    pub fn now(&self) -> Time {
        self.time.clock().now()
    }

    pub fn change_after(
        &mut self,
        wait: Duration,
        change: impl FnOnce(&mut Nodes) + Send + 'static,
    ) {
        self.schedule(self.now() + wait, Event::Change(Box::new(change)));
    }

    /// Lets time pass while the client is idle.
    pub fn pause(&mut self, time: Duration) {
        let (until, mut unread) = (self.now() + time, Vec::new());
        while self.now() < until {
            unread.extend(self.run(until));
        }
        for (host, datagram) in unread {
            self.schedule(until, Event::FromNode(host, datagram));
        }
    }

    fn schedule(&mut self, time: Time, event: Event) {
        let place = self.events.partition_point(|(other, _)| *other <= time);
        self.events.insert(place, (time, event));
    }

    /// When a datagram that leaves now has crossed the client's link.
    fn cross_link(&mut self, direction: usize, length: usize) -> Time {
        let begin = self.link_in_use[direction].max(self.now());
        self.link_in_use[direction] = begin + self.byte_time * length as u32;
        self.link_in_use[direction] + self.delay
    }

    /// Lets time pass up to `until`, a closed port, or a datagram for the client.
    fn run(&mut self, until: Time) -> Option<(u64, Vec<u8>)> {
        loop {
            let event = self.events.front().map_or(Time::NEVER, |(time, _)| *time);
            let work = self.nodes.values().map(Node::due).min();
            let next = event.min(work.unwrap_or(Time::NEVER));
            if next.min(until) > self.now() {
                self.time.tick(&mut Outside::caller(), next.min(until));
            }
            if next > until {
                return None;
            }
            if next < event {
                self.send_replies();
                continue;
            }
            let state = |nodes: &Nodes, host| nodes.get(&host).map_or(State::Killed, |it| it.state);
            match self.events.pop_front()?.1 {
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
            let slow_bytes = datagram.len().saturating_sub(self.burst);
            self.burst = self.burst.saturating_sub(datagram.len());
            let time = self.nodes[&host].byte_time * slow_bytes as u32;
            let in_use = self.uplink_in_use.entry(host).or_default();
            *in_use = now.max(*in_use) + time;
            self.longest_queue = self.longest_queue.max(in_use.since(now));
            match *in_use {
                later if later > now => self.schedule(later, Event::AtLink(host, datagram)),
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
        let arrival = self.cross_link(1, datagram.len());
        self.schedule(arrival, Event::FromNode(host, datagram));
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
    pub fn with_client(nodes: Nodes, mut config: ClientConfig) -> (Network, Client) {
        config.patience = Duration::from_secs(3600);
        let clock = Clock::manual();
        let network = Network(Arc::new(Mutex::new(Site {
            nodes,
            byte_time: Duration::ZERO,
            delay: ms(1),
            link_in_use: [Time::ZERO; 2],
            uplink_in_use: BTreeMap::new(),
            burst: 0,
            longest_queue: Duration::ZERO,
            loss_percent: 0,
            random: Rng::with_seed(1),
            carried: 0,
            sent_by: BTreeMap::new(),
            failure: None,
            events: VecDeque::new(),
            closed_ports: VecDeque::new(),
            lookup: None,
            sent: 0,
            time: Monitor::with_clock(NoState, clock.clone()),
        })));
        let system = ClientSystem {
            socket: Box::new(network.clone()),
            local: address(100),
            lookups: Box::new(network.clone()),
            clock,
            seed: 1,
        };
        (network, Client::over(config, system))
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
        let mut site = self.site();
        site.sent += 1;
        assert_ne!(site.sent, MAX_DATAGRAMS, "the client sends without end");
        // The client tries longer ones on loopback. This link does not carry them.
        if bytes.len() > SAFE_DATAGRAM || site.loses() {
            return Ok(());
        }
        let host = (1..100).find(|host| address(*host) == to).unwrap();
        let arrival = site.cross_link(0, bytes.len());
        site.schedule(arrival, Event::ToNode(host, bytes.into()));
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

    fn next(&self, _: Duration) -> Option<(NodeAddress, io::Result<Vec<SocketAddr>>)> {
        Some((self.site().lookup.take()?, Ok(vec![address(2)])))
    }
}

/// Only a monitor can move a manual clock.
struct NoState;

impl Guarded for NoState {
    type Digest = ();
    type Audience = ();
    const AUDIENCES: &'static [()] = &[];

    fn digest(&self) {}

    fn check(&self, (): &()) -> Result<(), String> {
        Ok(())
    }

    fn give_up(&mut self, _: &'static str) {}
}
