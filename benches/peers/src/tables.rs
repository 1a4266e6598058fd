//! The tables that compare the times of Biglock with those of other libraries.

mod busy_cores;

use std::path::Path;
use std::process::ExitCode;

use biglock_benches::election::Rejected;
use biglock_benches::support::disk::memory_note;
use biglock_benches::support::load::{Load, Ticks};
use biglock_benches::support::nodes::Store;
use biglock_benches::support::plausibility::{Bound, no_ratio};
use biglock_benches::support::statistics::Turns;
use biglock_benches::support::table::{Table, micros, number, ratio};
use biglock_benches::{exit_status, has_flag, sample_count};

use crate::comparison::{Comparison, Start};
use crate::election_times::{ElectionTimes, layers};
use crate::{biglock, raft_rs};

/// The number of elections in each row.
const ELECTIONS: usize = 1000;

/// For each throughput row, each library is measured `TURNS` times. One measurement commits
/// `COMMANDS` commands, or ten times as many if several commands are in flight.
const COMMANDS: u64 = 2000;
const TURNS: usize = 40;

/// A transport's name, and the functions that start a raft-rs and a Biglock cluster on it.
const THREADS: (&str, Start, Start) = (
    "threads",
    || Box::new(raft_rs::threads::Threads::start()),
    || Box::new(biglock::Cluster::local()),
);
const UDP: (&str, Start, Start) = (
    "UDP",
    || Box::new(raft_rs::udp::Udp::start()),
    || Box::new(biglock::Cluster::udp()),
);

/// Measures and prints the table of the target `elections`.
pub fn elections_and_baselines(scratch: &Path) -> ExitCode {
    if has_flag("--list") {
        return ExitCode::SUCCESS;
    }
    let (begin, count) = (Ticks::now(), sample_count(ELECTIONS));
    let table = Table::new("", 18)
        .numbers(["floor", "hand-offs", "raft-rs", "Biglock"], 9)
        .numbers(["Biglock/raft-rs", "Biglock/floor"], 16);
    println!("\nELECTIONS over UDP, in memory, {}", end_and_unit(count));
    println!("{}", table.heading());
    let (mut measured, mut failed) = (Vec::new(), 0);
    let label =
        |nodes, pre_vote| format!("{nodes} nodes{}", if pre_vote { ", pre-vote" } else { "" });
    for pre_vote in [false, true] {
        for nodes in [3, 5, 7] {
            let times = ElectionTimes::measure(nodes, pre_vote, Store::Memory, count, scratch);
            let Some(times) = or_note(times, &table, &label(nodes, pre_vote), &mut failed) else {
                continue;
            };
            let bound = Bound {
                nodes,
                pre_vote,
                measured: times.turns.measured,
                floor: times.floor,
                messages: times.floor,
            };
            measured.push((bound, times));
        }
    }
    let bounds = Vec::from_iter(measured.iter().map(|(bound, _)| *bound));
    for (bound, times) in &measured {
        let (raft_rs, biglock) = (times.turns.reference, times.turns.measured);
        let medians = [times.floor, times.hand_offs, raft_rs, biglock].map(micros);
        let doubt = bound.doubt(&bounds);
        let over_floor = doubt.is_none().then_some(biglock / times.floor);
        let ratios = [ratio(biglock / raft_rs), ratio(over_floor)];
        let label = label(bound.nodes, bound.pre_vote);
        println!("{}", table.row(&label, medians.iter().chain(&ratios)));
        note_lost_samples(&times.turns, times.rejected);
        if let Some(doubt) = doubt {
            println!("{}", no_ratio(doubt));
        }
    }
    let rows = Vec::from_iter(measured.iter().map(|(_, times)| times.turns));
    print!("{}", Load::since(begin).note(&rows));
    exit_status(failed)
}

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

