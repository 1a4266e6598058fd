//! Clusters and a client whose links, faults and elections a test controls. Each host has a number.
//!
//! The nodes never time out, so the leader changes only when a test says so. Their messages to each
//! other take no time, unless a test sets a [link](Network::link).

pub mod network;
pub mod requests;
pub mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::raft::{Body, ExpectedIdentity, Identity, Raft, StorageId};
use biglock::{Config, Message, NodeId, Outside, Stored, Term, Time};
use biglock_doubles::SharedStorage;
use biglock_doubles::network::Link;
use biglock_site::{Datagram, Machine, Scenario, Setup, Site};
use biglock_udp::{Client, ClientConfig, ClientError, UdpConfig};
use bytes::Bytes;

use self::network::Network;
use self::requests::{Requests, Script};
use self::service::Service;
use crate::{SECOND, ms};

pub const CLUSTER: u64 = 7;

/// Hosts that are not on loopback, where a client would first try datagrams that its link drops.
pub const REMOTE: [u64; 5] = [91, 92, 93, 94, 95];
pub const CLIENT: u64 = 100;

/// No test has a call that takes as long.
pub const FOREVER: Duration = Duration::from_hours(2);

/// The address of a host. No real socket has its port.
pub fn address(host: u64) -> SocketAddr {
    let [a, b, c] = if host < REMOTE[0] {
        [127, 0, 0]
    } else {
        [203, 0, 113]
    };
    ([a, b, c, host as u8], 0).into()
}

pub fn host_of(address: SocketAddr) -> u64 {
    match address.ip() {
        IpAddr::V4(ip) => ip.octets()[3].into(),
        IpAddr::V6(ip) => panic!("no host has {ip}"),
    }
}

/// The configuration of a client that lists these nodes, each at the host of its ID.
pub fn listing(ids: &[u64], timeout: Duration) -> ClientConfig {
    let mut config = ClientConfig::new(CLUSTER, ids.iter().map(|id| (NodeId(*id), address(*id))));
    (config.timeout, config.patience, config.insecure) = (timeout, FOREVER, true);
    config
}

/// Makes a node wait for the test's elections, and send few heartbeats, which take CPU time.
pub fn without_timeouts(mut config: Config) -> Config {
    (config.election_timeout_min, config.election_timeout_max) = (2 * FOREVER, 4 * FOREVER);
    (config.pre_vote, config.check_quorum) = (false, false);
    config.heartbeat_interval = SECOND;
    config
}

/// A storage with an identity, from which its cluster gets one.
pub fn storage(number: u64) -> SharedStorage {
    let (folder, registry) = (StorageId(number), None);
    SharedStorage::new(Stored::default().with_identity(Some(Identity { folder, registry })))
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    #[default]
    Runs,
    /// It runs, and only other nodes reach it.
    Hidden,
    Silent,
    /// Its port is closed.
    Killed,
}

/// The surroundings of a node.
#[derive(Default)]
pub struct Node {
    /// Datagrams between different clusters are lost.
    cluster: u64,
    state: State,
    /// The client's datagrams, other than acks, wait in front of it until this time.
    pub stalls_until: Time,
    /// Its own link, which its replies cross before that of the client.
    pub uplink: Link,
    /// The bytes that it has sent to the client.
    pub sent: usize,
    /// Replies that the test gives in its place.
    pub script: Option<Script>,
    answer_length: Arc<AtomicUsize>,
}

type Change = Box<dyn FnOnce(&mut Testbed)>;

pub struct Testbed {
    pub site: Site,
    pub network: Network,
    pub nodes: BTreeMap<u64, Node>,
    /// `None` until it connects, and once a test has dropped it.
    pub client: Option<Client>,
    pub requests: Requests,
    /// The [numbered](service::Call) commands that have run, in order.
    pub ran: Arc<Mutex<Vec<usize>>>,
    /// The first node that has sent so many bytes gets this state. Another one leads then.
    pub failure: Option<(usize, State)>,
    changes: Vec<Option<Change>>,
    starts: u64,
}

