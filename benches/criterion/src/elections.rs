//! The criterion benchmarks of election latency. They measure from the moment the election timeout
//! fires (a) until the candidate is leader, and (b) until a majority knows the new leader.

use std::path::Path;
use std::time::Duration;

use biglock_benches::election::Election;
use biglock_benches::election::cluster::Setup;
use biglock_benches::election::paired::PairedElections;
use biglock_benches::support::nodes::Store;
use biglock_benches::support::results::{Elections, save_if_measured};
use criterion::{BenchmarkId, Criterion, SamplingMode};

/// The number of criterion samples per benchmark. Each sample is the mean of several elections.
const SAMPLES: usize = 40;
const WARM_UP: Duration = Duration::from_millis(200);
const MEASUREMENT: Duration = Duration::from_millis(1000);

/// The name suffix of the benchmarks that measure until a majority knows the new leader.
const MAJORITY: &str = "b majority";

/// The name of the benchmark that measures elections over UDP until a majority knows the leader.
pub(crate) fn name(nodes: usize, pre_vote: bool, store: Store) -> String {
    format!("{}/UDP {store}/{MAJORITY}", group(nodes, pre_vote))
}

fn group(nodes: usize, pre_vote: bool) -> String {
    format!("{nodes} nodes{}", if pre_vote { ", pre-vote" } else { "" })
}

/// Runs the benchmarks that the arguments select.
///
/// # Panics
/// If a measurement is impossible.
pub(crate) fn run(scratch: &Path) -> Vec<Elections> {
    let defaults = Criterion::default()
        .sample_size(SAMPLES)
        .warm_up_time(WARM_UP)
        .measurement_time(MEASUREMENT)
        .nresamples(10_000);
    let mut criterion = crate::configure(defaults, "elections");

    let mut measured = Vec::new();
    for pre_vote in [false, true] {
        for nodes in [3, 5, 7] {
            let mut group = criterion.benchmark_group(group(nodes, pre_vote));
            group.sampling_mode(SamplingMode::Flat);
            for store in [Store::Memory, Store::Durable] {
                let setup = Setup {
                    nodes,
                    pre_vote,
                    store,
                };
                let mut elections = PairedElections::new(setup, scratch);
                let mut until = |parameter: &str, end: fn(Election) -> Duration| {
                    let name = BenchmarkId::new(format!("UDP {store}"), parameter);
                    group.bench_function(name, |bencher| {
                        bencher
                            .iter_custom(|count| (0..count).map(|_| end(elections.elect())).sum());
                    });
                };
                until("a leader", |election| election.leader);
                until(MAJORITY, |election| election.majority);
                measured.push(elections.finish());
            }
            group.finish();
        }
    }
    criterion.final_summary();

    measured.retain(|elections| !elections.latencies.measured.is_empty());
    save_if_measured(scratch, "elections", &measured);
    measured
}
