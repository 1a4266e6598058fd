//! The *finer search*, which tries additional context switches in a user's check after all other
//! searches have passed.
//!
//! The other searches make two simplifications. They treat a critical section and the code after it
//! as one atomic step, and they let no time pass for a waiting thread that is woken by a broadcast.
//! The finer search also switches threads after an unlock and before a `KvStore` read. If the check
//! uses timeouts, a second pass delays each wake-up until just before the wait would time out.
//!
//! The extra switches multiply the number of executions, so this search has a budget, and tries
//! schedules with few preemptions first. It runs in a separate process, because the parent needs
//! the results of the other searches even if this search fails.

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

/// The search with extra context switches has a budget of `n / OTHERS_PER_BUDGET` executions, where
/// `n` is the number of executions in the check's earlier searches.
const OTHERS_PER_BUDGET: u64 = 5;
/// The minimum execution budget for trying extra context switches. That many executions take about
/// 0.1 s. The planted bugs that need these switches show up within 60 executions.
const MIN_BUDGET: u64 = 200;

/// Identifies a lock that is held while the threads are spawned. A thread that begins with a
/// `KvStore` read blocks on this lock, so that it cannot run ahead of the others.
const START: (&str, NodeId) = ("the start of a reader", NodeId(0));

/// How many executions to spend on the *finer search*, which also switches threads after unlocks
/// and before `KvStore` reads. Zero if this process runs a different search. The value is not
/// thread-local, because the OS thread that detects hung searches reads it too.
static BUDGET: AtomicU64 = AtomicU64::new(0);

// Loom runs all model threads as coroutines on one OS thread, so they share this state.
thread_local! {
    /// Whether a thread has waited with a timeout in any execution.
    pub(super) static HAS_DEADLINES: Cell<bool> = const { Cell::new(false) };
    static HAS_LATE_WAKE_UPS: Cell<bool> = const { Cell::new(false) };
}

/// If `budget` is set, makes this process run only the *finer search*, which adds context switches
/// after unlocks and before `KvStore` reads. `budget` is the number of executions allowed per pass.
pub fn select_finer_search(budget: Option<u64>) {
    BUDGET.store(budget.unwrap_or(0), Relaxed);
}

pub(crate) fn is_selected() -> bool {
    BUDGET.load(Relaxed) > 0
}

pub(super) fn has_late_wake_ups() -> bool {
    HAS_LATE_WAKE_UPS.get()
}

/// How many executions to spend on trying extra context switches, given that the earlier searches
/// of the same check ran `executions` executions in total.
pub(crate) fn budget_after(executions: u64) -> u64 {
    MIN_BUDGET.max(executions / OTHERS_PER_BUDGET)
}

/// Searches with extra context switches, raising the preemption bound until the search is complete
/// or has used up its executions. The result lists no reachability goals, because the earlier
/// searches of the same check have already verified those goals.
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

/// Runs `start_threads`. In a search that adds context switches before `KvStore` reads, also blocks
/// those reads until `start_threads` returns. Otherwise a thread that begins with a read would run
/// ahead of the others.
pub(super) fn hold_reads(run: &Run, start_threads: impl FnOnce()) {
    if is_selected() {
        run.conflict(START).hold(start_threads);
    } else {
        start_threads();
    }
}

/// Called after an unlock and before a `KvStore` read, to let loom switch threads there.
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
