//! The nodes, the writer and the network of one cell.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::{Config, LeaderLoss, MemoryStorage, NodeId, Outside, Status, Time};
use biglock_site::{Datagram, Machine, Scenario, Setup, Site, State, locked};
use biglock_udp::{ClientConfig, UdpConfig};
use fastrand::Rng;

use super::{Cell, LAN, MS};

/// Selects datagrams by their source and destination.
type Selection = Box<dyn Fn([SocketAddr; 2]) -> bool>;

pub struct Scene {
    pub site: Site,
    /// The leader before the event, and its term.
    pub leader: u64,
    term: u64,
    /// A firewall drops this node's TCP packets.
    blocked: Option<u64>,
    /// When the latest pause ends.
    pub resumes: Time,
    cell: Cell,
    random: Rng,
    /// The selected datagrams are lost until that time.
    cut: Option<(Time, Selection)>,
    /// When each host's link has sent its queue.
    idle_at: BTreeMap<IpAddr, Time>,
    tcp_packets: usize,
    /// When the writer got its latest reply.
    written: Arc<Mutex<Time>>,
}

pub fn address(node: u64) -> SocketAddr {
    ([192, 0, 2, node as u8], 4000).into()
}

impl Scene {
    /// Starts a cluster, and lets its leader lead for a while.
    pub fn new(cell: Cell) -> Scene {
        let mut scene = Scene {
            site: Site::new(cell.seed),
            leader: 0,
            term: 0,
            blocked: None,
            resumes: Time::ZERO,
            cell,
            random: Rng::with_seed(cell.seed),
            cut: None,
            idle_at: BTreeMap::new(),
            tcp_packets: 0,
            written: Arc::default(),
        };
        (1..=cell.nodes).for_each(|id| scene.start(id));
        scene.pass(2 * cell.timeouts.0 + 30 * cell.link.round_trip + 200 * MS);
        scene.leader = scene.current_leader().expect("a leader");
        scene.term = scene.status(scene.leader).term.0;
        scene.blocked = cell.blocked.map(|places| scene.after_leader(places));
        if scene.blocked.is_some() || cell.link != LAN {
            // The next test of the port ends within this time.
            scene.pass(1000 * MS + 5 * cell.patience());
        }
        if cell.has_writer {
            scene.start_writer();
        }
        let phase = cell.timeouts.1.mul_f64(scene.random.f64());
        scene.pass(100 * MS + 20 * cell.link.round_trip + phase);
        scene
    }

    fn servers(&self) -> impl Iterator<Item = (NodeId, SocketAddr)> + use<> {
        (1..=self.cell.nodes).map(|id| (NodeId(id), address(id)))
    }

    fn start(&mut self, id: u64) {
        let (mut node, cell) = (Config::new(id, 1..=self.cell.nodes), self.cell);
        (node.election_timeout_min, node.heartbeat_interval) = cell.timeouts;
        node.election_timeout_max = 2 * cell.timeouts.0;
        node.lease = cell.has_leases.then_some(cell.timeouts.0 * 4 / 5);
        node.pre_vote = cell.has_pre_vote;
        let mut udp = UdpConfig::new(NodeId(id), 1, address(id));
        (udp.peers, udp.insecure) = (self.servers().collect(), true);
        let setup = Setup {
            node,
            udp,
            storage: Box::new(MemoryStorage::new()),
            machine: Box::new(()),
            reader: Box::new(|_| "".into()),
            hooks: Box::new(|transport| transport),
        };
        self.site.start(setup, self.random.u64(..)).unwrap();
    }

    fn start_writer(&mut self) {
        let (system, written) = (self.site.system.clone(), self.written.clone());
        let mut config = ClientConfig::new(1, self.servers());
        config.insecure = true;
        let client = system.client(config, address(100).ip());
        self.site.system.spawn(move || {
            while let Some(Ok(_)) = system.wait(Time::NEVER, client.call_async("x")) {
                *locked(&written) = system.now();
                system.sleep(3 * MS);
            }
        });
    }

    pub fn machine(&mut self, node: u64) -> &mut Machine {
        self.site.machines.get_mut(&address(node)).unwrap()
    }

    fn status(&mut self, node: u64) -> Status {
        self.machine(node).node().status(&mut Outside::caller())
    }

    /// The node that comes this many places after the first leader.
    pub fn after_leader(&self, places: u64) -> u64 {
        (self.leader + places - 1) % self.cell.nodes + 1
    }

    pub fn current_leader(&self) -> Option<u64> {
        (1..=self.cell.nodes).find(|id| self.site.machines[&address(*id)].leads())
    }

    pub fn new_terms(&mut self) -> u64 {
        let terms = (1..=self.cell.nodes).map(|id| self.status(id).term.0);
        terms.max().unwrap() - self.term
    }

    /// Why the current leader has lost its predecessor.
    pub fn cause(&mut self) -> LeaderLoss {
        let status = self.status(self.current_leader().unwrap());
        status.details.lost_leader.unwrap().why
    }

    /// Returns the time until there is another leader, and it has answered the writer.
    pub fn fail_leader(&mut self, state: State) -> Duration {
        let (failed, limit) = (self.site.now(), self.site.now() + 10_000 * MS);
        self.site.set_state(address(self.leader), state);
        assert!(self.run(limit, |it| it.current_leader().is_some()));
        let elected = self.site.now();
        assert!(self.run(limit, |it| !it.cell.has_writer
            || *locked(&it.written) > elected));
        self.site.now().since(failed)
    }

    pub fn pause(&mut self, node: u64, state: State, time: Duration) {
        self.site.set_state(address(node), state);
        self.site.set_state_after(time, address(node), State::Runs);
        self.resumes = self.site.now() + time;
    }

    pub fn cut(&mut self, time: Duration, select: impl Fn([SocketAddr; 2]) -> bool + 'static) {
        self.cut = Some((self.site.now() + time, Box::new(select)));
    }

    /// Runs until the followers have sent a TCP probe each, or the latest pause ends.
    pub fn run_until_probes(&mut self) {
        let count = self.tcp_packets + self.cell.nodes as usize - 1;
        self.run(self.resumes, |it| it.tcp_packets >= count);
    }
}

impl Scenario for Scene {
    fn site(&mut self) -> &mut Site {
        &mut self.site
    }

    fn on_send(&mut self, datagram: Datagram) {
        let (now, link, ends) = (
            self.site.now(),
            self.cell.link,
            [datagram.from, datagram.to],
        );
        self.tcp_packets += usize::from(datagram.is_tcp());
        let is_blocked = self.blocked.is_some_and(|id| ends.contains(&address(id)));
        let is_cut = (self.cut.as_ref()).is_some_and(|(end, select)| now < *end && select(ends));
        if is_cut || is_blocked && datagram.is_tcp() || self.random.f64() < link.loss {
            return;
        }
        let bits = 8.0 * (datagram.bytes.len() + 42) as f64;
        let idle_at = self.idle_at.entry(datagram.from.ip()).or_default();
        *idle_at = now.max(*idle_at) + Duration::from_secs_f64(bits / link.megabits / 1e6);
        let delay = link.round_trip / 2 + link.jitter.mul_f64(self.random.f64());
        self.site.carry(idle_at.since(now) + delay, datagram);
    }
}
