//! Decides whether a timeout in a user's check may end while a follower's reply is still in flight.
//! Such a reply is *overdue*.
//!
//! By default, any reply can be overdue, as on a real network. If the check uses
//! `Setup::timely_replies`, each timeout first waits for the replies in flight.

use std::cell::Cell;

use super::background::with_current;
use super::operations::current_run;
use super::stages;

// Loom runs all model threads as coroutines on one OS thread, so they share this state.
thread_local! {
    static IS_OVERDUE: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn begin_execution() {
    IS_OVERDUE.set(false);
}

/// Whether a timeout or pause has ended in this execution while a reply was still in flight.
pub(super) fn has_occurred() -> bool {
    IS_OVERDUE.get()
}

/// Called before a timeout or pause ends. If the replies in flight must arrive first, returns a
/// function that waits for them.
pub(crate) fn before_timeout() -> Option<fn()> {
    let run = current_run()?;
    let background = run.background.get()?;
    if !stages::has_late_replies() || !background.is_busy() {
        return None;
    }
    let is_timely = background.has_timely_replies();
    IS_OVERDUE.set(!is_timely);
    let await_replies: fn() = || with_current(|background, _| background.await_idle());
    is_timely.then_some(await_replies)
}
