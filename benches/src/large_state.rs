//! Benchmarks of nodes with disk storage. They measure commit and election latency, and the cost of
//! snapshots, restarts and follower catch-up when the state machine is large.

pub mod cluster;
mod extent;
mod latency;
pub mod member;
mod periods;
mod restart;
mod row;
mod snapshots;

use std::path::Path;

pub use extent::Extent;

use crate::support::processes::end_children_on_signal;

/// The parts of the benchmark, in the order in which they run. A command-line argument selects the
/// parts whose names contain it.
pub const PARTS: [&str; 4] = ["commit", "election", "snapshots", "restart"];

/// Measures the selected parts, and prints each row of the table as soon as it is measured. Returns
/// the number of measurements that timed out.
///
/// # Panics
/// If a node does not start, or no leader is elected.
pub fn measure(extent: Extent, scratch: &Path, selected: impl Fn(&str) -> bool) -> usize {
    end_children_on_signal();
    let mut failed = 0;
    println!(
        "\nLARGE STATE: durable nodes over UDP; {} MiB of state each in the rows about snapshots \
         and restarts\n",
        extent.state / extent::MIB,
    );
    for part in PARTS.into_iter().filter(|part| selected(part)) {
        match part {
            "commit" => latency::commit(extent, scratch),
            "election" => latency::elections(extent, scratch),
            "snapshots" => failed += snapshots::measure(extent, scratch),
            _ => failed += restart::measure(extent, scratch),
        }
    }
    failed
}
