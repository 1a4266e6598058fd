//! The text of the table.

use std::io::{self, Write};
use std::path::Path;

use super::rows::{Row, SECTIONS, Section};
use crate::failover::benchmarks::OUTAGES;
use crate::failover::scenario::{Samples, Scenario};
use crate::report::failovers::{
    CONDITIONS, biglock_cells, etcd_cells, outage_heading, outage_label,
};
use crate::support::results::{Commits, Elections};
use crate::support::statistics::{median, quantile};

/// The longest line.
const COLUMNS: usize = 100;

/// The figures of a row, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Figures {
    /// The number of samples.
    pub samples: usize,
    /// Their median.
    pub median: f64,
    /// The time that 99 % of them do not exceed.
    pub p99: f64,
    /// The floor.
    pub floor: f64,
}

impl Figures {
    /// Of elections, until a majority knows the leader. `None` without samples.
    pub fn of_elections(measured: &Elections) -> Option<Figures> {
        Figures::with_median(&measured.majority.measured, &measured.majority.floor)
    }

    /// Of commits with one command in flight. `None` without samples.
    pub fn of_commits(measured: &Commits) -> Option<Figures> {
        let each = |&(commands, nanos): &(u64, u64)| nanos / commands.max(1);
        let times: Vec<u64> = measured.samples.iter().map(each).collect();
        Figures::with_median(&times, &measured.floor)
    }

    fn with_median(times: &[u64], floor: &[u64]) -> Option<Figures> {
        Some(Figures {
            samples: times.len(),
            median: median(times)?,
            p99: quantile(times, 0.99)?,
            floor: median(floor)?,
        })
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
        "\nBiglock over UDP on loopback. This takes one to two minutes."
    )?;
    outages(out, etcd, source)?;
    for section in &SECTIONS {
        heading(out, section)?;
        for row in section.rows {
            write!(out, "  {:<31}", row.label())?;
            out.flush()?;
            let text = source
                .row(row)
                .map_or_else(not_measured, |figures| cells(&figures));
            writeln!(out, "{text}")?;
        }
        writeln!(
            out,
            "  Floor: {}.\n  Goal: {}.",
            section.floor, section.goal
        )?;
    }
    let target = scratch.parent().unwrap_or(scratch);
    let plots = target.join("criterion/report/index.html");
    writeln!(out, "\nPlots:  {}", plots.display())?;
    writeln!(out, "Output: {}", scratch.join(OUTPUT).display())?;
    writeln!(
        out,
        "More:   docs/benchmarks.md; your own network: `cargo bench --bench situation -- --help`"
    )
}

/// The file with criterion's output.
pub(super) const OUTPUT: &str = "overview.txt";

fn outages(out: &mut impl Write, etcd: Option<&Path>, source: &mut impl Source) -> io::Result<()> {
    writeln!(out, "{}", outage_heading())?;
    let mut note = match etcd {
        Some(_) => "etcd has its best case: a client that retries through a survivor every 10 ms.",
        None => "To compare with etcd, install it: the program `etcd` is not in the PATH.",
    }
    .to_string();
    for row in &OUTAGES {
        write!(out, "{}", outage_label(row))?;
        out.flush()?;
        match source.outages(&row.biglock()) {
            Ok(samples) => write!(out, "{}", biglock_cells(row, &samples))?,
            Err(why) => {
                writeln!(out, "{}", not_measured(why))?;
                continue;
            }
        }
        out.flush()?;
        let scenario = etcd.and_then(|program| row.etcd(program));
        let samples = scenario
            .map(|scenario| source.outages(&scenario))
            .transpose();
        if let Err(why) = &samples {
            note = format!("etcd was not measured: {why}");
        }
        writeln!(
            out,
            "{}",
            etcd_cells(&samples.ok().flatten().unwrap_or_default())
        )?;
    }
    writeln!(out, "{CONDITIONS}\n  {}", shortened(&note, COLUMNS - 2))
}

fn heading(out: &mut impl Write, section: &Section) -> io::Result<()> {
    writeln!(out, "\n{}; microseconds", section.title)?;
    writeln!(
        out,
        "  {:<31}{:>8}{:>9}{:>9}{:>9}{:>8}",
        "in memory if not durable", "samples", "median", "p99", "floor", "ratio"
    )
}

fn cells(figures: &Figures) -> String {
    let ratio = figures.median / figures.floor;
    let [median, p99, floor] = [figures.median, figures.p99, figures.floor].map(|it| it / 1e3);
    format!(
        "{:>8}{median:>9.1}{p99:>9.1}{floor:>9.1}{ratio:>8.2}",
        figures.samples
    )
}

fn not_measured(why: impl AsRef<str>) -> String {
    shortened(&format!(" not measured: {}", why.as_ref()), COLUMNS - 33)
}

fn shortened(text: &str, length: usize) -> String {
    match text.char_indices().nth(length) {
        None => text.into(),
        Some(_) => text.chars().take(length - 3).chain("...".chars()).collect(),
    }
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
