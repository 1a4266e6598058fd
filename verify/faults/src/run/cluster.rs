//! Manages the node processes. Each runs in its own network namespace, with its own file system.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, bail};
use biglock::{NodeId, Status};
use biglock_launcher::{Namespace, Process, Signal, address_list, node_arguments};
use biglock_udp::query_status;
use fastrand::Rng;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

use super::damage::Damage;
use super::disk::{Disk, Disks};
use super::host::{Host, HostId, LAST_NODE};
use super::links::Links;
use super::wire::Wire;

/// The cluster number for `--cluster`. It can be fixed, because the test's network is isolated.
pub const CLUSTER: u64 = 1;

/// How long to wait for the status of a node.
const STATUS_TIMEOUT: Duration = Duration::from_millis(400);

/// The maximum random offset of a node's monotonic clock, in seconds.
const LONGEST_OFFSET: u64 = 10_000_000;

/// All nodes that are or were members.
pub struct Cluster {
    /// The binary to run whenever a node is started. An upgrade test changes it during the run.
    pub program: PathBuf,
    nodes: BTreeMap<u8, Node>,
    /// The number of initial members. Their IDs are `1..=initial_size`.
    initial_size: u8,
    disks: Disks,
    wire: Wire,
    hosts: BTreeMap<HostId, Host>,
    logs: PathBuf,
    trace: bool,
    /// Whether time namespaces are available, so that each process can have its own clock.
    pub has_clocks: bool,
    rng: Rng,
}

/// One node.
struct Node {
    host: Namespace,
    disk: Disk,
    process: Option<Process>,
    /// For a node that joined later, the `--peers` list to start it with. `None` for an initial
    /// member.
    joined: Option<String>,
    /// Whether the process is allowed to exit on its own, because the test has filled its disk.
    may_end: bool,
    /// `damage` holds the bits that are currently flipped, and `damaged` names every file corrupted
    /// since the process started. The test tolerates an exit of the process if the error message
    /// names one of those files.
    damage: Option<Damage>,
    damaged: Vec<String>,
    /// Whether it is no longer a member.
    is_retired: bool,
}

impl Cluster {
    /// Creates the hosts and disks of the nodes, and starts them.
    pub fn new(
        program: PathBuf,
        nodes: u8,
        links: Arc<Mutex<Links>>,
        (disks, logs): (Disks, &Path),
        trace: bool,
        seed: u64,
    ) -> anyhow::Result<Cluster> {
        let mut clock = Command::new("unshare");
        clock.args(["--time", "--monotonic", "1", "true"]);
        let has_clocks = clock.stderr(Stdio::null()).status()?.success();
        let mut cluster = Cluster {
            program,
            nodes: BTreeMap::new(),
            initial_size: nodes,
            disks,
            wire: Wire::start(links, seed)?,
            hosts: BTreeMap::new(),
            logs: logs.into(),
            trace,
            has_clocks,
            rng: Rng::with_seed(seed),
        };
        for id in 1..=nodes {
            cluster.create(id, None)?;
        }
        for id in 1..=nodes {
            cluster.start(id)?;
        }
        Ok(cluster)
    }

    /// Creates a host, and connects it to the relay. Returns the network namespace in which the
    /// host's processes must run.
    pub fn connect(&mut self, id: HostId) -> anyhow::Result<Namespace> {
        let host = Host::new(id)?;
        self.wire.connect(id, host.cable.try_clone()?);
        Ok(self.hosts.entry(id).or_insert(host).inside.try_clone()?)
    }

    /// Makes the host of node `id` appear powered on or off to all other hosts.
    pub fn set_power(&self, id: u8, is_on: bool) -> anyhow::Result<()> {
        let is_retired =
            |host: &HostId| self.nodes.get(&host.0).is_some_and(|node| node.is_retired);
        let others = self.hosts.iter();
        let mut others = others.filter(|(other, _)| other.0 != id && !is_retired(other));
        others.try_for_each(|(_, host)| host.set_power_of(HostId(id), is_on))
    }

    /// Flips bits in the files of a node.
    pub fn damage(&mut self, id: u8, seed: u64) -> anyhow::Result<()> {
        self.while_stopped(id, |node| {
            let damage = Damage::inflict(&node.disk.data(), &mut Rng::with_seed(seed))?;
            node.damaged.extend(damage.names());
            node.damage = Some(damage);
            Ok(())
        })
    }

    /// Restores the flipped bits.
    pub fn undo_damage(&mut self, id: u8) -> anyhow::Result<()> {
        self.while_stopped(id, |node| node.damage.take().map_or(Ok(()), Damage::undo))
    }

