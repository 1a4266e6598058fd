//! Compares Biglock with raft-rs while one busy thread per core competes for the CPUs.
//!
//! The results vary widely between clusters, so each row measures several fresh clusters and prints
//! the lowest and highest result.

use std::path::Path;
use std::thread::available_parallelism;

use biglock_benches::election::cluster::Setup;
use biglock_benches::sample_count;
use biglock_benches::support::load::occupy_processors;
use biglock_benches::support::nodes::Store;
use biglock_benches::support::statistics::{Turns, percent_above};
use biglock_benches::support::table::{Table, range};

use super::{ELECTIONS, WIDE_UDP, commit_rates, note_lost_samples, or_note};
use crate::election_times::latencies;

/// The number of clusters of each library in a row.
const CLUSTERS: usize = 5;

/// The number of throughput samples of each cluster.
const TURNS: usize = 10;

/// The latency in nanoseconds above which an election counts as slow. Such an election probably had
/// to wait for a busy thread's time slice. The table shows the percentage of slow elections instead
/// of the p99 latency, which would jump as soon as more than 1 % are slow.
const SLOW_ELECTION: u64 = 1_000_000;

/// Measures and prints the tables of commits and elections.
pub(super) fn compare(scratch: &Path, failed: &mut usize) {
    let cores = available_parallelism().map_or(1, usize::from);
    let _load = occupy_processors(cores);
    // Even a quick run needs two clusters for a range.
    let clusters = sample_count(CLUSTERS).max(2);
    let table = Table::new("", 14)
        .numbers(["raft-rs", "Biglock"], 19)
        .numbers(["ratio", "paired"], 15);
    println!("\nBUSY CORES, one busy thread per core ({cores}); ranges over {clusters} clusters");
    commits(&table, clusters);
    elections(&table, clusters, scratch, failed);
}

fn commits(table: &Table, clusters: usize) {
    println!("\nCOMMITS over UDP, 3 nodes in memory, max_datagram 60,000; per second, medians");
    println!("{}", table.heading());
    for in_flight in [1, 64] {
        let measure = |_| commit_rates(WIDE_UDP, in_flight, sample_count(TURNS));
        let rates: Vec<Turns> = (0..clusters).map(measure).collect();
        let label = format!("{in_flight} in flight");
        println!("{}", table.row(&label, range_cells(&rates, 1.0)));
    }
}

fn elections(table: &Table, clusters: usize, scratch: &Path, failed: &mut usize) {
    let count = sample_count(ELECTIONS);
    println!("\nELECTIONS of 3 nodes in memory, {count} per cluster; microseconds");
    println!("{}", table.heading());
    let setup = Setup {
        nodes: 3,
        pre_vote: true,
        store: Store::Memory,
    };
    let runs: Result<Vec<_>, _> = (0..clusters)
        .map(|_| latencies(setup, count, scratch))
        .collect();
    let Some(runs) = or_note(runs, table, "median", failed) else {
        return;
    };
    let (mut medians, mut slow_raft_rs, mut slow_biglock) = (Vec::new(), Vec::new(), Vec::new());
    for ([raft_rs, biglock], _) in &runs {
        medians.push(Turns::of_times(biglock, raft_rs).expect("a turn"));
        slow_raft_rs.extend(percent_above(raft_rs, SLOW_ELECTION));
        slow_biglock.extend(percent_above(biglock, SLOW_ELECTION));
    }
    println!("{}", table.row("median", range_cells(&medians, 1e3)));
    let shares = [range(slow_raft_rs, 1), range(slow_biglock, 1)];
    println!("{}", table.row("% over 1 ms", shares));
    for (turns, (_, rejected)) in medians.iter().zip(&runs) {
        note_lost_samples(turns, *rejected);
    }
}

/// Formats the four cells of a row: raft-rs's median, Biglock's median, the ratio of the two, and
/// the median ratio of paired samples. Each cell shows the lowest and highest value among
/// `clusters`. The first two cells are divided by `unit`.
fn range_cells(clusters: &[Turns], unit: f64) -> [String; 4] {
    [
        range(clusters.iter().map(|turns| turns.reference / unit), 0),
        range(clusters.iter().map(|turns| turns.measured / unit), 0),
        range(clusters.iter().map(Turns::ratio), 2),
        range(clusters.iter().map(|turns| turns.median_ratio), 2),
    ]
}
