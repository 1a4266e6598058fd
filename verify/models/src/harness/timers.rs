//! Keeps the search finite when threads wait with timeouts. Under loom a timeout may expire at any
//! moment, so a thread that waits in a loop could produce arbitrarily long executions.

use std::cell::RefCell;

use biglock::lock::sync;
use loom::thread::{self, ThreadId};

use super::{Run, finer, stages};
use crate::checker;

/// How many times one thread may time out in an execution. If the thread then begins another timed
/// wait, loom stops trying other interleavings. The message in [`LIMIT`] repeats this number.
const EXPLORED: usize = 3;
const LIMIT: &str = "the search stops when a thread waits again after three timeouts";

/// How many times a thread yields before a timed wait, so that the other threads can run before the
/// timeout expires. Needed only while loom's exploration of interleavings is turned off.
const PATIENCE: usize = 16;

// Loom runs all model threads as coroutines on one OS thread, so they share this state.
thread_local! {
    /// For each timeout that has expired in this execution, the thread that was waiting.
    static TIMEOUTS: RefCell<Vec<ThreadId>> = const { RefCell::new(Vec::new()) };
}

pub(super) fn begin_execution() {
    TIMEOUTS.take();
}

/// Called when a thread begins a timed wait. If the thread has already timed out `EXPLORED` times,
/// the rest of this execution runs in a single interleaving.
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

/// Records that the current thread's wait has timed out.
pub(super) fn passed() {
    stages::HAS_TIMEOUTS.set(true);
    TIMEOUTS.with_borrow_mut(|all| all.push(thread::current().id()));
}

/// Whether a wait of this execution has timed out.
pub(crate) fn has_passed() -> bool {
    TIMEOUTS.with_borrow(|all| !all.is_empty())
}
