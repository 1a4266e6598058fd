//! Measures the cost of message authentication, by running elections and commits over UDP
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

/// The number of commands per sample. The clusters with and without a key take samples alternately.
const COMMITS: u64 = 200;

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
    for (name, pace) in [
        ("commit, one at a time", Pace::Window(1)),
        ("commit, 64 in flight", Pace::Window(64)),
    ] {
        let mut times = [const { Vec::new() }; 2];
        for _ in 0..turns.div_ceil(10) {
            for (cluster, times) in clusters.iter().zip(&mut times) {
                add(times, cluster.commit(COMMITS, pace) / COMMITS as u32);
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
