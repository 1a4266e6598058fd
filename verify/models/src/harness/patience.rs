//! Late replies and long timeouts.
//!
//! A check may assume that a healthy cluster replies within a long timeout. If it fails after a
//! reply was later than that, the parent process repeats it as a *patient* search. There, such a
//! timeout passes only when no reply is on its way, and the verdict states that limit.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use biglock::lock::sync;

use super::background::with_current;
use super::operations::current_run;
use super::stages;
use crate::lock_order::current_thread;
use crate::scenario::COMMIT_TIMEOUT;

const LIMIT: &str = "each reply arrives before a timeout or pause of 300 ms or more ends, and the \
    check fails otherwise: `Setup::slow_network` shows how";

// All threads of an execution are coroutines on one thread of the system.
thread_local! {
    static IS_PATIENT: Cell<bool> = const { Cell::new(false) };
    /// Whether a long time has passed in this execution while a reply was on its way.
    static IS_OVERDUE: Cell<bool> = const { Cell::new(false) };
    /// The thread and the timeout of each call that has timed out without late replies. The check
    /// has passed that search, so it does not assume that these calls succeed.
    static HANDLED: RefCell<BTreeSet<(u8, Duration)>> = const { RefCell::new(BTreeSet::new()) };
}

/// Whether late replies arrive before a long time passes.
pub fn select_patient_search(is_patient: bool) {
    IS_PATIENT.set(is_patient);
    sync::set_expiry_hook(Some(before_timeout));
}

pub(super) fn begin_execution() {
    IS_OVERDUE.set(false);
}

/// What this search leaves out.
pub(super) fn limit() -> Option<&'static str> {
    IS_PATIENT.get().then_some(LIMIT)
}

/// Whether a patient search leaves out the current execution.
pub(crate) fn is_overdue() -> bool {
    IS_OVERDUE.get()
}

fn before_timeout(timeout: Duration) -> Option<fn()> {
    if current_run()?.background.get()?.is_in_call() {
        let call = (current_thread().0, timeout);
        if !stages::has_late_replies() {
            HANDLED.with_borrow_mut(|handled| handled.insert(call));
        }
        if HANDLED.with_borrow(|handled| handled.contains(&call)) {
            return None;
        }
    }
    before_pause(timeout)
}

/// This time is about to pass. Returns what the current thread must wait for first.
pub(crate) fn before_pause(time: Duration) -> Option<fn()> {
    let is_busy = current_run()?.background.get()?.is_busy();
    if time < COMMIT_TIMEOUT || !is_busy || !stages::has_late_replies() {
        return None;
    }
    IS_OVERDUE.set(!IS_PATIENT.get());
    let await_replies: fn() = || with_current(|background, _| background.await_idle());
    IS_PATIENT.get().then_some(await_replies)
}
