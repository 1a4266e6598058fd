//! Committed commands per second, and how long a follower needs to catch up.
//!
//! With one command in flight, the time per command is the latency of a commit.

use std::path::Path;
use std::time::Duration;

use crate::commit::baseline::CommitBaseline;
use crate::commit::catch_up::{catch_up, install};
use crate::commit::cluster::{CommitCluster, Kind, Pace};
use crate::commit::large_commands::LargeCluster;
use crate::support::filter;
use crate::support::nodes::{Store, Wire};
use crate::support::results::{Commits, MAX_SAMPLES, add, nanos, save_if_measured};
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

/// Command sizes in bytes, just below and just above what fits into a datagram of the default size.
const SIZES: [usize; 2] = [1000, 1300];

/// The name of the benchmark with one command in flight, over UDP.
pub(crate) fn name(nodes: usize, store: Store) -> String {
    let wire = Wire::Udp;
    format!("{}/{IN_FLIGHT}/1", group(Kind { nodes, wire, store }))
}

fn group(Kind { nodes, wire, store }: Kind) -> String {
    format!("commit, {nodes} nodes, {wire}, {store}")
}

/// Runs the benchmarks that the arguments select.
///
/// # Panics
/// If a measurement is impossible.
pub fn run(scratch: &Path) {
    let defaults = Criterion::default()
        .sample_size(10)
        .warm_up_time(Duration::from_millis(200))
        .measurement_time(Duration::from_millis(600))
        .nresamples(10_000);
    let mut criterion = filter::configure(defaults, "replication");

    let mut measured = Vec::new();
    for nodes in [3, 5] {
        for wire in [Wire::Direct, Wire::Local, Wire::Udp, Wire::WideUdp] {
            for store in [Store::Memory, Store::Durable] {
                let kind = Kind { nodes, wire, store };
                measured.extend(commits(&mut criterion, kind, scratch));
            }
        }
    }
    for wire in [Wire::Udp, Wire::WideUdp] {
        for size in SIZES {
            commits_of_size(&mut criterion, wire, size, scratch);
        }
    }
    followers(&mut criterion);
    criterion.final_summary();

    measured.retain(|commits| !commits.samples.is_empty());
    save_if_measured(scratch, "replication", &measured);
}

fn commits(criterion: &mut Criterion, kind: Kind, scratch: &Path) -> Vec<Commits> {
    let Kind { nodes, wire, store } = kind;
    let mut group = criterion.benchmark_group(group(kind));
    group.sampling_mode(SamplingMode::Flat);
    // The benchmarks for all `PACES` share one cluster, so that its log grows and is compacted as
    // in real use.
    let mut cluster = None;
    let mut floor = None;
    let measured = PACES.map(|pace| {
        let (in_flight, at_once) = match pace {
            Pace::Window(count) => (count, false),
            Pace::Batch(count) => (count, true),
        };
        let mut commits = Commits {
            wire: wire.to_string(),
            store: store.to_string(),
            nodes,
            in_flight,
            at_once,
            ..Commits::default()
        };
        let name = if at_once { "at once" } else { IN_FLIGHT };
        // One criterion iteration commits `in_flight` commands, so that even a sample with a single
        // iteration reaches the intended number of commands in flight.
        let window = in_flight as u64;
        group.throughput(Throughput::Elements(window));
        group.bench_function(BenchmarkId::new(name, in_flight), |bencher| {
            // Start the cluster outside `iter_custom`. Otherwise criterion would include the
            // startup time when it estimates how many iterations fit into a sample.
            let cluster = cluster.get_or_insert_with(|| CommitCluster::start(kind, scratch));
            if in_flight == 1 && !at_once {
                let floor = floor.get_or_insert_with(|| CommitBaseline::start(kind, scratch));
                bencher.iter_custom(|windows| one_by_one(windows, cluster, floor, &mut commits));
                return;
            }
            bencher.iter_custom(|windows| {
                let took = cluster.commit(windows * window, pace);
                commits.samples.push((windows * window, nanos(took)));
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
    record: &mut Commits,
) -> Duration {
    let mut all = Duration::ZERO;
    for _ in 0..commands {
        let took = cluster.commit(1, Pace::Window(1));
        if record.samples.len() < MAX_SAMPLES {
            record.samples.push((1, nanos(took)));
        }
        all += took;
    }
    for _ in 0..commands {
        let (messages, write) = floor.measure();
        add(&mut record.floor, messages + write);
        add(&mut record.messages, messages);
    }
    all
}

/// Benchmarks commits of `size`-byte commands. The nodes use in-memory storage, because fsync time
/// would hide the cost of the transport.
///
/// The results appear only in criterion's output, because our own tables and saved samples assume a
/// single command size.
fn commits_of_size(criterion: &mut Criterion, wire: Wire, size: usize, scratch: &Path) {
    let (nodes, store) = (3, Store::Memory);
    let name = format!("commit of {size} bytes, {nodes} nodes, {wire}, {store}");
    let mut group = criterion.benchmark_group(name);
    group.sampling_mode(SamplingMode::Flat);
    let start = || {
        let cluster = LargeCluster(CommitCluster::start(Kind { nodes, wire, store }, scratch));
        // Commit one untimed command, because the first large command may have to wait until the
        // nodes have agreed to use fragmented messages.
        cluster.commit(1, size, 1);
        cluster
    };
    let mut cluster = None;
    for in_flight in [1_usize, 64] {
        let window = in_flight as u64;
        group.throughput(Throughput::Elements(window));
        group.bench_function(BenchmarkId::new(IN_FLIGHT, in_flight), |bencher| {
            let cluster = cluster.get_or_insert_with(start);
            bencher.iter_custom(|windows| cluster.commit(windows * window, size, in_flight));
        });
    }
    group.finish();
}

fn followers(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("a follower that has missed");
    group.sampling_mode(SamplingMode::Flat);
    group.bench_function("100,000 entries", |bencher| {
        bencher.iter_custom(|times| (0..times).map(|_| catch_up(100_000)).sum());
    });
    group.bench_function("a snapshot of 64 MB", |bencher| {
        bencher.iter_custom(|times| (0..times).map(|_| install(64 << 20)).sum());
    });
    group.finish();
}
