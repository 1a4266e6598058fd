//! Decides whether a call that has waited for a client is sent. A plain value without a clock.
//!
//! In a full queue, each call would get a moment in which it runs, but is not answered. So a call
//! needs a *reserve* of time. Earlier answers cannot show how much: the next call may be of another
//! kind, and an outage makes a quick call slow. Therefore only timeouts raise the reserve.
//!
//! 1. The reserve begins at a hundredth of the timeout, and again whenever the queue is empty.
//! 2. A request is *late* if it has less than half of the timeout. If it times out directly after
//!    an answer, the cluster works and the time was too short. The reserve becomes a multiple of
//!    that time, or of the time for the answer if that request was late, too.
//! 3. Timeouts in a row mean an outage, or a cluster that has become slower. The late ones add a
//!    part of their time to the reserve, but only until the next answer.
//! 4. The reserve stays within half of the timeout. And a refusal helps only calls with more time,
//!    so the reserve also stays within three quarters of the time that the newest call has left.

use std::time::Duration;

/// The timeout, divided by the lowest reserve (rule 1).
const LOWEST_PART: u32 = 100;

/// The reserve, divided by a time that was too short (rule 2).
const MARGIN: u32 = 4;

/// The time of the timeouts in a row, divided by what they add to the reserve (rule 3).
const SILENCE_PART: u32 = 4;

/// For how long a call has waited for a client, and for how long the newest call of its pool has.
#[derive(Clone, Copy)]
pub(super) struct Waited {
    pub(super) own: Duration,
    pub(super) newest: Duration,
}

/// What a thread of a pool has learned since it found the queue empty.
#[derive(Clone, Copy)]
pub(super) struct Reserve {
    learned: Duration,
    latest: Latest,
}

/// How the latest request has ended. The times are only those of late requests.
#[derive(Clone, Copy)]
enum Latest {
    Answered { after: Duration },
    TimedOut { silence: Duration },
}

impl Reserve {
    pub(super) const LOWEST: Reserve = Reserve {
        learned: Duration::ZERO,
        latest: Latest::TimedOut {
            silence: Duration::ZERO,
        },
    };

    /// The time for a call that has waited this long. Zero means that it is not sent.
    pub(super) fn time_for_call(self, timeout: Duration, waited: Waited) -> Duration {
        let lowest = timeout / LOWEST_PART;
        let mut needed = self.learned.max(lowest);
        if let Latest::TimedOut { silence } = self.latest {
            needed = needed.saturating_add(silence / SILENCE_PART);
        }
        let highest = (timeout / 2).min(timeout.saturating_sub(waited.newest) / 4 * 3);
        let left = timeout.saturating_sub(waited.own);
        if left < needed.min(highest).max(lowest) {
            Duration::ZERO
        } else {
            left
        }
    }

    /// Records that a request with the time `had` was answered after the time `took`.
    pub(super) fn on_answer(&mut self, timeout: Duration, had: Duration, took: Duration) {
        let after = if is_late(timeout, had) {
            took
        } else {
            Duration::ZERO
        };
        self.latest = Latest::Answered { after };
    }

    /// Records that a request got no answer in the time `had`.
    pub(super) fn on_timeout(&mut self, timeout: Duration, had: Duration) {
        let silence = match (self.latest, is_late(timeout, had)) {
            (Latest::Answered { after }, true) => {
                self.learned = self.learned.max(had.max(after).saturating_mul(MARGIN));
                Duration::ZERO
            }
            (Latest::Answered { .. }, false) => Duration::ZERO,
            (Latest::TimedOut { silence }, true) => silence + had,
            (Latest::TimedOut { silence }, false) => silence,
        };
        self.latest = Latest::TimedOut { silence };
    }
}

fn is_late(timeout: Duration, had: Duration) -> bool {
    had < timeout / 2
}
