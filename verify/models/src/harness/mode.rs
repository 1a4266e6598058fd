//! How the search of a user's check differs from that of our own models.
//!
//! The harness cannot know what a user's code shares outside its monitors, or what it needs. So
//! loom runs every sequence of its sections, on large stacks, and its deadlines pass by themselves.
//!
//! A check that moves the clocks itself is *scripted*: no other deadline may pass. That shows only
//! while it runs, so the parent process then repeats the search in that mode.

use std::cell::Cell;

use biglock::Clock;
use biglock::lock::sync::model_time;

use super::{Run, conflicts};

/// In words: 8 MB, as a main thread has on Linux, and enough for a failing assertion.
const STACKS: (usize, usize) = (0x10_0000, 0x8000);

const SCRIPTED: &str = "the deadlines of monitors and of the node pass only by `pass_time`";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Own,
    Users,
    Scripted,
}

// All threads of an execution are coroutines on one thread of the system.
thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Own) };
    pub(crate) static MOVES_CLOCKS: Cell<bool> = const { Cell::new(false) };
}

/// From now on, this thread searches the check of a user.
pub fn select_users_check(is_scripted: bool) {
    MODE.set([Mode::Users, Mode::Scripted][usize::from(is_scripted)]);
}

pub(crate) fn is_users() -> bool {
    MODE.get() != Mode::Own
}

pub(super) fn is_scripted() -> bool {
    MODE.get() == Mode::Scripted
}

/// The size of a thread's stack, in words.
pub(crate) fn stack() -> usize {
    if is_users() { STACKS.0 } else { STACKS.1 }
}

/// A thread moves a clock.
pub(super) fn clock_moves() {
    MOVES_CLOCKS.set(true);
    assert!(MODE.get() != Mode::Users, "the check is scripted");
}

/// The clock of a monitor that the model creates.
pub(crate) fn clock() -> Clock {
    match MODE.get() {
        Mode::Users => Clock::monotonic(),
        Mode::Own | Mode::Scripted => Clock::manual(),
    }
}

pub(super) fn begin_execution(run: &Run) {
    model_time::begin(MODE.get() == Mode::Users);
    conflicts::order_all_locks(is_users());
    if is_scripted() {
        run.record_limit(SCRIPTED);
    }
}
