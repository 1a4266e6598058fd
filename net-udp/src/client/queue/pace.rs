//! Adapts the size and the spacing of batches to the replies, separately for commands and reads.
//!
//! A call is sent at once if no request of its kind is in flight. Otherwise it waits for that
//! request's reply, and shares the next request with the calls that have gathered meanwhile. With
//! a high round-trip time, a lost datagram or a slow query, that wait would be long. So a request
//! holds back later calls only for a short *gap*, after which they take another lane.

use std::time::Duration;

use biglock::Time;

use crate::codec::{BYTES_PER_CALL, MAX_BATCH_BYTES, MAX_BATCH_CALLS, MAX_BATCHED_CALL};

/// The gap is `mean latency / GAPS_PER_LATENCY`, within these bounds. The divisor is below the
/// number of lanes, so that evenly spaced batches never run out of lanes.
const GAPS_PER_LATENCY: u32 = 28;
const MIN_GAP: Duration = Duration::from_millis(1);
const MAX_GAP: Duration = Duration::from_millis(10);

/// The bounds of the window, which is the number of small calls that may be in flight.
const MIN_WINDOW: usize = 32;
const MAX_WINDOW: usize = 16_384;

/// The window is at most this many times the calls that have been in flight together.
const WINDOW_GROWTH: f64 = 4.0;

/// The window shrinks if a request takes more than `timeout / LATENCY_DIVISOR`. In an overload, the
/// excess calls then wait in the client, where they cost the nodes nothing and fail cleanly.
const LATENCY_DIVISOR: u32 = 4;

/// The client expects large results once they outnumber the recent small ones by this many.
const LARGE_LEAD: usize = 3;

pub(super) struct Pace {
    /// When the latest request with small calls began.
    pub(super) last_sent: Time,
    mean_latency: Duration,
    pub(super) window: usize,
    /// The number of calls whose results are expected to fit into one reply.
    pub(super) batch_limit: usize,
    /// Rises with each large result and falls with each small one, from 0 to `2 × LARGE_LEAD`.
    large_lead: usize,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace {
            last_sent: Time::ZERO,
            mean_latency: Duration::ZERO,
            window: MIN_WINDOW,
            batch_limit: MAX_BATCH_CALLS,
            large_lead: 0,
        }
    }
}

impl Pace {
    /// When queued calls stop waiting for the requests in flight.
    pub(super) fn gap_end(&self) -> Time {
        self.last_sent + (self.mean_latency / GAPS_PER_LATENCY).clamp(MIN_GAP, MAX_GAP)
    }

    /// Whether the next result is probably too large for a batch.
    pub(super) fn expects_large_results(&self) -> bool {
        self.large_lead >= LARGE_LEAD
    }

    /// Records that a request with small calls `took` this long. `in_flight` counts the small calls
    /// that were in flight when it began, and `timeout` is the longest timeout among its calls.
    pub(super) fn on_latency(&mut self, took: Duration, in_flight: usize, timeout: Duration) {
        self.mean_latency = (self.mean_latency * 7 + took) / 8;
        // By Little's law, this many calls in flight would give the highest acceptable latency.
        let headroom = (timeout / LATENCY_DIVISOR).div_duration_f64(took);
        let fitting = (in_flight as f64 * headroom.min(WINDOW_GROWTH)) as usize;
        let kept = if headroom < 1.0 { 0 } else { self.window };
        self.window = fitting.max(kept).clamp(MIN_WINDOW, MAX_WINDOW);
    }

    /// Records the sizes of the results that a node has returned for a request with `sent` calls.
    /// `answered` counts the calls that the node has dealt with, including those that failed.
    pub(super) fn on_results(&mut self, sent: usize, answered: usize, sizes: &[u64]) {
        let small = sizes
            .iter()
            .filter(|size| **size <= MAX_BATCHED_CALL as u64);
        let (count, bytes) = (small.clone().count(), small.sum::<u64>() as usize);
        let lead = (self.large_lead + sizes.len() - count).saturating_sub(count);
        self.large_lead = lead.min(2 * LARGE_LEAD);
        let limit = if answered < sent {
            answered.max(sent / 2)
        } else {
            self.batch_limit.max(sent + sent / 4 + 1)
        };
        let fitting = MAX_BATCH_BYTES / (bytes / count.max(1) + BYTES_PER_CALL);
        self.batch_limit = limit.min(fitting).clamp(1, MAX_BATCH_CALLS);
    }
}
