//! Formats the overview table that a plain `cargo bench` prints.

use std::io::{self, Write};
use std::path::Path;

use super::rows::{COMMITS, ELECTIONS, Kind, Row, Section};
use crate::election::rejected_note;
use crate::failover::benchmarks::OUTAGES;
use crate::failover::scenario::{Samples, Scenario};
use crate::report::failovers::{
    CONDITIONS, OUTAGE_TITLE, outage_cells, outage_label, outage_table,
};
use crate::support::hosts::NO_NAMESPACES;
use crate::support::load::Load;
use crate::support::plausibility::{Bound, no_ratio};
use crate::support::processes::check_signals;
use crate::support::results::{Commits, Elections};
use crate::support::statistics::{Turns, median, p99};
use crate::support::table::{Table, micros, ratio, shortened};

/// The results for one election or commit row. All times are in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Figures {
    /// The median latency, the median lower bound, and their ratios.
    pub turns: Turns,
    /// The p99 latency, or `None` if there are too few samples.
    pub p99: Option<f64>,
    /// The part of the lower bound that is spent on messages, excluding the disk write.
    pub messages: f64,
    /// The number of invalid elections that were discarded and retried.
    pub rejected: usize,
}

impl Figures {
    /// Summarises election latency, measured until a majority knows the leader. Returns `None` if
    /// there are no samples.
    pub fn of_elections(measured: &Elections) -> Option<Figures> {
        Some(Figures {
            turns: measured.majority.turns(&measured.raw_write)?,
            p99: p99(&measured.majority.measured),
            messages: median(&measured.majority.floor)?,
            rejected: measured.rejected,
        })
    }

    /// Summarises commit latency with one command in flight. Returns `None` if there are no
    /// samples.
    pub fn of_commits(measured: &Commits) -> Option<Figures> {
        let each = |&(commands, nanos): &(u64, u64)| nanos / commands.max(1);
        let times: Vec<u64> = measured.samples.iter().map(each).collect();
        Some(Figures {
            turns: Turns::of_times(&times, &measured.floor)?,
            p99: p99(&times),
            messages: median(&measured.messages)?,
            rejected: 0,
        })
    }

    fn bound(&self, row: &Row) -> Bound {
        Bound {
            nodes: row.nodes,
            pre_vote: row.kind == Kind::Election { pre_vote: true },
            measured: self.turns.measured,
            floor: self.turns.reference,
            messages: self.messages,
        }
    }

    fn cells(&self, is_plausible: bool) -> [String; 7] {
        let turns = self.turns;
        let write = turns.reference - self.messages;
        [
            turns.count.to_string(),
            micros(turns.measured),
            micros(self.p99),
            micros(self.messages),
            micros((write > 0.0).then_some(write)),
            ratio(is_plausible.then_some(turns.ratio())),
            ratio(is_plausible.then_some(turns.median_ratio)),
        ]
    }
}

/// Measures the rows of the table.
pub trait Source {
    /// Measures the client outages in a failover scenario.
    ///
    /// # Errors
    /// Returns the reason if the measurement failed.
    fn outages(&mut self, scenario: &Scenario) -> Result<Samples, String>;

    /// Measures one row of election or commit latency.
    ///
    /// # Errors
    /// Returns the reason if the measurement failed.
    fn row(&mut self, row: &Row) -> Result<Figures, String>;

    /// Returns text that lists the run's output files, plus a warning if the target directory is
    /// not on a real disk.
    fn files(&self) -> String;

    /// The load of the machine during all rows so far.
    fn load(&self) -> Load;
}

/// Measures the overview table, and prints its rows as the results arrive. `etcd` is the path of
/// the etcd binary, if installed. Returns the number of measurements that failed.
///
/// # Errors
/// If `out` can't be written.
pub fn print(
    out: &mut impl Write,
    etcd: Option<&Path>,
    source: &mut impl Source,
) -> io::Result<usize> {
    writeln!(
        out,
        "Measuring Biglock over loopback UDP (one to two minutes). For raft-rs, see benches/peers."
    )?;
    let mut rows = section(out, &ELECTIONS, source)?;
    let failed_outages = outages(out, etcd, source)?;
    rows.extend(section(out, &COMMITS, source)?);
    write!(out, "\n{}", source.files())?;
    writeln!(
        out,
        "More:   docs/benchmarks.md; your own network: `cargo bench --bench situation -- --help`"
    )?;
    write!(out, "{}", source.load().note(&rows))?;
    Ok(ELECTIONS.rows.len() + COMMITS.rows.len() - rows.len() + failed_outages)
}

