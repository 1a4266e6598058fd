//! The search settings that differ between users' checks and Biglock's own models.
//!
//! The harness cannot know what a user's code shares outside its monitors, or how much stack it
//! needs. For a user's check, loom therefore tries every order of critical sections, threads get
//! large stacks, and timeouts expire without the check having to advance a clock.
//!
//! A check that advances the clocks itself is *scripted*, and its timeouts must not expire on their
//! own. The harness learns that a check is scripted only when the check first advances a clock. The
//! parent process then restarts the search in scripted mode.

use std::cell::Cell;

use biglock::Clock;
use biglock::lock::sync::{self, model_time};

use super::{Run, conflicts, overdue};

/// Stack sizes in machine words. Users' checks get 8 MB, like a main thread on Linux. Biglock's own
/// models get 256 kB, which is enough to report a failed assertion.
const STACKS: (usize, usize) = (0x10_0000, 0x8000);

const SCRIPTED: &str = "the deadlines of monitors and of the node pass only by `pass_time`";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Own,
    Users,
    Scripted,
}

// Loom runs all model threads as coroutines on one OS thread, so they share this state.
thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Own) };
    pub(crate) static MOVES_CLOCKS: Cell<bool> = const { Cell::new(false) };
}

/// Configures searches on this thread for a user's check. `is_scripted` means that the check
/// advances the clocks itself.
pub fn select_users_check(is_scripted: bool) {
    MODE.set([Mode::Users, Mode::Scripted][usize::from(is_scripted)]);
    sync::set_expiry_hook(Some(overdue::before_timeout));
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

/// Called when a check advances a clock itself. Such a check needs manual clocks. If this search
/// lets timeouts expire on their own instead, the function panics, and the parent process reacts by
/// restarting the search with manual clocks.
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