fn end_and_unit(elections: usize) -> String {
    format!("until a majority knows the leader; microseconds, medians of {elections}")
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
        rows.extend(split(scratch, &mut failed));
    }
    if runs_commits {
        rows.extend(one_in_flight(&table));
        rows.extend(many_in_flight(&table));
        rows.extend(with_default_datagrams(&table));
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
    println!("ELECTIONS over UDP, {}", end_and_unit(count));
    println!("{}", table.heading());
    for (store, pre_vote, name) in [
        (Store::Durable, true, "one shared disk"),
        (Store::Simulated, true, "simulated own disks"),
        (Store::Memory, true, "in memory"),
        (Store::Memory, false, "in memory, no pre-vote"),
    ] {
        for nodes in [3, 5, 7] {
            let label = format!("{nodes} nodes, {name}");
            let times = ElectionTimes::measure(nodes, pre_vote, store, count, scratch);
            let Some(times) = or_note(times, table, &label, failed) else {
                continue;
            };
            let turns = times.turns;
            println!("{}", table.row(&label, latency_cells(&turns)));
            note_lost_samples(&turns, times.rejected);
            rows.push(turns);
        }
    }
    rows
}

/// Prints a breakdown of the difference in election latency between Biglock and raft-rs, by also
/// measuring two simplified nodes: `SmallNode`, and `Node` on a bare socket.
fn split(scratch: &Path, failed: &mut usize) -> Vec<Turns> {
    let (count, mut rows) = (sample_count(ELECTIONS), Vec::new());
    let table = Table::new("", 7)
        .numbers(["raft-rs", "small node", "bare socket", "Node"], 11)
        .numbers(["small - raft-rs"], 16)
        .numbers(["bare - small", "Node - bare"], 13);
    println!("\nELECTIONS in memory as above, and their differences; microseconds");
    println!("{}", table.heading());
    for nodes in [3, 5, 7] {
        let (label, row) = (format!("{nodes} nodes"), layers(nodes, count, scratch));
        let Some((turns, rejected)) = or_note(row, &table, &label, failed) else {
            continue;
        };
        let [small, bare, node] = turns.map(|turns| turns.measured);
        let times = [turns[0].reference, small, bare, node];
        let parts = times.windows(2).map(|pair| pair[1] - pair[0]);
        let cells = times.into_iter().chain(parts).map(micros);
        println!("{}", table.row(&label, cells));
        note_lost_samples(&turns[0], rejected);
        rows.extend(turns);
    }
    println!("  small - raft-rs: protocol, encoding, lock and threads together.");
    println!("  bare - small: the full node. Node - bare: its transport.");
    rows
}

fn one_in_flight(table: &Table) -> [Turns; 2] {
    let count = sample_count(TURNS);
    println!("\nCOMMITS, one in flight, 3 nodes in memory; per second, medians of {count} runs");
    println!("{}", table.heading());
    [THREADS, UDP].map(|(wire, peer, biglock)| commit_row(table, wire, peer, biglock, 1))
}

fn many_in_flight(table: &Table) -> [Turns; 2] {
    println!("\nCOMMITS as above over UDP, with many in flight; max_datagram 60,000");
    println!("{}", table.heading());
    let (_, _, biglock) = UDP;
    [64, 1000].map(|in_flight| udp_commit_row(table, biglock, in_flight))
}

/// Compares throughput with Biglock's `max_datagram` at its default of 1,200 bytes.
///
/// raft-rs keeps its 60,000-byte datagrams, because a 1,200-byte limit would be unfair to it. On
/// loopback, Biglock sends large messages in fragments of up to 32,000 bytes, even with the default
/// setting.
fn with_default_datagrams(table: &Table) -> [Turns; 3] {
    println!("\nCOMMITS as above over UDP, with Biglock's default max_datagram; raft-rs unchanged");
    println!("{}", table.heading());
    let start: Start = || Box::new(biglock::Cluster::default_udp());
    [1, 64, 1000].map(|in_flight| udp_commit_row(table, start, in_flight))
}

fn udp_commit_row(table: &Table, biglock: Start, in_flight: usize) -> Turns {
    let (_, peer, _) = UDP;
    let label = format!("{in_flight} in flight");
    commit_row(table, &label, peer, biglock, in_flight)
}

fn commit_row(table: &Table, label: &str, peer: Start, biglock: Start, in_flight: usize) -> Turns {
    let turns = commit_rates(peer, biglock, in_flight, sample_count(TURNS));
    println!("{}", table.row(label, rate_cells(&turns)));
    turns
}

/// Starts a cluster of each library, and measures their throughput alternately, `turns` times.
fn commit_rates(peer: Start, biglock: Start, in_flight: usize, turns: usize) -> Turns {
    // With several commands in flight, batching makes commits much faster. Use more commands then,
    // so that a run lasts long enough to measure.
    let commands = COMMANDS * if in_flight == 1 { 1 } else { 10 };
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
