//! Measures the cost of encryption, by running elections and small and large commits over UDP
//! alternately with and without a shared key.

use std::path::Path;

use biglock_benches::commit::cluster::{CommitCluster, Kind, Pace};
use biglock_benches::election::paired::PairedElections;
use biglock_benches::election::rejected_note;
use biglock_benches::support::load::{Load, Ticks};
use biglock_benches::support::nodes::{Store, Wire};
use biglock_benches::support::results::add;
use biglock_benches::support::statistics::Turns;
use biglock_benches::support::table::{Table, micros, ratio};
use biglock_benches::{has_flag, sample_count};

const WIRES: [Wire; 2] = [Wire::Udp, Wire::UdpWithKey];
const NODES: usize = 3;

/// Each row's name, command size, commands per sample and pace. The clusters with and without a key
/// take samples alternately.
const COMMITS: [(&str, usize, u32, Pace); 4] = [
    ("16 B, one at a time", 16, 200, Pace::Window(1)),
    ("16 B, 64 in flight", 16, 200, Pace::Window(64)),
    ("100 kB, one at a time", 100_000, 8, Pace::Window(1)),
    ("100 kB, 8 in flight", 100_000, 16, Pace::Window(8)),
];

fn main() {
    if has_flag("--list") {
        return;
    }
    let turns = sample_count(1000);
    let begin = Ticks::now();
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let table = Table::new("", 22).numbers(["samples", "without a key", "with a key", "ratio"], 13);
    println!("\nAUTHENTICATION, {NODES} nodes over UDP; microseconds, medians");
    println!("{}", table.heading());

    let mut elections =
        WIRES.map(|wire| PairedElections::cluster(NODES, false, wire, Store::Memory, scratch));
    let mut times = [const { Vec::new() }; 2];
    for _ in 0..turns {
        for (elections, times) in elections.iter_mut().zip(&mut times) {
            add(times, elections.elect().majority);
        }
    }
    print(&table, "election", &times);
    let rejected = elections.map(|elections| elections.finish().rejected);
    print!("{}", rejected_note(rejected.iter().sum()));

    let clusters = WIRES.map(|wire| {
        let (nodes, store) = (NODES, Store::Memory);
        CommitCluster::start(Kind { nodes, wire, store }, scratch)
    });
    for (name, size, count, pace) in COMMITS {
        let command = vec![7; size].into();
        let mut times = [const { Vec::new() }; 2];
        for _ in 0..turns.div_ceil(10) {
            for (cluster, times) in clusters.iter().zip(&mut times) {
                add(
                    times,
                    cluster.commit_copies(&command, count.into(), pace) / count,
                );
            }
        }
        print(&table, name, &times);
    }
    print!("{}", Load::since(begin).note(&[]));
}

fn print(table: &Table, label: &str, [without, with]: &[Vec<u64>; 2]) {
    let turns = Turns::of_times(with, without).expect("a turn");
    let cells = [
        turns.count.to_string(),
        micros(turns.reference),
        micros(turns.measured),
        ratio(turns.ratio()),
    ];
    println!("{}", table.row(label, cells));
}
