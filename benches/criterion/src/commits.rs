//! The criterion benchmarks of committed commands per second.
//!
//! With one command in flight, the time per command is the latency of a commit.

use std::path::Path;
use std::time::Duration;

use biglock_benches::commit::baseline::CommitBaseline;
use biglock_benches::commit::cluster::{CommitCluster, Pace};
use biglock_benches::support::nodes::Store;
use biglock_benches::support::results::{Commits, Latencies, add, save_if_measured};
use criterion::{BenchmarkId, Criterion, SamplingMode, Throughput};

/// Benchmarks that keep a fixed number of commands in flight have this text in their name.
const IN_FLIGHT: &str = "in flight";

const PACES: [Pace; 8] = [
    Pace::Window(1),
    Pace::Window(16),
    Pace::Window(64),
    Pace::Window(256),
    Pace::Window(1000),
    Pace::Batch(64),
    Pace::Batch(256),
    Pace::Batch(1000),
];

/// The name of the benchmark with one command in flight, over UDP.
pub(crate) fn name(nodes: usize, store: Store) -> String {
    format!("{}/{IN_FLIGHT}/1", group(nodes, store))
}

fn group(nodes: usize, store: Store) -> String {
    format!("commit, {nodes} nodes, UDP, {store}")
}

/// Runs the benchmarks that the arguments select.
///
/// # Panics
/// If a measurement is impossible.
pub(crate) fn run(scratch: &Path) -> Vec<Commits> {
    let defaults = Criterion::default()
        .sample_size(10)
        .warm_up_time(Duration::from_millis(200))
        .measurement_time(Duration::from_millis(600))
        .nresamples(10_000);
    let mut criterion = crate::configure(defaults, "replication");

    let mut measured = Vec::new();
    for nodes in [3, 5] {
        for store in [Store::Memory, Store::Durable] {
            measured.extend(commits(&mut criterion, nodes, store, scratch));
        }
    }
    criterion.final_summary();

    measured.retain(|commits| commits.commands > 0);
    save_if_measured(scratch, "replication", &measured);
    measured
}

fn commits(criterion: &mut Criterion, nodes: usize, store: Store, scratch: &Path) -> Vec<Commits> {
    let mut group = criterion.benchmark_group(group(nodes, store));
    group.sampling_mode(SamplingMode::Flat);
    // The benchmarks for all `PACES` share one cluster, so that its log grows and is compacted as
    // in real use.
    let mut cluster = None;
    let mut floor = None;
    let measured = PACES.map(|pace| {
        let (name, in_flight) = match pace {
            Pace::Window(count) => (IN_FLIGHT, count),
            Pace::Batch(count) => ("at once", count),
        };
        let mut commits = Commits {
            store,
            nodes,
            pace,
            commands: 0,
            took: Duration::ZERO,
            latencies: Latencies::default(),
        };
        // One criterion iteration commits `in_flight` commands, so that even a sample with a single
        // iteration reaches the intended number of commands in flight.
        let window = in_flight as u64;
        group.throughput(Throughput::Elements(window));
        group.bench_function(BenchmarkId::new(name, in_flight), |bencher| {
            // Start the cluster outside `iter_custom`. Otherwise criterion would include the
            // startup time when it estimates how many iterations fit into a sample.
            let cluster =
                cluster.get_or_insert_with(|| CommitCluster::start(nodes, store, scratch));
            if pace == Pace::Window(1) {
                floor.get_or_insert_with(|| CommitBaseline::start(nodes, store, scratch));
            }
            bencher.iter_custom(|windows| {
                let took = match (pace, &mut floor) {
                    (Pace::Window(1), Some(floor)) => {
                        one_by_one(windows, cluster, floor, &mut commits.latencies)
                    }
                    _ => cluster.commit(windows * window, pace),
                };
                commits.commands += windows * window;
                commits.took += took;
                took
            });
        });
        commits
    });
    group.finish();
    measured.into()
}

/// Commits commands one at a time, and then takes the same number of lower-bound samples. Adds both
/// series to `record`, and returns the total time of the commits.
fn one_by_one(
    commands: u64,
    cluster: &CommitCluster,
    floor: &mut CommitBaseline,
    record: &mut Latencies,
) -> Duration {
    let mut all = Duration::ZERO;
    for _ in 0..commands {
        let took = cluster.commit(1, Pace::Window(1));
        add(&mut record.measured, took);
        all += took;
    }
    for _ in 0..commands {
        let (messages, write) = floor.measure();
        record.add_floor(messages, write);
    }
    all
}
