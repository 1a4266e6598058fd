//! A short spin before a thread sleeps.
//!
//! To wake a sleeping thread takes 5 to 50 microseconds. In a cluster on one machine or on a fast
//! network, that is longer than most steps of a commit. So a thread that expects its next event
//! soon polls for it first, and yields the processor in between.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use biglock_base::Time;

use super::Clock;

/// How often a thread polls. On an idle processor this takes about 60 microseconds.
const MAX_POLLS: u32 = 150;

/// For how long a thread spins at most, if other threads run in between.
const MAX_SPIN: Duration = Duration::from_micros(100);

/// How many threads of the process may spin at the same time. So a thousand callers that
/// wait do not keep the processors busy.
const MAX_THREADS: u32 = 8;

/// If other threads had the processor for longer than this, they need it.
const BUSY: Duration = Duration::from_micros(200);

/// For how many waits no thread spins after the processor was busy once, and after it
/// was busy several times in a row.
const MIN_PAUSE: u32 = 16;
const MAX_PAUSE: u32 = 1024;

/// The number of threads that spin now.
static SPINNING: AtomicU32 = AtomicU32::new(0);

static BACKOFF: Backoff = Backoff::new();

/// Suspends spinning while the processor is busy: a thread that sleeps gets a busy processor sooner
/// than one that has just yielded it. An idle machine also stalls now and then, so the pause starts
/// short. An update that is lost in a race only changes the length of one pause.
struct Backoff {
    /// The number of the next waits for which no thread spins.
    to_skip: AtomicU32,
    /// The length of the latest pause, minus the undisturbed waits since then.
    pause: AtomicU32,
}

impl Backoff {
    const fn new() -> Backoff {
        Backoff {
            to_skip: AtomicU32::new(0),
            pause: AtomicU32::new(0),
        }
    }

    /// Counts a wait. Returns whether it may spin.
    #[inline]
    fn permits_spin(&self) -> bool {
        let count_down = |number: &AtomicU32| {
            let less = number.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1));
            less.is_ok()
        };
        if count_down(&self.to_skip) {
            return false;
        }
        count_down(&self.pause);
        true
    }

    /// Begins a pause, unless another thread has already noticed the same stall.
    fn processor_was_busy(&self) {
        if self.to_skip.load(Relaxed) == 0 {
            let pause = (self.pause.load(Relaxed) * 8).clamp(MIN_PAUSE, MAX_PAUSE);
            self.pause.store(pause, Relaxed);
            self.to_skip.store(pause, Relaxed);
        }
    }
}

/// Polls for an event at least once, and for a moment if the processor is not busy. Returns `None`
/// if the event has not happened yet. The caller then sleeps until it has.
pub fn spin_wait<T>(mut event: impl FnMut() -> Option<T>) -> Option<T> {
    let mut found = event();
    if found.is_none() && BACKOFF.permits_spin() {
        if SPINNING.fetch_add(1, Relaxed) < MAX_THREADS {
            found = spin(&mut event);
        }
        SPINNING.fetch_sub(1, Relaxed);
    }
    found
}

fn spin<T>(event: &mut impl FnMut() -> Option<T>) -> Option<T> {
    let clock = Clock::monotonic();
    let mut before = Time::ZERO;
    for _ in 0..MAX_POLLS {
        thread::yield_now();
        let now = clock.now();
        if now.since(before) > BUSY {
            BACKOFF.processor_was_busy();
        }
        let found = event();
        if found.is_some() || now > Time::ZERO + MAX_SPIN {
            return found;
        }
        before = now;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_that_has_happened_is_found() {
        assert_eq!(spin_wait(|| Some(1)), Some(1));
    }

    #[test]
    fn a_thread_gives_up_soon() {
        let mut polls = 0;
        let found: Option<()> = spin_wait(|| {
            polls += 1;
            None
        });
        assert_eq!(found, None);
        assert!((1..=MAX_POLLS + 1).contains(&polls), "{polls}");
    }

    /// The number of waits that are skipped after a stall which two threads notice.
    fn pause_after_stall(backoff: &Backoff) -> u32 {
        backoff.processor_was_busy();
        backoff.processor_was_busy();
        let waits = (0..=MAX_PAUSE).find(|_| backoff.permits_spin());
        waits.expect("the pause ends")
    }

    #[test]
    fn pauses_grow_on_a_busy_processor_and_shrink_on_an_idle_one() {
        let backoff = Backoff::new();
        let pauses = [(); 5].map(|()| pause_after_stall(&backoff));
        assert_eq!(pauses, [16, 120, 952, 1024, 1024]);
        assert!((0..MAX_PAUSE).all(|_| backoff.permits_spin()));
        assert_eq!(pause_after_stall(&backoff), MIN_PAUSE);
    }
}
