//! Clusters of processes whose leader is killed again and again.
//!
//! Each node reports its leader whenever that changes.

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use biglock::raft::majority;
use biglock::{Config, DiskStorage, Leadership, Node, NodeId};
use biglock_udp::{UdpConfig, UdpTransport};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::support::nodes::node_folder;
use crate::support::processes::{self, Process, spawn};
use crate::support::stopwatch::{Moment, keep_silent, now};

/// The search for a leader fails after this time.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);

/// What all nodes of a cluster start with.
#[derive(Serialize, Deserialize)]
struct Setup {
    /// Distinguishes this cluster from those of other benchmarks.
    cluster: u64,
    addresses: Vec<SocketAddr>,
    heartbeat: Duration,
    checks: bool,
    folder: PathBuf,
}

/// A node knows the leader of a term. Nodes count from 0.
#[derive(Serialize, Deserialize)]
struct Report {
    node: usize,
    process: u32,
    term: u64,
    leader: usize,
}

/// A cluster of processes.
pub struct Processes {
    setup: Setup,
    children: Vec<Process>,
    /// The latest report of each node since it was started, and when it arrived.
    latest: BTreeMap<usize, (Report, Moment)>,
    sender: Sender<(Report, Moment)>,
    reports: Receiver<(Report, Moment)>,
    random: fastrand::Rng,
    _folder: TempDir,
}

impl Processes {
    /// Starts the nodes, with their files in a new folder under `scratch`. `checks` is
    /// [`UdpConfig::check_processes`].
    ///
    /// # Panics
    /// If a node does not start.
    pub fn start(nodes: usize, heartbeat: Duration, checks: bool, scratch: &Path) -> Processes {
        let socket = |_| UdpSocket::bind("127.0.0.1:0").expect("a socket");
        let sockets: Vec<UdpSocket> = (0..nodes).map(socket).collect();
        let address = |socket: UdpSocket| socket.local_addr().expect("an address");
        let folder = TempDir::new_in(scratch).expect("a temporary folder");
        let (sender, reports) = channel();
        let mut cluster = Processes {
            setup: Setup {
                cluster: std::process::id().into(),
                addresses: sockets.into_iter().map(address).collect(),
                heartbeat,
                checks,
                folder: folder.path().into(),
            },
            children: Vec::new(),
            latest: BTreeMap::new(),
            sender,
            reports,
            random: fastrand::Rng::with_seed(1),
            _folder: folder,
        };
        cluster.children = (0..nodes).map(|node| cluster.start_node(node)).collect();
        cluster
    }

    fn start_node(&self, node: usize) -> Process {
        let sender = self.sender.clone();
        Process::start(&(node, &self.setup), move |report| {
            let _ = sender.send((report, now()));
        })
    }

    /// Kills the leader at a random moment between two heartbeats, and starts it again when all
    /// others know the next one. Returns the time from the kill until a majority of all nodes knew
    /// the next leader, and the number of terms that it took.
    ///
    /// # Panics
    /// If no leader is elected.
    pub fn kill_leader(&mut self) -> (Duration, u64) {
        let (all, heartbeat) = (self.children.len(), self.setup.heartbeat);
        let (term, old) = self.agreement(0, all);
        keep_silent(heartbeat * 4 + heartbeat.mul_f64(self.random.f64()));
        let killed = now();
        self.children[old].kill().expect("it runs");
        self.latest.remove(&old);
        let (next, _) = self.agreement(term + 1, all - 1);
        let mut knew: Vec<Moment> = self.latest.values().map(|(_, at)| *at).collect();
        knew.sort_unstable();
        let took = knew[majority(all) - 1].since(killed);
        self.children[old].end();
        self.children[old] = self.start_node(old);
        (took, next - term)
    }

    /// Waits until so many nodes know the same leader of this term or a later one.
    fn agreement(&mut self, from: u64, nodes: usize) -> (u64, usize) {
        let begin = now();
        loop {
            let mut known = self.latest.values().map(|(it, _)| (it.term, it.leader));
            if let Some((term, leader)) = known.clone().max().filter(|(term, _)| *term >= from)
                && self.latest.len() >= nodes
                && known.all(|(other, _)| other == term)
            {
                return (term, leader);
            }
            let next = self.reports.recv_timeout(LEADER_TIMEOUT);
            let (report, at) = next.expect("no leader is elected");
            // A report of a process that was killed may arrive late.
            if self.children[report.node].id() == report.process {
                self.latest.insert(report.node, (report, at));
            }
            assert!(now().since(begin) < LEADER_TIMEOUT, "no leader is elected");
        }
    }
}

/// If this process is to be a node, runs it until its parent ends. Returns whether it was one.
pub fn run_node() -> bool {
    let Some((node, setup)) = processes::description::<(usize, Setup)>() else {
        return false;
    };
    let peers: BTreeMap<NodeId, SocketAddr> = (1..).map(NodeId).zip(setup.addresses).collect();
    let mut config = Config::new(node as u64 + 1, peers.keys().map(|id| id.0));
    config.heartbeat_interval = setup.heartbeat;
    let mut udp = UdpConfig::new(config.id, setup.cluster, peers[&config.id]);
    udp.peers = peers;
    udp.check_processes = setup.checks;
    let transport = UdpTransport::bind(udp).expect("a socket");
    let storage = DiskStorage::open(node_folder(&setup.folder, node), config.id).expect("a folder");
    let running = Node::start(config, storage, transport, ()).expect("it starts");
    spawn("leadership", move || {
        let mut seen = Leadership::default();
        while let Ok(now) = running.wait_for_change(seen, None) {
            seen = now;
            if let Some(leader) = seen.leader {
                processes::report(&Report {
                    node,
                    process: std::process::id(),
                    term: seen.term.0,
                    leader: leader.0 as usize - 1,
                });
            }
        }
    });
    processes::orders::<()>().for_each(drop);
    true
}
