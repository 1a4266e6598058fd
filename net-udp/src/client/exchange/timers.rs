//! Adapts the client's retry timeouts to the measured latency, separately for reads and writes.
//!
//! Large writes and reads retry less often than small writes. Fragments are retransmitted with
//! exponential backoff, and a read waits up to 240 ms between early retries, or up to 1.5 seconds
//! if earlier replies were slow.
//!
//! A request that spanned an outage would inflate the retry timer and slow down the next failover,
//! so one late request can at most double it.

use std::time::Duration;

use crate::codec::{MAX_DATAGRAM, SAFE_DATAGRAM};
use crate::round_trip::ReplyTimer;

/// Large replies can raise the retry timeout for reads to at most
/// `request timeout / PARTS_OF_TIMEOUT`. That leaves time to try other nodes if the first one is
/// silent.
const PARTS_OF_TIMEOUT: u32 = 4;

/// A request that had to look for another node gives only a rough latency estimate, so it can raise
/// the retry timeout to at most `request timeout / PARTS_AFTER_SEARCH`. If that is too low,
/// measurements from later requests raise the retry timeout further.
const PARTS_AFTER_SEARCH: u32 = 10;

/// A node that answers a retry within this time is not overloaded. The request's earlier delay is
/// then attributed to packet loss or a failover.
const PROMPT: Duration = Duration::from_millis(25);

#[derive(Clone, Copy)]
pub(crate) struct Timers {
    /// The retry timer for writes. It is separate from that for reads, because writes wait for
    /// fsync.
    writes: ReplyTimer,
    reads: ReplyTimer,
    /// A retry timer like `reads`, but learned only from reads whose reply fits in one datagram.
    short_reads: ReplyTimer,
}

/// The measurements of a completed request with a batch or an unfragmented request, used to adapt
/// the retry timers.
pub(crate) struct Answered {
    /// The time from the start of the request until the reply began to arrive.
    pub(crate) time: Duration,
    /// The number of attempts made before the reply began to arrive.
    pub(crate) sent: u32,
    /// The time from the last attempt sent to the replying node until its reply. This is a lower
    /// bound on the node's latency, because the reply may belong to an earlier attempt.
    pub(crate) since_attempt: Duration,
    /// The size of the reply, in bytes. For a batch, the mean size per call.
    pub(crate) size: usize,
    /// Whether the request is a fair latency sample; see
    /// [`Search::is_typical`](super::search::Search::is_typical).
    pub(crate) is_typical: bool,
    pub(crate) request_timeout: Duration,
}

impl Timers {
    pub(crate) fn new() -> Timers {
        Timers {
            writes: ReplyTimer::new(),
            reads: ReplyTimer::new(),
            short_reads: ReplyTimer::new(),
        }
    }

    /// How long to wait for a reply before the first retry.
    ///
    /// Large replies can inflate the retry timeout for reads, so their effect is capped at a
    /// fraction of `request_timeout`. Slow writes and slow small reads instead suggest an
    /// overloaded cluster. The cap does not apply to them, because earlier retries would add to the
    /// load.
    pub(crate) fn reply_timeout(&self, writes: bool, request_timeout: Duration) -> Duration {
        if writes {
            return self.writes.timeout;
        }
        let limit = (request_timeout / PARTS_OF_TIMEOUT).max(self.short_reads.timeout);
        self.reads.timeout.min(limit)
    }

    /// Called after a fragmented command. Resets the retry timeout for writes, unless it is based
    /// on a latency sample.
    ///
    /// The timeout may have been raised because opening the session was slow. Fragmented commands
    /// give no samples, so without the reset, it would stay high for a client that sends only
    /// those.
    pub(crate) fn on_long_write(&mut self) {
        if !self.writes.is_measured() {
            self.writes = ReplyTimer::new();
        }
    }

    pub(crate) fn learn(&mut self, writes: bool, request: &Answered) {
        if writes {
            let is_slow = request.shows_slow_node(&self.writes);
            request.adapt(&mut self.writes);
            // Without a latency sample, use this slow request's duration as the retry timeout. An
            // overestimate does not last: a client's first write only opens its session, and the
            // command that follows right away can provide a sample.
            if is_slow && !self.writes.is_measured() {
                request.raise(&mut self.writes, request.time);
            }
            return;
        }
        request.adapt(&mut self.reads);
        if !request.is_long() {
            request.adapt(&mut self.short_reads);
        }
    }
}

impl Answered {
    fn is_long(&self) -> bool {
        self.size > SAFE_DATAGRAM
    }

    /// Whether the request was retried because the replying node was slow, rather than because of
    /// packet loss or a failover.
    fn shows_slow_node(&self, timer: &ReplyTimer) -> bool {
        self.sent > 1 && self.time >= timer.timeout && self.since_attempt >= PROMPT
    }

    fn raise(&self, timer: &mut ReplyTimer, time: Duration) {
        timer.raise(time.min(self.request_timeout / PARTS_AFTER_SEARCH));
    }

    fn adapt(&self, timer: &mut ReplyTimer) {
        match self.sent {
            1 if self.is_long() && (self.size > MAX_DATAGRAM || !self.is_typical) => {
                timer.measure_long(self.time)
            }
            // Back off only if the request took at least the retry timeout. A faster request was
            // retried because of a refusal, which does not mean that the cluster is slow.
            2.. if self.is_long() && self.time >= timer.timeout => timer.back_off(),
            1 if self.is_typical => timer.measure(self.time),
            _ if self.is_typical => timer.back_off(),
            _ if self.shows_slow_node(timer) => self.raise(timer, 2 * timer.timeout),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_has_tried_other_nodes_at_most_doubles_a_measured_timer() {
        let ms = Duration::from_millis;
        let answer = |time, sent, since_attempt| Answered {
            time: ms(time),
            sent,
            since_attempt: ms(since_attempt),
            size: 1,
            is_typical: sent == 1,
            request_timeout: ms(10_000),
        };
        // The quick requests before, the time since the last attempt, and the read and write
        // timers.
        for (quick, since_attempt, expected) in [
            (50, 90, [10, 10]),
            (50, 1, [5, 5]),
            (0, 90, [200, 800]),
            (0, 1, [100, 100]),
        ] {
            for (writes, expected) in [false, true].into_iter().zip(expected) {
                let mut timers = Timers::new();
                (0..quick).for_each(|_| timers.learn(writes, &answer(1, 1, 1)));
                timers.learn(writes, &answer(800, 5, since_attempt));
                assert_eq!(timers.reply_timeout(writes, ms(10_000)), ms(expected));
                timers.learn(writes, &answer(1, 1, 1));
                assert!(timers.reply_timeout(writes, ms(10_000)) < ms(100));
            }
        }
    }

    #[test]
    fn only_long_answers_to_reads_are_limited_by_the_timeout() {
        let ms = Duration::from_millis;
        let after_overload = |writes, size, request_timeout| {
            let late = Answered {
                time: ms(1000),
                sent: 2,
                since_attempt: ms(500),
                size,
                is_typical: true,
                request_timeout,
            };
            let mut timers = Timers::new();
            (0..8).for_each(|_| timers.learn(writes, &late));
            timers.reply_timeout(writes, request_timeout)
        };
        assert_eq!(after_overload(false, 5000, ms(2000)), ms(500));
        assert_eq!(after_overload(false, 5000, ms(10_000)), ms(1000));
        for (writes, size) in [(false, 1), (true, 1), (true, 5000)] {
            assert_eq!(after_overload(writes, size, ms(2000)), ms(1000));
        }
    }
}
