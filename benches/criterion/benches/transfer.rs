//! Times the transfer of leadership between three nodes. To measure your own storage or transport,
//! copy this file to `benches/transfer.rs` of your package, edit `start`, and add to `Cargo.toml`:
//!
//! ```toml
//! [dev-dependencies]
//! criterion = "0.8"
//!
//! [[bench]]
//! name = "transfer"
//! harness = false
//! ```
//!
//! Unlike a normal election, a leadership transfer has no timeout to wait for, no pre-vote, and
//! only one candidate. However, the successor must first write an empty entry, and the leader must
//! then tell it to campaign. A transfer therefore takes about one fsync and one message longer than
//! an election that is timed from the moment its timeout fires.

use std::time::Duration;

use biglock::{Config, LocalNetwork, MemoryStorage, Node};
use criterion::{BatchSize, Criterion};

/// Starts one node. Put your storage and your transport here.
fn start(id: u64, network: &LocalNetwork) -> Node {
    let (storage, transport) = (MemoryStorage::new(), network.transport(id));
    let mut config = Config::new(id, [1, 2, 3]);
    // Use long election timeouts, so that a scheduling pause neither triggers an election nor
    // aborts a leadership transfer, which must finish within the maximum election timeout.
    config.election_timeout_min = Duration::from_secs(2);
    config.election_timeout_max = Duration::from_secs(4);
    Node::start(config, storage, transport, ()).expect("the node starts")
}

fn main() {
    let network = LocalNetwork::new();
    let nodes = [1, 2, 3].map(|id| start(id, &network));
    let mut criterion = Criterion::default().configure_from_args();
    criterion.bench_function("transfer of leadership, 3 nodes", |bencher| {
        // The untimed setup: wait until all nodes know the leader and have applied its entries.
        let settle = || {
            for node in &nodes {
                let limit = Duration::from_secs(60);
                node.wait_for_leader(limit).expect("a leader in time");
                node.read_barrier().expect("the leader replies");
            }
            nodes[0].leadership().leader.expect("the leader stays").0
        };
        // The timed part: transfer leadership, and wait until the old leader knows the new leader.
        let transfer = |leader: u64| {
            let transferred = nodes[leader as usize - 1].transfer_leadership(leader % 3 + 1);
            transferred.expect("the next node wins")
        };
        bencher.iter_batched(settle, transfer, BatchSize::PerIteration);
    });
    criterion.final_summary();
}
