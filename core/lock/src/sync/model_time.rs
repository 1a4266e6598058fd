//! The time of an execution under the checker. It replaces the machine's clock, and advances only
//! when a wait times out or a thread sets it.

use std::cell::Cell;

use biglock_base::Time;

// All threads of an execution are coroutines on one thread of the system.
std::thread_local! {
    static NOW: Cell<Option<Time>> = const { Cell::new(None) };
    static ENDS_ALL_WAITS: Cell<bool> = const { Cell::new(false) };
}

/// Starts the time at zero. With `ends_all_waits`, it also ends the calls of a node that has a
/// manual clock.
pub fn begin(ends_all_waits: bool) {
    NOW.set(Some(Time::ZERO));
    ENDS_ALL_WAITS.set(ends_all_waits);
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