/// Measures and prints one section of the table. Returns the statistics of each row that succeeded.
fn section(
    out: &mut impl Write,
    section: &Section,
    source: &mut impl Source,
) -> io::Result<Vec<Turns>> {
    let titles = [
        "samples", "median", "p99", "floor", "+ write", "ratio", "paired",
    ];
    let table = Table::new("", 30).numbers(titles, 8);
    writeln!(
        out,
        "\n{}; microseconds\n{}",
        section.title,
        table.heading()
    )?;
    let mut measured = Vec::new();
    // Measure all rows with the same storage before printing any of them, because each row's lower
    // bound is checked for plausibility against the bounds of the others.
    for rows in section.rows.chunk_by(|one, next| one.store == next.store) {
        let results: Vec<_> = rows.iter().map(|row| (row, source.row(row))).collect();
        let bounds: Vec<Bound> = results
            .iter()
            .filter_map(|(row, figures)| Some(figures.as_ref().ok()?.bound(row)))
            .collect();
        for (row, result) in results {
            let rejected = result.as_ref().map_or(0, |figures| figures.rejected);
            let lines = match result {
                Ok(figures) => {
                    measured.push(figures.turns);
                    let doubt = figures.bound(row).doubt(&bounds);
                    let line = table.row(&row.label(), figures.cells(doubt.is_none()));
                    match doubt {
                        Some(doubt) => format!("{line}\n{}", no_ratio(doubt)),
                        None => line,
                    }
                }
                Err(why) => table.note(&row.label(), &format!("not measured: {why}")),
            };
            write!(out, "{lines}\n{}", rejected_note(rejected))?;
        }
    }
    writeln!(
        out,
        "  Floor (lower bound): {}. Ratio: median / (floor + write).",
        section.floor
    )?;
    Ok(measured)
}

/// Measures and prints the outage section. Returns the number of measurements that failed.
fn outages(
    out: &mut impl Write,
    etcd: Option<&Path>,
    source: &mut impl Source,
) -> io::Result<usize> {
    let (table, mut failed) = (outage_table(), 0);
    writeln!(out, "\n{OUTAGE_TITLE}\n{}", table.heading())?;
    let mut note = match etcd {
        Some(_) => {
            "This is etcd's best case: its client retries through a surviving node every 10 ms."
        }
        None => "To compare with etcd, install it: the `etcd` binary is not in the PATH.",
    }
    .to_string();
    for row in &OUTAGES {
        let label = outage_label(row);
        let biglock = match source.outages(&row.biglock()) {
            Ok(samples) => samples,
            Err(why) => {
                writeln!(
                    out,
                    "{}",
                    table.note(&label, &format!("not measured: {why}"))
                )?;
                // Outages cannot be measured without Unix signals, nor a dead machine without
                // namespaces. On such a platform, a missing row does not count as a failure.
                failed += usize::from(check_signals().is_ok() && !why.starts_with(NO_NAMESPACES));
                continue;
            }
        };
        let scenario = etcd.and_then(|program| row.etcd(program));
        let etcd = scenario.map_or(Ok(Samples::default()), |etcd| source.outages(&etcd));
        if let Err(why) = &etcd {
            failed += 1;
            note = format!("etcd was not measured: {why}");
        }
        let cells = outage_cells(&biglock, &etcd.unwrap_or_default());
        writeln!(out, "{}", table.row(&label, cells))?;
    }
    writeln!(out, "{CONDITIONS}\n{}", shortened(&format!("  {note}")))?;
    Ok(failed)
}

/// Extracts the reason for a process's failure from its output: the panic message if there is one,
/// and otherwise the last line.
pub fn reason(output: &str) -> Option<&str> {
    let mut lines = output
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let panicked = |line: &str| line.starts_with("thread '") && line.contains("panicked at");
    let message = lines.clone().skip_while(|line| !panicked(line)).nth(1);
    message.or_else(|| lines.next_back())
}
