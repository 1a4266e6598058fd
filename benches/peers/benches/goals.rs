//! Elections and commits beside raft-rs: the ratios within one run, and their goals.

use std::path::Path;

use biglock_benches::measures;
use biglock_benches::support::nodes::Store;
use biglock_peers::comparison::{Comparison, Start};
use biglock_peers::election_times::ElectionTimes;
use biglock_peers::summary::median;
use biglock_peers::{biglock, raft_rs};

const ELECTIONS: usize = 1000;
/// Each library commits so many commands in each of so many turns.
const COMMANDS: u64 = 2000;
const TURNS: usize = 40;

fn main() {
    if std::env::args().any(|argument| argument == "--list") {
        return;
    }
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    elections(scratch);
    commits();
}

/// Without measuring, one sample shows that a benchmark works.
fn samples(wanted: usize) -> usize {
    if measures() { wanted } else { 1 }
}

fn elections(scratch: &Path) {
    let many = samples(ELECTIONS);
    println!(
        "ELECTIONS over UDP, until a majority knows the leader; microseconds, medians of {many}"
    );
    println!("{:33}raft-rs   Biglock   ratio   goal", "");
    for (store, pre_vote, name, goal) in [
        (Store::Durable, true, "one shared disk", 0.7),
        (Store::Simulated, true, "simulated own disks", 0.7),
        (Store::Memory, true, "in memory", 1.0),
        (Store::Memory, false, "in memory, no pre-vote", 1.0),
    ] {
        for nodes in [3, 5, 7] {
            let times = ElectionTimes::measure(nodes, pre_vote, store, many, scratch);
            let (peer, biglock) = (times.raft_rs, times.biglock);
            let ratio = biglock / peer;
            println!("  {nodes} nodes, {name:22}{peer:7.0} {biglock:9.0} {ratio:7.2} {goal:6.1}");
        }
    }
}

fn commits() {
    let wires: [(&str, Start, Start); 2] = [
        (
            "threads",
            || Box::new(raft_rs::threads::Threads::start()),
            || Box::new(biglock::Cluster::local()),
        ),
        (
            "UDP",
            || Box::new(raft_rs::udp::Udp::start()),
            || Box::new(biglock::Cluster::udp()),
        ),
    ];
    let many = samples(TURNS);
    println!("\nCOMMITS, one in flight, 3 nodes in memory; per second, medians of {many} turns");
    println!("{:33}raft-rs   Biglock   ratio", "");
    for (wire, peer, biglock) in wires {
        let mut comparison = Comparison::new(peer, biglock);
        for _ in 0..many {
            comparison.commit(COMMANDS, 1);
        }
        let samples = comparison.finish();
        let [peer, biglock] = [samples.peer, samples.biglock]
            .map(|nanos| 1e9 / median(&nanos).expect("a sample of each turn"));
        let ratio = biglock / peer;
        println!("  {wire:30} {peer:7.0} {biglock:9.0} {ratio:7.2}");
    }
}
