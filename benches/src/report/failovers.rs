//! Formats the failover results as tables of client-visible outages and of election times.

use super::rows::{OUTAGES, OutageRow};
use crate::failover::scenario::{Failure, Measured, Samples, System};
use crate::support::statistics::{mean, p99, quantile};
use crate::support::table::{Table, millis, yes_or_no};

/// The title of the outage table.
pub(super) const OUTAGE_TITLE: &str =
    "OUTAGES, the longest gap between the acknowledged writes of one client; milliseconds";

/// The footnote of the outage table.
pub(super) const CONDITIONS: &str =
    "  Durable processes, heartbeat 30 ms, election timeouts 150-300 ms, Biglock's default client.";

pub(super) fn outage_table() -> Table {
    Table::new("at the leader", 30)
        .numbers(["samples", "mean", "p99", "longest"], 8)
        .numbers(["etcd: count"], 12)
        .numbers(["mean", "longest"], 8)
}

pub(super) fn outage_label(row: &OutageRow) -> String {
    let failure = match row.failure {
        Failure::Killed => "process is killed",
        Failure::Dead => "machine dies",
        Failure::Silent => "process is stopped",
        Failure::Terminated => "process gets SIGTERM",
        Failure::Removed => "node is removed",
    };
    format!("{failure}, {} nodes", row.nodes)
}

pub(super) fn outage_cells(biglock: &Samples, etcd: &Samples) -> [String; 7] {
    let (biglock, etcd) = (&biglock.outages, &etcd.outages);
    [
        biglock.len().to_string(),
        millis(mean(biglock)),
        millis(p99(biglock)),
        millis(quantile(biglock, 1.0)),
        etcd.len().to_string(),
        millis(mean(etcd)),
        millis(quantile(etcd, 1.0)),
    ]
}

/// Formats the results of the `outage` bench target.
pub fn outages(measured: &[Measured]) -> String {
    let table = outage_table();
    let mut page = format!("\n{OUTAGE_TITLE}\n{}\n", table.heading());
    let none = Samples::default();
    for row in &OUTAGES {
        let [biglock, etcd] = [false, true].map(|is_etcd| {
            let found = measured.iter().find(|(scenario, _)| {
                (scenario.failure, scenario.nodes) == (row.failure, row.nodes)
                    && matches!(scenario.system, System::Etcd(_)) == is_etcd
            });
            found.map_or(&none, |(_, samples)| samples)
        });
        let cells = outage_cells(biglock, etcd);
        page += &(table.row(&outage_label(row), cells) + "\n");
    }
    page + CONDITIONS + "\n"
}

/// Formats the results of the `failover` or `killed_leader` bench target.
pub fn elections(measured: &[Measured]) -> String {
    let table = Table::new("leader", 6)
        .text("store", 7)
        .text("pre-vote", 8)
        .text("checks", 6)
        .numbers(["nodes"], 5)
        .numbers(["timeouts", "heartbeat"], 9)
        .numbers(["samples"], 7)
        .numbers(["p50", "mean", "p90", "max", "split"], 6)
        .numbers(["needless"], 8);
    let mut page = format!(
        "\nFAILOVERS, from the failure until a majority knows the next leader; milliseconds\n{}\n",
        table.heading()
    );
    for (scenario, samples) in measured {
        let (timeouts, times) = (scenario.timeouts, &samples.elections);
        let cells = [
            scenario.store.to_string(),
            yes_or_no(scenario.pre_vote),
            yes_or_no(scenario.check_processes),
            scenario.nodes.to_string(),
            format!("{}-{}", timeouts.min, timeouts.max),
            timeouts.heartbeat.to_string(),
            times.len().to_string(),
            millis(quantile(times, 0.5)),
            millis(mean(times)),
            millis(quantile(times, 0.9)),
            millis(quantile(times, 1.0)),
            samples.split_votes.to_string(),
            samples.needless_elections.to_string(),
        ];
        page += &(table.row(&scenario.failure.to_string(), cells) + "\n");
    }
    page
}
