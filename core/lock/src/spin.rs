//! A short spin before a thread sleeps.
//!
//! In a cluster on one machine or on a fast network, to wake a thread on an idle processor takes
//! longer than most steps of a commit. So a thread that expects its next event soon polls for it
//! first, and yields the processor in between. That gains nothing unless a processor is idle: no
//! thread spins if the process has only one, or while other work keeps them busy. Then a thread
//! only [waits for a lock](await_release) that another processor is about to release.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use biglock_base::Time;

use super::Clock;

/// How often a thread polls at most, and for how long.
const MAX_POLLS: u32 = 150;
const MAX_SPIN: Duration = Duration::from_micros(100);

/// A section rarely lasts longer, unless its thread has lost the processor.
const MAX_SECTION: Duration = Duration::from_micros(6);

/// How many threads of the process may spin at the same time. So a thousand callers that
/// wait do not keep the processors busy.
const MAX_THREADS: u32 = 8;

/// A yield that takes longer than this is a stall: other work has had the processor.
const STALL: Duration = Duration::from_micros(200);

/// For how long no thread spins after one stall, and after several in a row.
const MIN_PAUSE: Duration = Duration::from_micros(500);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Two stalls are in a row if there are fewer spins than this between them.
const IN_A_ROW: u32 = 32;

/// The clock of all spins. `None` if the first thread that waits may use only one processor.
static CLOCK: LazyLock<Option<Clock>> = LazyLock::new(|| {
    let has_one = thread::available_parallelism().is_ok_and(|count| count.get() == 1);
    (!has_one).then(Clock::monotonic)
});

/// The number of threads that spin now.
static SPINNING: AtomicU32 = AtomicU32::new(0);

static BACKOFF: Backoff = Backoff::new();

/// Suspends spinning while the processors are busy: a thread that sleeps gets one back at once,
/// and a thread that yields loses a whole time slice. An idle machine also stalls now and then, so
/// the pause starts short. An update that is lost in a race only changes the length of one pause.
struct Backoff {
    /// The end and the length of the latest pause, in nanoseconds.
    end: AtomicU64,
    length: AtomicU64,
    /// The number of spins until a stall is no longer in a row with the latest one.
    spins_left: AtomicU32,
}

impl Backoff {
    const fn new() -> Backoff {
        Backoff {
            end: AtomicU64::new(0),
            length: AtomicU64::new(0),
            spins_left: AtomicU32::new(0),
        }
    }

    fn pauses(&self, now: Time) -> bool {
        now.as_nanos() < self.end.load(Relaxed)
    }

    /// Returns whether a thread may spin now, and counts that spin.
    fn permits_spin(&self, now: Time) -> bool {
        let permits = !self.pauses(now);
        if permits {
            let count_down = |left: u32| left.checked_sub(1);
            let _ = self.spins_left.fetch_update(Relaxed, Relaxed, count_down);
        }
        permits
    }

    /// Begins a pause, unless another thread has already noticed this stall.
    fn stalled(&self, began: Time, now: Time) {
        if self.pauses(began) {
            return;
        }
        let length = match self.spins_left.swap(IN_A_ROW, Relaxed) {
            0 => MIN_PAUSE,
            _ => Duration::from_nanos(8 * self.length.load(Relaxed)).clamp(MIN_PAUSE, MAX_PAUSE),
        };
        self.length.store(length.as_nanos() as u64, Relaxed);
        self.end.store((now + length).as_nanos(), Relaxed);
    }
}

/// Polls for an event at least once, and for a moment if a CPU is idle. Returns `None` if the event
/// has not happened yet. The caller then sleeps until it has.
pub fn spin_wait<T>(mut event: impl FnMut() -> Option<T>) -> Option<T> {
    let mut found = event();
    if found.is_none()
        && let Some(clock) = &*CLOCK
        && let began = clock.now()
        && BACKOFF.permits_spin(began)
    {
        if SPINNING.fetch_add(1, Relaxed) < MAX_THREADS {
            found = spin(clock, began, &mut event);
        }
        SPINNING.fetch_sub(1, Relaxed);
    }
    found
}

/// Whether [`spin_wait`] would spin now.
#[allow(dead_code, reason = "the checked build has its own")]
pub(crate) fn spins() -> bool {
    CLOCK.is_some() && busy_clock().is_none()
}

/// The clock, if there are several processors and other work keeps them busy.
fn busy_clock() -> Option<&'static Clock> {
    CLOCK.as_ref().filter(|clock| BACKOFF.pauses(clock.now()))
}

/// On busy processors, polls for a moment until a lock is free, without a yield. parking_lot polls
/// too, but it yields before a typical section has ended, and its thread loses a time slice.
#[cold]
#[allow(dead_code, reason = "the checked build has its own")]
pub(crate) fn await_release(is_locked: &dyn Fn() -> bool) {
    if let Some(clock) = busy_clock() {
        poll_release(&|| clock.now(), is_locked);
    }
}

fn poll_release(now: &dyn Fn() -> Time, is_locked: &dyn Fn() -> bool) {
    let end = now() + MAX_SECTION;
    while is_locked() && now() < end {
        std::hint::spin_loop();
    }
}

fn spin<T>(clock: &Clock, began: Time, event: &mut impl FnMut() -> Option<T>) -> Option<T> {
    let mut now = began;
    for _ in 0..MAX_POLLS {
        let found = event();
        if found.is_some() || now.since(began) > MAX_SPIN {
            return found;
        }
        thread::yield_now();
        let before = std::mem::replace(&mut now, clock.now());
        if now.since(before) > STALL {
            BACKOFF.stalled(before, now);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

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

    /// How often a lock is polled that is free after so many polls, if each takes a microsecond.
    fn polls_of_a_lock(held_for: u64) -> u64 {
        let polls = Cell::new(0);
        let now = || Time::from_nanos(1000 * polls.get());
        poll_release(&now, &|| polls.replace(polls.get() + 1) < held_for);
        polls.get()
    }

    #[test]
    fn a_lock_is_polled_until_it_is_free_or_a_section_should_have_ended() {
        assert_eq!([0, 3, 1000].map(polls_of_a_lock), [1, 4, 6]);
    }

    /// The pause after a stall which two threads notice, in microseconds. `now` is then its end.
    fn pause_after_stall(backoff: &Backoff, now: &mut Time) -> u128 {
        let (began, ended) = (*now, *now + 2 * STALL);
        backoff.stalled(began, ended);
        backoff.stalled(began, ended + STALL);
        *now = ended;
        while !backoff.permits_spin(*now) {
            *now = *now + MIN_PAUSE;
        }
        now.since(ended).as_micros()
    }

    #[test]
    fn pauses_grow_on_a_busy_processor_and_shrink_on_an_idle_one() {
        let (backoff, mut now) = (Backoff::new(), Time::ZERO);
        let pauses = [(); 6].map(|()| pause_after_stall(&backoff, &mut now));
        assert_eq!(pauses, [500, 4000, 32_000, 256_000, 1_000_000, 1_000_000]);
        assert!((0..IN_A_ROW).all(|_| backoff.permits_spin(now)));
        assert_eq!(pause_after_stall(&backoff, &mut now), 500);
    }
}
