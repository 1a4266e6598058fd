//! The throughput, latency and memory results of one store under one workload.

use std::ops::Range;
use std::time::Duration;

use biglock_benches::support::statistics::{median, p99};

use super::calls::Call;

#[derive(Clone, Debug, Default)]
pub(super) struct Figures {
    /// Successful calls per second.
    pub(super) rate: f64,
    /// The number of successful calls, and their latencies in nanoseconds.
    pub(super) calls: usize,
    pub(super) median: Option<f64>,
    pub(super) p99: Option<f64>,
    pub(super) errors: usize,
    pub(super) one_error: Option<String>,
    pub(super) new_terms: u64,
    /// The highest resident memory of a node, in bytes.
    pub(super) memory: Option<u64>,
}

impl Figures {
    /// Summarises the calls of one run. Throughput counts only the calls that end within
    /// `measured`. Latency also includes the calls that end later, so that a starved client shows
    /// up in the results.
    pub(super) fn of_calls(calls: &[Call], measured: Range<Duration>) -> Figures {
        let mut errors = calls.iter().filter_map(|call| call.error.as_ref());
        let counts = |call: &&Call| call.error.is_none() && call.end >= measured.start;
        let counted = calls.iter().filter(counts);
        let in_time = counted.clone().filter(|call| call.end < measured.end);
        let times = Vec::from_iter(counted.map(|call| (call.end - call.begin).as_nanos() as u64));
        Figures {
            rate: in_time.count() as f64 / (measured.end - measured.start).as_secs_f64(),
            calls: times.len(),
            median: median(&times),
            p99: p99(&times),
            errors: errors.clone().count(),
            one_error: errors.next().cloned(),
            ..Figures::default()
        }
    }

    pub(super) fn is_success(&self) -> bool {
        self.calls > 0 && self.errors == 0
    }

    /// This store's throughput and p99 latency, each divided by that of `peer`.
    pub(super) fn ratios_to(&self, peer: &Figures) -> [Option<f64>; 2] {
        let rate = (peer.rate > 0.0).then(|| self.rate / peer.rate);
        [rate, self.p99.zip(peer.p99).map(|(own, peer)| own / peer)]
    }

    /// Combines several runs. Throughput and latency come from the run with the median throughput.
    /// Errors and new terms are summed over all runs, and memory is the highest peak.
    pub(super) fn of_turns(mut turns: Vec<Figures>) -> Figures {
        turns.sort_by(|one, other| one.rate.total_cmp(&other.rate));
        Figures {
            errors: turns.iter().map(|turn| turn.errors).sum(),
            one_error: turns.iter().find_map(|turn| turn.one_error.clone()),
            new_terms: turns.iter().map(|turn| turn.new_terms).sum(),
            memory: turns.iter().filter_map(|turn| turn.memory).max(),
            ..turns[turns.len() / 2]
        }
    }
}
