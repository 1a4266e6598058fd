//! The time of an execution under the checker. It replaces the machine's clock, and advances only
//! when a wait times out or a thread sets it.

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
