//! The results of a demo: a table, statistics and a histogram as text, and everything as JSON.

use std::time::Duration;

use biglock::Config;
use comfy_table::{CellAlignment, Table, presets};
use hdrhistogram::Histogram;
use serde::Serialize;

use super::args::{Args, Kill};
use super::cluster_state::Leadership;
use super::load::CheckedWrites;
use super::safety_checks::{Checked, SafetyChecks};
use crate::errors;

/// The measurements from one round of killing the leader and waiting for its successor.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Failover {
    /// The round number, starting at 1.
    pub round: u32,
    /// The leader that was killed.
    pub old_leader: u64,
    /// The term of the killed leader.
    pub old_term: u64,
    /// The leader that was elected after the kill.
    pub new_leader: u64,
    /// The term of the new leader.
    pub new_term: u64,
    /// The total failover time: milliseconds from the SIGKILL until a majority of the nodes had
    /// reported the new leader to the demo.
    pub ms: f64,
    /// The detection time: milliseconds from the kill until the first node campaigned.
    pub noticed_ms: f64,
    /// The election time: milliseconds from the first campaign until a majority knew the new
    /// leader.
    pub elected_ms: f64,
}

impl Failover {
    /// `took` is the total failover time, and `noticed` the time from the kill to the first
    /// campaign.
    pub fn new(
        round: u32,
        old: Leadership,
        new: Leadership,
        took: Duration,
        noticed: Duration,
    ) -> Failover {
        let (took, noticed) = (tenths(took), tenths(noticed));
        Failover {
            round,
            old_leader: old.leader,
            old_term: old.term,
            new_leader: new.leader,
            new_term: new.term,
            ms: millis(took),
            noticed_ms: millis(noticed),
            elected_ms: millis(took.saturating_sub(noticed)),
        }
    }
}

/// Converts to tenths of a millisecond. More digits would be noise.
fn tenths(time: Duration) -> u64 {
    u64::try_from((time.as_micros() + 50) / 100).unwrap_or(u64::MAX)
}

fn millis(tenths: u64) -> f64 {
    tenths as f64 / 10.0
}

/// All results of a demo.
#[derive(Debug, Serialize)]
pub struct Summary {
    nodes: u64,
    rounds: u32,
    /// The `--kill` mode. The default, `leader`, is omitted.
    #[serde(skip_serializing_if = "is_leader")]
    pub kill: Kill,
    seed: u64,
    election_timeout_min_ms: f64,
    election_timeout_max_ms: f64,
    heartbeat_ms: f64,
    pre_vote: bool,
    check_quorum: bool,
    failovers: Vec<Failover>,
    /// Statistics of the total failover times; `None` if no failover was measured.
    failover_ms: Option<Statistics>,
    /// Statistics of the times from the kill to the first campaign.
    noticed_ms: Option<Statistics>,
    /// Statistics of the times from the first campaign until a majority knew the new leader.
    elected_ms: Option<Statistics>,
    checked: Checked,
    /// The result of the clients' final check; `None` without clients, or if the demo ended early.
    writes: Option<CheckedWrites>,
    /// The error that ended the demo before its last round.
    ended_by: Option<String>,
}

/// Statistics in milliseconds. The percentiles use the nearest-rank method.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Statistics {
    min: f64,
    p50: f64,
    mean: f64,
    p90: f64,
    max: f64,
}

impl Summary {
    /// Summarizes a demo.
    pub fn new(
        args: &Args,
        seed: u64,
        config: &Config,
        failovers: Vec<Failover>,
        checks: &SafetyChecks,
        writes: Option<CheckedWrites>,
        ended_by: Option<&anyhow::Error>,
    ) -> Summary {
        let ms = |time: Duration| time.as_secs_f64() * 1000.0;
        Summary {
            nodes: args.nodes,
            rounds: args.rounds,
            kill: args.kill,
            seed,
            election_timeout_min_ms: ms(config.election_timeout_min),
            election_timeout_max_ms: ms(config.election_timeout_max),
            heartbeat_ms: ms(config.heartbeat_interval),
            pre_vote: config.pre_vote,
            check_quorum: config.check_quorum,
            failover_ms: Statistics::of(failovers.iter().map(|failover| failover.ms)),
            noticed_ms: Statistics::of(failovers.iter().map(|failover| failover.noticed_ms)),
            elected_ms: Statistics::of(failovers.iter().map(|failover| failover.elected_ms)),
            failovers,
            checked: checks.checked(),
            writes,
            ended_by: ended_by.map(errors::with_causes),
        }
    }

    /// Formats the failovers as a table with one row per round.
    pub fn table(&self) -> String {
        let header = [
            "round",
            "term",
            "old leader",
            "new leader",
            "noticed",
            "elected",
            "failover",
        ];
        let mut table = new_table(header, &[0, 1, 4, 5, 6]);
        table.add_rows(self.failovers.iter().map(|failover| {
            [
                failover.round.to_string(),
                format!("{} → {}", failover.old_term, failover.new_term),
                format!("node {}", failover.old_leader),
                format!("node {}", failover.new_leader),
                format!("{:.1}", failover.noticed_ms),
                format!("{:.1}", failover.elected_ms),
                format!("{:.1}", failover.ms),
            ]
        }));
        table.trim_fmt()
    }

