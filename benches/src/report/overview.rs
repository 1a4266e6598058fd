//! Formats the overview table that a plain `cargo bench` prints.

use std::io::{self, Write};
use std::path::Path;

use super::failovers::{CONDITIONS, OUTAGE_TITLE, outage_cells, outage_label, outage_table};
use super::latencies::{Figures, section};
use super::rows::{COMMITS, ELECTIONS, OUTAGES, Row};
use crate::failover::scenario::{Samples, Scenario};
use crate::support::hosts::NO_NAMESPACES;
use crate::support::load::Load;
use crate::support::processes::check_signals;
use crate::support::table::shortened;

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
    let mut rows = section(out, &ELECTIONS, ELECTIONS.rows, |row| source.row(row))?;
    let failed_outages = outages(out, etcd, source)?;
    rows.extend(section(out, &COMMITS, COMMITS.rows, |row| source.row(row))?);
    write!(out, "\n{}", source.files())?;
    writeln!(
        out,
        "More:   docs/benchmarks.md; your own network: `cargo bench --bench situation -- --help`"
    )?;
    write!(out, "{}", source.load().note(&rows))?;
    Ok(ELECTIONS.rows.len() + COMMITS.rows.len() - rows.len() + failed_outages)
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
