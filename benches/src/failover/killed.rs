//! Clusters of processes whose leader is killed again and again.
//!
//! Each process is this benchmark itself, started with the arguments of a node. It prints the
//! leadership whenever that changes.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use biglock::raft::majority;
use biglock::{Config, DiskStorage, Leadership, Node, NodeId};
use biglock_udp::{UdpConfig, UdpTransport};
use tempfile::TempDir;

use crate::stopwatch::{Moment, keep_silent, now};

/// The first argument of a node.
const NODE: &str = "--killed-leader-node";

/// The search for a leader fails after this time.
const PATIENCE: Duration = Duration::from_secs(20);

/// A node has printed its leadership: the node, the number of its process, and the leader with its
/// term.
struct Seen {
    node: usize,
    process: u32,
    at: Moment,
    term: u64,
    leader: usize,
}

/// A cluster of processes.
pub struct Processes {
    heartbeat: Duration,
    checks: bool,
    addresses: Vec<SocketAddr>,
    children: Vec<Child>,
    /// The latest leadership of each node, since it was started.
    latest: BTreeMap<usize, Seen>,
    seen: (Sender<Seen>, Receiver<Seen>),
    random: fastrand::Rng,
    folder: TempDir,
}

impl Drop for Processes {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Processes {
    /// Starts the nodes, with their files in a new folder under `scratch`. `checks` is
    /// [`UdpConfig::check_processes`].
    ///
    /// # Panics
    /// If a node does not start.
    pub fn start(nodes: usize, heartbeat: Duration, checks: bool, scratch: &Path) -> Processes {
        let sockets: Vec<UdpSocket> = (0..nodes)
            .map(|_| UdpSocket::bind("127.0.0.1:0").expect("a socket"))
            .collect();
        let address = |socket: &UdpSocket| socket.local_addr().expect("an address");
        let mut cluster = Processes {
            heartbeat,
            checks,
            addresses: sockets.iter().map(address).collect(),
            children: Vec::new(),
            latest: BTreeMap::new(),
            seen: channel(),
            random: fastrand::Rng::with_seed(1),
            folder: TempDir::new_in(scratch).expect("a temporary folder"),
        };
        drop(sockets);
        for node in 0..nodes {
            let child = cluster.spawn(node);
            cluster.children.push(child);
        }
        cluster
    }

    fn spawn(&self, node: usize) -> Child {
        let program = std::env::current_exe().expect("the path of this program");
        let mut child = Command::new(program)
            .arg(NODE)
            .arg(node.to_string())
            .arg(self.heartbeat.as_micros().to_string())
            .arg(self.checks.to_string())
            .arg(self.folder.path().join(node.to_string()))
            .args(self.addresses.iter().map(SocketAddr::to_string))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a process");
        let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        let (seen, process) = (self.seen.0.clone(), child.id());
        thread::Builder::new()
            .spawn(move || {
                for line in lines.map_while(Result::ok) {
                    let at = now();
                    let mut numbers = line.split(' ').map(str::parse::<u64>);
                    if let (Some(Ok(term)), Some(Ok(leader))) = (numbers.next(), numbers.next()) {
                        let leader = leader as usize - 1;
                        let _ = seen.send(Seen {
                            node,
                            process,
                            at,
                            term,
                            leader,
                        });
                    }
                }
            })
            .expect("a thread");
        child
    }

    /// Kills the leader at a random moment between two heartbeats, and starts it again when all
    /// others know the next one. Returns the time from the kill until a majority of all nodes knew
    /// the next leader, and the number of terms that it took.
    ///
    /// # Panics
    /// If no leader is elected.
    pub fn kill_leader(&mut self) -> (Duration, u64) {
        let all = self.addresses.len();
        let (term, old) = self.agreement(0, all);
        keep_silent(self.heartbeat * 4 + self.heartbeat.mul_f64(self.random.f64()));
        let killed = now();
        self.children[old].kill().expect("it runs");
        self.latest.remove(&old);
        let (next, _) = self.agreement(term + 1, all - 1);
        let mut knew: Vec<Moment> = self.latest.values().map(|seen| seen.at).collect();
        knew.sort_unstable();
        let took = knew[majority(all) - 1].since(killed);
        self.children[old].wait().expect("it was killed");
        self.children[old] = self.spawn(old);
        (took, next - term)
    }

    /// Waits until so many nodes know the same leader of this term or a later one.
    fn agreement(&mut self, from: u64, nodes: usize) -> (u64, usize) {
        let begin = now();
        loop {
            let latest = self
                .latest
                .values()
                .map(|seen| (seen.term, seen.leader))
                .max();
            if let Some((term, leader)) = latest.filter(|(term, _)| *term >= from)
                && self.latest.len() >= nodes
                && self.latest.values().all(|seen| seen.term == term)
            {
                return (term, leader);
            }
            match self.seen.1.recv_timeout(PATIENCE) {
                // A line of a process that was killed may arrive late.
                Ok(seen) if self.children[seen.node].id() != seen.process => {}
                Ok(seen) => drop(self.latest.insert(seen.node, seen)),
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
                    panic!("no leader is elected")
                }
            }
            assert!(now().since(begin) < PATIENCE, "no leader is elected");
        }
    }
}

/// If this process is to be a node, runs it until its standard input ends. Returns whether it was
/// one.
pub fn run_node() -> bool {
    let mut arguments = std::env::args().skip(1);
    if arguments.next().as_deref() != Some(NODE) {
        return false;
    }
    let mut next = || {
        arguments
            .next()
            .expect("the benchmark passes all arguments")
    };
    let node: u64 = next().parse().expect("a number");
    let heartbeat = Duration::from_micros(next().parse().expect("a number"));
    let checks = next() == "true";
    let folder = PathBuf::from(next());
    let addresses = arguments.map(|address| address.parse::<SocketAddr>().expect("an address"));
    let peers: BTreeMap<NodeId, SocketAddr> = (1..).map(NodeId).zip(addresses).collect();
    let mut config = Config::new(node + 1, peers.keys().map(|id| id.0));
    config.heartbeat_interval = heartbeat;
    let mut udp = UdpConfig::new(config.id, u64::from(parent()), peers[&config.id]);
    udp.peers = peers;
    udp.check_processes = checks;
    let transport = UdpTransport::bind(udp).expect("a socket");
    let storage = DiskStorage::open(folder, config.id).expect("a folder");
    let node = Node::start(config, storage, transport, ()).expect("it starts");
    let watched = std::sync::Arc::new(node);
    let watcher = watched.clone();
    let prints = move || {
        let mut seen = Leadership::default();
        while let Ok(now) = watcher.wait_for_change(seen, None) {
            seen = now;
            if let Some(leader) = seen.leader {
                let _ = writeln!(std::io::stdout(), "{} {}", seen.term.0, leader.0);
            }
        }
    };
    thread::Builder::new().spawn(prints).expect("a thread");
    // Ends when the benchmark does, for any reason.
    let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
    true
}

/// Distinguishes this cluster from those of other benchmarks.
fn parent() -> u32 {
    #[cfg(unix)]
    return std::os::unix::process::parent_id();
    #[cfg(not(unix))]
    return 1;
}
