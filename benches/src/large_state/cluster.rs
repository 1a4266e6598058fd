//! Runs a cluster with one process per node, and collects the measurements that the nodes report.

use std::cell::Cell;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use biglock::{NodeId, Status};
use biglock_launcher::Process;
use tempfile::TempDir;

use super::member::{Member, NODES, Order, POLL, Report};
use crate::support::nodes::node_dir;
use crate::support::processes::{self, child_command};
use crate::support::stopwatch::{Moment, now, pause};

/// A cluster on loopback, with its files in a temporary directory.
pub struct Cluster {
    nodes: Vec<Running>,
    dir: TempDir,
}

struct Running {
    member: Member,
    process: Process,
    seen: Arc<Mutex<Seen>>,
    /// Memory use in bytes. `state` is how much the process grew when its key-value store was
    /// filled, and `peak` is the highest use of the whole process since then.
    state: u64,
    peak: u64,
}

/// What a node has reported.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// Whether the node has filled its key-value store with the initial keys.
    pub filled: bool,
    /// The node's latest status.
    pub status: Option<Status>,
    /// The completion time of each commit, and its latency in nanoseconds.
    pub commits: Vec<(Moment, u64)>,
    /// The start and end time of each snapshot that the node took. A snapshot starts when the node
    /// first accesses the state machine for it. It ends once both the snapshot and the log entries
    /// appended in the meantime are durable.
    pub snapshots: Vec<(Moment, Moment)>,
    /// The longest scheduling pause in the node's process, in nanoseconds. It is measured by how
    /// late an otherwise idle thread wakes up.
    pub stall: u64,
    begun: Option<Moment>,
    /// The node's last log index when it first reported its new snapshot. The snapshot counts as
    /// finished once the log is durable up to this index.
    taken: Option<u64>,
}

impl Seen {
    fn add(&mut self, report: Report) {
        match report {
            Report::Ready(_) => {}
            Report::Filled => self.filled = true,
            Report::Commit(took) => self.commits.push((now(), took)),
            Report::Stall(late) => self.stall = late,
            Report::Snapshot => {
                self.begun = Some(now());
                self.taken = None;
            }
            Report::Status(status) => {
                let before = self.status.as_ref().map_or(0, |s| s.last_snapshot.index);
                if status.last_snapshot.index > before {
                    self.taken = Some(status.last_log.index);
                }
                if let (Some(begun), Some(taken)) = (self.begun, self.taken)
                    && status.durable_index >= taken
                {
                    self.snapshots.push((begun, now()));
                    self.begun = None;
                }
                self.status = Some(*status);
            }
        }
    }
}

impl Cluster {
    /// Starts all nodes in `dir`, waits for a leader, and fills each store with `keys` keys.
    ///
    /// # Panics
    /// If a process does not start, or there is no leader within five minutes.
    pub fn start(dir: TempDir, log_limit: usize, keys: u64) -> Cluster {
        let member = |node| Member {
            node,
            id: NodeId(node as u64 + 1),
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            dir: dir.path().into(),
            log_limit,
            keys,
        };
        let nodes = (0..NODES).map(|node| Running::start(member(node)));
        let nodes = nodes.collect();
        let mut cluster = Cluster { nodes, dir };
        for node in 0..NODES {
            cluster.introduce(node);
        }
        let led = |cluster: &Cluster| cluster.leader().is_some();
        assert!(
            cluster.wait(Duration::from_secs(300), led),
            "no leader within five minutes"
        );
        if keys > 0 {
            cluster.fill();
        }
        cluster
    }

    fn fill(&mut self) {
        let memory_of = |node: &Running| memory(node.process.id());
        let before: Vec<u64> = self.nodes.iter().map(memory_of).collect();
        self.order_all(&Order::Fill);
        let filled = |cluster: &Cluster| (0..NODES).all(|node| cluster.seen(node).filled);
        assert!(
            self.wait(Duration::from_secs(300), filled),
            "no full store within five minutes"
        );
        for (node, before) in self.nodes.iter_mut().zip(before) {
            node.state = memory_of(node).saturating_sub(before);
            node.peak = 0;
        }
    }

    /// Sends all nodes' addresses to the process of `node`, which needs them to start its Raft
    /// node.
    fn introduce(&mut self, node: usize) {
        let address = |node: &Running| (node.member.id, node.member.listen);
        let all = self.nodes.iter().map(address).collect();
        processes::order(&mut self.nodes[node].process, &Order::Start(all));
    }

    /// Ends the process of a node, and deletes its files.
    ///
    /// # Panics
    /// If that fails.
    pub fn erase(&mut self, node: usize) {
        self.nodes[node].process.end();
        fs::remove_dir_all(self.dir_of(node)).expect("the directory of a node");
    }

    /// Replaces an [erased](Cluster::erase) node with a new, empty learner. The learner gets a new
    /// node ID, because a node that has lost its files must not rejoin under its old ID.
    ///
    /// # Panics
    /// If that fails.
    pub fn start_empty(&mut self, node: usize) {
        let mut member = self.nodes[node].member.clone();
        let old = member.id;
        member.id.0 += NODES as u64;
        member.listen.set_port(0);
        member.keys = 0;
        let (state, peak) = (self.nodes[node].state, self.nodes[node].peak);
        self.nodes[node] = Running::start(member);
        (self.nodes[node].state, self.nodes[node].peak) = (state, peak);
        self.introduce(node);
        let new = &self.nodes[node].member;
        self.order_all(&Order::Replace(old, new.id, new.listen));
    }