    /// Pauses the node's process with SIGSTOP while `change` modifies its files.
    fn while_stopped(
        &mut self,
        id: u8,
        change: impl FnOnce(&mut Node) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.signal(id, Signal::STOP)?;
        let node = self.nodes.get_mut(&id).context("no such node")?;
        if let Some(process) = &node.process {
            let until = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            let pid = Pid::from_raw(process.id().cast_signed()).context("no such process")?;
            waitid(WaitId::Pid(pid), until)?;
        }
        change(node).and(self.signal(id, Signal::CONT))
    }

    fn create(&mut self, id: u8, joined: Option<String>) -> anyhow::Result<()> {
        let node = Node {
            host: self.connect(HostId(id))?,
            disk: self.disks.create(id)?,
            process: None,
            joined,
            may_end: false,
            damage: None,
            damaged: Vec::new(),
            is_retired: false,
        };
        self.nodes.insert(id, node);
        Ok(())
    }

    /// Starts a new node that waits to be added to the cluster. Returns its ID, or `None` if all
    /// node IDs are used up.
    pub fn add(&mut self) -> anyhow::Result<Option<u8>> {
        let id = self.nodes.keys().last().map_or(1, |last| last + 1);
        if id > LAST_NODE {
            return Ok(None);
        }
        // Include the nodes that are down, because the new node cannot learn the initial members'
        // addresses from the log.
        let peers = self.nodes.iter().filter(|(_, node)| !node.is_retired);
        let peers = addresses(peers.map(|(id, _)| *id));
        self.create(id, Some(peers))?;
        self.start(id)?;
        Ok(Some(id))
    }

    /// Starts the process of a node with its previous data.
    pub fn start(&mut self, id: u8) -> anyhow::Result<()> {
        let seed = self.rng.u64(..);
        let offset = self.rng.u64(..LONGEST_OFFSET).to_string();
        let node = self.nodes.get_mut(&id).context("no such node")?;
        node.may_end = false;
        node.damaged.clear();
        let mut command = if self.has_clocks {
            // Give the process a new clock offset on every start, as after a reboot.
            let mut command = Command::new("unshare");
            command.args(["--time", "--monotonic", &offset, "--boottime", &offset]);
            command.arg("setpriv");
            command
        } else {
            Command::new("setpriv")
        };
        // Have the kernel kill the node if this test dies. Unlike `--exit-with-stdin`, this also
        // works while the node is paused by SIGSTOP.
        command.args(["--pdeathsig", "KILL"]).arg(&self.program);
        let (listen, initial_size) = (HostId(id).node(), addresses(1..=self.initial_size));
        let peers = node.joined.as_ref().unwrap_or(&initial_size);
        command
            .args(node_arguments(id, listen, peers, &node.disk.data()))
            .arg(format!("--cluster={CLUSTER}"))
            .arg(format!("--seed={seed}"))
            .arg("--exit-with-stdin")
            .arg("--insecure")
            .args(node.joined.is_some().then_some("--join"));
        biglock_launcher::init_new_directory(&command)?;
        if self.trace {
            let file = self.logs.join(format!("trace-{id}.jsonl"));
            command.arg("--trace").arg(file);
        }
        let log = File::options()
            .create(true)
            .append(true)
            .open(log_of(&self.logs, id))?;
        command
            .stdout(log.try_clone()?)
            .stderr(log)
            // With its own process group, the node does not get the terminal's Ctrl-C. Only this
            // test does, and it then stops the nodes.
            .process_group(0);
        let process = node.host.visit(|| Process::start(&mut command))?;
        node.process = Some(process.context("cannot start a node")?);
        Ok(())
    }

    /// Kills a node with SIGKILL, if it runs.
    pub fn kill(&mut self, id: u8) -> anyhow::Result<()> {
        let node = self.nodes.get_mut(&id).context("no such node")?;
        if let Some(mut process) = node.process.take() {
            process.signal(Signal::KILL)?;
            // A process that is blocked on a frozen file system cannot exit until it is unfrozen.
            node.disk.resume();
            process.wait()?;
        }
        Ok(())
    }

    /// Shuts a node down gracefully with SIGTERM, and checks its exit status.
    pub fn stop(&mut self, id: u8) -> anyhow::Result<()> {
        self.signal(id, Signal::TERM)?;
        let node = self.nodes.get_mut(&id).context("no such node")?;
        if let Some(mut process) = node.process.take() {
            let status = process.wait()?;
            if !status.success() {
                bail!(
                    "node {id} did not stop properly: {status}{}",
                    log_tail(&self.logs, id)
                );
            }
        }
        Ok(())
    }

    /// Sends a signal to a node, if it runs.
    pub fn signal(&self, id: u8, signal: Signal) -> anyhow::Result<()> {
        if let Some(process) = self.nodes.get(&id).and_then(|node| node.process.as_ref()) {
            process.signal(signal)?;
        }
        Ok(())
    }

