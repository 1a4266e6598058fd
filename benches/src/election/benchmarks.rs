//! The criterion benchmarks of election latency. They measure from the moment the election timeout
//! fires (a) until the candidate is leader, and (b) until a majority knows the new leader.

use std::path::Path;
use std::time::Duration;

use crate::election::Election;
use crate::election::baseline::MessageBaseline;
use crate::election::paired::PairedElections;
use crate::support::disk::Disk;
use crate::support::filter;
use crate::support::nodes::{Store, Wire};
use crate::support::results::save_if_measured;
use criterion::measurement::WallTime;
use criterion::{BenchmarkGroup, BenchmarkId, Criterion, SamplingMode};

/// The number of criterion samples per benchmark. Each sample is the mean of several elections.
const SAMPLES: usize = 40;
const WARM_UP: Duration = Duration::from_millis(200);
const MEASUREMENT: Duration = Duration::from_millis(1000);

/// The name suffix of the benchmarks that measure until a majority knows the new leader.
const MAJORITY: &str = "b majority";

/// The name of the benchmark that measures elections over UDP until a majority knows the leader.
pub(crate) fn name(nodes: usize, pre_vote: bool, store: Store) -> String {
    let (group, wire) = (group(nodes, pre_vote), Wire::Udp);
    format!("{group}/{wire} {store}/{MAJORITY}")
}

fn group(nodes: usize, pre_vote: bool) -> String {
    format!("{nodes} nodes{}", if pre_vote { ", pre-vote" } else { "" })
}

/// Runs the benchmarks that the arguments select.
///
/// # Panics
/// If a measurement is impossible.
pub fn run(scratch: &Path) {
    let defaults = Criterion::default()
        .sample_size(SAMPLES)
        .warm_up_time(WARM_UP)
        .measurement_time(MEASUREMENT)
        .nresamples(10_000);
    let mut criterion = filter::configure(defaults, "elections");

    let mut measured = Vec::new();
    for pre_vote in [false, true] {
        for nodes in [3, 5, 7] {
            let mut group = criterion.benchmark_group(group(nodes, pre_vote));
            group.sampling_mode(SamplingMode::Flat);
            let mut elections = PairedElections::protocol_only(nodes, pre_vote);
            bench(&mut group, "pure", || elections.elect());
            measured.push(elections.finish());
            for wire in [Wire::Local, Wire::Udp] {
                let mut floor = None;
                bench(&mut group, &format!("{wire} floor"), || {
                    let floor =
                        floor.get_or_insert_with(|| MessageBaseline::start(wire, nodes, pre_vote));
                    floor.elect().expect("no message is lost")
                });
                drop(floor);
                for store in [Store::Memory, Store::Durable] {
                    let mut elections =
                        PairedElections::cluster(nodes, pre_vote, wire, store, scratch);
                    bench(&mut group, &format!("{wire} {store}"), || elections.elect());
                    measured.push(elections.finish());
                }
            }
            group.finish();
        }
    }
    disk(&mut criterion, scratch);
    criterion.final_summary();

    measured.retain(|elections| !elections.leader.measured.is_empty());
    save_if_measured(scratch, "elections", &measured);
}

fn bench(
    group: &mut BenchmarkGroup<'_, WallTime>,
    what: &str,
    mut elect: impl FnMut() -> Election,
) {
    let mut until = |parameter: &str, end: fn(Election) -> Duration| {
        group.bench_function(BenchmarkId::new(what, parameter), |bencher| {
            bencher.iter_custom(|elections| (0..elections).map(|_| end(elect())).sum());
        });
    };
    until("a leader", |election| election.leader);
    until(MAJORITY, |election| election.majority);
}

fn disk(criterion: &mut Criterion, scratch: &Path) {
    let mut group = criterion.benchmark_group("durable write");
    group.sampling_mode(SamplingMode::Flat);
    let mut disk = None;
    let mut write = |name: &str, write: fn(&mut Disk) -> Duration| {
        group.bench_function(name, |bencher| {
            bencher.iter_custom(|writes| {
                let disk = disk.get_or_insert_with(|| Disk::open(scratch).expect("a disk"));
                (0..writes).map(|_| write(disk)).sum()
            });
        });
    };
    write("raw", |disk| disk.raw().expect("a disk without errors"));
    write("DiskStorage", Disk::store);
    group.finish();
}
