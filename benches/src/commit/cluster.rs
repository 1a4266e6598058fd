//! Measures how long a cluster of real nodes takes to commit commands.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use biglock::Node;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::support::nodes::{Store, long_timeouts, store, transports, wait_for_ready_leader};
use crate::support::stopwatch::now;

/// The size of a command, in bytes.
pub const COMMAND: usize = 16;

/// How commands are proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    pub fn start(size: usize, storage: Store, scratch: &Path) -> CommitCluster {
        let dir = TempDir::new_in(scratch).expect("a temporary directory");
        let start = |(node, transport)| {
            let storage = store(storage, dir.path(), node);
            Node::start(long_timeouts(node, size), storage, transport, ()).expect("the node starts")
        };
        let nodes: Vec<Node> = transports(size)
            .into_iter()
            .enumerate()
            .map(start)
            .collect();
        let leader = wait_for_ready_leader(&nodes);
        CommitCluster {
            nodes,
            leader,
            _dir: dir,
        }
    }

    /// The time from the first proposal until the replies to all `commands` have arrived.
    ///
    /// # Panics
    /// If a command fails. No node is stopped here, so the cause is a bug, or a machine that
    /// stalled for longer than the election timeout.
    pub fn commit(&self, commands: u64, pace: Pace) -> Duration {
        let (node, command) = (&self.nodes[self.leader], Bytes::from_static(&[7; COMMAND]));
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
