//! The tables of failovers: the outages of a client, and the elections behind them.

use std::fmt::{self, Write as _};

use crate::failover::benchmarks::{OUTAGES, OutageRow};
use crate::failover::scenario::{Failure, Measured, Samples, System};
use crate::support::statistics::{mean, quantile};

/// The lines above the rows of outages.
pub(super) fn outage_heading() -> String {
    format!(
        "\nOUTAGES, the longest gap between the acknowledged writes of one client; milliseconds\n\
         {:33}{:>8}{:>7}{:>7}{:>8}  {:<12}{:>11}{:>8}",
        "  the leader", "samples", "mean", "p99", "longest", "goal", "etcd: mean", "longest"
    )
}

/// The line below them.
pub(super) const CONDITIONS: &str =
    "  Durable processes, heartbeat 30 ms, election timeouts 150-300 ms, Biglock's default client.";

/// The first column.
pub(super) fn outage_label(row: &OutageRow) -> String {
    let failure = match row.failure {
        Failure::Killed => "is killed",
        Failure::Silent => "falls silent",
        Failure::Terminated => "gets SIGTERM",
        Failure::Removed => "is removed",
    };
    format!("  {:<31}", format!("{failure}, {} nodes", row.nodes))
}

/// The columns of Biglock, and the goal.
pub(super) fn biglock_cells(row: &OutageRow, samples: &Samples) -> String {
    let times = &samples.outages;
    let [mean, p99, longest] =
        [mean(times), quantile(times, 0.99), quantile(times, 1.0)].map(millis);
    let goal = match row.goal {
        (mean, Some(p99)) => format!("{mean}, p99 {p99}"),
        (mean, None) => mean.to_string(),
    };
    format!(
        "{:>8}{mean:>7}{p99:>7}{longest:>8}  {goal:<12}",
        times.len()
    )
}

/// The columns of etcd.
pub(super) fn etcd_cells(samples: &Samples) -> String {
    let [mean, longest] = [mean(&samples.outages), quantile(&samples.outages, 1.0)].map(millis);
    format!("{mean:>11}{longest:>8}")
}

/// The table of the target `outage`.
pub(super) fn outages(page: &mut String, measured: &[Measured], age: u64) -> fmt::Result {
    writeln!(page, "{}", outage_heading())?;
    let none = Samples::default();
    for row in &OUTAGES {
        let [biglock, etcd] = [false, true].map(|is_etcd| {
            let found = measured.iter().find(|(scenario, _)| {
                (scenario.failure, scenario.nodes) == (row.failure, row.nodes)
                    && matches!(scenario.system, System::Etcd(_)) == is_etcd
            });
            found.map_or(&none, |(_, samples)| samples)
        });
        let (label, biglock) = (outage_label(row), biglock_cells(row, biglock));
        writeln!(page, "{label}{biglock}{}", etcd_cells(etcd))?;
    }
    writeln!(page, "{CONDITIONS}\n  Measured {age} s ago.")
}

/// The table of the targets `failover` and `killed_leader`.
pub(super) fn elections(page: &mut String, measured: &[Measured], age: u64) -> fmt::Result {
    writeln!(
        page,
        "\nFAILOVERS, from the failure until a majority knows the next leader; milliseconds; \
         {age} s ago\n\
         leader store   pre-vote checks nodes timeouts heartbeat |    p50   mean    p90    max | \
         split needless"
    )?;
    for (scenario, samples) in measured {
        let [pre_vote, checks] =
            [scenario.pre_vote, scenario.check_processes].map(|on| if on { "yes" } else { "no" });
        let timeouts = format!("{}-{}", scenario.timeouts.min, scenario.timeouts.max);
        let [p50, p90, max] =
            [0.5, 0.9, 1.0].map(|part| millis(quantile(&samples.elections, part)));
        writeln!(
            page,
            "{:6} {:7} {pre_vote:8} {checks:6} {:>5} {timeouts:>8} {:>9} | {p50:>6} {:>6} {p90:>6} \
             {max:>6} | {:>5} {:>8}",
            scenario.failure,
            scenario.store.to_string(),
            scenario.nodes,
            scenario.timeouts.heartbeat,
            millis(mean(&samples.elections)),
            samples.split_votes,
            samples.needless_elections,
        )?;
    }
    Ok(())
}

fn millis(nanos: Option<f64>) -> String {
    nanos.map_or("-".into(), |nanos| format!("{:.1}", nanos / 1e6))
}
