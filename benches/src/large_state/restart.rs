//! Counts leader changes when all nodes start at once with a long log, as after a power failure.

use std::path::Path;
use std::time::Duration;

use biglock::kv::Command;
use biglock::{Batch, Entry, HardState, Members, NodeId, Outside, Payload, Term, Time};
use tempfile::TempDir;

use super::cluster::Cluster;
use super::extent::{Extent, MIB};
use super::member::NODES;
use super::row::print;
use crate::support::nodes::{Store, store};

/// The number of entries per storage write while preparing a node's log.
const BATCH: u64 = 10_000;

/// Starts the nodes on a prepared log of about `extent.state` bytes of small commands. Prints the
/// number of leader changes from the first election until all nodes have applied the whole log.
/// Returns 1 if this measurement timed out, and 0 otherwise.
pub(super) fn measure(extent: Extent, scratch: &Path) -> usize {
    let dir = TempDir::new_in(scratch).expect("a temporary directory");
    let entries = extent.state / entry(1).size() as u64 / BATCH * BATCH + BATCH;
    for node in 0..NODES {
        write_log(dir.path(), node, entries);
    }
    let mut cluster = Cluster::start(dir, 2 * extent.state as usize, 0);
    let term = cluster.term();
    let applied = |cluster: &Cluster| {
        (0..NODES).all(|node| cluster.status(node, |status| status.applied_index >= entries))
    };
    let done = cluster.wait(Duration::from_secs(300), applied);
    cluster.settle();
    let what = format!(
        "leader changes, restart with {} MiB of log (machine paused {} ms)",
        extent.state / MIB,
        cluster.longest_stall()
    );
    if done {
        print(&what, cluster.term() - term)
    } else {
        print(&what, "too slow")
    }
    usize::from(!done)
}

fn entry(index: u64) -> Entry {
    let command = Command::put(format!("key {:>10}", index % 1_000_000), [7; 100].to_vec());
    Entry {
        term: Term(1),
        time: Time::from_nanos(index),
        payload: Payload::Command(command.into()),
    }
}

fn write_log(dir: &Path, node: usize, entries: u64) {
    let outside = Outside::claim("bench");
    let hard = HardState {
        term: Term(1),
        voted_for: Some(NodeId(1)),
    };
    let mut disk = store(Store::Durable, dir, node);
    disk.load(&outside).expect("an empty storage");
    let members = Members::voting((1..=NODES as u64).map(NodeId));
    let founded = Batch::new(hard).with_founders(members);
    disk.write(&outside, founded).expect("a durable write");
    for first in (1..=entries).step_by(BATCH as usize) {
        let log: Vec<Entry> = (first..first + BATCH).map(entry).collect();
        let batch = Batch::new(hard).with_log(first, log);
        disk.write(&outside, batch).expect("a durable write");
    }
}
