//! Formats the results of the `situation` benchmark as a table, a plot and JSON.
//!
//! Beyond a million writes, the plot, the JSON and the percentiles use a random sample of that
//! size. The count, minimum, mean and maximum always cover every write.

use std::time::Duration;

use serde_json::{Value, json};

use super::suggestion::{Suggestion, suggest};
use crate::failover::scenario::{Samples, Scenario, System, Timeouts, Workload};
use crate::support::plot::{Diagram, Line, svg, ticks_around};
use crate::support::reservoir::Totals;
use crate::support::statistics::{p99, quantile};
use crate::support::table::{Table, number};

/// The statistics that are reported for each distribution.
const COLUMNS: [&str; 6] = ["min", "p50", "mean", "p90", "p99", "max"];

/// A latency distribution, as `(name, description, samples, omitted)`. A long run keeps only a
/// random subset of its samples, and `omitted` summarises the rest.
type Distribution<'a> = (&'static str, &'static str, &'a [u64], Totals);

/// The conditions and results of one run of the `situation` benchmark.
#[derive(Debug)]
pub struct Results {
    scenario: Scenario,
    workload: Workload,
    busy: usize,
    samples: Samples,
    suggestion: Suggestion,
}

impl Results {
    /// Collects a run's results and derives the suggested timeouts. `busy` is the number of
    /// spinning threads that competed with the nodes for the CPUs.
    pub fn new(scenario: Scenario, workload: Workload, busy: usize, samples: Samples) -> Results {
        Results {
            suggestion: suggest(&scenario, &samples),
            scenario,
            workload,
            busy,
            samples,
        }
    }

    fn distributions(&self) -> [Distribution<'_>; 3] {
        let samples = &self.samples;
        [
            (
                "election",
                "until a majority knows the next leader",
                &samples.elections,
                Totals::default(),
            ),
            (
                "outage",
                "longest gap between two writes",
                &samples.outages,
                Totals::default(),
            ),
            (
                "write",
                "one write without a failure",
                &samples.writes,
                samples.omitted_writes,
            ),
        ]
    }

    /// Formats the text report: the run's conditions, a table of latencies, counters such as split
    /// votes, and the suggested timeouts.
    pub fn table(&self) -> String {
        let (scenario, samples) = (&self.scenario, &self.samples);
        let mut text = format!(
            "\n{}\nround trip {} ms, jitter {} ms, loss {} %, fsync {} ms, {} busy threads\n\
             writers {}, values of {} bytes\n\n",
            self.title(),
            millis(scenario.network.round_trip),
            millis(scenario.network.jitter),
            self.loss_percent(),
            millis(scenario.sync),
            self.busy,
            self.workload.writers,
            self.workload.bytes,
        );
        let table = Table::new("ms", 8)
            .numbers(["samples"], 7)
            .numbers(COLUMNS, 6)
            .text("", 0);
        text += &(table.heading() + "\n");
        for distribution in self.distributions() {
            text += &row(&table, distribution, 1.0, 1);
        }
        let round_trip = millis(scenario.network.round_trip);
        if round_trip > 0.0 {
            let meaning = "the same in round trips; at least 2";
            text += &row(
                &table,
                ("", meaning, &samples.writes, samples.omitted_writes),
                round_trip,
                2,
            );
        }
        text + &format!(
            "\nSplit votes:        {} in {} failovers\n\
             Needless elections: {} in {:.1} s without a failure\n\
             Failed writes:      {} without a failure\n\
             Longest pause:      {:.1} ms\n\n\
             Measured:  {}\n{}\n\n",
            samples.split_votes,
            samples.outages.len(),
            samples.needless_elections,
            samples.healthy as f64 / 1e9,
            samples.failed_writes,
            samples.stall as f64 / 1e6,
            scenario.flags().join(" "),
            self.suggestion,
        )
    }

    /// The cumulative distributions as SVG.
    pub fn plot(&self) -> String {
        let all = self.distributions().into_iter();
        let lines = all.filter(|(_, _, times, _)| !times.is_empty());
        let lines: Vec<Line> = lines
            .map(|(name, _, times, _)| Line::solid(name, times))
            .collect();
        let diagram = Diagram {
            title: self.title(),
            axis: "time, ms",
            ticks: ticks_around(&lines),
            lines,
        };
        svg(&[diagram], None)
    }

