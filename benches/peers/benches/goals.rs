//! Elections and commits beside raft-rs, and failovers after `kill -9`, measured in one run.

use std::path::Path;
use std::time::Duration;

use biglock_benches::failover::killed::{Processes, run_node};
use biglock_benches::measures;
use biglock_peers::comparison::{Comparison, Start};
use biglock_peers::election_times::ElectionTimes;
use biglock_peers::summary::median;
use biglock_peers::{biglock, raft_rs};

const ELECTIONS: usize = 2000;
const KILLS: usize = 60;
/// Each library commits so many commands in each of so many turns.
const COMMANDS: u64 = 2000;
const TURNS: usize = 100;

fn main() {
    if run_node() || std::env::args().any(|argument| argument == "--list") {
        return;
    }
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    elections(scratch);
    failovers(scratch);
    commits();
}

/// Without measuring, one sample shows that a benchmark works.
fn samples(wanted: usize) -> usize {
    if measures() { wanted } else { 1 }
}

fn elections(scratch: &Path) {
    let many = samples(ELECTIONS);
    println!("ELECTIONS over UDP, in memory; microseconds, medians of {many}");
    println!(
        "{:23}floor hand-offs raft-rs Biglock  / floor  / raft-rs",
        ""
    );
    for (pre_vote, name) in [(true, ""), (false, ", no pre-vote")] {
        for nodes in [3, 5, 7] {
            let ElectionTimes {
                floor,
                hand_offs,
                raft_rs,
                biglock,
            } = ElectionTimes::measure(nodes, pre_vote, many, scratch);
            let times = format!("{floor:5.0} {hand_offs:9.0} {raft_rs:7.0} {biglock:7.0}");
            let (to_floor, to_peer) = (biglock / floor, biglock / raft_rs);
            println!("  {nodes} nodes{name:13} {times} {to_floor:8.2} {to_peer:10.2}");
        }
    }
}

fn failovers(scratch: &Path) {
    let many = samples(KILLS);
    println!("\nFAILOVERS after kill -9, 5 durable processes; milliseconds, means of {many}");
    println!("{:21}timeout   Biglock", "");
    for heartbeat in [30, 10] {
        let [timeout, mean] = [false, true].map(|checks| {
            let interval = Duration::from_millis(heartbeat);
            let mut cluster = Processes::start(5, interval, checks, scratch);
            let all: Duration = (0..many).map(|_| cluster.kill_leader().0).sum();
            all.as_secs_f64() * 1000.0 / many as f64
        });
        println!("  heartbeat {heartbeat} ms {timeout:10.0} {mean:9.1}");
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
    println!("{:21}raft-rs   Biglock   ratio", "");
    for (wire, peer, biglock) in wires {
        let mut comparison = Comparison::new(peer, biglock);
        for _ in 0..many {
            comparison.commit(COMMANDS, 1);
        }
        let samples = comparison.finish();
        let [peer, biglock] = [samples.peer, samples.biglock]
            .map(|nanos| 1e9 / median(&nanos).expect("a sample of each turn"));
        let ratio = biglock / peer;
        println!("  {wire:18} {peer:7.0} {biglock:9.0} {ratio:7.2}");
    }
}
