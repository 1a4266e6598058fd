//! The latency of durable commits and elections, beside the time of their messages and syncs.

use std::path::Path;

use super::extent::Extent;
use super::member::NODES;
use super::row::print_ratio;
use crate::commit::cluster::{CommitCluster, Kind, Pace};
use crate::election::floor::MessageFloor;
use crate::election::paired::PairedElections;
use crate::support::disk::ParallelWrites;
use crate::support::nodes::{Store, Wire};
use crate::support::results::nanos;
use crate::support::statistics::median;
use crate::support::stopwatch::{SILENCE, pause};

/// One command at a time, in turn with what it needs at least: a raw write on each node at the same
/// time, and a message to the followers with its reply.
pub(super) fn commit(extent: Extent, scratch: &Path) {
    let kind = Kind {
        nodes: NODES,
        wire: Wire::Udp,
        store: Store::Durable,
    };
    let cluster = CommitCluster::start(kind, scratch);
    let mut writes = ParallelWrites::open(scratch, NODES).expect("a folder");
    let mut messages = MessageFloor::start(Wire::Udp, NODES, false);
    let (mut commits, mut floor) = (Vec::new(), Vec::new());
    for _ in 0..extent.samples {
        commits.push(nanos(cluster.commit(1, Pace::Window(1))));
        pause(SILENCE);
        let write = writes.write().expect("a disk");
        let round = messages.elect().expect("no message is lost").leader;
        floor.push(nanos(write + round));
    }
    let median = |samples: &[u64]| median(samples).unwrap_or_default();
    let what = format!("commit, to {NODES} concurrent raw syncs + a UDP round trip");
    print_ratio(&what, median(&commits) / median(&floor));
}

/// Elections until a majority knows the leader, each in turn with its messages and raw writes.
pub(super) fn elections(extent: Extent, scratch: &Path) {
    for nodes in [3, 5, 7] {
        let mut elections =
            PairedElections::cluster(nodes, false, Wire::Udp, Store::Durable, scratch);
        for _ in 0..extent.samples {
            elections.elect();
        }
        let measured = elections.finish();
        let what = format!("election of {nodes} nodes, to its messages + a raw sync");
        let turns = measured.majority.turns(&measured.raw_write);
        print_ratio(&what, turns.expect("a sample").ratio());
    }
}