    /// Kills a node that is no longer a member, and excludes it from restarts.
    pub fn retire(&mut self, id: u8) -> anyhow::Result<()> {
        self.kill(id)?;
        let node = self.nodes.get_mut(&id).context("no such node")?;
        node.is_retired = true;
        Ok(())
    }

    /// Starts all nodes that do not run, except retired ones.
    pub fn start_missing(&mut self) -> anyhow::Result<()> {
        let missing = self.nodes.iter();
        let missing = missing.filter(|(_, node)| node.process.is_none() && !node.is_retired);
        let missing: Vec<u8> = missing.map(|(id, _)| *id).collect();
        missing.into_iter().try_for_each(|id| self.start(id))
    }

    /// Copies each node's data directory next to the test's log files, for debugging a failed run.
    pub fn keep_data(&self) {
        for (id, node) in &self.nodes {
            let mut copy = Command::new("cp");
            copy.arg("-r").arg(node.disk.data());
            let _ = copy.arg(self.logs.join(format!("data-{id}"))).status();
        }
    }

    /// Returns a node's disk. Pass true for `may_end` if you are going to fill the disk: the node
    /// may then exit without failing the test.
    pub fn disk(&mut self, id: u8, may_end: bool) -> anyhow::Result<&mut Disk> {
        let node = self.nodes.get_mut(&id).context("no such node")?;
        node.may_end |= may_end;
        Ok(&mut node.disk)
    }

    /// The nodes that should be running: the test has started them, and has neither stopped them
    /// nor seen them exit.
    pub fn running(&self) -> impl Iterator<Item = u8> + '_ {
        let running = self.nodes.iter().filter(|(_, node)| node.process.is_some());
        running.map(|(id, _)| *id)
    }

    /// Detects node processes that have exited on their own.
    ///
    /// # Errors
    /// If an exit is not explained by a full disk or a corrupted file.
    pub fn check_processes(&mut self) -> anyhow::Result<()> {
        let mut ended = None;
        for (id, node) in &mut self.nodes {
            let Some(process) = &mut node.process else {
                continue;
            };
            if let Some(status) = process.ended() {
                node.process = None;
                let words = log_tail(&self.logs, *id);
                let names_damage = node.damaged.iter().any(|name| words.contains(name));
                if !((node.may_end || names_damage) && status.code() == Some(1)) {
                    ended = Some((*id, status));
                }
            }
        }
        match ended {
            None => Ok(()),
            Some((id, status)) => bail!(
                "node {id} ended by itself ({status}){}",
                log_tail(&self.logs, id)
            ),
        }
    }

    /// The status of each running node. `None` if it does not answer.
    pub fn statuses(&self) -> BTreeMap<u8, Option<Status>> {
        let status = |id: u8| {
            let address = SocketAddr::V4(HostId(id).node());
            query_status(address, CLUSTER, STATUS_TIMEOUT).ok()
        };
        self.running()
            .map(|id| (id, status(id).map(|report| report.status)))
            .collect()
    }

    /// The files that the nodes wrote with `--trace`.
    pub fn traces(&self) -> Vec<PathBuf> {
        let files = self.nodes.keys();
        let files = files.map(|id| self.logs.join(format!("trace-{id}.jsonl")));
        files.filter(|file| file.exists()).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for id in self.running().collect::<Vec<_>>() {
            let _ = self.kill(id);
        }
        // Open files would prevent the unmounting of their disks.
        self.nodes.values_mut().for_each(|node| node.damage = None);
    }
}

/// The nodes with their addresses, as in `--peers` and `--servers`.
pub fn addresses(nodes: impl IntoIterator<Item = u8>) -> String {
    address_list(nodes.into_iter().map(|id| (id, HostId(id).node())))
}

/// The nodes with their addresses, for clients.
pub fn servers(nodes: impl IntoIterator<Item = u8>) -> BTreeMap<NodeId, SocketAddr> {
    let nodes = nodes.into_iter();
    nodes
        .map(|id| (NodeId(id.into()), SocketAddr::V4(HostId(id).node())))
        .collect()
}

fn log_tail(logs: &Path, id: u8) -> String {
    let log = fs::read_to_string(log_of(logs, id)).unwrap_or_default();
    let lines: Vec<&str> = log.lines().collect();
    let last = &lines[lines.len().saturating_sub(12)..];
    last.iter().map(|line| format!("\n    {line}")).collect()
}

fn log_of(logs: &Path, id: u8) -> PathBuf {
    logs.join(format!("node-{id}.log"))
}

/// The leader of the latest term.
pub fn leader<'a>(statuses: impl IntoIterator<Item = &'a Status>) -> Option<u8> {
    let latest = statuses.into_iter().max_by_key(|status| status.term)?;
    u8::try_from(latest.leader?.0).ok()
}
