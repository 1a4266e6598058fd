//! Measures how long a cluster of real nodes takes to commit commands.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use biglock::{Node, Transport};
use bytes::Bytes;
use tempfile::TempDir;

use crate::support::nodes::{Store, Wire, long_timeouts, store, transports, wait_for_ready_leader};
use crate::support::stopwatch::now;

/// The size of a command, in bytes.
pub const COMMAND: usize = 16;

/// The configuration of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// Number of nodes.
    pub nodes: usize,
    /// The transport.
    pub wire: Wire,
    /// The storage.
    pub store: Store,
}

/// How commands are proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Keeps this many commands in flight, by proposing a new command whenever one commits.
    Window(usize),
    /// Proposes this many commands in one call, and waits for all of them before the next batch.
    Batch(usize),
}

/// A cluster with a leader, to which commands are proposed.
pub struct CommitCluster {
    nodes: Vec<Node>,
    leader: usize,
    _dir: TempDir,
}

impl CommitCluster {
    /// Starts the nodes, with their files in a new directory under `scratch`, and waits for a
    /// leader.
    ///
    /// # Panics
    /// If a node does not start, or no leader is elected.
    pub fn start(kind: Kind, scratch: &Path) -> CommitCluster {
        CommitCluster::over(transports(kind.wire, kind.nodes), kind.store, scratch)
    }

    /// Like `start`, but runs one node on each of the given transports.
    pub(super) fn over(
        transports: Vec<Arc<dyn Transport>>,
        storage: Store,
        scratch: &Path,
    ) -> Self {
        let dir = TempDir::new_in(scratch).expect("a temporary directory");
        let size = transports.len();
        let start = |(node, transport)| {
            let storage = store(storage, dir.path(), node);
            Node::start(long_timeouts(node, size), storage, transport, ()).expect("the node starts")
        };
        let nodes: Vec<Node> = transports.into_iter().enumerate().map(start).collect();
        let leader = wait_for_ready_leader(&nodes);
        CommitCluster {
            nodes,
            leader,
            _dir: dir,
        }
    }

    pub(super) fn leader(&self) -> &Node {
        &self.nodes[self.leader]
    }

    /// The time from the first proposal until the replies to all `commands` have arrived.
    ///
    /// # Panics
    /// If a command fails. No node is stopped here, so the cause is a bug, or a machine that
    /// stalled for longer than the election timeout.
    pub fn commit(&self, commands: u64, pace: Pace) -> Duration {
        self.commit_copies(&Bytes::from_static(&[7; COMMAND]), commands, pace)
    }

    /// Like [`commit`](CommitCluster::commit), for a command of any size.
    pub fn commit_copies(&self, command: &Bytes, commands: u64, pace: Pace) -> Duration {
        let node = self.leader();
        let begin = now();
        let mut left = commands;
        match pace {
            Pace::Window(count) => {
                let mut window = VecDeque::with_capacity(count);
                while left > 0 || !window.is_empty() {
                    while left > 0 && window.len() < count {
                        window.push_back(node.propose(command.clone()).expect("it leads"));
                        left -= 1;
                    }
                    if let Some(oldest) = window.pop_front() {
                        oldest.wait().expect("it is committed");
                    }
                }
            }
            Pace::Batch(count) => {
                while left > 0 {
                    let batch = left.min(count as u64);
                    let (proposals, all) = node.propose_all((0..batch).map(|_| command.clone()));
                    all.expect("it leads");
                    for proposal in proposals {
                        proposal.wait().expect("it is committed");
                    }
                    left -= batch;
                }
            }
        }
        now().since(begin)
    }
}
