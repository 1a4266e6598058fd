//! The time to commit long commands, and many of medium size: UDP compared with TCP on loopback.
//! The transports take turns, so that a change of the machine's speed affects all of them.

use std::path::Path;

use biglock_benches::commit::large_commands::{LargeCluster, Network};
use biglock_benches::support::nodes::Store;
use biglock_benches::support::statistics::median;

/// The number of turns, without the first, which fills caches and windows.
const TURNS: usize = 15;

fn main() {
    if !biglock_benches::measures() {
        return;
    }
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    println!();
    println!("LONG COMMANDS, 3 nodes, median of {TURNS} turns in milliseconds");
    println!();
    println!(
        "{:<38}     TCP     UDP   ratio   UDP with 0.1.0",
        "commands"
    );
    for store in [Store::Memory, Store::Durable] {
        let start = |network| LargeCluster::start(network, store, scratch);
        let all = [Network::Tcp, Network::Udp, Network::OldUdp].map(start);
        for (count, size) in [(1, 1_000_000), (1, 16 << 20), (2000, 1000)] {
            // A cluster with a member of release 0.1.0 accepts no long commands.
            let clusters = if size > 1000 { &all[..2] } else { &all[..] };
            let mut times = vec![Vec::new(); clusters.len()];
            for turn in 0..=TURNS {
                for (cluster, times) in clusters.iter().zip(&mut times) {
                    let time = cluster.commit(count, size, 1000);
                    if turn > 0 {
                        times.push(time.as_nanos() as u64);
                    }
                }
            }
            let medians: Vec<f64> = times.iter().filter_map(|times| median(times)).collect();
            let milliseconds = |which: usize| medians[which] / 1e6;
            let name = format!("{count} of {size} bytes, {store}");
            let (tcp, udp) = (milliseconds(0), milliseconds(1));
            print!("{name:<38} {tcp:>7.2} {udp:>7.2} {:>7.2}", udp / tcp);
            match medians.len() {
                3 => println!(" {:>16.2}", milliseconds(2)),
                _ => println!(),
            }
        }
    }
}
