//! Supports user-written checks that expect a follower's reply to arrive before a long timeout (300
//! ms or more) expires.
//!
//! A healthy cluster meets this expectation, but the harness can delay a reply for longer. If a
//! check fails after such a delay, the parent process reruns the check as a *patient* search. In a
//! patient search, a long timeout expires only when no reply is in flight, and the verdict states
//! this restriction.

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

// Loom runs all model threads as coroutines on one OS thread, so they share this state.
thread_local! {
    static IS_PATIENT: Cell<bool> = const { Cell::new(false) };
    /// Whether a long timeout or pause ended in this execution while a reply was still in flight.
    static IS_OVERDUE: Cell<bool> = const { Cell::new(false) };
    /// The calls that timed out even when no reply was delayed, as (thread number, timeout). The
    /// user's check still passed, so it evidently handles these timeouts. The harness therefore
    /// lets them expire even while a delayed reply is in flight.
    static HANDLED: RefCell<BTreeSet<(u8, Duration)>> = const { RefCell::new(BTreeSet::new()) };
}

/// Sets whether the search is *patient*: delayed replies always arrive before a long timeout ends.
pub fn select_patient_search(is_patient: bool) {
    IS_PATIENT.set(is_patient);
    sync::set_expiry_hook(Some(before_timeout));
}

pub(super) fn begin_execution() {
    IS_OVERDUE.set(false);
}

/// The caveat to print with the verdict if this search assumes that replies arrive before long
/// timeouts expire.
pub(super) fn limit() -> Option<&'static str> {
    IS_PATIENT.get().then_some(LIMIT)
}

/// Whether a long timeout expired in this execution while a delayed reply was still in flight.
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

/// Called before a timeout or pause of length `time` elapses. If the replies in flight must arrive
/// first, returns a function that waits for them.
pub(crate) fn before_pause(time: Duration) -> Option<fn()> {
    let is_busy = current_run()?.background.get()?.is_busy();
    if time < COMMIT_TIMEOUT || !is_busy || !stages::has_late_replies() {
        return None;
    }
    IS_OVERDUE.set(!IS_PATIENT.get());
    let await_replies: fn() = || with_current(|background, _| background.await_idle());
    IS_PATIENT.get().then_some(await_replies)
}