    /// A table of the statistics; `None` if no round was completed.
    pub fn statistics(&self) -> Option<String> {
        let header = ["ms", "min", "p50", "mean", "p90", "max"];
        let mut table = new_table(header, &[1, 2, 3, 4, 5]);
        for (name, statistics) in [
            ("noticed", self.noticed_ms?),
            ("elected", self.elected_ms?),
            ("failover", self.failover_ms?),
        ] {
            let Statistics {
                min,
                p50,
                mean,
                p90,
                max,
            } = statistics;
            let numbers = [min, p50, mean, p90, max].map(|ms| format!("{ms:.1}"));
            table.add_row([name.to_string()].into_iter().chain(numbers));
        }
        Some(table.trim_fmt())
    }

    /// Draws a histogram of the failover times, one line per bucket, scaled to `width` columns.
    pub fn histogram(&self, width: usize) -> Vec<String> {
        let Some(histogram) = histogram(self.failovers.iter().map(|failover| failover.ms)) else {
            return Vec::new();
        };
        let step = step(histogram.max() - histogram.min());
        let first = histogram.min() / step * step;
        let ranges: Vec<(u64, u64)> = histogram
            .iter_linear(step)
            .map(|range| {
                (
                    range.value_iterated_to() / step * step,
                    range.count_since_last_iteration(),
                )
            })
            .filter(|&(from, _)| from >= first)
            .collect();
        let most = ranges.iter().map(|&(_, count)| count).max().unwrap_or(1);
        // The labels next to a bar need up to 28 columns.
        let room = width.saturating_sub(28).clamp(10, 60) as u64;
        let bar = |count: u64| "█".repeat((count * room).div_ceil(most) as usize);
        let line = |&(from, count): &(u64, u64)| {
            let range = format!("{:.0}-{:.0} ms", millis(from), millis(from + step));
            match count {
                0 => format!("{range:>15}  ·"),
                _ => format!("{range:>15}  {} {count}", bar(count)),
            }
        };
        ranges.iter().map(line).collect()
    }

    /// Returns the lines that list the passed checks. Call this only if all checks succeeded.
    pub fn verdict(&self) -> Vec<String> {
        let Checked {
            lines,
            processes,
            leaders,
            elected,
        } = self.checked;
        let rounds = match self.kill {
            Kill::Leader => many(self.failovers.len() as u64, "kill"),
            Kill::Any => many(u64::from(self.rounds), "round"),
        };
        let mut verdict = vec![
            format!("{lines} lines of {processes} processes were checked, over {rounds}:"),
            format!("  ✓ {leaders} terms had a leader, and none had two"),
            format!(
                "  ✓ {elected} leaders were followed by all nodes, and had a majority of durable \
                 votes"
            ),
            "  ✓ no node ever took back a term or a vote".into(),
        ];
        if let Some(found) = self.writes {
            let writes = found.appends + found.swaps;
            verdict.push(format!(
                "  ✓ {writes} writes of {} were acknowledged: none was lost, and none applied \
                 twice",
                many(found.clients as u64, "client")
            ));
            verdict.push(format!(
                "  ✓ {} during the rounds saw all earlier writes; {} had no answer in time",
                many(found.reads, "read"),
                many(found.unanswered, "request")
            ));
        }
        verdict
    }
}

fn is_leader(kill: &Kill) -> bool {
    *kill == Kill::Leader
}

/// Formats a count with a singular or plural noun: `1 kill`, `2 kills`.
fn many(count: u64, what: &str) -> String {
    let s = if count == 1 { "" } else { "s" };
    format!("{count} {what}{s}")
}

fn new_table<const N: usize>(header: [&str; N], right: &[usize]) -> Table {
    let mut table = Table::new();
    table
        .load_style(presets::UTF8_FULL_CONDENSED)
        .set_header(header);
    for &column in right {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table
}

impl Statistics {
    fn of(times: impl Iterator<Item = f64>) -> Option<Statistics> {
        let histogram = histogram(times)?;
        Some(Statistics {
            min: millis(histogram.min()),
            p50: millis(histogram.value_at_quantile(0.5)),
            mean: (histogram.mean()).round() / 10.0,
            p90: millis(histogram.value_at_quantile(0.9)),
            max: millis(histogram.max()),
        })
    }
}

/// Builds a histogram in units of 0.1 ms from `times`, which are in milliseconds. Values are exact
/// below 1.6 s, and have four significant digits above. Returns `None` if `times` is empty.
fn histogram(times: impl Iterator<Item = f64>) -> Option<Histogram<u32>> {
    let mut histogram = Histogram::new(4).expect("four digits are in its range");
    for ms in times {
        // Unlike `saturating_record`, `record` enlarges the histogram to fit the value.
        let recorded = histogram.record((ms * 10.0).round() as u64);
        recorded.expect("the histogram can grow to fit any u64");
    }
    (!histogram.is_empty()).then_some(histogram)
}

/// Chooses a histogram bucket width that divides `spread` into about ten buckets. Both are in units
/// of 0.1 ms. The width is 1, 2 or 5 times a power of ten, and at least 1 ms.
fn step(spread: u64) -> u64 {
    let mut power = 10;
    loop {
        for factor in [1, 2, 5] {
            if spread / (power * factor) < 10 {
                return power * factor;
            }
        }
        power *= 10;
    }
}

#[cfg(test)]
mod tests;
