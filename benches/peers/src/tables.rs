//! The tables that compare the times of Biglock with those of other libraries.

mod busy_cores;

use std::path::Path;
use std::process::ExitCode;

use biglock_benches::election::Rejected;
use biglock_benches::election::cluster::Setup;
use biglock_benches::support::disk::memory_note;
use biglock_benches::support::load::{Load, Ticks};
use biglock_benches::support::nodes::Store;
use biglock_benches::support::statistics::Turns;
use biglock_benches::support::table::{Table, micros, number, ratio};
use biglock_benches::{exit_status, has_flag, sample_count};

use crate::comparison::{Comparison, Start};
use crate::election_times::latencies;
use crate::{biglock, raft_rs};

/// The number of elections in each row.
const ELECTIONS: usize = 1000;

/// For each throughput row, each library is measured `TURNS` times. One measurement commits
/// `COMMANDS` commands, or ten times as many if several commands are in flight.
const COMMANDS: u64 = 2000;
const TURNS: usize = 40;

/// The function that starts a Biglock cluster with the same datagram size as raft-rs.
const WIDE_UDP: Start = || Box::new(biglock::Cluster::udp());

/// Returns the result of a row's measurement. If the measurement failed, prints the reason in place
/// of the row, increments `failed`, and returns `None`.
fn or_note<T>(
    row: Result<T, Rejected>,
    table: &Table,
    label: &str,
    failed: &mut usize,
) -> Option<T> {
    if let Err(why) = &row {
        println!("{}", table.note(label, &format!("not measured: {why}")));
        *failed += 1;
    }
    row.ok()
}

/// Prints a note below a row if some elections were invalid, or if there are fewer samples than the
/// table's title states.
fn note_lost_samples(&Turns { count, .. }: &Turns, [raft_rs, biglock]: [usize; 2]) {
    if raft_rs + biglock > 0 || count < sample_count(ELECTIONS) {
        println!(
            "    samples: {count} each; invalid elections: raft-rs {raft_rs}, Biglock {biglock}"
        );
    }
}

/// Measures and prints the tables of the `raft_rs` bench target. Command-line arguments can select
/// parts of the benchmark. By default, all parts run.
pub fn beside_raft_rs(scratch: &Path) -> ExitCode {
    if has_flag("--list") {
        return ExitCode::SUCCESS;
    }
    let (begin, mut failed) = (Ticks::now(), 0);
    let table = Table::new("", 31).numbers(["raft-rs", "Biglock", "ratio", "paired"], 8);
    let named = ["elections", "commits", "busy"].map(has_flag);
    let [runs_elections, runs_commits, runs_busy] =
        named.map(|is_named| is_named || !named.contains(&true));
    let mut rows = Vec::new();
    if runs_elections {
        rows.extend(elections(&table, scratch, &mut failed));
        print!("{}", memory_note(scratch));
    }
    if runs_commits {
        rows.extend(commits(&table, "60,000", WIDE_UDP));
        // raft-rs keeps its 60,000-byte datagrams, because a 1,200-byte limit would be unfair to
        // it. On loopback, Biglock sends large messages in fragments of up to 32,000 bytes, even
        // with the default setting.
        let default: Start = || Box::new(biglock::Cluster::default_udp());
        rows.extend(commits(&table, "the default", default));
    }
    if runs_busy {
        // This part loads the CPUs on purpose. Its results are not added to `rows`, so that their
        // noise does not trigger the warning about a busy machine.
        busy_cores::compare(scratch, &mut failed);
    }
    print!("{}", Load::since(begin).note(&rows));
    exit_status(failed)
}

