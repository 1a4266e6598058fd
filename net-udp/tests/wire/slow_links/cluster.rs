//! Up to five nodes with the default settings in virtual time: the protocol and the transport, over
//! links with a rate, a queue and a delay. One thread takes all turns.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::lock::Guarded;
use biglock::raft::{Ballot, Members, Raft, Settings, StateVersion, StepContext};
use biglock::{Clock, Inbox, Message, NodeId, Outside, Receive, Stored, Time, Transport};
use biglock_doubles::network::{Link, VirtualNetwork};
use biglock_udp::internals::{Datagrams, Received, Receiver, Sender, System, WaiterKind};
use biglock_udp::{Keys, UdpConfig, UdpTransport};
use fastrand::Rng;

/// The headers of IPv4 and UDP, in bytes.
const HEADERS: usize = 28;

/// The link of each node to the network. All its datagrams share it.
#[derive(Clone, Copy, Debug)]
pub struct Uplink {
    pub megabits: f64,
    /// A datagram that would wait longer is lost.
    pub queue: Duration,
    pub round_trip: Duration,
}

pub const FAST: Uplink = Uplink {
    megabits: 1000.0,
    queue: Duration::from_secs(1),
    round_trip: Duration::from_micros(200),
};

/// What a transport passes to its socket and to its node, and the datagram that has arrived.
#[derive(Default)]
struct Ports {
    sent: Mutex<Vec<(SocketAddr, Vec<u8>)>>,
    arrived: Mutex<Option<(SocketAddr, Vec<u8>)>>,
    delivered: Mutex<Vec<Message>>,
}

struct Seeded(Mutex<Rng>);

struct Node {
    raft: Raft,
    ballot: Option<Ballot>,
    udp: UdpTransport,
    receiver: Receiver,
    sender: Sender,
    ports: Arc<Ports>,
    /// When it acts next without a datagram.
    due: Time,
    uplink: Link,
}

pub struct Cluster {
    pub link: Uplink,
    /// The node whose datagrams are lost in both directions.
    pub cut: Option<usize>,
    /// The bytes that were sent to each node, with all headers.
    pub carried: [usize; 5],
    /// The longest time in a queue.
    pub longest_wait: Duration,
    nodes: Vec<Node>,
    /// Each datagram has its sender, its receiver and its bytes.
    network: VirtualNetwork<(usize, usize, Vec<u8>)>,
    random: Rng,
}

/// An address for documentation (RFC 5737). No socket is opened.
fn address(node: usize) -> SocketAddr {
    ([192, 0, 2, 1], node as u16 + 1).into()
}

impl Node {
    fn new(node: usize, nodes: usize, at: StepContext, clock: Clock) -> Node {
        let id = |node: usize| NodeId(node as u64 + 1);
        let mut config = UdpConfig::new(id(node), 1, address(node));
        config.peers = (0..nodes).map(|node| (id(node), address(node))).collect();
        // Authentication has the longest headers.
        config.keys = Some(Keys::new(["the-key-of-the-tests-of-slow-links"]).unwrap());
        let ports = Arc::new(Ports::default());
        let system = Arc::new(Seeded(Mutex::new(Rng::with_seed(at.random))));
        let udp = UdpTransport::over(config, ports.clone(), system, clock).unwrap();
        let threads = udp.threads(&mut Outside::caller(), Inbox::new(ports.clone()));
        let (receiver, sender, _) = threads.unwrap();
        let mut settings = Settings::new(id(node), Members::voting((0..nodes).map(id)));
        settings.max_payload = udp.max_payload();
        settings.keep_entries = 0;
        let mut raft = Raft::new(at, settings, Stored::default());
        raft.allow_long_messages(udp.long_messages().unwrap());
        raft.applied_version(StateVersion::LATEST);
        Node {
            raft,
            ballot: None,
            udp,
            receiver,
            sender,
            ports,
            due: Time::ZERO,
            uplink: Link::default(),
        }
    }

    fn sender_due(&self, outside: &mut Outside) -> Time {
        let monitor = self.udp.monitor();
        let alarm = monitor.enter(outside, "read the timer", |state| {
            state.alarm(WaiterKind::Sender)
        });
        alarm.unwrap_or(Time::NEVER)
    }

    /// Does all that is due. The disk and the state machine take no time.
    fn turn(&mut self, at: StepContext) {
        let (outside, raft) = (&mut Outside::caller(), &mut self.raft);
        if self.ports.arrived.lock().unwrap().is_some() {
            assert!(self.receiver.turn(outside));
        }
        for message in self.ports.delivered.lock().unwrap().drain(..) {
            raft.receive(at, message);
        }
        if raft.election_deadline().is_some_and(|due| due <= at.now) {
            self.ballot = Some(raft.campaign(at));
        }
        if raft.heartbeat_due().is_some_and(|due| due <= at.now) {
            raft.heartbeat(at);
        }
        self.ballot = self
            .ballot
            .take()
            .and_then(|ballot| raft.count_votes(at, ballot));
        while let Some(write) = raft.take_write() {
            raft.written(write.id);
        }
        raft.set_applied(raft.commit());
        self.udp.send(outside, &raft.take_messages());
        let timers = [raft.election_deadline(), raft.heartbeat_due()];
        while self.sender_due(outside) <= at.now {
            assert!(self.sender.turn(outside, |_, _| ()));
        }
        let timers = timers.into_iter().flatten();
        self.due = timers.fold(self.sender_due(outside), Time::min);
    }
}

