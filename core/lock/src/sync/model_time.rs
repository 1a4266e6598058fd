//! The time of an execution under the checker. It replaces the machine's clock, and advances only
//! when a wait with a timeout ends or a thread sets it.

use std::cell::Cell;
use std::time::Duration;

use biglock_base::Time;

/// A program that compares whole milliseconds notices that this time has passed.
const MOMENT: Duration = Duration::from_millis(1);

/// When a wait that times out ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lateness {
    /// At its deadline.
    #[default]
    Exact,
    /// A millisecond after it.
    Slight,
    /// After twice its timeout.
    Double,
}

// All threads of an execution are coroutines on one thread of the system.
std::thread_local! {
    static NOW: Cell<Option<Time>> = const { Cell::new(None) };
    static ENDS_ALL_WAITS: Cell<bool> = const { Cell::new(false) };
    static LATENESS: Cell<Lateness> = const { Cell::new(Lateness::Exact) };
    static HAS_LATE_WAKE_UPS: Cell<bool> = const { Cell::new(false) };
}

/// Starts the time at zero. With `ends_all_waits`, it also ends the calls of a node that has a
/// manual clock.
pub fn begin(ends_all_waits: bool) {
    NOW.set(Some(Time::ZERO));
    ENDS_ALL_WAITS.set(ends_all_waits);
}

/// Applies to all later waits on this thread of the system.
pub fn set_lateness(lateness: Lateness) {
    LATENESS.set(lateness);
}

/// Whether a broadcast ends each later wait only a millisecond before its timeout. By default, such
/// a wait takes no time.
pub fn set_late_wake_ups(are_late: bool) {
    HAS_LATE_WAKE_UPS.set(are_late);
}

/// The earliest time at which a broadcast ends a wait that begins now.
pub(crate) fn wake_up_of(timeout: Duration) -> Time {
    match now() {
        Some(now) if HAS_LATE_WAKE_UPS.get() => now + timeout.saturating_sub(MOMENT),
        _ => Time::ZERO,
    }
}

/// When a wait that begins now times out. Time always passes: a thread may wait again at its
/// deadline, until the clock shows a later time.
pub(crate) fn end_of(timeout: Duration) -> Time {
    let delay = match LATENESS.get() {
        _ if timeout.is_zero() => MOMENT,
        Lateness::Exact => Duration::ZERO,
        Lateness::Slight => MOMENT,
        Lateness::Double => timeout,
    };
    now().expect("only a model has timeouts") + timeout + delay
}

/// `None` outside a model.
pub(crate) fn now() -> Option<Time> {
    NOW.get()
}

pub(crate) fn advance(to: Time) {
    NOW.set(NOW.get().map(|now| now.max(to)));
}

pub(crate) fn ends_all_waits() -> bool {
    ENDS_ALL_WAITS.get()
}
