//! The time of each hop of an election.
//!
//! Separate from the `elections` benchmark, because recording the steps costs time.

use std::path::Path;

use biglock_benches::election::cluster::{Cluster, Setup};
use biglock_benches::election::floor::MessageFloor;
use biglock_benches::election::floor::hand_offs::HandOffFloor;
use biglock_benches::election::hops::{HOPS, measure};
use biglock_benches::measures;
use biglock_benches::support::nodes::{Store, Wire};
use biglock_benches::support::results::add;
use biglock_benches::support::statistics::median;

/// The number of elections per configuration.
const ELECTIONS: usize = 400;

fn main() {
    if std::env::args().any(|argument| argument == "--list") {
        return;
    }
    let elections = if measures() { ELECTIONS } else { 1 };
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let setups: Vec<Setup> = [Store::Memory, Store::Durable]
        .into_iter()
        .flat_map(|store| [3, 5, 7].map(|nodes| (store, nodes)))
        .map(|(store, nodes)| Setup {
            nodes,
            pre_vote: false,
            wire: Wire::Udp,
            store,
        })
        .collect();
    let columns: Vec<Vec<f64>> = setups
        .iter()
        .map(|&setup| {
            let rows = measure(setup, scratch, elections);
            let hop = |hop| {
                let mut samples = Vec::new();
                rows.iter().for_each(|row| add(&mut samples, row[hop]));
                median(&samples).unwrap_or_default() / 1000.0
            };
            (0..HOPS.len()).map(hop).collect()
        })
        .collect();

    println!(
        "\nHOPS of an election over UDP without pre-vote; microseconds, medians of {elections}, \
         including the cost of recording"
    );
    let heads = |text: fn(&Setup) -> String| {
        setups
            .iter()
            .map(|setup| format!("{:>9}", text(setup)))
            .collect::<String>()
    };
    println!("{:50}{}", "", heads(|setup| setup.store.to_string()));
    println!(
        "{:50}{}",
        "",
        heads(|setup| format!("{} nodes", setup.nodes))
    );
    for (hop, name) in HOPS.iter().enumerate() {
        let cells: String = columns
            .iter()
            .map(|column| format!("{:>9.1}", column[hop]))
            .collect();
        println!("{name:50}{cells}");
    }
    let sums: String = columns
        .iter()
        .map(|column| format!("{:>9.1}", column.iter().sum::<f64>()))
        .collect();
    println!("{:50}{sums}", "sum of the medians");
    hand_offs(scratch, elections);
}

/// Compares elections with their floor, and with a floor that has their hand-offs between threads.
fn hand_offs(scratch: &Path, elections: usize) {
    println!(
        "\nHAND-OFFS of an election over UDP, in memory, until a majority knows the leader; \
         microseconds, medians of {elections}\n{:36}{:>9}{:>16}{:>10}",
        "", "floor", "with hand-offs", "election"
    );
    for pre_vote in [true, false] {
        for nodes in [3, 5, 7] {
            let setup = Setup {
                nodes,
                pre_vote,
                wire: Wire::Udp,
                store: Store::Memory,
            };
            let mut cluster = Cluster::start(setup, scratch);
            let mut floor = MessageFloor::start(Wire::Udp, nodes, pre_vote);
            let with_hand_offs = HandOffFloor::start(nodes, pre_vote);
            let mut samples = [(); 3].map(|()| Vec::new());
            for _ in 0..elections {
                let Ok(election) = cluster.elect() else {
                    cluster = Cluster::start(setup, scratch);
                    continue;
                };
                let floor = floor.elect().expect("loopback loses nothing");
                let hand_offs = with_hand_offs.elect().expect("loopback loses nothing");
                let all = [floor, hand_offs, election];
                for (samples, one) in samples.iter_mut().zip(all) {
                    add(samples, one.majority);
                }
            }
            let [floor, hand_offs, election] =
                samples.map(|samples| median(&samples).unwrap_or_default() / 1000.0);
            let pre_vote = if pre_vote { "" } else { ", without pre-vote" };
            let name = format!("{nodes} nodes{pre_vote}");
            println!("{name:36}{floor:>9.1}{hand_offs:>16.1}{election:>10.1}");
        }
    }
}
