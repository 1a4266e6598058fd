//! How the search of a user's check differs from that of our own models.
//!
//! The harness cannot know what a user's code shares outside its monitors, or what it needs. So
//! loom runs every sequence of its sections, on large stacks, and its deadlines pass by themselves.
//!
//! Before the search, the harness *rehearses* one execution several times, with timeouts as late as
//! possible. That shows differences between executions which a small search would miss, and whether
//! the check moves the clocks itself.

use std::cell::Cell;

use biglock::Clock;
use biglock::lock::sync::model_time;

use super::{Run, conflicts, timers};

/// A difference that half of all executions have is missed once in 30,000 runs.
const REHEARSALS: usize = 16;

/// In words: 8 MB, as a main thread has on Linux, and enough for a failing assertion.
const STACKS: (usize, usize) = (0x10_0000, 0x8000);

const SCRIPTED: &str = "the deadlines of monitors and of the node pass only by `pass_time`";

// All threads of an execution are coroutines on one thread of the system.
thread_local! {
    static IS_USERS: Cell<bool> = const { Cell::new(false) };
    static REHEARSES: Cell<bool> = const { Cell::new(false) };
    static MOVES_CLOCKS: Cell<bool> = const { Cell::new(false) };
}

/// From now on, this thread searches the check of a user.
pub(crate) fn select_users() {
    IS_USERS.set(true);
}

pub(crate) fn is_users() -> bool {
    IS_USERS.get()
}

/// The size of a thread's stack, in words.
pub(crate) fn stack() -> usize {
    if is_users() { STACKS.0 } else { STACKS.1 }
}

/// Calls `execute`, which runs one execution, for each rehearsal.
pub(super) fn rehearse(execute: impl Fn()) {
    MOVES_CLOCKS.set(false);
    REHEARSES.set(true);
    (0..if is_users() { REHEARSALS } else { 0 }).for_each(|_| execute());
    REHEARSES.set(false);
}

pub(super) fn rehearses() -> bool {
    REHEARSES.get()
}

/// A thread moves a clock. If it did not need a timeout for that, the check controls the time.
pub(super) fn clock_moves() {
    if rehearses() && !timers::has_passed() {
        MOVES_CLOCKS.set(true);
    }
}

fn deadlines_pass() -> bool {
    is_users() && (rehearses() || !MOVES_CLOCKS.get())
}

/// The clock of a monitor that the model creates.
pub(crate) fn clock() -> Clock {
    if deadlines_pass() {
        Clock::monotonic()
    } else {
        Clock::manual()
    }
}

pub(super) fn begin_execution(run: &Run) {
    model_time::begin(deadlines_pass());
    conflicts::order_all_locks(is_users());
    if is_users() && !deadlines_pass() {
        run.record_limit(SCRIPTED);
    }
}
