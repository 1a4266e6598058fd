//! Plots the latency distribution of the elections in the overview table.

use biglock_benches::support::plot::{Diagram, Line, svg, ticks_around};
use biglock_benches::support::results::Elections;

/// The name of the file.
pub(super) const PLOT: &str = "elections.svg";

/// Plots the distribution of election latency as SVG. Only configurations with pre-vote (the
/// default setting) are included.
pub(super) fn election_plot(measured: &[Elections]) -> String {
    let line = |Elections {
                    setup, latencies, ..
                }: &Elections| {
        let name = format!("{} nodes, {}", setup.nodes, setup.store);
        setup
            .pre_vote
            .then(|| Line::solid(&name, &latencies.measured))
    };
    let lines: Vec<Line> = measured.iter().filter_map(line).collect();
    let diagram = Diagram {
        title: "Cumulative distribution of election latency, over loopback UDP".into(),
        axis: "from the election timeout until a majority knows the leader, ms",
        ticks: ticks_around(&lines),
        lines,
    };
    svg(&[diagram], None)
}
