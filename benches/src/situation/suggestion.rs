//! Suggests election timeouts and a heartbeat interval for given network and disk conditions.

use std::fmt;

use crate::failover::rounds::REMEDY;
use crate::failover::scenario::{Samples, Scenario, Timeouts};
use crate::support::statistics::median;

/// The highest acceptable probability that every heartbeat within one election timeout is lost.
const ALL_LOST: f64 = 1e-6;

/// The minimum number of heartbeats per election timeout.
const HEARTBEATS: f64 = 5.0;

/// Suggested timeouts, and the reason for the minimum election timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suggestion {
    /// The timeouts.
    pub timeouts: Timeouts,
    /// The explanation for the user, worded to follow "The minimum election timeout is".
    pub reason: &'static str,
}

impl fmt::Display for Suggestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Suggested: {}\n\
             The minimum election timeout is {}.\n\
             Run this benchmark with these flags to check them. Pass all three to `biglock node`.",
            self.timeouts.flags().join(" "),
            self.reason,
        )
    }
}

/// Appends suggested timeouts to a failed run's error message, if longer timeouts might prevent
/// that error.
pub fn with_suggestion(error: String, scenario: &Scenario) -> String {
    if !error.ends_with(REMEDY) {
        return error;
    }
    let too_short = (
        scenario.timeouts.min,
        "twice the value with which this run failed",
    );
    let suggestion = longest_bound(scenario, &Samples::default(), too_short);
    format!("{error}\n{suggestion}")
}

/// The lowest timeouts that should cause neither failed nor needless elections.
pub fn suggest(scenario: &Scenario, samples: &Samples) -> Suggestion {
    let too_short = match samples.needless_elections {
        0 => 0,
        _ => scenario.timeouts.min,
    };
    let reason = "twice the value that caused needless elections";
    longest_bound(scenario, samples, (too_short, reason))
}

fn longest_bound(
    scenario: &Scenario,
    samples: &Samples,
    (too_short, why_too_short): (u64, &'static str),
) -> Suggestion {
    let network = scenario.network;
    // A client's write and an election with pre-vote both take two round trips and one fsync.
    let expected = (2 * network.longest_round_trip() + scenario.sync).as_secs_f64() * 1e3;
    let write = median(&samples.writes).unwrap_or_default() / 1e6;
    let delay = samples.stall as f64 / 1e6 + network.jitter.as_secs_f64() * 1e3;
    let heartbeats = (ALL_LOST.ln() / network.loss.ln()).ceil().max(HEARTBEATS);
    let bounds = [
        (
            50.0,
            "50 ms, because a short run misses the rare pauses of a machine",
        ),
        (
            3.0 * expected,
            "three times the two round trips and one fsync of an election",
        ),
        (3.0 * write, "three times the median write"),
        (
            3.0 * delay,
            "three times the longest pause of this machine and the jitter",
        ),
        (2.0 * too_short as f64, why_too_short),
        (
            2.0 * heartbeats,
            "long enough for the heartbeats that the loss requires",
        ),
    ];
    let longer = |a: (f64, _), b: (f64, _)| if b.0 > a.0 { b } else { a };
    let (min, reason) = bounds.into_iter().fold(bounds[0], longer);
    let min = (min.round() as u64).next_multiple_of(10);
    Suggestion {
        timeouts: Timeouts::new(min, 2 * min, min / heartbeats as u64),
        reason,
    }
}
