//! The text of the table.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use super::rows::{Row, SECTIONS, Section, Unit};
use crate::support::results::{Commits, Elections, Failovers, load};
use crate::support::statistics::{mean, median, quantile};

/// The longest line.
const COLUMNS: usize = 100;

/// The figures of a row, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Figures {
    /// The number of samples.
    pub samples: usize,
    /// Their median or mean.
    pub typical: f64,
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

    /// Of failovers. `None` without samples.
    pub fn of_failovers(measured: &Failovers) -> Option<Figures> {
        Some(Figures {
            samples: measured.took.len(),
            typical: mean(&measured.took)?,
            p99: quantile(&measured.took, 0.99)?,
            floor: measured.ideal(),
        })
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
            typical: median(times)?,
            p99: quantile(times, 0.99)?,
            floor: median(floor)?,
        })
    }
}

/// Prints the table. `measure` measures a row, or returns why that failed.
///
/// # Errors
/// If `out` can't be written.
pub fn print(
    out: &mut impl Write,
    scratch: &Path,
    mut measure: impl FnMut(&Row) -> Result<Figures, String>,
) -> io::Result<()> {
    writeln!(
        out,
        "\nBiglock over UDP on loopback, in memory if not durable. This takes about a minute."
    )?;
    for section in &SECTIONS {
        heading(out, section)?;
        for row in section.rows {
            write!(out, "  {:<31}", row.label())?;
            out.flush()?;
            let text = match measure(row) {
                Ok(figures) => cells(&figures, section.unit),
                Err(why) => format!(" not measured: {why}"),
            };
            writeln!(out, "{}", shortened(&text, COLUMNS - 33))?;
        }
        writeln!(out, "  Floor: {}.", section.floor)?;
        if section.unit == Unit::Milliseconds {
            killed_leaders(out, scratch)?;
        }
    }
    let target = scratch.parent().unwrap_or(scratch);
    let plots = target.join("criterion/report/index.html");
    writeln!(out, "\nPlots:  {}", plots.display())?;
    writeln!(out, "Output: {}", scratch.join(OUTPUT).display())?;
    writeln!(
        out,
        "More:   docs/benchmarks.md, or `cargo bench -- --list`"
    )
}

/// The file with criterion's output.
pub(super) const OUTPUT: &str = "overview.txt";

fn heading(out: &mut impl Write, section: &Section) -> io::Result<()> {
    let unit = match section.unit {
        Unit::Microseconds => "microseconds",
        Unit::Milliseconds => "milliseconds",
    };
    writeln!(out, "\n{}; {unit}", section.title)?;
    writeln!(
        out,
        "  {:<31}{:>8}{:>9}{:>9}{:>9}{:>8}",
        "", "samples", section.typical, "p99", "floor", "ratio"
    )
}

fn cells(figures: &Figures, unit: Unit) -> String {
    let time = |nanos: f64| match unit {
        Unit::Microseconds => nanos / 1e3,
        Unit::Milliseconds => nanos / 1e6,
    };
    let ratio = figures.typical / figures.floor;
    format!(
        "{:>8}{:>9.1}{:>9.1}{:>9.1}{ratio:>8.2}",
        figures.samples,
        time(figures.typical),
        time(figures.p99),
        time(figures.floor),
    )
}

/// Rows from the saved samples of the target `killed_leader`, whose nodes are processes.
fn killed_leaders(out: &mut impl Write, scratch: &Path) -> io::Result<()> {
    let saved = load::<Vec<Failovers>>(scratch, "killed_leader");
    for (measured, age) in saved
        .iter()
        .flat_map(|(all, age)| all.iter().map(move |one| (one, age)))
    {
        let Some(mut figures) = Figures::of_failovers(measured) else {
            continue;
        };
        // On average half an interval until the heartbeat is due, and half until it is missing.
        figures.floor = measured.heartbeat as f64;
        let (nodes, heartbeat) = (measured.nodes, measured.heartbeat / 1_000_000);
        let label = format!("{nodes} nodes, kill -9, heartbeat {heartbeat}");
        let cells = cells(&figures, Unit::Milliseconds);
        writeln!(out, "  {label:<31}{cells}  {}", ago(*age))?;
    }
    writeln!(
        out,
        "  After kill -9 the floor is one heartbeat interval: `cargo bench --bench killed_leader`."
    )
}

fn ago(age: Duration) -> String {
    match age.as_secs() / 60 {
        minutes @ ..120 => format!("{minutes} min ago"),
        minutes @ ..2880 => format!("{} h ago", minutes / 60),
        minutes => format!("{} days ago", minutes / 1440),
    }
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
