//! Selects the condition variable implementation for a search, and repeats the search if that
//! choice turns out to be unsound.
//!
//! `biglock-lock` offers two implementations under loom: loom's `Condvar`, and Biglock's own, which
//! parks threads. Biglock's reaches the same orders of lock acquisitions in fewer executions, but
//! can miss interleavings if a thread broadcasts without holding the waiters' mutex.

use std::cell::Cell;

use biglock::lock::sync;

use super::{conflicts, repetition};
use crate::lock_order;

/// Which condition variable a search uses: loom's `Condvar`, or Biglock's replacement, which speeds
/// up the search by skipping equivalent executions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Uses Biglock's replacement for loom's `Condvar`, unless the model calls
    /// [`use_looms_condvar`].
    #[default]
    Usual,
    /// Uses Biglock's replacement for loom's `Condvar`, even if the model asks for the original.
    WithoutRepeats,
    /// Uses loom's `Condvar`.
    LoomsCondvar,
    /// Deliberately unsound, to test the checker. Keeps Biglock's replacement for loom's `Condvar`
    /// even after a broadcast without the mutex, which can make the replacement miss interleavings.
    IgnoresUnguarded,
    /// Deliberately unsound, to test the checker. Uses Biglock's replacement for loom's `Condvar`,
    /// and tries no other interleavings once a thread has woken from a wait.
    StopsAtWakeUp,
}

// Loom runs all model threads as coroutines on one OS thread, so they share this state.
thread_local! {
    static WAIT: Cell<Wait> = const { Cell::new(Wait::LoomsCondvar) };
    static IS_UNSOUND: Cell<bool> = const { Cell::new(false) };
}

/// Makes this model use loom's own `Condvar`. Call it at the start of the model's body.
pub(crate) fn use_looms_condvar() {
    if WAIT.get() == Wait::Usual {
        sync::set_parking(false);
    }
}

/// Runs `search` with the condition variable that `wait` selects: loom's `Condvar`, or Biglock's
/// replacement, which needs fewer executions.
///
/// The replacement can miss interleavings if a thread broadcasts without holding the mutex. After
/// such a broadcast, this function calls `discard` to drop the results, and searches again with
/// loom's `Condvar`. Every execution must call [`begin_execution`] first.
pub(crate) fn soundly<R>(wait: Wait, search: impl Fn() -> R, discard: impl FnOnce()) -> R {
    let run = |wait| {
        WAIT.set(wait);
        IS_UNSOUND.set(false);
        repetition::begin_search();
        let result = search();
        let is_unsound = is_unsound();
        // Reset the lock's state and hook, because a later search on this thread might run without
        // this harness.
        sync::begin_execution();
        sync::set_lock_hook(None);
        (result, is_unsound)
    };
    match run(wait) {
        (result, false) => result,
        (_, true) => {
            discard();
            run(Wait::LoomsCondvar).0
        }
    }
}

/// Resets the instrumented locks and their records at the start of an execution.
pub(crate) fn begin_execution() {
    if is_unsound() {
        // This search will be discarded, because an earlier execution broadcast without holding the
        // mutex, which can hide interleavings. Loom has no way to abort a search, but `skip_branch`
        // makes it run out of interleavings after a few more executions.
        loom::skip_branch();
    }
    sync::begin_execution();
    sync::set_parking(WAIT.get() != Wait::LoomsCondvar);
    conflicts::order_all_locks(false);
    lock_order::begin_execution();
    repetition::begin_execution();
}

/// Called when a thread wakes from a wait. Implements `Wait::StopsAtWakeUp`.
pub(super) fn resumed() {
    if WAIT.get() == Wait::StopsAtWakeUp && sync::is_exploring() {
        loom::skip_branch();
    }
}

/// Whether an execution of the current search has broadcast without the mutex.
fn is_unsound() -> bool {
    if sync::has_unguarded_broadcast() && WAIT.get() != Wait::IgnoresUnguarded {
        IS_UNSOUND.set(true);
    }
    IS_UNSOUND.get()
}
