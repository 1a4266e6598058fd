//! Keeps a thread that locks a monitor in a loop from starving the others.
//!
//! parking_lot's mutex is not fair. An unlock wakes a blocked thread, but a running thread can take
//! the lock again long before that thread runs. With critical sections of 20 µs, a leader's
//! heartbeat could wait for longer than an election timeout.
//!
//! A *fair unlock* hands the lock directly to the first blocked thread. It is slow, because nobody
//! can use the lock until that thread has woken up, so a monitor does it only at intervals.
//!
//! A broadcast moves the woken threads into the lock's queue. A fair unlock would then hand the
//! lock to a thread that has only just begun to wait, and on busy cores it can stay unused for a
//! time slice. So a critical section that has woken a thread leaves its turn to the next one. That
//! one takes the turn even if it has woken a thread too, so broadcasts cannot use up every turn.

use std::time::Duration;

use biglock_base::Time;

/// The minimum time between two fair unlocks of a monitor.
const INTERVAL: Duration = Duration::from_micros(500);

/// Decides which critical sections end with a fair unlock.
pub(crate) struct Fairness {
    next: Time,
    /// Whether the previous critical section has left its turn to this one.
    is_postponed: bool,
}

impl Fairness {
    pub(crate) fn new() -> Fairness {
        Fairness {
            next: Time::ZERO,
            is_postponed: false,
        }
    }

    /// Whether the critical section that took the lock at `now` must end with a fair unlock. If so,
    /// the next interval begins. A turn is postponed at most once.
    #[inline]
    pub(crate) fn take_turn(&mut self, now: Time, has_woken: bool) -> bool {
        if now < self.next {
            return false;
        }
        self.is_postponed = has_woken && !self.is_postponed;
        if !self.is_postponed {
            self.next = now + INTERVAL;
        }
        !self.is_postponed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The critical sections that end with a fair unlock. Each is named by its start, in µs.
    fn fair_among(starts: &[u64], waking: &[u64]) -> Vec<u64> {
        let mut fairness = Fairness::new();
        let is_fair = |start: &u64| {
            fairness.take_turn(Time::from_nanos(1000 * start), waking.contains(start))
        };
        starts.iter().copied().filter(is_fair).collect()
    }

    #[test]
    fn one_unlock_per_interval_is_fair_even_after_an_idle_period() {
        let starts = [0, 20, 499, 500, 520, 9000, 9020, 9499, 9500];
        assert_eq!(fair_among(&starts, &[]), [0, 500, 9000, 9500]);
    }

    #[test]
    fn a_section_that_wakes_a_thread_postpones_its_turn_by_one_section() {
        let starts = [0, 20, 40, 500, 520, 540, 9000, 9020];
        assert_eq!(fair_among(&starts, &[0, 40, 9000]), [20, 520, 9020]);
        assert_eq!(fair_among(&starts, &starts), [20, 540, 9020]);
    }
}
