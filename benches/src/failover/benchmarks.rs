//! Failovers: from the moment at which the leader stops sending until a majority knows the next.
//!
//! Each sample of criterion is one failover, so its plot of the samples shows their distribution.

use std::path::Path;
use std::time::Duration;

use crate::election::floor::MessageFloor;
use crate::failover::silent::{FailoverCluster, Setup};
use crate::support::disk::Disk;
use crate::support::nodes::{Store, Wire};
use crate::support::results::{Failovers, add, nanos, save_if_measured};
use crate::support::statistics::median;
use criterion::{Criterion, SamplingMode};

/// How often to measure the request rounds and durable writes of the ideal failover.
const ROUNDS: usize = 100;

/// More unprompted changes of the leader point to a bug, or to a machine that is too busy.
const MAX_REJECTED: usize = 100;

/// Runs the benchmarks that the arguments select.
///
/// # Panics
/// If a measurement is impossible.
pub fn run(scratch: &Path) {
    let mut criterion = Criterion::default()
        .warm_up_time(Duration::from_nanos(1))
        .nresamples(10_000)
        .configure_from_args();
    let mut measured = Vec::new();
    for setup in setups() {
        let failovers = if setup.min.as_millis() < 100 { 200 } else { 30 };
        measured.push(bench(&mut criterion, setup, failovers, scratch));
    }
    criterion.final_summary();
    measured.retain(|failovers| !failovers.took.is_empty());
    save_if_measured(scratch, "failover", &measured);
}

/// The shortest and the longest election timeout, and the heartbeat interval, in milliseconds.
pub(crate) type Timing = (u64, u64, u64);
pub(crate) const USUAL: Timing = (150, 300, 15);
pub(crate) const SHORT: Timing = (12, 24, 2);

fn setups() -> Vec<Setup> {
    vec![
        setup(Wire::Local, Store::Memory, 5, true, SHORT),
        setup(Wire::Udp, Store::Memory, 3, true, USUAL),
        setup(Wire::Udp, Store::Memory, 5, true, USUAL),
        setup(Wire::Udp, Store::Memory, 5, false, USUAL),
        setup(Wire::Udp, Store::Memory, 5, true, SHORT),
        setup(Wire::Udp, Store::Memory, 5, false, SHORT),
        setup(Wire::Udp, Store::Durable, 5, true, USUAL),
        setup(Wire::Udp, Store::Durable, 5, true, SHORT),
    ]
}

fn setup(wire: Wire, store: Store, nodes: usize, pre_vote: bool, timing: Timing) -> Setup {
    let (min, max, heartbeat) = timing;
    Setup {
        nodes,
        pre_vote,
        wire,
        store,
        min: Duration::from_millis(min),
        max: Duration::from_millis(max),
        heartbeat: Duration::from_millis(heartbeat),
    }
}

const GROUP: &str = "failover";

/// The name of the benchmark over UDP with the in-memory storage and pre-vote.
pub(crate) fn name(nodes: usize, timing: Timing) -> String {
    let setup = setup(Wire::Udp, Store::Memory, nodes, true, timing);
    format!("{GROUP}/{}", function(&setup))
}

fn function(setup: &Setup) -> String {
    let asks = if setup.pre_vote { ", pre-vote" } else { "" };
    format!(
        "{} {}, {} nodes, {}-{} ms{asks}",
        setup.wire,
        setup.store,
        setup.nodes,
        setup.min.as_millis(),
        setup.max.as_millis()
    )
}

fn bench(criterion: &mut Criterion, setup: Setup, failovers: usize, scratch: &Path) -> Failovers {
    let mut record = Failovers {
        wire: setup.wire.to_string(),
        store: setup.store.to_string(),
        nodes: setup.nodes,
        pre_vote: setup.pre_vote,
        min: nanos(setup.min),
        max: nanos(setup.max),
        heartbeat: nanos(setup.heartbeat),
        ..Failovers::default()
    };
    let mut group = criterion.benchmark_group(GROUP);
    group.sampling_mode(SamplingMode::Flat);
    group.sample_size(failovers);
    // Too short for more than one failover per sample.
    group.measurement_time(Duration::from_millis(1));
    let mut cluster = None;
    group.bench_function(function(&setup), |bencher| {
        let cluster = cluster.get_or_insert_with(|| {
            (record.round, record.write) = ideal(setup, scratch);
            FailoverCluster::start(setup, scratch)
        });
        bencher.iter_custom(|failovers| {
            (0..failovers)
                .map(|_| stop_leader(cluster, &mut record))
                .sum()
        });
    });
    group.finish();
    record
}

fn stop_leader(cluster: &mut FailoverCluster, record: &mut Failovers) -> Duration {
    loop {
        match cluster.stop_leader() {
            Ok(failover) => {
                add(&mut record.took, failover.took);
                record.terms.push(failover.terms);
                return failover.took;
            }
            Err(rejected) => {
                record.rejected += 1;
                assert!(record.rejected < MAX_REJECTED, "{rejected}");
            }
        }
    }
}

/// Medians of the floor's request rounds and of a durable write, in nanoseconds.
fn ideal(setup: Setup, scratch: &Path) -> (u64, u64) {
    let mut floor = MessageFloor::start(setup.wire, setup.nodes, setup.pre_vote);
    let (mut rounds, mut writes) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let election = floor.elect().expect("no message is lost");
        add(&mut rounds, election.leader);
    }
    if setup.store == Store::Durable {
        let mut disk = Disk::open(scratch).expect("a disk");
        for _ in 0..ROUNDS {
            add(&mut writes, disk.raw().expect("a disk without errors"));
        }
    }
    let median = |samples: &[u64]| median(samples).unwrap_or_default() as u64;
    (median(&rounds), median(&writes))
}
