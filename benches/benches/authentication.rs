//! What a shared key costs: elections and commits over UDP with a key, in turn with the same
//! without.

use std::path::Path;

use biglock_benches::commit::cluster::{CommitCluster, Kind, Pace};
use biglock_benches::election::paired::PairedElections;
use biglock_benches::measures;
use biglock_benches::support::nodes::{Store, Wire};
use biglock_benches::support::results::add;
use biglock_benches::support::statistics::median;

const WIRES: [Wire; 2] = [Wire::Udp, Wire::UdpWithKey];
const NODES: usize = 3;

/// The number of commands that are committed one after the other in each round.
const COMMITS: u64 = 200;

fn main() {
    if std::env::args().any(|argument| argument == "--list") {
        return;
    }
    let rounds: u32 = if measures() { 1000 } else { 1 };
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));

    let mut elections =
        WIRES.map(|wire| PairedElections::cluster(NODES, false, wire, Store::Memory, scratch));
    let mut times = [const { Vec::new() }; 2];
    for _ in 0..rounds {
        for (elections, times) in elections.iter_mut().zip(&mut times) {
            add(times, elections.elect().majority);
        }
    }
    print("election", &times);
    drop(elections);

    let clusters = WIRES.map(|wire| {
        let (nodes, store) = (NODES, Store::Memory);
        CommitCluster::start(Kind { nodes, wire, store }, scratch)
    });
    for (name, pace) in [
        ("commit, one at a time", Pace::Window(1)),
        ("commit, 64 in flight", Pace::Window(64)),
    ] {
        let mut times = [const { Vec::new() }; 2];
        for _ in 0..rounds.div_ceil(10) {
            for (cluster, times) in clusters.iter().zip(&mut times) {
                add(times, cluster.commit(COMMITS, pace) / COMMITS as u32);
            }
        }
        print(name, &times);
    }
}

/// Prints the medians of both, in microseconds, and their ratio.
fn print(name: &str, times: &[Vec<u64>; 2]) {
    let [without, with] = times
        .each_ref()
        .map(|times| median(times).unwrap_or_default());
    println!(
        "{name:24}{:9.1} us without a key, {:9.1} us with a key: ratio {:.2}",
        without / 1000.0,
        with / 1000.0,
        with / without
    );
}
