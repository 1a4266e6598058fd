//! How long a follower that was disconnected needs to catch up, by log entries or by a snapshot.

use std::time::Duration;

use biglock::{Applied, LocalNetwork, MemoryStorage, Node, RestoreError, StateMachine};
use bytes::Bytes;

use crate::commits::COMMAND;
use crate::nodes::{patient_config, wait_for_ready_leader};
use crate::stopwatch::now;

/// The time from reconnecting a follower that lacks this many entries until it serves a read.
///
/// # Panics
/// If an operation fails.
pub fn catch_up(entries: u64) -> Duration {
    let network = LocalNetwork::new();
    let nodes = three(&network, |_| FixedState(Bytes::new()));
    let leader = wait_for_ready_leader(&nodes);
    let late = (leader + 1) % nodes.len();
    network.cut(late as u64 + 1);
    let mut left = entries;
    while left > 0 {
        let now = left.min(1000);
        let (proposals, all) = nodes[leader].propose_all((0..now).map(|_| [7; COMMAND].to_vec()));
        all.expect("it leads");
        for proposal in proposals {
            proposal.wait().expect("two of three are a majority");
        }
        left -= now;
    }
    network.mend(late as u64 + 1);
    first_read(&nodes[late])
}

/// The time from reconnecting a follower that lacks a snapshot of this size until it serves a read.
///
/// # Panics
/// If an operation fails.
pub fn install(bytes: usize) -> Duration {
    let network = LocalNetwork::new();
    let state = Bytes::from(vec![7; bytes]);
    let nodes = three(&network, |_| FixedState(state.clone()));
    let leader = wait_for_ready_leader(&nodes);
    let late = (leader + 1) % nodes.len();
    network.cut(late as u64 + 1);
    let proposal = nodes[leader].propose([7; COMMAND].to_vec());
    proposal.expect("it leads").wait().expect("a majority");
    nodes[leader].snapshot().expect("it runs");
    network.mend(late as u64 + 1);
    first_read(&nodes[late])
}

/// Repeats a read until it succeeds: the node has then applied everything that was committed
/// before.
///
/// Reads fail until the next message of the leader arrives.
fn first_read(node: &Node) -> Duration {
    let begin = now();
    while node.read_barrier().is_err() {}
    now().since(begin)
}

/// Three nodes that compact their whole log at each snapshot.
fn three(network: &LocalNetwork, state: impl Fn(usize) -> FixedState) -> Vec<Node> {
    let start = |node: usize| {
        let mut config = patient_config(node, 3);
        config.trailing_entries = 0;
        let transport = network.transport(node as u64 + 1);
        Node::start(config, MemoryStorage::new(), transport, state(node)).expect("the node starts")
    };
    (0..3).map(start).collect()
}

/// A state machine whose snapshot is always these bytes.
struct FixedState(Bytes);

impl StateMachine for FixedState {
    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn is_instant(&self) -> bool {
        true
    }

    fn snapshot(&mut self) -> Bytes {
        self.0.clone()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0 = Bytes::copy_from_slice(snapshot);
        Ok(())
    }
}