    /// Sets the rate at which the leader proposes writes, in bytes per second.
    pub fn write(&mut self, bytes_a_second: u64) {
        self.order_all(&Order::Write(bytes_a_second));
    }

    fn order_all(&mut self, order: &Order) {
        for node in &mut self.nodes {
            processes::order(&mut node.process, order);
        }
    }

    /// Waits until `done` returns true, tracking each node's peak memory use in the meantime.
    /// Returns false if `limit` expires first.
    pub fn wait(&mut self, limit: Duration, done: impl Fn(&Cluster) -> bool) -> bool {
        let begin = now();
        while !done(self) {
            if now().since(begin) > limit {
                return false;
            }
            for node in &mut self.nodes {
                node.peak = node.peak.max(memory(node.process.id()));
            }
            pause(POLL);
        }
        true
    }

    /// Waits until the nodes have applied and written everything, have no snapshot in progress, and
    /// have been idle for a while.
    pub fn settle(&mut self) {
        let quiet = |cluster: &Cluster| {
            let commit = cluster.committed();
            let done =
                |status: &Status| status.applied_index == commit && status.durable_index == commit;
            (0..NODES).all(|node| cluster.status(node, done) && cluster.seen(node).begun.is_none())
        };
        let busy = Cell::new(now());
        self.wait(Duration::from_secs(60), |cluster| {
            if !quiet(cluster) {
                busy.set(now());
            }
            now().since(busy.get()) > Duration::from_secs(2)
        });
    }

    /// Waits until the idle nodes have freed their obsolete files. This is assumed once the data
    /// directories have stopped shrinking.
    pub fn wait_until_freed(&mut self) {
        let smallest = Cell::new((u64::MAX, now()));
        self.wait(Duration::from_secs(180), |cluster| {
            let size = (0..NODES)
                .map(|node| allocated(&cluster.dir_of(node)))
                .sum();
            if size < smallest.get().0 {
                smallest.set((size, now()));
            }
            // Wait for 10 s without any shrinking, because a slow disk can take seconds to free
            // even part of a file.
            now().since(smallest.get().1) > Duration::from_secs(10)
        });
    }

    /// What a node has reported.
    pub fn seen(&self, node: usize) -> MutexGuard<'_, Seen> {
        lock(&self.nodes[node].seen)
    }

    /// Applies `value` to the node's latest reported status. Returns `T::default()` if the node has
    /// not reported a status yet.
    pub fn status<T: Default>(&self, node: usize, value: impl Fn(&Status) -> T) -> T {
        self.seen(node)
            .status
            .as_ref()
            .map(value)
            .unwrap_or_default()
    }

    /// The latest term that any node has reported.
    pub fn term(&self) -> u64 {
        let term = |node| self.status(node, |status| status.term.0);
        (0..NODES).map(term).max().unwrap_or_default()
    }

    /// The leader of the latest term, if a majority knows it.
    pub fn leader(&self) -> Option<usize> {
        let term = self.term();
        let known = |node| self.status(node, |s| s.leader.filter(|_| s.term.0 == term));
        let known: Vec<NodeId> = (0..NODES).filter_map(known).collect();
        let leader = *known.first().filter(|_| known.len() > NODES / 2)?;
        usize::try_from(leader.0 - 1).ok()
    }

    /// The highest commit index that any node has reported.
    pub fn committed(&self) -> u64 {
        let commit = |node| self.status(node, |status| status.commit_index);
        (0..NODES).map(commit).max().unwrap_or_default()
    }

    /// The longest scheduling pause in any node's process, in milliseconds. A pause as long as the
    /// election timeout can cause a leader change through no fault of Biglock.
    pub fn longest_stall(&self) -> u64 {
        let stall = |node| self.seen(node).stall / 1_000_000;
        (0..NODES).map(stall).max().unwrap_or_default()
    }

    /// The highest memory overhead of any node, in bytes: the node's peak memory use minus the size
    /// of its key-value store.
    pub fn memory_beyond_state(&self) -> u64 {
        let beyond = |node: &Running| node.peak.saturating_sub(node.state);
        self.nodes.iter().map(beyond).max().unwrap_or_default()
    }

    /// The disk usage of the largest data directory, in bytes.
    pub fn largest_dir(&self) -> u64 {
        let sizes = (0..NODES).map(|node| allocated(&self.dir_of(node)));
        sizes.max().unwrap_or_default()
    }

    fn dir_of(&self, node: usize) -> PathBuf {
        node_dir(self.dir.path(), node)
    }
}

impl Running {
    fn start(mut member: Member) -> Running {
        let seen = Arc::new(Mutex::new(Seen::default()));
        let (all, (ready, address)) = (seen.clone(), channel());
        let process = processes::start(child_command(&member), move |report| match report {
            Report::Ready(address) => drop(ready.send(address)),
            report => lock(&all).add(report),
        });
        let process = process.expect("a process");
        member.listen = address.recv().expect("the node is ready");
        Running {
            member,
            process,
            seen,
            state: 0,
            peak: 0,
        }
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The anonymous resident memory of a process, in bytes. Returns 0 if the process has exited or the
/// platform is not Linux.
fn memory(process: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kib.unwrap_or_default() * 1024
}

/// The disk space allocated to all files under `dir`, in bytes.
fn allocated(dir: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => allocated(&entry.path()),
        #[cfg(unix)]
        Ok(metadata) => std::os::unix::fs::MetadataExt::blocks(&metadata) * 512,
        #[cfg(not(unix))]
        Ok(metadata) => metadata.len(),
        // The file was deleted after the directory was listed.
        Err(_) => 0,
    };
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(size).sum()
}
