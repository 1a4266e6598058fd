//! Admission control: decides whether a queued call is still worth sending.
//!
//! Under overload, every call would leave the queue just before its deadline, put load on the
//! cluster, and time out anyway. So a call is sent only if it has a *minimum* of time left. Past
//! latencies are a poor guide to that minimum, because calls differ in cost and an outage makes
//! even cheap calls slow. Therefore only timeouts raise the minimum.
//!
//! 1. The minimum starts at 1 % of the timeout, and is reset whenever the queue is empty.
//! 2. A request is *late* if it starts with less than half of the timeout left. If a late request
//!    times out right after a successful one, the cluster works and the time budget was too small.
//!    The minimum rises to a multiple of that budget, or of the successful request's latency if
//!    that request was also late and took longer.
//! 3. Consecutive timeouts suggest an outage or a slower cluster. Each late request among them adds
//!    a fraction of its budget to the minimum, but only until the next reply.
//! 4. The minimum never exceeds half of the timeout. Shedding a call only helps if later calls have
//!    more time, so the minimum is also capped at three quarters of the newest call's remaining
//!    time.

use std::time::Duration;

/// A queued call fails without being sent if it has less than `timeout / LOWEST_DIVISOR` left (rule
/// 1 in the module docs).
const LOWEST_DIVISOR: u32 = 100;

/// If a call leaves the queue with only time `t` left and then times out, later calls are sent only
/// if they have at least `MARGIN × t` left, up to a cap. This applies if `t` is less than half of
/// the timeout and the previous request was answered (rules 2 and 4 in the module docs).
const MARGIN: u32 = 4;

/// A queued call is sent only if it has some minimum time left. While requests keep timing out,
/// that minimum grows by `time spent on those requests / SILENCE_DIVISOR` (rule 3 in the module
/// docs).
const SILENCE_DIVISOR: u32 = 4;

/// The time spent in the queue by this call (`own`) and by the most recently queued call.
#[derive(Clone, Copy)]
pub(super) struct Waited {
    pub(super) own: Duration,
    pub(super) newest: Duration,
}

/// An estimate of how much time a call needs. It is reset whenever the queue is empty.
#[derive(Clone, Copy)]
pub(super) struct Admission {
    /// A queued call with less than this time until its deadline fails without being sent. Timeouts
    /// raise this threshold, and `time_for_call` caps it (rules 2 and 4 in the module docs).
    learned: Duration,
    latest: LastResult,
}

/// The result of the previous request. Only *late* requests, which started with less than half of
/// their timeout left, contribute to the durations:
///
/// - `after` is the request's latency, or zero if the request was not late.
/// - `silence` is the time spent on late requests in the current series of timeouts. The first
///   timeout after a reply is not included.
#[derive(Clone, Copy)]
enum LastResult {
    Answered { after: Duration },
    TimedOut { silence: Duration },
}

impl Admission {
    pub(super) const INITIAL: Admission = Admission {
        learned: Duration::ZERO,
        latest: LastResult::TimedOut {
            silence: Duration::ZERO,
        },
    };

    /// Returns what is left of `timeout` after the wait in the queue, or zero to shed the call.
    pub(super) fn time_for_call(self, timeout: Duration, waited: Waited) -> Duration {
        let lowest = timeout / LOWEST_DIVISOR;
        let mut needed = self.learned.max(lowest);
        if let LastResult::TimedOut { silence } = self.latest {
            needed = needed.saturating_add(silence / SILENCE_DIVISOR);
        }
        let highest = (timeout / 2).min(timeout.saturating_sub(waited.newest) / 4 * 3);
        let left = timeout.saturating_sub(waited.own);
        if left < needed.min(highest).max(lowest) {
            Duration::ZERO
        } else {
            left
        }
    }

    /// Records a successful request that was allowed `budget` and had the latency `took`.
    pub(super) fn on_answer(&mut self, timeout: Duration, budget: Duration, took: Duration) {
        let after = if is_late(timeout, budget) {
            took
        } else {
            Duration::ZERO
        };
        self.latest = LastResult::Answered { after };
    }

    /// Records a request that timed out after using up its time `budget`.
    pub(super) fn on_timeout(&mut self, timeout: Duration, budget: Duration) {
        let silence = match (self.latest, is_late(timeout, budget)) {
            (LastResult::Answered { after }, true) => {
                self.learned = self.learned.max(budget.max(after).saturating_mul(MARGIN));
                Duration::ZERO
            }
            (LastResult::Answered { .. }, false) => Duration::ZERO,
            (LastResult::TimedOut { silence }, true) => silence + budget,
            (LastResult::TimedOut { silence }, false) => silence,
        };
        self.latest = LastResult::TimedOut { silence };
    }
}

fn is_late(timeout: Duration, budget: Duration) -> bool {
    budget < timeout / 2
}
