//! Prints the results as a table of ratios.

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
    /// The samples of both.
    pub samples: Samples,
}

/// A table of these rows.
pub fn of(rows: &[Row]) -> String {
    let rows: String = rows.iter().map(|row| text(row) + "\n").collect();
    format!(
        "\nTHROUGHPUT, 3 nodes, in-memory storage, commands of 16 bytes; \
         committed, applied and replied to per second, medians\n\n\
         wire     in flight peer            samples |      peer   Biglock |  ratio  turns\n\
         {rows}\nRatio: median throughput of Biglock / median throughput of the peer. \
         Turns: median of the ratios of neighbouring samples.\n"
    )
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
    format!(
        "{head} | {:>9.0} {:>9.0} | {ratio:>6.2} {:>6.2}",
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
