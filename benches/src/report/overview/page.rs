//! The text of the table.

use std::io::{self, Write};
use std::path::Path;

use super::rows::{COMMITS, ELECTIONS, Row, Section};
use crate::failover::benchmarks::OUTAGES;
use crate::failover::scenario::{Samples, Scenario};
use crate::report::failovers::{
    CONDITIONS, OUTAGE_TITLE, outage_cells, outage_label, outage_table,
};
use crate::support::load::Load;
use crate::support::results::{Commits, Elections};
use crate::support::statistics::{Turns, quantile};
use crate::support::table::{Table, micros, ratio, shortened};

/// The file with criterion's output.
pub(super) const OUTPUT: &str = "overview.txt";

/// The figures of a row, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Figures {
    /// The samples beside their floor.
    pub turns: Turns,
    /// The time that 99 % of the samples do not exceed.
    pub p99: f64,
}

impl Figures {
    /// Of elections, until a majority knows the leader. `None` without samples.
    pub fn of_elections(measured: &Elections) -> Option<Figures> {
        Some(Figures {
            turns: measured.majority.turns(&measured.raw_write)?,
            p99: quantile(&measured.majority.measured, 0.99)?,
        })
    }

    /// Of commits with one command in flight. `None` without samples.
    pub fn of_commits(measured: &Commits) -> Option<Figures> {
        let each = |&(commands, nanos): &(u64, u64)| nanos / commands.max(1);
        let times: Vec<u64> = measured.samples.iter().map(each).collect();
        Some(Figures {
            turns: Turns::of_times(&times, &measured.floor)?,
            p99: quantile(&times, 0.99)?,
        })
    }

    fn cells(&self) -> [String; 6] {
        let turns = self.turns;
        [
            turns.count.to_string(),
            micros(turns.measured),
            micros(self.p99),
            micros(turns.reference),
            ratio(turns.ratio()),
            ratio(turns.median_ratio),
        ]
    }
}

/// Measures the rows of the table.
pub trait Source {
    /// The outages in a scenario.
    ///
    /// # Errors
    /// Why they could not be measured.
    fn outages(&mut self, scenario: &Scenario) -> Result<Samples, String>;

    /// A row of elections or commits.
    ///
    /// # Errors
    /// Why it could not be measured.
    fn row(&mut self, row: &Row) -> Result<Figures, String>;

    /// The load of the machine during all rows so far.
    fn load(&self) -> Load;
}

/// Prints the table, each row as soon as it is measured. `etcd` is that program, if installed.
///
/// # Errors
/// If `out` can't be written.
pub fn print(
    out: &mut impl Write,
    scratch: &Path,
    etcd: Option<&Path>,
    source: &mut impl Source,
) -> io::Result<()> {
    writeln!(
        out,
        "Biglock over UDP on loopback, in one to two minutes. benches/peers compares with raft-rs."
    )?;
    let mut rows = section(out, &ELECTIONS, source)?;
    outages(out, etcd, source)?;
    rows.extend(section(out, &COMMITS, source)?);
    let target = scratch.parent().unwrap_or(scratch);
    let plots = target.join("criterion/report/index.html");
    writeln!(out, "\nPlots:  {}", plots.display())?;
    writeln!(out, "Output: {}", scratch.join(OUTPUT).display())?;
    writeln!(
        out,
        "More:   docs/benchmarks.md; your own network: `cargo bench --bench situation -- --help`"
    )?;
    write!(out, "{}", source.load().note(&rows))
}

/// Returns the turns of the rows that were measured.
fn section(
    out: &mut impl Write,
    section: &Section,
    source: &mut impl Source,
) -> io::Result<Vec<Turns>> {
    let titles = ["samples", "median", "p99", "floor", "ratio", "turns"];
    let table = Table::new("", 30).numbers(titles, 8);
    writeln!(
        out,
        "\n{}; microseconds\n{}",
        section.title,
        table.heading()
    )?;
    let mut measured = Vec::new();
    for row in section.rows {
        let line = match source.row(row) {
            Ok(figures) => {
                measured.push(figures.turns);
                table.row(&row.label(), figures.cells())
            }
            Err(why) => table.note(&row.label(), &format!("not measured: {why}")),
        };
        writeln!(out, "{line}")?;
    }
    writeln!(out, "  Floor: {}.", section.floor)?;
    Ok(measured)
}

fn outages(out: &mut impl Write, etcd: Option<&Path>, source: &mut impl Source) -> io::Result<()> {
    let table = outage_table();
    writeln!(out, "\n{OUTAGE_TITLE}\n{}", table.heading())?;
    let mut note = match etcd {
        Some(_) => "etcd has its best case: a client that retries through a survivor every 10 ms.",
        None => "To compare with etcd, install it: the program `etcd` is not in the PATH.",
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
                continue;
            }
        };
        let scenario = etcd.and_then(|program| row.etcd(program));
        let etcd = scenario.map_or(Ok(Samples::default()), |etcd| source.outages(&etcd));
        if let Err(why) = &etcd {
            note = format!("etcd was not measured: {why}");
        }
        let cells = outage_cells(&biglock, &etcd.unwrap_or_default());
        writeln!(out, "{}", table.row(&label, cells))?;
    }
    writeln!(out, "{CONDITIONS}\n{}", shortened(&format!("  {note}")))
}

/// Why a process failed, from its output: the message of a panic, or else the last line.
pub fn reason(output: &str) -> Option<&str> {
    let mut lines = output
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let panicked = |line: &str| line.starts_with("thread '") && line.contains("panicked at");
    let message = lines.clone().skip_while(|line| !panicked(line)).nth(1);
    message.or_else(|| lines.next_back())
}
