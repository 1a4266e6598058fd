//! Selects how the threads of a search wait, and repeats the search if that was unsound.
//!
//! The facade has two waits: loom's `Condvar`, and one that reaches the same orders of locks in
//! fewer executions. The second is sound only if each broadcast holds the mutex of the sleepers.

use std::cell::Cell;

use biglock::lock::sync;

use super::{conflicts, repetition};
use crate::lock_order;

/// How the threads of a search wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Without repeats, unless the model calls [`use_looms_condvar`].
    #[default]
    Usual,
    /// Without repeats.
    WithoutRepeats,
    /// On loom's `Condvar`.
    LoomsCondvar,
    /// Wrong on purpose: without repeats, even after a broadcast without the mutex.
    IgnoresUnguarded,
    /// Wrong on purpose: without repeats, and loom explores nothing after a wake-up.
    StopsAtWakeUp,
}

// All threads of an execution are coroutines on one thread of the system.
thread_local! {
    static WAIT: Cell<Wait> = const { Cell::new(Wait::LoomsCondvar) };
    static IS_UNSOUND: Cell<bool> = const { Cell::new(false) };
}

/// Lets this model wait on loom's own `Condvar`. Call it first in the body.
pub(crate) fn use_looms_condvar() {
    if WAIT.get() == Wait::Usual {
        sync::set_parking(false);
    }
}

/// Runs `search`, whose executions each call [`begin_execution`] first. If it was unsound, calls
/// `discard` and runs it again on loom's `Condvar`.
pub(crate) fn soundly<R>(wait: Wait, search: impl Fn() -> R, discard: impl FnOnce()) -> R {
    let run = |wait| {
        WAIT.set(wait);
        IS_UNSOUND.set(false);
        repetition::begin_search();
        let result = search();
        let is_unsound = is_unsound();
        // A later search on this thread may not use this harness.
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

/// Prepares the facade for an execution of the current search.
pub(crate) fn begin_execution() {
    if is_unsound() {
        // Loom cannot abandon a search. Without new branches, it ends after a few executions.
        loom::skip_branch();
    }
    sync::begin_execution();
    sync::set_parking(WAIT.get() != Wait::LoomsCondvar);
    conflicts::order_all_locks(false);
    lock_order::begin_execution();
    repetition::begin_execution();
}

/// The current thread continues after a wait.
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
