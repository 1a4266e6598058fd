//! How long a follower that was disconnected needs to catch up, by log entries or by a snapshot.

use std::time::Duration;

use biglock::{Applied, LocalNetwork, MemoryStorage, Node, RestoreError, StateMachine};
use bytes::Bytes;

use crate::commit::cluster::COMMAND;
use crate::support::nodes::{long_timeouts, wait_for_ready_leader};
use crate::support::stopwatch::now;

/// Measures catch-up by log replication. A follower misses `entries` entries while disconnected,
/// and is then timed from its reconnection until it serves a read.
///
/// # Panics
/// If an operation fails.
pub fn catch_up(entries: u64) -> Duration {
    after_a_cut(&Bytes::new(), |leader| {
        let mut left = entries;
        while left > 0 {
            let now = left.min(1000);
            let (proposals, all) = leader.propose_all((0..now).map(|_| [7; COMMAND].to_vec()));
            all.expect("it leads");
            for proposal in proposals {
                proposal.wait().expect("two of three are a majority");
            }
            left -= now;
        }
    })
}

/// Measures catch-up by snapshot transfer. A disconnected follower that needs a snapshot of the
/// given size is timed from its reconnection until it serves a read.
///
/// # Panics
/// If an operation fails.
pub fn install(bytes: usize) -> Duration {
    after_a_cut(&vec![7; bytes].into(), |leader| {
        let proposal = leader.propose([7; COMMAND].to_vec());
        proposal.expect("it leads").wait().expect("a majority");
        leader.snapshot().expect("it runs");
    })
}

/// Starts three nodes, and disconnects one follower while `work` runs on the leader. Returns the
/// time from the reconnection until that follower serves a linearizable read, which shows that it
/// has caught up.
fn after_a_cut(state: &Bytes, work: impl FnOnce(&Node)) -> Duration {
    let network = LocalNetwork::new();
    let start = |node: usize| {
        let mut config = long_timeouts(node, 3);
        // Each snapshot compacts the whole log.
        config.trailing_entries = 0;
        let (transport, state) = (network.transport(config.id.0), FixedState(state.clone()));
        Node::start(config, MemoryStorage::new(), transport, state).expect("the node starts")
    };
    let nodes: Vec<Node> = (0..3).map(start).collect();
    let leader = wait_for_ready_leader(&nodes);
    let late = (leader + 1) % nodes.len();
    network.cut(late as u64 + 1);
    work(&nodes[leader]);
    network.mend(late as u64 + 1);
    let begin = now();
    // Reads fail until the next message of the leader arrives.
    while nodes[late].read_barrier().is_err() {
        let limit = Duration::from_secs(300);
        assert!(now().since(begin) < limit, "no read succeeds in {limit:?}");
    }
    now().since(begin)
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
