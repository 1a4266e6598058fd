//! Breaks election latency down into hops, such as a thread's wake-up or a message's delivery.
//!
//! Separate from the `elections` benchmark, because recording the steps costs time.

use std::path::Path;

use biglock_benches::election::baseline::MessageBaseline;
use biglock_benches::election::baseline::hand_offs::HandOffBaseline;
use biglock_benches::election::baseline::threads::ThreadPerNode;
use biglock_benches::election::cluster::{Cluster, Setup};
use biglock_benches::election::hops::{HOPS, measure};
use biglock_benches::election::{MAX_REJECTED, rejected_note};
use biglock_benches::support::disk::memory_note;
use biglock_benches::support::load::{Load, Ticks};
use biglock_benches::support::nodes::{Store, Wire};
use biglock_benches::support::results::add;
use biglock_benches::support::statistics::median;
use biglock_benches::support::table::{Table, micros};
use biglock_benches::{has_flag, sample_count};

/// The number of elections per configuration.
const ELECTIONS: usize = 400;

fn main() {
    if has_flag("--list") {
        return;
    }
    let elections = sample_count(ELECTIONS);
    let begin = Ticks::now();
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
    let mut rejected = 0;
    let columns: Vec<Vec<f64>> = setups
        .iter()
        .map(|&setup| {
            let (rows, repeated) = measure(setup, scratch, elections);
            rejected += repeated;
            let hop = |hop| {
                let mut samples = Vec::new();
                rows.iter().for_each(|row| add(&mut samples, row[hop]));
                median(&samples).unwrap_or_default()
            };
            (0..HOPS.len()).map(hop).collect()
        })
        .collect();

    println!(
        "\nHOPS of an election over UDP without pre-vote; microseconds, medians of {elections}, \
         including tracing overhead"
    );
    let table = Table::new("", 49).numbers(setups.iter().map(|setup| setup.store), 7);
    let sizes = setups.iter().map(|setup| format!("{} nodes", setup.nodes));
    println!("{}\n{}", table.heading(), table.row("", sizes));
    for (hop, name) in HOPS.iter().enumerate() {
        let cells = columns.iter().map(|column| micros(column[hop]));
        println!("{}", table.row(name, cells));
    }
    let sums = columns
        .iter()
        .map(|column| micros(column.iter().sum::<f64>()));
    println!("{}", table.row("sum of the medians", sums));
    print!("{}{}", rejected_note(rejected), memory_note(scratch));
    hand_offs(scratch, elections);
    print!("{}", Load::since(begin).note(&[]));
}

/// Shows how much thread wake-ups add to election latency. Real elections are compared with three
/// baselines that only exchange an election's messages. The first baseline runs on a single thread,
/// and is the lower bound. The second has a thread per node. The third also hands work between two
/// threads of the candidate, as Biglock does.
fn hand_offs(scratch: &Path, elections: usize) {
    let titles = ["floor", "with threads", "with hand-offs", "election"];
    let table = Table::new("", 26).numbers(titles, 14);
    println!(
        "\nHAND-OFFS of an election over UDP, in memory, until a majority knows the leader; \
         microseconds, medians of {elections}\n{}",
        table.heading()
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
            let mut floor = MessageBaseline::start(Wire::Udp, nodes, pre_vote);
            let mut with_threads = ThreadPerNode::start(Wire::Udp, nodes, pre_vote);
            let with_hand_offs = HandOffBaseline::start(nodes, pre_vote);
            let mut samples = [(); 4].map(|()| Vec::new());
            let mut rejected = 0;
            while samples[0].len() < elections {
                let Ok(election) = cluster.elect() else {
                    rejected += 1;
                    assert!(rejected < MAX_REJECTED, "too many elections are invalid");
                    cluster = Cluster::start(setup, scratch);
                    continue;
                };
                let floor = floor.elect().expect("loopback loses nothing");
                let threads = with_threads.elect().expect("loopback loses nothing");
                let hand_offs = with_hand_offs.elect().expect("loopback loses nothing");
                let all = [floor, threads, hand_offs, election];
                for (samples, one) in samples.iter_mut().zip(all) {
                    add(samples, one.majority);
                }
            }
            let cells = samples.map(|samples| micros(median(&samples)));
            let pre_vote = if pre_vote { "" } else { ", without pre-vote" };
            println!("{}", table.row(&format!("{nodes} nodes{pre_vote}"), cells));
            print!("{}", rejected_note(rejected));
        }
    }
}
