//! Manages the processes, addresses and data directories of the demo's nodes.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::Context;
use biglock::{Config, NodeId};
use biglock_udp::{ClientConfig, Keys};
use crossbeam_channel::{Receiver, Sender};
use fastrand::Rng;
use tempfile::TempDir;

use super::args::Args;
use super::process::{Event, Incarnation, Process};
use crate::election_options::ElectionOptions;
use crate::node::init;

/// The name of the key file in the temporary directory.
const KEY_FILE: &str = "keys";

/// The demo's nodes and their temporary directory. Fields drop in order, so the processes are
/// killed and reaped before the directory is removed. If the demo itself is killed, the nodes see
/// their standard input close, stop, and remove the directory themselves.
pub struct Cluster {
    nodes: BTreeMap<u64, Node>,
    program: PathBuf,
    /// The cluster number. It keeps surviving nodes of an earlier demo from disturbing this one.
    number: u64,
    keys: Keys,
    elections: ElectionOptions,
    events: Sender<Event>,
    received: Receiver<Event>,
    dir: TempDir,
}

struct Node {
    addr: SocketAddr,
    incarnations: u32,
    /// Generates a new `--seed` each time the node is started.
    seeds: Rng,
    process: Option<Process>,
}

impl Cluster {
    /// Creates a cluster without starting its nodes.
    pub fn new(args: &Args, seed: u64) -> anyhow::Result<Cluster> {
        let dir = tempfile::Builder::new()
            .prefix("biglock-demo-")
            .tempdir()
            .context("cannot create a temporary directory")?;
        for id in 1..=args.nodes {
            init::create(&Config::new(id, 1..=args.nodes), &data(dir.path(), id))?;
        }
        let nodes = (1..=args.nodes)
            .zip(free_addresses(args.nodes)?)
            .map(|(id, addr)| {
                let node = Node {
                    addr,
                    incarnations: 0,
                    seeds: Rng::with_seed(seed.wrapping_add(id)),
                    process: None,
                };
                (id, node)
            });
        let (events, received) = crossbeam_channel::unbounded();
        Ok(Cluster {
            nodes: nodes.collect(),
            program: std::env::current_exe().context("cannot find the path of this program")?,
            number: u64::from(std::process::id()),
            keys: Keys::create(dir.path().join(KEY_FILE))?,
            elections: args.elections,
            events,
            received,
            dir,
        })
    }

    /// The configuration for clients of this cluster.
    pub fn client(&self) -> ClientConfig {
        let servers = self.nodes.iter().map(|(&id, node)| (NodeId(id), node.addr));
        let mut config = ClientConfig::new(self.number, servers);
        config.keys = Some(self.keys.clone());
        config
    }

    /// The channel that receives the events of all node processes.
    pub fn events(&self) -> &Receiver<Event> {
        &self.received
    }

    /// The temporary directory that contains the data of all nodes.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Starts a process for node `id`, keeping any data from its previous run. Returns the new
    /// incarnation, the process ID and the listen address.
    pub fn start(&mut self, id: u64) -> anyhow::Result<(Incarnation, u32, SocketAddr)> {
        let peers: Vec<String> = self
            .nodes
            .iter()
            .map(|(id, node)| format!("{id}={}", node.addr))
            .collect();
        let node = self.nodes.get_mut(&id).context("no such node")?;
        // Dropping the previous process reaps it, which frees its data directory and its port.
        node.process = None;
        node.incarnations += 1;
        let incarnation = Incarnation {
            node: id,
            number: node.incarnations,
        };
        let mut command = Command::new(&self.program);
        command
            .arg("node")
            .arg(format!("--id={id}"))
            .arg(format!("--cluster={}", self.number))
            .arg(format!("--listen={}", node.addr))
            .arg(format!("--peers={}", peers.join(",")))
            .arg(format!("--seed={}", node.seeds.u64(..)))
            .arg("--key-file")
            .arg(self.dir.path().join(KEY_FILE))
            .arg("--data")
            .arg(data(self.dir.path(), id))
            .args(["--events", "--exit-with-stdin", "--scratch"])
            .arg(self.dir.path())
            .args(self.elections.flags());
        let process = Process::start(&mut command, incarnation, &self.events)?;
        let pid = process.pid();
        node.process = Some(process);
        Ok((incarnation, pid, node.addr))
    }

    /// Kills a node with SIGKILL, and returns the time of the kill.
    pub fn kill(&mut self, id: u64) -> anyhow::Result<Instant> {
        let node = self.nodes.get_mut(&id);
        let process = node.and_then(|node| node.process.as_mut());
        process
            .with_context(|| format!("node {id} is not running"))?
            .kill()
    }

    /// Reaps a node that has closed its standard output, and returns its exit status as text. When
    /// this returns, all of the node's output has been sent to the event channel.
    pub fn reap(&mut self, id: u64) -> String {
        let process = self.nodes.get_mut(&id).and_then(|node| node.process.take());
        process.map_or("it was never started".into(), |mut process| process.wait())
    }

    /// Makes every node print what its threads wait for.
    pub fn inspect(&self) {
        for process in self.nodes.values().filter_map(|node| node.process.as_ref()) {
            process.inspect();
        }
    }
}

/// The data directory of node `id` in the demo's temporary directory.
fn data(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("node-{id}"))
}

/// Finds `count` free loopback ports. The sockets are all bound at once so that the ports are
/// distinct, and then closed so that the nodes can bind them.
fn free_addresses(count: u64) -> anyhow::Result<Vec<SocketAddr>> {
    let sockets: Result<Vec<UdpSocket>, _> = (0..count)
        .map(|_| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)))
        .collect();
    sockets
        .and_then(|sockets| sockets.iter().map(UdpSocket::local_addr).collect())
        .context("cannot find a free port on loopback")
}