impl Cluster {
    pub fn new(link: Uplink) -> Cluster {
        Cluster::of(3, link)
    }

    /// Node 0 leads, and all have its first entry.
    pub fn of(nodes: usize, link: Uplink) -> Cluster {
        let (network, mut random) = (VirtualNetwork::default(), Rng::with_seed(1));
        let node = |node| {
            let (now, random) = (network.now(), random.u64(..));
            Node::new(node, nodes, StepContext { now, random }, network.clock())
        };
        let mut cluster = Cluster {
            link: FAST,
            cut: None,
            carried: [0; 5],
            longest_wait: Duration::ZERO,
            nodes: (0..nodes).map(node).collect(),
            network,
            random,
        };
        let ballot = cluster.leader(Raft::campaign);
        cluster.nodes[0].ballot = Some(ballot);
        while cluster.raft(2).commit() == 0 {
            cluster.step();
        }
        // A route does not become longer at once, or all heartbeats would pause meanwhile.
        for tenths in 1..=10 {
            cluster.link.round_trip = link.round_trip * tenths / 10;
            cluster.run_for(Duration::from_millis(30));
        }
        cluster.link = link;
        cluster
    }

    pub fn raft(&self, node: usize) -> &Raft {
        &self.nodes[node].raft
    }

    /// Runs a section of the leader.
    pub fn leader<R>(&mut self, section: impl FnOnce(&mut Raft, StepContext) -> R) -> R {
        let (now, random) = (self.network.now(), self.random.u64(..));
        self.nodes[0].due = now;
        section(&mut self.nodes[0].raft, StepContext { now, random })
    }

    pub fn run_for(&mut self, time: Duration) -> Duration {
        let end = self.network.now() + time;
        self.run_until(|cluster| cluster.network.now() >= end)
    }

    /// Runs until `is_done`, and returns how long that took. All that time, the first leader must
    /// lead, and no follower that it can reach may miss it.
    pub fn run_until(&mut self, is_done: impl Fn(&Cluster) -> bool) -> Duration {
        let (begin, link) = (self.network.now(), self.link);
        let is_connected = |cluster: &Cluster, node| cluster.raft(node).leader() == Some(NodeId(1));
        let mut follows = [true, false, false, false, false];
        while !is_done(self) {
            self.step();
            let time = self.network.now().since(begin);
            assert!(time.as_secs() < 300, "it does not end on {link:?}");
            for node in (0..self.nodes.len()).filter(|node| self.cut != Some(*node)) {
                let before = std::mem::replace(&mut follows[node], is_connected(self, node));
                assert!(
                    follows[node] || !before,
                    "node {node} loses its leader after {time:?} on {link:?}"
                );
            }
        }
        self.network.now().since(begin)
    }

    /// Handles the next timer or datagram.
    fn step(&mut self) {
        let timers = self.nodes.iter().map(|node| node.due).zip(0..);
        let (due, mut node) = timers.min().unwrap();
        if let Some((from, to, bytes)) = self.network.advance(due) {
            *self.nodes[to].ports.arrived.lock().unwrap() = Some((address(from), bytes));
            node = to;
        }
        let (now, random) = (self.network.now(), self.random.u64(..));
        self.nodes[node].turn(StepContext { now, random });
        let sent = std::mem::take(&mut *self.nodes[node].ports.sent.lock().unwrap());
        for (to, bytes) in sent {
            self.carry(node, usize::from(to.port()) - 1, bytes);
        }
    }

    fn carry(&mut self, from: usize, to: usize, bytes: Vec<u8>) {
        let (uplink, length) = (&mut self.nodes[from].uplink, bytes.len() + HEADERS);
        let wait = uplink.backlog(self.network.now());
        self.carried[to] += length;
        if self.cut == Some(from) || self.cut == Some(to) || wait > self.link.queue {
            return;
        }
        self.longest_wait = self.longest_wait.max(wait);
        (uplink.byte_time, uplink.delay) = (self.link.time_for(1), self.link.round_trip / 2);
        self.network.send(uplink, length, (from, to, bytes));
    }
}

impl Uplink {
    /// How long this many bytes occupy the link.
    pub fn time_for(self, bytes: usize) -> Duration {
        Duration::from_secs_f64(bytes as f64 * 8e-6 / self.megabits)
    }
}

impl Datagrams for Ports {
    fn send(&self, bytes: &[u8], to: SocketAddr, _: Option<IpAddr>) -> io::Result<()> {
        self.sent.lock().unwrap().push((to, bytes.into()));
        Ok(())
    }

    fn receive(&self, buffer: &mut [u8], _: bool) -> io::Result<Received> {
        let received = self.receive_now(buffer);
        received.ok_or(io::ErrorKind::TimedOut.into())
    }

    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        let (from, bytes) = self.arrived.lock().unwrap().take()?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Some((bytes.len(), from, None))
    }

    fn receive_buffer(&self) -> usize {
        4 << 20
    }
}

impl Receive for Ports {
    fn receive(&self, outside: &mut Outside, message: Message) {
        self.receive_all(outside, vec![message]);
    }

    fn receive_all(&self, _: &mut Outside, messages: Vec<Message>) {
        self.delivered.lock().unwrap().extend(messages);
    }

    fn receiver_panicked(&self) {}
}

impl System for Seeded {
    fn random(&self) -> io::Result<u64> {
        Ok(self.0.lock().unwrap().u64(..))
    }
}
