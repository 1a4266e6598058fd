//! Measures commit and election latency with disk storage, compared with the time that the messages
//! and fsyncs alone take.

use std::path::Path;

use super::extent::Extent;
use super::member::NODES;
use super::row::{print, print_ratio};
use crate::commit::baseline::CommitBaseline;
use crate::commit::cluster::{CommitCluster, Kind, Pace};
use crate::election::paired::PairedElections;
use crate::election::rejected_note;
use crate::support::nodes::{Store, Wire};
use crate::support::plausibility::{Bound, no_ratio};
use crate::support::results::nanos;
use crate::support::statistics::median;
use crate::support::stopwatch::{SILENCE, pause};

/// Measures commit latency with one command in flight, and prints its ratio to the lower bound. The
/// lower bound is sampled after each commit.
pub(super) fn commit(extent: Extent, scratch: &Path) {
    let kind = Kind {
        nodes: NODES,
        wire: Wire::Udp,
        store: Store::Durable,
    };
    let cluster = CommitCluster::start(kind, scratch);
    let mut floor = CommitBaseline::start(kind, scratch);
    let (mut commits, mut floors, mut round_trips) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..extent.samples {
        commits.push(nanos(cluster.commit(1, Pace::Window(1))));
        pause(SILENCE);
        let (messages, write) = floor.measure();
        floors.push(nanos(messages + write));
        round_trips.push(nanos(messages));
        pause(SILENCE);
    }
    let median = |samples: &[u64]| median(samples).expect("a sample");
    let bound = Bound {
        nodes: NODES,
        pre_vote: false,
        measured: median(&commits),
        floor: median(&floors),
        messages: median(&round_trips),
    };
    print_ratios("commit", &[bound]);
}

/// Measures election latency until a majority knows the leader, and prints its ratio to the lower
/// bound. The lower bound (the messages plus one fsync) is sampled after each election.
pub(super) fn elections(extent: Extent, scratch: &Path) {
    let mut rejected = 0;
    let bounds = [3, 5, 7].map(|nodes| {
        let mut elections =
            PairedElections::cluster(nodes, false, Wire::Udp, Store::Durable, scratch);
        for _ in 0..extent.samples {
            elections.elect();
        }
        let measured = elections.finish();
        rejected += measured.rejected;
        let bound = measured.bound(&measured.majority, &measured.raw_write);
        bound.expect("a sample")
    });
    print_ratios("election", &bounds);
    print!("{}", rejected_note(rejected));
}

fn print_ratios(work: &str, bounds: &[Bound]) {
    for bound in bounds {
        let what = format!(
            "{work} latency, {} nodes / lower bound (messages + raw fsync)",
            bound.nodes
        );
        if let Some(doubt) = bound.doubt(bounds) {
            print(&what, "-");
            println!("{}", no_ratio(doubt));
        } else {
            print_ratio(&what, bound.measured / bound.floor);
        }
    }
}
