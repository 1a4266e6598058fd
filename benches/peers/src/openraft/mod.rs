//! openraft 0.10.2 on tokio: three nodes in one process.
//!
//! The setup follows the benchmark in openraft's repository (`benchmarks/minimal`). Unlike that
//! benchmark by default, it proposes commands in batches, as the Biglock driver does.

mod log;
mod network;
mod state_machine;

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use openraft::{Config, EntryPayload, Raft, SnapshotPolicy};
use tokio::runtime::{Builder, Runtime};

use self::log::Log;
use self::network::Network;
use self::state_machine::Machine;
use crate::in_flight::Window;
use crate::stopwatch::now;
use crate::{ELECTION_TIMEOUT, HEARTBEAT, MeasuredCluster, NODES, REPLY_TIMEOUT, command, number};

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
    type Membership = openraft::impls::Membership<u64, ()>;
    type MembershipEdit = openraft::impls::ChangeMembers<u64, ()>;
    type Payload = EntryPayload<Command, Self::Membership>;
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
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// Wraps a benchmark command to implement `Display`, which openraft requires.
#[derive(Clone, Copy, Debug)]
pub struct Command(crate::Command);

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command {}", number(&self.0))
    }
}

/// Three nodes, and the tokio runtime that they and the proposing task share.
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
    /// Proposes `in_flight` commands in one call, awaits their replies, and repeats. The proposer
    /// is a task on the nodes' runtime, which spares openraft a hand-off between threads.
    fn commit(&mut self, commands: u64, in_flight: usize) -> Duration {
        let (leader, first) = (self.nodes[0].clone(), self.proposed);
        self.proposed += commands;
        let mut window = Window::new(first..self.proposed, in_flight);
        let begin = now();
        let proposer = self.runtime.spawn(async move {
            while !window.is_over() {
                let commands = window.open().map(|number| Command(command(number)));
                let replies = leader.client_write_many(commands, Default::default()).await;
                let mut replies = replies.expect("a running node");
                while let Some(reply) = replies.try_next().await.expect("a running node") {
                    window.reply(reply.expect("a leader").response);
                }
            }
        });
        let proposed = self.runtime.block_on(proposer);
        proposed.expect("every command is committed");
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
    await_lease(&nodes[0]).await;
    nodes
}

/// Retries a write until the new leader accepts it. The leader refuses writes with `LeaseExpired`
/// until a majority has answered its first message.
async fn await_lease(leader: &Handle) {
    let begin = now();
    while let Err(error) = leader.client_write(Command(command(0))).await {
        assert!(
            begin.elapsed() < REPLY_TIMEOUT,
            "no write succeeds: {error}"
        );
        tokio::task::yield_now().await;
    }
}

/// The error that the snapshot methods return. With [`SnapshotPolicy::Never`], openraft should
/// never call them.
fn no_snapshots() -> io::Error {
    io::Error::other("this benchmark takes no snapshots")
}
