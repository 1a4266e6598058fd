//! Prints the saved results as tables of ratios.

use std::fmt::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;

use super::failovers;
use crate::commit::cluster::COMMAND;
use crate::support::results::{Commits, Elections, Pair, load};
use crate::support::statistics::{median, quantile};

/// The tables of everything that the bench targets saved under `scratch`.
pub fn of(scratch: &Path) -> String {
    tables(scratch, None)
}

/// The tables of what was saved within this time.
pub fn since(scratch: &Path, time: Duration) -> String {
    tables(scratch, Some(time))
}

fn tables(scratch: &Path, max_age: Option<Duration>) -> String {
    table(scratch, max_age, "outage", failovers::outages)
        + &table(scratch, max_age, "elections", elections)
        + &table(scratch, max_age, "failover", failovers::elections)
        + &table(scratch, max_age, "killed_leader", failovers::elections)
        + &table(scratch, max_age, "replication", commits)
}

/// The table of one bench target. `write` gets the results and their age in seconds.
fn table<T: DeserializeOwned>(
    scratch: &Path,
    max_age: Option<Duration>,
    target: &str,
    write: fn(&mut String, &[T], u64) -> fmt::Result,
) -> String {
    let mut page = String::new();
    match load::<Vec<T>>(scratch, target) {
        Some((measured, age)) if max_age.is_none_or(|max_age| age <= max_age) => {
            write(&mut page, &measured, age.as_secs()).expect("a write to a string succeeds");
            page
        }
        _ if max_age.is_some() => page,
        _ => format!("No saved results. Run `cargo bench --bench {target}`.\n"),
    }
}

/// Selects the durable writes that were measured in turn with the elections.
type Writes = fn(&Elections) -> &[u64];

fn elections(page: &mut String, measured: &[Elections], age: u64) -> fmt::Result {
    let elections: usize = measured.iter().map(|one| one.leader.measured.len()).sum();
    let rejected: usize = measured.iter().map(|one| one.rejected).sum();
    writeln!(
        page,
        "\nELECTIONS, from the election deadline; microseconds, medians; each followed by its \
         floor\n{elections} elections measured {age} s ago, {rejected} rejected \
         (not exactly one campaign, one term, each message once)"
    )?;
    let (durable, in_memory): (Vec<_>, Vec<_>) =
        measured.iter().partition(|one| !one.raw_write.is_empty());
    let floor = " between plain sockets or channels";
    election_table(page, floor, &in_memory, |_| &[])?;
    let floor = ", and a durable write to a plain file";
    election_table(page, floor, &durable, |one| &one.raw_write)?;
    let floor = ", and a commit of DiskStorage";
    election_table(page, floor, &durable, |one| &one.store_write)?;
    *page += "\nRatio: median of the elections / median of the floor. \
        Turns: median of the ratios of each election to the floor measured right after it.\n";
    disk(page, measured)
}

fn election_table(
    page: &mut String,
    floor: &str,
    rows: &[&Elections],
    writes: Writes,
) -> fmt::Result {
    if rows.is_empty() {
        return Ok(());
    }
    writeln!(page, "\nFloor: the same messages{floor}")?;
    *page += "wire     store    pre-vote  nodes |  (a) lead    floor  ratio  turns | \
        (b) known    floor  ratio  turns\n";
    for one in rows {
        let store = one.store.as_deref().unwrap_or("-");
        let setup = setup(&one.wire, store, one.pre_vote, one.nodes);
        let [leader, majority] = [&one.leader, &one.majority].map(|end| pair(end, writes(one)));
        writeln!(page, "{setup} | {leader} | {majority}")?;
    }
    Ok(())
}

/// The first four columns.
fn setup(wire: &str, store: &str, pre_vote: bool, nodes: usize) -> String {
    let pre_vote = if pre_vote { "yes" } else { "no" };
    format!("{wire:8} {store:8} {pre_vote:9} {nodes:>5}")
}

fn pair(pair: &Pair, writes: &[u64]) -> String {
    let Some(measured) = median(&pair.measured).map(micros) else {
        return String::new();
    };
    let Some(floor) = pair.floor_with(writes).map(micros) else {
        return format!("{measured:>9.2}        -      -      -");
    };
    let (ratio, turns) = (measured / floor, turns(pair, writes));
    format!("{measured:>9.1} {floor:>8.1} {ratio:>6.2} {turns:>6.2}")
}

/// The median of the ratios of each election to its own floor. A short slowdown of the machine or
/// its disk affects both.
fn turns(pair: &Pair, writes: &[u64]) -> f64 {
    let ratio = |(turn, (&measured, &floor)): (usize, (&u64, &u64))| {
        let write = writes.get(turn).map_or(0.0, |&write| write as f64);
        measured as f64 / (floor as f64 + write)
    };
    let turns = pair.measured.iter().zip(&pair.floor).enumerate();
    let mut ratios: Vec<f64> = turns.map(ratio).collect();
    ratios.sort_by(f64::total_cmp);
    ratios.get(ratios.len() / 2).copied().unwrap_or_default()
}

fn disk(page: &mut String, measured: &[Elections]) -> fmt::Result {
    let at = |part: f64, writes: Writes| {
        let all: Vec<u64> = measured.iter().flat_map(writes).copied().collect();
        quantile(&all, part).map(micros)
    };
    let median_and_p99 = |writes: Writes| at(0.5, writes).zip(at(0.99, writes));
    let raw = median_and_p99(|one| &one.raw_write);
    let store = median_and_p99(|one| &one.store_write);
    let Some(((raw, raw99), (store, store99))) = raw.zip(store) else {
        return Ok(());
    };
    writeln!(
        page,
        "\nOne durable write: raw (512 bytes in place, fdatasync) {raw:.0}, p99 {raw99:.0}; \
         a commit of DiskStorage {store:.0}, p99 {store99:.0}: {:.2} times the raw one.",
        store / raw,
    )
}

fn commits(page: &mut String, measured: &[Commits], age: u64) -> fmt::Result {
    writeln!(
        page,
        "\nCOMMITS, from the proposal to its reply; {COMMAND} bytes a command; \
         measured {age} s ago\n"
    )?;
    *page += "wire     store    nodes in flight proposed |   a second us a command\n";
    for one in measured {
        let Some(rate) = one.per_second() else {
            continue;
        };
        let (wire, store, nodes, in_flight) = (&one.wire, &one.store, one.nodes, one.in_flight);
        let proposed = if one.at_once { "at once" } else { "each" };
        writeln!(
            page,
            "{wire:8} {store:8} {nodes:>5} {in_flight:>9} {proposed:8} | {rate:>10.0} {:>12.2}",
            1e6 / rate
        )?;
    }
    Ok(())
}

fn micros(nanos: f64) -> f64 {
    nanos / 1000.0
}
