//! Admission control: decides whether a call that has waited for a client is sent. A plain value.
//!
//! In a full queue, each call would get a moment in which it runs, but is not answered. So a call
//! needs a *minimum* of time. Earlier answers cannot show how much: the next call may be of another
//! kind, and an outage makes a quick call slow. Therefore only timeouts raise the minimum.
//!
//! 1. The minimum begins at a hundredth of the timeout, and again whenever the queue is empty.
//! 2. A request is *late* if it has less than half of the timeout. If it times out directly after
//!    an answer, the cluster works and the time was too short. The minimum becomes a multiple of
//!    that time, or of the time for the answer if that request was late, too.
//! 3. Timeouts in a row mean an outage, or a cluster that has become slower. The late ones add a
//!    part of their time to the minimum, but only until the next answer.
//! 4. The minimum stays within half of the timeout. And a refusal helps only calls with more time,
//!    so the minimum also stays within three quarters of the time that the newest call has left.

use std::time::Duration;

/// The timeout, divided by the lowest minimum (rule 1).
const LOWEST_DIVISOR: u32 = 100;

/// The minimum, divided by a time that was too short (rule 2).
const MARGIN: u32 = 4;

/// The time of the timeouts in a row, divided by what they add to the minimum (rule 3).
const SILENCE_DIVISOR: u32 = 4;

/// For how long a call has waited for a client, and for how long the newest call of its pool has.
#[derive(Clone, Copy)]
pub(super) struct Waited {
    pub(super) own: Duration,
    pub(super) newest: Duration,
}

/// What a thread of a pool has learned since it found the queue empty.
#[derive(Clone, Copy)]
pub(super) struct Admission {
    /// The minimum according to rule 2.
    learned: Duration,
    latest: LastResult,
}

/// How the latest request has ended. The times are only those of late requests.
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

    /// The time for a call that has waited this long. Zero means that it is not sent.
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

    /// Records that a request with the time `budget` was answered after the time `took`.
    pub(super) fn on_answer(&mut self, timeout: Duration, budget: Duration, took: Duration) {
        let after = if is_late(timeout, budget) {
            took
        } else {
            Duration::ZERO
        };
        self.latest = LastResult::Answered { after };
    }

    /// Records that a request got no answer in the time `budget`.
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