impl Testbed {
    /// Every host name resolves to host 2. The client's link takes 1 ms in each direction.
    pub fn new(seed: u64) -> Testbed {
        let mut bed = Testbed {
            site: Site::new(seed),
            network: Network::new(seed),
            nodes: BTreeMap::new(),
            client: None,
            requests: Requests::default(),
            ran: Arc::default(),
            failure: None,
            changes: Vec::new(),
            starts: 0,
        };
        bed.site.system.resources().resolves_to = Some(address(2));
        bed.network.set_delay(ms(1));
        bed
    }

    /// A cluster in which each node has the host of its ID, and a client with this configuration.
    pub fn of(ids: &[u64], leader: u64, config: ClientConfig) -> Testbed {
        let mut bed = Testbed::new(1);
        bed.add_cluster(ids, leader, |_| ());
        bed.connect(config);
        bed
    }

    pub fn connect(&mut self, config: ClientConfig) {
        self.client = Some(self.site.system.client(config, address(CLIENT).ip()));
    }

    /// Starts a cluster in which each node has the host of its ID.
    pub fn add_cluster(&mut self, ids: &[u64], leader: u64, configure: impl Fn(&mut Setup)) {
        let members = Vec::from_iter(ids.iter().map(|id| (*id, *id)));
        self.add_cluster_at(&members, leader, configure);
    }

    /// Starts a cluster of these IDs and hosts, in place of any nodes there, and elects a leader.
    pub fn add_cluster_at(
        &mut self,
        members: &[(u64, u64)],
        leader: u64,
        configure: impl Fn(&mut Setup),
    ) {
        let cluster = self.starts;
        for &member in members {
            self.start(member, members, &configure);
            self.node(member.1).cluster = cluster;
        }
        self.elect(leader);
        // By then, all members know the cluster's identity.
        self.pass(SECOND * u32::from(members.len() > 1));
    }

    /// Starts the node with this ID and host.
    pub fn start(
        &mut self,
        (id, host): (u64, u64),
        members: &[(u64, u64)],
        configure: impl Fn(&mut Setup),
    ) {
        self.starts += 1;
        let mut udp = UdpConfig::new(NodeId(id), CLUSTER, address(host));
        udp.peers = BTreeMap::from_iter(members.iter().map(|it| (NodeId(it.0), address(it.1))));
        udp.check_processes = false;
        let service = Service::new(self.site.system.clone(), self.ran.clone());
        let node = self.nodes.entry(host).or_default();
        (node.state, node.answer_length) = (State::Runs, service.answer_length.clone());
        let mut setup = Setup {
            node: without_timeouts(Config::new(id, members.iter().map(|it| it.0))),
            udp,
            storage: Box::new(storage(self.starts)),
            machine: Box::new(service.clone()),
            reader: Box::new(move |query| service.read(query)),
            hooks: Box::new(|transport| transport),
        };
        configure(&mut setup);
        let machine = self.site.start(setup, self.starts).unwrap();
        machine.delays_only_when_idle = true;
    }

    /// Starts a node that waits for its first snapshot, and that no other node reaches. It has
    /// heard from the leader with this ID and host, if any.
    pub fn start_joining(&mut self, (id, host): (u64, u64), leader: Option<(u64, u64)>) {
        let members = Vec::from_iter(leader.into_iter().chain([(id, host)]));
        self.start((id, host), &members, |setup| {
            setup.node = without_timeouts(Config::joining(id));
        });
        self.node(host).cluster = u64::MAX - host;
        if let Some((leader, _)) = leader {
            let (prev, entries, commit, beat) = Default::default();
            self.tell(
                host,
                NodeId(leader),
                Body::AppendEntries {
                    prev,
                    entries,
                    commit,
                    beat,
                },
            );
            assert_eq!(self.machine(host).raft(Raft::leader), Some(NodeId(leader)));
        }
    }

    pub fn node(&mut self, host: u64) -> &mut Node {
        self.nodes.get_mut(&host).unwrap()
    }

    pub fn machine(&mut self, host: u64) -> &mut Machine {
        self.site.machines.get_mut(&address(host)).unwrap()
    }

