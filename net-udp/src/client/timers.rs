//! How long a client waits for a reply before it repeats a request. A plain value.

use std::time::Duration;

use crate::codec::{MAX_DATAGRAM, SAFE_DATAGRAM};
use crate::round_trip::ReplyTimer;

/// Long answers raise the timer of reads up to one of this many parts of a call's timeout. The rest
/// is for other nodes, if the first is silent.
const PARTS_OF_TIMEOUT: u32 = 4;

pub(super) struct Timers {
    /// The timer of the requests that wait for disks.
    writes: ReplyTimer,
    reads: ReplyTimer,
    /// What `reads` would be without long answers.
    short_reads: ReplyTimer,
}

/// A short request that has got its answer.
pub(super) struct Answered {
    /// The time until the answer began, and how often the request had been sent by then.
    pub(super) time: Duration,
    pub(super) sent: u32,
    /// The length of the answer.
    pub(super) size: usize,
    /// See [`Search::is_typical`](super::search::Search::is_typical).
    pub(super) is_typical: bool,
}

impl Timers {
    pub(super) fn new() -> Timers {
        Timers {
            writes: ReplyTimer::new(),
            reads: ReplyTimer::new(),
            short_reads: ReplyTimer::new(),
        }
    }

    /// The time to wait for a reply. Only the effect of long answers on reads has a limit: one for
    /// all timers would cause more copies in an overload.
    pub(super) fn reply_timeout(&self, writes: bool, call_timeout: Duration) -> Duration {
        if writes {
            return self.writes.timeout;
        }
        let limit = (call_timeout / PARTS_OF_TIMEOUT).max(self.short_reads.timeout);
        self.reads.timeout.min(limit)
    }

    pub(super) fn learn(&mut self, writes: bool, request: &Answered) {
        if writes {
            return request.adapt(&mut self.writes);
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

    fn adapt(&self, timer: &mut ReplyTimer) {
        match self.sent {
            1 if self.is_long() && (self.size > MAX_DATAGRAM || !self.is_typical) => {
                timer.measure_long(self.time)
            }
            // Copies before the timer expired follow a refusal, which shows no slow cluster.
            2.. if self.is_long() && self.time >= timer.timeout => timer.back_off(),
            _ if !self.is_typical => {}
            1 => timer.measure(self.time),
            _ => timer.back_off(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_answers_to_reads_are_limited_by_the_timeout() {
        let ms = Duration::from_millis;
        let after_overload = |writes, size, call_timeout| {
            let late = Answered {
                time: ms(1000),
                sent: 2,
                size,
                is_typical: true,
            };
            let mut timers = Timers::new();
            (0..8).for_each(|_| timers.learn(writes, &late));
            timers.reply_timeout(writes, call_timeout)
        };
        assert_eq!(after_overload(false, 5000, ms(2000)), ms(500));
        assert_eq!(after_overload(false, 5000, ms(10_000)), ms(1000));
        for (writes, size) in [(false, 1), (true, 1), (true, 5000)] {
            assert_eq!(after_overload(writes, size, ms(2000)), ms(1000));
        }
    }
}
