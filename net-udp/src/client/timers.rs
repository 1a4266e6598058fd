//! How long a client waits for a reply before it repeats a request. A plain value.

use std::time::Duration;

use crate::codec::{MAX_DATAGRAM, SAFE_DATAGRAM};
use crate::round_trip::ReplyTimer;

/// Long answers raise the timer of reads up to one of this many parts of a call's timeout. The rest
/// is for other nodes, if the first is silent.
const PARTS_OF_TIMEOUT: u32 = 4;

/// The same for a late call that has searched for another node. It is lower, because later
/// measurements raise the timer further.
const PARTS_AFTER_SEARCH: u32 = 10;

/// If a node answers a copy sooner, a loss or a failover has delayed the call, and no overload.
const PROMPT: Duration = Duration::from_millis(25);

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
    /// The time since the latest copy for the node that has answered. The node took at least that.
    pub(super) since_copy: Duration,
    /// The length of the answer.
    pub(super) size: usize,
    /// See [`Search::is_typical`](super::search::Search::is_typical).
    pub(super) is_typical: bool,
    pub(super) call_timeout: Duration,
}

impl Timers {
    pub(super) fn new() -> Timers {
        Timers {
            writes: ReplyTimer::new(),
            reads: ReplyTimer::new(),
            short_reads: ReplyTimer::new(),
        }
    }

    /// The time to wait for a reply. This limits only the effect of long answers on reads: a limit
    /// for all timers would cause more copies in an overload.
    pub(super) fn reply_timeout(&self, writes: bool, call_timeout: Duration) -> Duration {
        if writes {
            return self.writes.timeout;
        }
        let limit = (call_timeout / PARTS_OF_TIMEOUT).max(self.short_reads.timeout);
        self.reads.timeout.min(limit)
    }

    /// A long command has got its answer. It is not measured, so the time of the session's opening
    /// would stay the timeout of a client without short ones.
    pub(super) fn on_long_write(&mut self) {
        if !self.writes.is_measured() {
            self.writes = ReplyTimer::new();
        }
    }

    pub(super) fn learn(&mut self, writes: bool, request: &Answered) {
        if writes {
            let is_slow = request.shows_slow_node(&self.writes);
            request.adapt(&mut self.writes);
            // The first write opens a session. If only a pause has delayed it, the command that
            // follows corrects the timer at once.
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

    /// Whether the request was repeated because its node was slow. It may have tried others too.
    fn shows_slow_node(&self, timer: &ReplyTimer) -> bool {
        self.sent > 1 && self.time >= timer.timeout && self.since_copy >= PROMPT
    }

    fn raise(&self, timer: &mut ReplyTimer, time: Duration) {
        timer.raise(time.min(self.call_timeout / PARTS_AFTER_SEARCH));
    }

    fn adapt(&self, timer: &mut ReplyTimer) {
        match self.sent {
            1 if self.is_long() && (self.size > MAX_DATAGRAM || !self.is_typical) => {
                timer.measure_long(self.time)
            }
            // Copies before the timer expired follow a refusal, which shows no slow cluster.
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
        let answer = |time, sent, since_copy| Answered {
            time: ms(time),
            sent,
            since_copy: ms(since_copy),
            size: 1,
            is_typical: sent == 1,
            call_timeout: ms(10_000),
        };
        // The quick calls before, the time since the copy, and the timers of reads and writes.
        for (quick, since_copy, expected) in [
            (50, 90, [10, 10]),
            (50, 1, [5, 5]),
            (0, 90, [200, 800]),
            (0, 1, [100, 100]),
        ] {
            for (writes, expected) in [false, true].into_iter().zip(expected) {
                let mut timers = Timers::new();
                (0..quick).for_each(|_| timers.learn(writes, &answer(1, 1, 1)));
                timers.learn(writes, &answer(800, 5, since_copy));
                assert_eq!(timers.reply_timeout(writes, ms(10_000)), ms(expected));
                timers.learn(writes, &answer(1, 1, 1));
                assert!(timers.reply_timeout(writes, ms(10_000)) < ms(100));
            }
        }
    }

    #[test]
    fn only_long_answers_to_reads_are_limited_by_the_timeout() {
        let ms = Duration::from_millis;
        let after_overload = |writes, size, call_timeout| {
            let late = Answered {
                time: ms(1000),
                sent: 2,
                since_copy: ms(500),
                size,
                is_typical: true,
                call_timeout,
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
