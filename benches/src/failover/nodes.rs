//! A Biglock cluster for the failover benchmarks, with one process per node and the default client.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};

use biglock::raft::Change;
use biglock::{Bytes, NodeId};
use biglock_launcher::{Ports, Process, address_list, node_arguments};
use biglock_udp::{Client, ClientConfig, KvClient};
use tempfile::TempDir;

use super::child::Description;
use super::cluster::{Cluster, Write};
use super::history::{Election, Event, History, Leader, survivors};
use super::relay::{Relay, Route};
use super::scenario::{Network, Scenario, System};
use crate::support::hosts::Hosts;
use crate::support::nodes::node_dir;
use crate::support::processes::{self, child_command};
use crate::support::stopwatch::{Moment, now, pause};

/// A node's index, an event that the node printed, and the time at which the event was read.
type Report = (usize, Event, Moment);

pub(super) struct Nodes {
    scenario: Scenario,
    /// A random cluster ID, which distinguishes this cluster from those of other benchmarks.
    cluster: u64,
    hosts: Hosts,
    routes: Vec<Route>,
    processes: Vec<Process>,
    relay: Option<Relay>,
    history: History,
    sender: Sender<Report>,
    reports: Receiver<Report>,
    dir: TempDir,
    _ports: Ports,
}

impl Nodes {
    /// Starts the nodes, with their files in `dir`.
    pub(super) fn start(scenario: &Scenario, hosts: Hosts, dir: TempDir) -> Result<Nodes, String> {
        let is_relayed = scenario.network != Network::default();
        let ports = Ports::reserve(2 * scenario.nodes).map_err(|why| why.to_string())?;
        let route = |(node, pair): (usize, &[SocketAddr])| Route {
            listen: hosts.address(node, pair[0]),
            public: hosts.address(node, pair[usize::from(is_relayed)]),
        };
        let routes: Vec<Route> = ports.addresses().chunks(2).enumerate().map(route).collect();
        let relay = is_relayed.then(|| Relay::start(scenario.network, routes.clone()));
        let (sender, reports) = channel();
        let mut nodes = Nodes {
            scenario: scenario.clone(),
            cluster: fastrand::u32(1..).into(),
            hosts,
            routes,
            processes: Vec::new(),
            relay,
            history: History::new(scenario.nodes),
            sender,
            reports,
            dir,
            _ports: ports,
        };
        let processes = (0..scenario.nodes).map(|node| nodes.start_node(node));
        nodes.processes = processes.collect::<Result<_, _>>()?;
        Ok(nodes)
    }

    fn start_node(&self, node: usize) -> Result<Process, String> {
        let mut peers = self.addresses();
        peers.remove(&id(node));
        let description = Description {
            scenario: self.scenario.clone(),
            node,
            cluster: self.cluster,
            listen: self.routes[node].listen,
            peers,
            dir: node_dir(self.dir.path(), node),
        };
        let command = match &self.scenario.system {
            System::Program(program) => program_command(program, &description),
            _ => child_command(&description),
        };
        let sender = self.sender.clone();
        let port = self.relay.as_ref().map(|relay| relay.open(node));
        let on_event = move |event| {
            // Move the `port` guard into this closure, which is dropped when the node's process
            // exits. Dropping the guard makes the relay close the node's public port.
            let _ = &port;
            let _ = sender.send((node, event, now()));
        };
        self.hosts
            .visit(node, || processes::start(command, on_event))
    }

    fn addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        let public = self.routes.iter().map(|route| route.public);
        (0..).map(id).zip(public).collect()
    }

    fn client_config(&self) -> ClientConfig {
        let mut config = ClientConfig::new(self.cluster, self.addresses());
        config.insecure = true;
        config
    }

    fn take_reports(&mut self) {
        for (node, event, at) in self.reports.try_iter() {
            self.history.add(node, event, at);
        }
    }

    /// Retries a membership change until it succeeds or the wait limit expires. Retries are needed
    /// because the leader refuses the change while a node is still catching up.
    fn change(&self, change: &Change) -> Result<(), String> {
        let client = Client::connect(self.client_config()).map_err(|why| why.to_string())?;
        let begin = now();
        while let Err(why) = client.change_members(change.clone()) {
            if now().since(begin) > self.scenario.wait_limit() {
                return Err(format!("the members cannot be changed: {why}"));
            }
            pause(self.scenario.heartbeat());
        }
        Ok(())
    }
}

impl Cluster for Nodes {
    fn client(&self, bytes: usize) -> Result<Write, String> {
        let client = KvClient::connect(self.client_config()).map_err(|why| why.to_string())?;
        let value = Bytes::from(vec![0; bytes]);
        Ok(Box::new(move || client.put("key", value.clone()).is_ok()))
    }

    fn leader(&mut self, failed: Option<Leader>) -> Result<Option<Leader>, String> {
        self.take_reports();
        if self.history.leader(failed).is_none()
            && let Ok((node, event, at)) = self.reports.recv_timeout(self.scenario.heartbeat())
        {
            self.history.add(node, event, at);
        }
        for node in survivors(self.scenario.nodes, failed) {
            if let Some(status) = self.processes[node].ended() {
                return Err(format!("the process of {} has ended: {status}", id(node)));
            }
        }
        Ok(self.history.leader(failed))
    }

    fn election(&self, failed: Leader) -> Option<Election> {
        self.history.election(failed)
    }

    fn process(&mut self, node: usize) -> &mut Process {
        &mut self.processes[node]
    }

    fn restart(&mut self, node: usize) -> Result<(), String> {
        self.processes[node].end();
        self.take_reports();
        self.history.restart(node);
        self.processes[node] = self.start_node(node)?;
        Ok(())
    }

    fn set_member(&mut self, node: usize, is_member: bool) -> Result<(), String> {
        // A removed ID cannot return for the next failover. A demoted leader steps down in the same
        // way, and can be promoted again.
        self.change(&if is_member {
            Change::Promote(id(node))
        } else {
            Change::Demote(id(node))
        })
    }
}

fn id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

/// Builds the command that runs a node with the `biglock` binary at `program`.
fn program_command(program: &Path, description: &Description) -> Command {
    let peers = address_list(description.peers.iter().map(|(id, at)| (id.0, at)));
    let (NodeId(id), listen) = (id(description.node), description.listen);
    let mut command = Command::new(program);
    command
        .args(node_arguments(id, listen, &peers, &description.dir))
        .args(["--events", "--exit-with-stdin", "--insecure"])
        .arg(format!("--cluster={}", description.cluster))
        .args(description.scenario.flags());
    biglock_launcher::init_new_directory(&command).expect("a data directory");
    command
}
