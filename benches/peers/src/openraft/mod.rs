//! openraft 0.10 on tokio: three nodes in one process.
//!
//! Modelled on the benchmark in openraft's repository (`benchmarks/minimal`).

mod log;
mod network;
mod state_machine;

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::{Config, EntryPayload, Raft, SnapshotPolicy};
use tokio::runtime::{Builder, Runtime};

use self::log::Log;
use self::network::Network;
use self::state_machine::Machine;
use crate::stopwatch::now;
use crate::{ELECTION_TIMEOUT, HEARTBEAT, MeasuredCluster, NODES, REPLY_TIMEOUT, number};

/// openraft's default types, and its one-shot responder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Types;

impl openraft::RaftTypeConfig for Types {
    type D = Command;
    type R = u64;
    type NodeId = u64;
    type Node = ();
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Payload = EntryPayload<Command, u64, ()>;
    type Entry = openraft::type_config::alias::DefaultEntryOf<Self>;
    type Responder<T>
        = openraft::impls::OneshotResponder<Self, T>
    where
        T: Send + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: Send + 'static;
    type AsyncRuntime = openraft::impls::TokioRuntime;
    type ErrorSource = openraft::AnyError;
}

/// Wraps a benchmark command to implement `Display`, which openraft requires.
#[derive(Clone, Copy, Debug)]
pub struct Command(crate::Command);

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command {}", number(&self.0))
    }
}

/// Three nodes, and the tokio runtime that they and the proposing tasks share.
pub struct Cluster {
    runtime: Runtime,
    nodes: Vec<Handle>,
    proposed: u64,
}

type Handle = Raft<Types, Machine>;

impl Cluster {
    /// Starts the cluster and waits until it has a leader.
    ///
    /// # Panics
    /// If a node does not start, or no leader is elected.
    pub fn start() -> Cluster {
        let runtime = Builder::new_multi_thread()
            .enable_time()
            .thread_name("openraft")
            .build()
            .expect("a tokio runtime");
        let nodes = runtime.block_on(start());
        Cluster {
            runtime,
            nodes,
            proposed: 0,
        }
    }
}

impl MeasuredCluster for Cluster {
    /// Runs `in_flight` tasks. Each proposes one command at a time and awaits its reply.
    fn commit(&mut self, commands: u64, in_flight: usize) -> Duration {
        let next = Arc::new(AtomicU64::new(self.proposed));
        self.proposed += commands;
        let end = self.proposed;
        let begin = now();
        let proposer = |_| {
            let leader = self.nodes[0].clone();
            let next = next.clone();
            self.runtime.spawn(async move {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= end {
                        return;
                    }
                    let command = Command(crate::command(number));
                    let reply = leader.client_write(command).await;
                    assert_eq!(reply.expect("a leader").data, number, "its own reply");
                }
            })
        };
        let proposers: Vec<_> = (0..in_flight).map(proposer).collect();
        self.runtime.block_on(async {
            for proposer in proposers {
                proposer.await.expect("every command is committed");
            }
        });
        begin.elapsed()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.runtime.block_on(async {
            for node in &self.nodes {
                let _ = node.shutdown().await;
            }
        });
    }
}

async fn start() -> Vec<Handle> {
    let config = Config {
        election_timeout_min: ELECTION_TIMEOUT.as_millis() as u64,
        election_timeout_max: 2 * ELECTION_TIMEOUT.as_millis() as u64,
        heartbeat_interval: HEARTBEAT.as_millis() as u64,
        max_payload_entries: 1024,
        snapshot_policy: SnapshotPolicy::Never,
        ..Config::default()
    };
    let config = Arc::new(config.validate().expect("a valid configuration"));
    let network = Network::default();
    let mut nodes = Vec::new();
    for id in 1..=NODES {
        let log = Log::default();
        let machine = Machine::default();
        let node = Raft::new(id, config.clone(), network.clone(), log, machine);
        nodes.push(node.await.expect("a node that starts"));
    }
    network.connect((1..=NODES).zip(nodes.iter().cloned()));
    let members: BTreeSet<u64> = (1..=NODES).collect();
    nodes[0].initialize(members).await.expect("a new cluster");
    for node in &nodes {
        let wait = node.wait(Some(REPLY_TIMEOUT));
        let led = wait.current_leader(1, "its start").await;
        led.expect("the node that started leads");
    }
    nodes
}

/// The error that the snapshot methods return. With [`SnapshotPolicy::Never`], openraft should
/// never call them.
fn no_snapshots() -> io::Error {
    io::Error::other("this benchmark takes no snapshots")
}
