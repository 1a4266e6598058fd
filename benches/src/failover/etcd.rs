//! An etcd cluster, with a client designed to give etcd its shortest possible outage.
//!
//! The client writes through a node that will survive the next failure. During a failover it
//! retries every 10 ms, and still accepts replies to earlier attempts. It retries this fast only
//! during a failover, because the extra requests would overload a slow machine.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;

use biglock_launcher::{Ports, Process};
use serde_json::Value;
use tempfile::TempDir;
use ureq::Agent;

use super::cluster::{Cluster, Write};
use super::history::{Election, Leader, survivors};
use super::scenario::Scenario;
use crate::support::hosts::Hosts;
use crate::support::nodes::node_dir;
use crate::support::processes::spawn;
use crate::support::stopwatch::{now, pause};

const RETRY: Duration = Duration::from_millis(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The body of a put request that sets "key" to "value". etcd expects both strings in Base64.
const PUT: &str = r#"{"key": "a2V5", "value": "dmFsdWU="}"#;

/// The `etcd` binary, if it is in the `PATH`.
pub fn find() -> Option<PathBuf> {
    let dirs = std::env::var_os("PATH")?;
    let mut programs = std::env::split_paths(&dirs).map(|dir| dir.join("etcd"));
    programs.find(|program| program.is_file())
}

/// Builds the command that starts an etcd node with default settings. The node listens for other
/// nodes at `peers[node]`, and for clients at `server`.
pub fn node_command(
    program: &Path,
    node: usize,
    peers: &[SocketAddr],
    server: SocketAddr,
    data: &Path,
) -> Command {
    let peer = peers[node];
    let peers = peers.iter().enumerate();
    let peers: Vec<String> = peers.map(|(n, at)| format!("{n}=http://{at}")).collect();
    let mut command = Command::new(program);
    command
        // etcd also reads settings from environment variables, so do not let it inherit any.
        .env_clear()
        .arg(format!("--name={node}"))
        .arg(format!("--initial-cluster={}", peers.join(",")))
        .arg(format!("--listen-peer-urls=http://{peer}"))
        .arg(format!("--initial-advertise-peer-urls=http://{peer}"))
        .arg(format!("--listen-client-urls=http://{server}"))
        .arg(format!("--advertise-client-urls=http://{server}"))
        .arg("--data-dir")
        .arg(data);
    command
}

pub(super) struct Etcd {
    program: PathBuf,
    scenario: Scenario,
    hosts: Hosts,
    /// Each node listens for other nodes at its address in `peers`, and for clients at its address
    /// in `servers`.
    peers: Vec<SocketAddr>,
    servers: Vec<SocketAddr>,
    processes: Vec<Process>,
    /// The node through which the client writes.
    follower: Arc<AtomicUsize>,
    is_failing_over: Arc<AtomicBool>,
    http: Agent,
    dir: TempDir,
    _ports: Ports,
}

impl Etcd {
    /// Starts the nodes, with their files in `dir`. The scenario's maximum election timeout is
    /// ignored, because etcd always uses twice the minimum.
    pub(super) fn start(
        program: &Path,
        scenario: &Scenario,
        hosts: Hosts,
        dir: TempDir,
    ) -> Result<Etcd, String> {
        let ports = Ports::reserve(2 * scenario.nodes).map_err(|why| why.to_string())?;
        let (peers, servers) = ports.addresses().split_at(scenario.nodes);
        let http = Agent::config_builder()
            .proxy(None)
            .timeout_global(Some(REQUEST_TIMEOUT));
        let mut etcd = Etcd {
            program: program.into(),
            scenario: scenario.clone(),
            servers: hosts.addresses(servers),
            peers: hosts.addresses(peers),
            hosts,
            processes: Vec::new(),
            follower: Arc::default(),
            is_failing_over: Arc::default(),
            http: http.build().into(),
            dir,
            _ports: ports,
        };
        let processes = (0..scenario.nodes).map(|node| etcd.start_node(node));
        etcd.processes = processes.collect::<Result<_, _>>()?;
        Ok(etcd)
    }

    fn start_node(&self, node: usize) -> Result<Process, String> {
        let (server, timeouts) = (self.servers[node], self.scenario.timeouts);
        let data = node_dir(self.dir.path(), node);
        let log = File::create(self.log(node)).map_err(|why| format!("no log for etcd: {why}"))?;
        let mut command = node_command(&self.program, node, &self.peers, server, &data);
        command
            .arg(format!("--election-timeout={}", timeouts.min))
            .arg(format!("--heartbeat-interval={}", timeouts.heartbeat))
            // By default, etcd shortens its first election timeout after a start. Turn that off, so
            // that a restarted node does not depose the leader.
            .arg("--initial-election-tick-advance=false")
            .stdout(Stdio::null())
            .stderr(log);
        let started = self.hosts.visit(node, || Process::start(&mut command));
        started.map_err(|why| why.to_string())
    }

    fn log(&self, node: usize) -> PathBuf {
        node_dir(self.dir.path(), node).with_extension("log")
    }

    /// Queries the status of every node except the `failed` leader, and returns the leader that
    /// they all agree on, if any.
    fn ask(&self, failed: Option<Leader>) -> Option<Leader> {
        let mut statuses = Vec::new();
        for node in survivors(self.scenario.nodes, failed) {
            let status = post(&self.http, self.servers[node], "maintenance/status", "{}")?;
            statuses.push((node, serde_json::from_str::<Value>(&status).ok()?));
        }
        let view = |(_, status): &(usize, Value)| {
            let leads =
                |(_, other): &&(usize, Value)| other["header"]["member_id"] == status["leader"];
            Some(Leader {
                term: status["raftTerm"].as_str()?.parse().ok()?,
                node: statuses.iter().find(leads)?.0,
            })
        };
        Leader::agreed(statuses.iter().map(view), failed)
    }
}

impl Cluster for Etcd {
    fn client(&self, bytes: usize) -> Result<Write, String> {
        if bytes != "value".len() {
            return Err("the client of etcd writes only one value".into());
        }
        let (http, servers, follower) = (
            self.http.clone(),
            self.servers.clone(),
            self.follower.clone(),
        );
        let is_failing_over = self.is_failing_over.clone();
        Ok(Box::new(move || {
            let (begin, (acknowledge, acknowledged)) = (now(), channel());
            let attempt = || {
                let (http, acknowledge) = (http.clone(), acknowledge.clone());
                let server = servers[follower.load(Ordering::Relaxed)];
                spawn("attempt", move || {
                    if post(&http, server, "kv/put", PUT).is_some() {
                        let _ = acknowledge.send(());
                    }
                });
            };
            attempt();
            while acknowledged.recv_timeout(RETRY).is_err() {
                if now().since(begin) > REQUEST_TIMEOUT {
                    return false;
                }
                if is_failing_over.load(Ordering::Relaxed) {
                    attempt();
                }
            }
            true
        }))
    }

    fn leader(&mut self, failed: Option<Leader>) -> Result<Option<Leader>, String> {
        self.is_failing_over
            .store(failed.is_some(), Ordering::Relaxed);
        for node in survivors(self.scenario.nodes, failed) {
            if let Some(status) = self.processes[node].ended() {
                let log = fs::read_to_string(self.log(node)).unwrap_or_default();
                let last = log.lines().last().unwrap_or_default();
                return Err(format!("etcd has ended: {status}: {last}"));
            }
        }
        // During a failover, pause before each poll, so that the status requests do not slow down a
        // leadership transfer.
        if failed.is_some() {
            pause(self.scenario.heartbeat());
        }
        let leader = self.ask(failed);
        match (leader, failed) {
            (Some(leader), None) => {
                let follower = (leader.node + 1) % self.scenario.nodes;
                self.follower.store(follower, Ordering::Relaxed);
            }
            (None, None) => pause(self.scenario.heartbeat()),
            (_, Some(_)) => {}
        }
        Ok(leader)
    }

    fn election(&self, _: Leader) -> Option<Election> {
        None
    }

    fn process(&mut self, node: usize) -> &mut Process {
        &mut self.processes[node]
    }

    fn restart(&mut self, node: usize) -> Result<(), String> {
        self.processes[node].end();
        self.processes[node] = self.start_node(node)?;
        Ok(())
    }

    fn set_member(&mut self, _: usize, _: bool) -> Result<(), String> {
        Err("a member that was removed from etcd cannot return with its data".into())
    }
}

/// Calls etcd's JSON gateway. `None` unless the call succeeds.
fn post(http: &Agent, server: SocketAddr, call: &str, body: &str) -> Option<String> {
    let reply = http.post(format!("http://{server}/v3/{call}")).send(body);
    reply.ok()?.body_mut().read_to_string().ok()
}
