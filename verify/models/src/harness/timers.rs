//! Waits with a timeout. The facade lets one pass at any moment, so a thread that waits in a loop
//! has executions of any length. This module keeps the search finite.

use std::cell::RefCell;

use biglock::lock::sync;
use loom::thread::{self, ThreadId};

use super::{Run, finer, stages};
use crate::checker;

/// The search covers so many timeouts of each thread in one execution. [`LIMIT`] names the number.
const EXPLORED: usize = 3;
const LIMIT: &str = "the search stops when a thread waits again after three timeouts";

/// How often a thread lets the others run before a timeout that the search does not cover.
const PATIENCE: usize = 16;

// All threads of an execution are coroutines on one thread of the system.
thread_local! {
    /// The thread of each timeout so far.
    static TIMEOUTS: RefCell<Vec<ThreadId>> = const { RefCell::new(Vec::new()) };
}

pub(super) fn begin_execution() {
    TIMEOUTS.take();
}

/// The current thread begins a wait with a timeout.
pub(super) fn started(run: &Run) {
    finer::HAS_DEADLINES.set(true);
    let id = thread::current().id();
    let own = TIMEOUTS.with_borrow(|all| all.iter().filter(|other| **other == id).count());
    if own >= EXPLORED && sync::is_exploring() {
        run.stop_early(LIMIT);
    }
    if !sync::is_exploring() {
        (0..PATIENCE).for_each(|_| checker::yield_now());
    }
}

/// The wait of the current thread has timed out.
pub(super) fn passed() {
    stages::HAS_TIMEOUTS.set(true);
    TIMEOUTS.with_borrow_mut(|all| all.push(thread::current().id()));
}

/// Whether a wait of this execution has timed out.
pub(crate) fn has_passed() -> bool {
    TIMEOUTS.with_borrow(|all| !all.is_empty())
}
