//! Failovers after `kill -9`: from the kill of the leader's process until a majority of five
//! processes knows the next leader. If the others ask whether the leader's process has ended, they
//! need not wait for the election timeout.

use std::path::Path;
use std::time::Duration;

use biglock_benches::failover::killed::{Processes, run_node};
use biglock_benches::measures;
use biglock_benches::support::nodes::{Store, Wire};
use biglock_benches::support::results::{Failovers, add, save_if_measured};
use biglock_benches::support::statistics::{mean, quantile};

const NODES: usize = 5;

/// Without measuring, one failover shows that it works.
const FAILOVERS: usize = 60;

fn main() {
    if run_node() {
        return;
    }
    let list = std::env::args().any(|argument| argument == "--list");
    if list {
        return;
    }
    let failovers = if measures() { FAILOVERS } else { 1 };
    println!(
        "{NODES} processes over UDP with disks, election timeouts 150-300 ms, {failovers} kills"
    );
    println!("heartbeat  asks     mean   median      p90      max   split votes");
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let mut saved = Vec::new();
    for (heartbeat, checks) in [(30, false), (30, true), (10, true)] {
        let mut cluster =
            Processes::start(NODES, Duration::from_millis(heartbeat), checks, scratch);
        let (mut took, mut all_terms) = (Vec::new(), Vec::new());
        for _ in 0..failovers {
            let (time, terms) = cluster.kill_leader();
            add(&mut took, time);
            all_terms.push(terms);
        }
        let splits = all_terms.iter().filter(|&&terms| terms > 1).count();
        let ms = |nanos: Option<f64>| nanos.unwrap_or_default() / 1e6;
        println!(
            "{heartbeat:>6} ms  {:<4} {:>5.1} ms {:>5.1} ms {:>5.1} ms {:>5.1} ms   {splits}",
            if checks { "yes" } else { "no" },
            ms(mean(&took)),
            ms(quantile(&took, 0.5)),
            ms(quantile(&took, 0.9)),
            ms(quantile(&took, 1.0)),
        );
        if checks {
            saved.push(Failovers {
                wire: Wire::Udp.to_string(),
                store: Store::Durable.to_string(),
                nodes: NODES,
                pre_vote: true,
                min: 150_000_000,
                max: 300_000_000,
                heartbeat: heartbeat * 1_000_000,
                took,
                terms: all_terms,
                ..Failovers::default()
            });
        }
    }
    save_if_measured(scratch, "killed_leader", &saved);
}
