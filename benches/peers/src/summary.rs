//! Prints the results as a table of ratios.

use std::fmt::Write as _;

use crate::comparison::Samples;

/// The comparison with one library under one load.
#[derive(Clone, Debug)]
pub struct Row {
    /// The transport.
    pub wire: &'static str,
    /// The name and version of the library.
    pub peer: &'static str,
    /// The number of commands in flight.
    pub in_flight: usize,
    /// The project's target for Biglock's throughput / the peer's.
    pub reach: Option<f64>,
    /// The samples of both.
    pub samples: Samples,
}

/// A table of these rows.
pub fn of(rows: &[Row]) -> String {
    let mut page = String::new();
    line(&mut page, "");
    line(
        &mut page,
        "THROUGHPUT, 3 nodes, in-memory storage, commands of 16 bytes; \
         committed, applied and replied to per second, medians",
    );
    line(&mut page, "");
    line(
        &mut page,
        &format!(
            "{:8} {:>9} {:15} {:>7} | {:>9} {:>9} | {:>6} {:>6} {:>8}",
            "wire", "in flight", "peer", "samples", "peer", "Biglock", "ratio", "turns", "reach"
        ),
    );
    for row in rows {
        line(&mut page, &text(row));
    }
    line(&mut page, "");
    line(
        &mut page,
        "Ratio: median throughput of Biglock / median throughput of the peer. \
         Turns: median of the ratios of neighbouring samples. Reach: the target for the ratio.",
    );
    page
}

fn text(row: &Row) -> String {
    let head = format!(
        "{:8} {:>9} {:15} {:>7}",
        row.wire,
        row.in_flight,
        row.peer,
        row.samples.peer.len()
    );
    let (Some(peer), Some(biglock)) = (median(&row.samples.peer), median(&row.samples.biglock))
    else {
        return format!("{head} | no samples: the runs were too short");
    };
    let turns = row.samples.peer.iter().zip(&row.samples.biglock);
    let turns: Vec<f64> = turns.map(|(peer, biglock)| peer / biglock).collect();
    let ratio = peer / biglock;
    let reach = row.reach.map_or(String::new(), |reach| {
        let reached = if ratio >= reach { "yes" } else { "NO" };
        format!("{reach:.0}x {reached:>4}")
    });
    format!(
        "{head} | {:>9.0} {:>9.0} | {ratio:>6.2} {:>6.2} {reach:>8}",
        1e9 / peer,
        1e9 / biglock,
        median(&turns).unwrap_or_default(),
    )
}

/// The median. `None` without samples.
pub fn median(samples: &[f64]) -> Option<f64> {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied()
}

fn line(page: &mut String, text: &str) {
    writeln!(page, "{}", text.trim_end()).expect("a write to a string succeeds");
}
