//! Prints the saved results as tables of ratios.

use std::fmt::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;

use super::failovers;
use crate::commit::cluster::COMMAND;
use crate::support::disk::memory_note;
use crate::support::plausibility::no_ratio;
use crate::support::results::{Commits, Elections, Pair, load};
use crate::support::statistics::{median, p99};
use crate::support::table::{Table, micros, number, ratio, yes_or_no};

/// Formats all results that the bench targets have saved under `scratch` as tables.
pub fn of(scratch: &Path) -> String {
    tables(scratch, None) + memory_note(scratch)
}

/// Like `of`, but formats only the results that were saved at most `time` ago.
pub fn since(scratch: &Path, time: Duration) -> String {
    tables(scratch, Some(time))
}

fn tables(scratch: &Path, max_age: Option<Duration>) -> String {
    table(scratch, max_age, "elections", elections)
        + &table(scratch, max_age, "outage", failovers::outages)
        + &table(scratch, max_age, "failover", failovers::elections)
        + &table(scratch, max_age, "killed_leader", failovers::elections)
        + &table(scratch, max_age, "replication", commits)
}

/// Formats one bench target's saved results, unless they are older than `max_age`. `write` does the
/// formatting, given the results and their age in seconds.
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

/// Selects which disk write times are added to an election's lower bound: those of a plain file,
/// those of `DiskStorage`, or none.
type Writes = fn(&Elections) -> &[u64];

/// Selects the point at which an election's timing ends: (a) the candidate is leader, or (b) a
/// majority knows the leader.
type End = fn(&Elections) -> &Pair;

const ENDS: [End; 2] = [|one| &one.leader, |one| &one.majority];

fn elections(page: &mut String, measured: &[Elections], age: u64) -> fmt::Result {
    let elections: usize = measured.iter().map(|one| one.leader.measured.len()).sum();
    let rejected: usize = measured.iter().map(|one| one.rejected).sum();
    writeln!(
        page,
        "\nELECTIONS, median latency from the election timeout, and its floor; microseconds\n\
         {elections} elections measured {age} s ago, {rejected} rejected (valid: one campaign, \
         one term, each message once)"
    )?;
    let (durable, in_memory): (Vec<_>, Vec<_>) =
        measured.iter().partition(|one| !one.raw_write.is_empty());
    election_table(page, "", &in_memory, |_| &[])?;
    let floor = ", and a durable write to a plain file";
    election_table(page, floor, &durable, |one| &one.raw_write)?;
    let floor = ", and a DiskStorage commit";
    election_table(page, floor, &durable, |one| &one.store_write)?;
    *page += "\nRatio: median election latency / median floor.\n\
        Paired: median of the ratios of each election to the floor measured right after it.\n";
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
    let mut table = Table::new("wire", 7)
        .text("store", 7)
        .text("pre-vote", 8)
        .numbers(["nodes"], 5)
        .numbers(["samples"], 7);
    for end in ["(a) lead", "(b) known"] {
        table = table
            .numbers([end, "floor"], 9)
            .numbers(["ratio", "paired"], 6);
    }
    writeln!(
        page,
        "\nFloor (lower bound): the sequential sends and receives{floor}\n{}",
        table.heading()
    )?;
    for row in rows {
        let store = row.store.clone().unwrap_or("-".into());
        let mut cells = vec![store, yes_or_no(row.pre_vote), row.nodes.to_string()];
        cells.push(row.majority.measured.len().to_string());
        let doubt = ENDS.into_iter().find_map(|end| {
            let bound = |one: &&Elections| one.bound(end(one), writes(one));
            let alike = rows.iter().filter(|other| other.wire == row.wire);
            bound(row)?.doubt(&alike.filter_map(bound).collect::<Vec<_>>())
        });
        for end in ENDS {
            cells.extend(end_cells(end(row), writes(row), doubt.is_none()));
        }
        writeln!(page, "{}", table.row(&row.wire, cells))?;
        if let Some(doubt) = doubt {
            writeln!(page, "{}", no_ratio(doubt))?;
        }
    }
    Ok(())
}

/// Formats election latencies as four cells: the median latency, the median lower bound, the ratio
/// of those two, and the median of the per-election ratios. Both ratios are omitted if the lower
/// bound is implausible.
fn end_cells(end: &Pair, writes: &[u64], is_plausible: bool) -> [String; 4] {
    let turns = end.turns(writes);
    let plausible = turns.filter(|_| is_plausible);
    [
        micros(median(&end.measured)),
        micros(turns.map(|turns| turns.reference)),
        ratio(plausible.map(|turns| turns.ratio())),
        ratio(plausible.map(|turns| turns.median_ratio)),
    ]
}

fn disk(page: &mut String, measured: &[Elections]) -> fmt::Result {
    let median_and_p99 = |writes: Writes| {
        let all: Vec<u64> = measured.iter().flat_map(writes).copied().collect();
        let p99 = p99(&all).map(|nanos| nanos / 1e3);
        Some((median(&all)? / 1e3, number(p99, 0)))
    };
    let raw = median_and_p99(|one| &one.raw_write);
    let store = median_and_p99(|one| &one.store_write);
    let Some(((raw, raw99), (store, store99))) = raw.zip(store) else {
        return Ok(());
    };
    writeln!(
        page,
        "\nOne durable write: raw (512 bytes in place, fdatasync) {raw:.0}, p99 {raw99}; a \
         DiskStorage commit {store:.0}, p99 {store99}: {:.2} times the raw one.\n\
         Each row measures its own write, so only a floor's network part must grow with cluster \
         size.",
        store / raw,
    )
}

fn commits(page: &mut String, measured: &[Commits], age: u64) -> fmt::Result {
    let table = Table::new("wire", 7)
        .text("store", 7)
        .numbers(["nodes", "in flight", "proposed", "per second"], 10)
        .numbers(["us/command"], 13);
    writeln!(
        page,
        "\nCOMMITS, from the proposal to its reply; {COMMAND} bytes per command; measured {age} s \
         ago\n\
         {}",
        table.heading()
    )?;
    for row in measured {
        let rate = row.per_second();
        let cells = [
            row.store.clone(),
            row.nodes.to_string(),
            row.in_flight.to_string(),
            if row.at_once { "at once" } else { "each" }.into(),
            number(rate, 0),
            number(rate.map(|rate| 1e6 / rate), 2),
        ];
        writeln!(page, "{}", table.row(&row.wire, cells))?;
    }
    Ok(())
}