    pub fn hosts(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    pub fn now(&self) -> Time {
        self.site.now()
    }

    pub fn set_state(&mut self, hosts: &[u64], state: State) {
        for &host in hosts {
            self.node(host).state = state;
            let state = match state {
                State::Runs | State::Hidden => biglock_site::State::Runs,
                State::Silent => biglock_site::State::Silent,
                State::Killed => biglock_site::State::Killed,
            };
            self.site.set_state(address(host), state);
        }
    }

    /// Sets how long these nodes take to begin applying a command, or answering a read.
    pub fn set_work(&mut self, hosts: &[u64], time: Duration) {
        hosts
            .iter()
            .for_each(|host| self.machine(*host).delays[3] = time);
    }

    /// Sets the length of the answers to calls that are not [numbered](service::Call).
    pub fn set_answer_length(&mut self, hosts: &[u64], length: usize) {
        hosts
            .iter()
            .for_each(|host| self.nodes[host].answer_length.store(length, Relaxed));
    }

    /// Makes this node the leader, which takes no time.
    pub fn elect(&mut self, host: u64) {
        for _ in 0..5 {
            if self.machine(host).leads() {
                return;
            }
            self.machine(host).campaign();
            self.pass(self.network.link.round_trip * 10);
        }
        panic!("host {host} wins no election");
    }

    /// Moves these nodes to their next term, in which they know no leader.
    pub fn end_term(&mut self, hosts: &[u64]) {
        for &host in hosts {
            let other = |raft: &Raft| raft.members().ids().find(|id| *id != raft.id());
            let from = self.machine(host).raft(other).unwrap_or(NodeId(99));
            let (cluster, folder) = self.machine(host).raft(|it| (it.cluster_id(), it.folder()));
            // A node ignores this request from anyone but its leader, and sends no reply.
            let (to, request) = (
                ExpectedIdentity { cluster, folder },
                Body::TimeoutNow.into(),
            );
            self.tell(host, from, Body::Addressed { to, request });
            assert_eq!(self.machine(host).raft(Raft::leader), None);
        }
    }

    /// Passes a message of a later term to a node.
    fn tell(&mut self, host: u64, from: NodeId, body: Body) {
        let machine = self.machine(host);
        let (to, term) = machine.raft(|raft| (raft.id(), Term(raft.term().0 + 1)));
        (machine.node()).receive(
            &mut Outside::caller(),
            Message {
                from,
                to,
                term,
                body,
            },
        );
    }

    /// Ends the leader's term, and gives it this state. The others name it until the next election.
    pub fn depose(&mut self, leader: u64, state: State) {
        self.end_term(&[leader]);
        self.set_state(&[leader], state);
    }

    /// Gives a node this state. If it has led, another node leads then.
    fn fail(&mut self, host: u64, state: State) {
        let others = BTreeSet::from_iter(self.hosts().into_iter().filter(|other| *other != host));
        let has_led = self.machine(host).leads();
        self.set_state(&[host], state);
        if has_led {
            self.elect(*others.first().unwrap());
        }
    }

    pub fn after(&mut self, wait: Duration, change: impl FnOnce(&mut Testbed) + 'static) {
        self.site.set_timer(wait, self.changes.len());
        self.changes.push(Some(Box::new(change)));
    }

    /// Runs blocking code with the client. It must make no command or read.
    pub fn block<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(Client) -> T + Send + 'static,
    ) -> T {
        let client = self.client.clone().unwrap();
        self.finish(FOREVER, || work(client))
            .expect("the call ends")
    }

    /// Makes a command or a read.
    pub fn ask(&mut self, is_command: bool, input: impl Into<Bytes>) -> Result<Bytes, ClientError> {
        let (system, input) = (self.site.system.clone(), input.into());
        self.block(move |client| {
            let future = if is_command {
                client.call_async(input)
            } else {
                client.read_async(input)
            };
            system.wait(Time::NEVER, future).unwrap()
        })
    }

    pub fn call(&mut self) -> Result<Bytes, ClientError> {
        self.ask(true, "a")
    }

    pub fn read(&mut self) -> Result<Bytes, ClientError> {
        self.ask(false, "a")
    }
}

impl Scenario for Testbed {
    fn site(&mut self) -> &mut Site {
        &mut self.site
    }

    fn on_send(&mut self, datagram: Datagram) {
        self.transmit(vec![datagram]);
    }

    fn on_send_batch(&mut self, batch: Vec<Datagram>) {
        self.transmit(batch);
    }

    fn on_arrival(&mut self, datagram: Datagram) {
        self.route(datagram);
    }

    fn on_timer(&mut self, number: usize) {
        self.changes[number].take().unwrap()(self);
    }
}