    /// Formats the conditions and results as JSON. The keys for the conditions are named after the
    /// command-line flags.
    pub fn json(&self) -> String {
        let (scenario, samples) = (&self.scenario, &self.samples);
        let mut all = json!({
            "situation": {
                "nodes": scenario.nodes,
                "failure": scenario.failure,
                "round_trip_ms": millis(scenario.network.round_trip),
                "jitter_ms": millis(scenario.network.jitter),
                "loss_percent": self.loss_percent(),
                "sync_ms": millis(scenario.sync),
                "timeouts": timeouts(scenario.timeouts),
                "pre_vote": scenario.pre_vote,
                "ordered_succession": scenario.ordered_succession,
                "writers": self.workload.writers,
                "bytes": self.workload.bytes,
                "busy": self.busy,
                "program": match &scenario.system {
                    System::Program(it) | System::Etcd(it) => Some(it.display().to_string()),
                    _ => None,
                },
            },
            "split_votes": samples.split_votes,
            "needless_elections": samples.needless_elections,
            "failed_writes": samples.failed_writes,
            "seconds_without_failure": samples.healthy as f64 / 1e9,
            "longest_stall_ms": samples.stall as f64 / 1e6,
            "suggested": timeouts(self.suggestion.timeouts),
        });
        for (name, _, times, omitted) in self.distributions() {
            let each: Vec<f64> = times.iter().map(|&time| time as f64 / 1e6).collect();
            let mut distribution = json!({ "count": times.len() + omitted.count, "samples": each });
            for (column, time) in COLUMNS
                .iter()
                .zip(figures(times, omitted).into_iter().flatten())
            {
                distribution[column] = time.into();
            }
            all[format!("{name}_ms")] = distribution;
        }
        format!("{all:#}\n")
    }

    fn title(&self) -> String {
        let Timeouts {
            min,
            max,
            heartbeat,
        } = self.scenario.timeouts;
        let failure = if self.samples.outages.is_empty() {
            "no failure".into()
        } else {
            format!("leader {}", self.scenario.failure)
        };
        let nodes = self.scenario.nodes;
        format!("{nodes} nodes, {failure}, timeouts {min}-{max} ms, heartbeat {heartbeat} ms")
    }

    /// The packet loss in percent, rounded so that floating-point error does not turn 7 into
    /// 7.000000000000001.
    fn loss_percent(&self) -> f64 {
        (self.scenario.network.loss * 1e11).round() / 1e9
    }
}

/// Formats a distribution as a table row, with times shown as multiples of `unit` milliseconds.
/// Returns an empty string if there are no samples.
fn row(
    table: &Table,
    (name, meaning, times, omitted): Distribution<'_>,
    unit: f64,
    decimals: usize,
) -> String {
    let Some(figures) = figures(times, omitted) else {
        return String::new();
    };
    let mut cells = vec![(times.len() + omitted.count).to_string()];
    for (column, time) in COLUMNS.into_iter().zip(figures) {
        let is_known = column != "p99" || p99(times).is_some();
        cells.push(number(is_known.then_some(time / unit), decimals));
    }
    cells.push(format!(" {meaning}"));
    table.row(name, cells) + "\n"
}

/// Computes the statistics named in [`COLUMNS`], in milliseconds. `None` if there are no samples.
fn figures(times: &[u64], omitted: Totals) -> Option<[f64; 6]> {
    let all = times.iter().copied().fold(omitted, Totals::with);
    let at = |part| quantile(times, part);
    let figures = [
        all.min? as f64,
        at(0.5)?,
        all.sum / all.count as f64,
        at(0.9)?,
        at(0.99)?,
        all.max? as f64,
    ];
    Some(figures.map(|nanos| nanos / 1e6))
}

fn timeouts(timeouts: Timeouts) -> Value {
    json!({
        "election_timeout_min_ms": timeouts.min,
        "election_timeout_max_ms": timeouts.max,
        "heartbeat_ms": timeouts.heartbeat,
    })
}

fn millis(time: Duration) -> f64 {
    time.as_nanos() as f64 / 1e6
}