fn elections(table: &Table, scratch: &Path, failed: &mut usize) -> Vec<Turns> {
    let (count, mut rows) = (sample_count(ELECTIONS), Vec::new());
    println!(
        "ELECTIONS over UDP, until a majority knows the leader; microseconds, medians of {count}"
    );
    println!("{}", table.heading());
    for (store, pre_vote, name) in [
        (Store::Durable, true, "one shared disk"),
        (Store::Simulated, true, "simulated own disks"),
        (Store::Memory, true, "in memory"),
        (Store::Memory, false, "in memory, no pre-vote"),
    ] {
        for nodes in [3, 5, 7] {
            let label = format!("{nodes} nodes, {name}");
            let times = latencies(
                Setup {
                    nodes,
                    pre_vote,
                    store,
                },
                count,
                scratch,
            );
            let Some(([raft_rs, biglock], rejected)) = or_note(times, table, &label, failed) else {
                continue;
            };
            let turns = Turns::of_times(&biglock, &raft_rs).expect("a turn");
            println!("{}", table.row(&label, latency_cells(&turns)));
            note_lost_samples(&turns, rejected);
            rows.push(turns);
        }
    }
    rows
}

fn commits(table: &Table, max_datagram: &str, biglock: Start) -> [Turns; 3] {
    let count = sample_count(TURNS);
    println!("\nCOMMITS over UDP, 3 nodes in memory; per second, medians of {count} runs");
    println!(
        "Biglock's max_datagram is {max_datagram}.\n{}",
        table.heading()
    );
    [1, 64, 1000].map(|in_flight| {
        let (turns, label) = (
            commit_rates(biglock, in_flight, count),
            format!("{in_flight} in flight"),
        );
        println!("{}", table.row(&label, rate_cells(&turns)));
        turns
    })
}

/// Starts a cluster of each library, and measures their throughput alternately, `turns` times.
fn commit_rates(biglock: Start, in_flight: usize, turns: usize) -> Turns {
    // With several commands in flight, batching makes commits much faster. Use more commands then,
    // so that a run lasts long enough to measure.
    let commands = COMMANDS * if in_flight == 1 { 1 } else { 10 };
    let peer: Start = || Box::new(raft_rs::udp::Udp::start());
    let mut comparison = Comparison::new(peer, biglock, in_flight);
    for _ in 0..turns {
        comparison.commit(commands);
    }
    comparison.finish()
}

fn latency_cells(times: &Turns) -> [String; 4] {
    [
        micros(times.reference),
        micros(times.measured),
        ratio(times.ratio()),
        ratio(times.median_ratio),
    ]
}

fn rate_cells(rates: &Turns) -> [String; 4] {
    [
        number(rates.reference, 0),
        number(rates.measured, 0),
        ratio(rates.ratio()),
        ratio(rates.median_ratio),
    ]
}

/// The throughput of Biglock and one other library under one workload.
#[derive(Clone, Debug)]
pub struct ThroughputRow {
    /// The transport.
    pub wire: &'static str,
    /// The name and version of the library.
    pub peer: &'static str,
    /// The number of commands in flight.
    pub in_flight: usize,
    /// The result of [`Comparison::finish`].
    pub rates: Turns,
}

/// Prints the table of the `throughput` target. `load` describes how busy the machine was during
/// the run, and may add a warning.
pub fn throughput(rows: &[ThroughputRow], load: Load) {
    let table = Table::new("wire", 7)
        .text("library", 13)
        .numbers(["in flight", "samples", "peer", "Biglock"], 9)
        .numbers(["ratio", "paired"], 6);
    println!("\nTHROUGHPUT, 3 nodes in memory, commands of 16 bytes; replies per second, medians");
    println!("{}", table.heading());
    for row in rows {
        let mut cells = vec![row.peer.to_string()];
        cells.extend([row.in_flight, row.rates.count].map(|count| count.to_string()));
        cells.extend(rate_cells(&row.rates));
        println!("{}", table.row(row.wire, cells));
    }
    println!(
        "  Ratio: median of Biglock / median of the peer. Paired: median of the per-run ratios."
    );
    let rates: Vec<Turns> = rows.iter().map(|row| row.rates).collect();
    print!("{}", load.note(&rates));
}
