//! Formats the results of elections and commits.

use std::io::{self, Write};

use super::rows::{ELECTIONS, Kind, Row, Section};
use crate::commit::cluster::{COMMAND, Pace};
use crate::support::plausibility::{Bound, no_ratio};
use crate::support::results::{Commits, Elections, Latencies};
use crate::support::statistics::{Turns, median, p99};
use crate::support::table::{Table, micros, number, ratio};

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
    /// Summarises the samples of a row.
    ///
    /// # Errors
    /// If there are none.
    pub fn of(samples: &Latencies, rejected: usize) -> Result<Figures, String> {
        let turns = Turns::of_times(&samples.measured, &samples.floor);
        let medians = turns.zip(median(&samples.messages));
        let (turns, messages) = medians.ok_or("the run was too short for a sample")?;
        Ok(Figures {
            turns,
            p99: p99(&samples.measured),
            messages,
            rejected,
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

/// Measures and prints `rows` under the heading of `section`. Returns the statistics of each row
/// that succeeded.
pub(super) fn section(
    out: &mut impl Write,
    section: &Section,
    rows: &[Row],
    mut measure: impl FnMut(&Row) -> Result<Figures, String>,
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
    for rows in rows.chunk_by(|one, next| one.store == next.store) {
        let results: Vec<_> = rows.iter().map(|row| (row, measure(row))).collect();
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
            writeln!(out, "{lines}")?;
            if rejected > 0 {
                writeln!(
                    out,
                    "    invalid elections, which were repeated: {rejected}"
                )?;
            }
        }
    }
    writeln!(
        out,
        "  Floor (lower bound): {}. Ratio: median / (floor + write).",
        section.floor
    )?;
    Ok(measured)
}

/// Formats the results of the `elections` bench target like the overview's section.
pub fn elections(measured: &[Elections]) -> String {
    let row = |Elections { setup, .. }: &Elections| Row {
        nodes: setup.nodes,
        store: setup.store,
        kind: Kind::Election {
            pre_vote: setup.pre_vote,
        },
    };
    let mut measured = Vec::from_iter(measured);
    measured.sort_by_key(|one| one.setup.store.to_string());
    let rows = Vec::from_iter(measured.iter().copied().map(row));
    let (mut page, mut measured) = (Vec::new(), measured.into_iter());
    let figures = |_: &Row| {
        let next = measured.next().expect("a result for each row");
        Figures::of(&next.latencies, next.rejected)
    };
    section(&mut page, &ELECTIONS, &rows, figures).expect("a write to a vector succeeds");
    String::from_utf8(page).expect("text")
}

/// Formats the results of the `replication` bench target. The throughput is computed from totals
/// instead of a median, so that occasional slow commits lower it.
pub fn commits(measured: &[Commits]) -> String {
    let table = Table::new("store", 7)
        .numbers(["nodes", "in flight", "proposed", "per second"], 10)
        .numbers(["us/command"], 13);
    let mut page = format!(
        "\nCOMMITS over UDP, from the proposal to its reply; {COMMAND} bytes per command\n{}\n",
        table.heading()
    );
    for row in measured {
        let rate = row.commands as f64 / row.took.as_secs_f64();
        let (in_flight, proposed) = match row.pace {
            Pace::Window(count) => (count, "each"),
            Pace::Batch(count) => (count, "at once"),
        };
        let cells = [
            row.nodes.to_string(),
            in_flight.to_string(),
            proposed.into(),
            number(rate, 0),
            number(1e6 / rate, 2),
        ];
        page += &(table.row(&row.store.to_string(), cells) + "\n");
    }
    page
}
