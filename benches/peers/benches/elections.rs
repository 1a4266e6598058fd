//! Elections over UDP: Biglock and raft-rs in turn, with the floor of both.

use std::path::Path;

use biglock_benches::measures;
use biglock_benches::support::nodes::Store;
use biglock_peers::election_times::ElectionTimes;

/// The number of elections per configuration.
const ELECTIONS: usize = 1000;

fn main() {
    if std::env::args().any(|argument| argument == "--list") {
        return;
    }
    let elections = if measures() { ELECTIONS } else { 1 };
    println!(
        "\nELECTIONS over UDP, in-memory storage: from the start of the campaign until a majority \
         knows the leader; microseconds, medians of {elections}"
    );
    println!(
        "{:24} | {:>7} {:>9} {:>7} {:>7} | {:>15} {:>15}",
        "", "floor", "hand-offs", "raft-rs", "Biglock", "Biglock/raft-rs", "Biglock/floor"
    );
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    for pre_vote in [false, true] {
        for nodes in [3, 5, 7] {
            let times = ElectionTimes::measure(nodes, pre_vote, Store::Memory, elections, scratch);
            let (floor, peer, biglock) = (times.floor, times.raft_rs, times.biglock);
            let ratio = biglock / peer;
            let rounds = if pre_vote { ", pre-vote" } else { "" };
            println!(
                "{:24} | {floor:7.1} {:9.1} {peer:7.1} {biglock:7.1} | {ratio:15.2} {:15.2}",
                format!("{nodes} nodes{rounds}"),
                times.hand_offs,
                biglock / floor,
            );
        }
    }
}
