//! The finer search of a user's check, which follows when all others have passed.
//!
//! In those, a section and the code after it are one step, and a wait that a broadcast ends takes
//! no time. Here threads also switch after an unlock and before a read of a `KvStore`. A check with
//! deadlines then runs once more, with wake-ups just before them.
//!
//! The further switches multiply the executions, so this search has a budget, and begins with few
//! preemptions. It runs in a process of its own, because the parent needs the result of the other
//! searches even if this one fails.

use std::cell::Cell;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use biglock::NodeId;
use biglock::lock::sync::{self, Gap, model_time};

use super::conflicts;
use super::operations::current_run;
use super::repetition::{self, Action};
use super::{Combinations, Found, Run, locked};
use crate::history::Event;
use crate::scenario::CALLER;

/// The other searches together have this many times the executions of the budget.
const OTHERS_PER_BUDGET: u64 = 5;
/// About a tenth of a second. The known mistakes need fewer than 60 executions.
const MIN_BUDGET: u64 = 200;

/// The gate at which reads wait for the start barrier.
const START: (&str, NodeId) = ("the start of a reader", NodeId(0));

/// Zero unless this process runs the finer search. The watchdog reads it on another thread.
static BUDGET: AtomicU64 = AtomicU64::new(0);

// All threads of an execution are coroutines on one thread of the system.
thread_local! {
    /// Whether a thread has waited with a timeout in any execution.
    pub(super) static HAS_DEADLINES: Cell<bool> = const { Cell::new(false) };
    static HAS_LATE_WAKE_UPS: Cell<bool> = const { Cell::new(false) };
}

/// With a budget of executions, this process runs only the finer search.
pub fn select_finer_search(budget: Option<u64>) {
    BUDGET.store(budget.unwrap_or(0), Relaxed);
}

pub(crate) fn is_selected() -> bool {
    BUDGET.load(Relaxed) > 0
}

pub(super) fn has_late_wake_ups() -> bool {
    HAS_LATE_WAKE_UPS.get()
}

/// The budget of a check whose other searches have had so many executions.
pub(crate) fn budget_after(executions: u64) -> u64 {
    MIN_BUDGET.max(executions / OTHERS_PER_BUDGET)
}

/// Runs until the budget is spent. The other searches judge the goals.
pub(super) fn search(mut all: Combinations) -> Found {
    sync::set_gap_hook(Some(at_gap));
    all.rehearses = false;
    let combinations = all.count();
    for are_late in [false, true] {
        if are_late && !HAS_DEADLINES.get() {
            break;
        }
        HAS_LATE_WAKE_UPS.set(are_late);
        model_time::set_late_wake_ups(are_late);
        let end = all.executions() + BUDGET.load(Relaxed);
        for bound in [Some(1), Some(2), None] {
            all.preemption_bound = bound;
            if !all.search_all_until(end, combinations) {
                break;
            }
        }
    }
    Found {
        executions: all.executions(),
        exhausted: true,
        goals: Default::default(),
    }
}

/// Runs `start_threads` within the start barrier. A thread that begins with a read stops there.
pub(super) fn hold_reads(run: &Run, start_threads: impl FnOnce()) {
    if is_selected() {
        run.conflict(START).hold(start_threads);
    } else {
        start_threads();
    }
}

/// Other threads may run first.
fn at_gap(gap: Gap) {
    // Loom cannot switch threads while one of them unwinds.
    let Some(run) = current_run().filter(|run| is_in_race(run) && !std::thread::panicking()) else {
        return;
    };
    let events = locked(&run.events).len();
    if sync::is_exploring() {
        conflicts::switch();
    } else if gap == Gap::BeforeRead && !run.barrier_is_gone.load(Relaxed) {
        run.arrived();
        run.conflict(START).hold(|| ());
        conflicts::taken();
    }
    repetition::record(Action::Continues);
    let text = match gap {
        Gap::BeforeRead => "reads the store",
        _ if locked(&run.events).len() > events => "continues after its unlock",
        _ => return,
    };
    let current = loom::thread::current();
    let mut of_node = ["leader", "disk", "apply"].into_iter();
    let thread = of_node.find(|name| current.name() == Some(name));
    let thread = thread.unwrap_or(CALLER);
    run.record(Event::Note { thread, text });
}

fn is_in_race(run: &Run) -> bool {
    run.has_started() && !run.has_ended.load(Relaxed)
}
