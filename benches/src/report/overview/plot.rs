//! Plots the latency distribution of the elections in the overview table.

use crate::support::plot::{Diagram, Line, svg, ticks_around};
use crate::support::results::Elections;

/// The name of the file.
pub(super) const PLOT: &str = "elections.svg";

/// Plots the distribution of election latency as SVG. Only configurations with pre-vote (the
/// default setting) are included.
pub fn election_plot(measured: &[Elections]) -> String {
    let is_drawn = |row: &&Elections| row.pre_vote && !row.majority.measured.is_empty();
    let line = |row: &Elections| {
        let store = row.store.as_deref().unwrap_or(&row.wire);
        Line::solid(
            &format!("{} nodes, {store}", row.nodes),
            &row.majority.measured,
        )
    };
    let lines: Vec<Line> = measured.iter().filter(is_drawn).map(line).collect();
    let diagram = Diagram {
        title: "Cumulative distribution of election latency, over loopback UDP".into(),
        axis: "from the election timeout until a majority knows the leader, ms",
        ticks: ticks_around(&lines),
        lines,
    };
    svg(&[diagram], None)
}
