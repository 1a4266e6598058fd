//! Receives the lock, wait and join operations that `biglock-lock` reports under loom, and records
//! them in the current execution.

use std::cell::RefCell;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use biglock::NodeId;
use biglock::lock::Step;
use biglock::lock::sync::{self, Operation};
use biglock_verify_report::diagram::FIRST_MONITOR;

use super::background::NODE;
use super::repetition::{self, Action};
use super::{Run, locked, mode, overdue, timers, waits};
use crate::history::Event;
use crate::places::{self, Place};

/// Each monitor has an ID in the diagram of an execution. Monitors that the code under test creates
/// internally are numbered from this ID. Monitors that the model creates have lower IDs.
const FIRST_INNER_MONITOR: u64 = FIRST_MONITOR + 100;

/// A monitor belongs to Biglock's libraries if the type name of its state has one of these
/// prefixes.
const SHIPPED: [&str; 3] = ["biglock::", "biglock_storage::", "biglock_udp::"];

/// The name of the critical section in which a thread advances a manual clock.
const TICK: &str = "let time pass";

thread_local! {
    static RUN: RefCell<Weak<Run>> = const { RefCell::new(Weak::new()) };
}

/// Resets the per-execution state, and directs all further lock operations to `run`.
pub(super) fn begin(run: &Arc<Run>) {
    RUN.set(Arc::downgrade(run));
    places::begin_execution();
    timers::begin_execution();
    overdue::begin_execution();
    mode::begin_execution(run);
    sync::set_spinning(false);
    sync::set_spawn_limit(None);
    sync::set_operation_hook(Some(on_operation));
}

/// Runs `body` without recording its lock operations, so that a failure does not list them. Loom
/// must not be exploring.
pub(crate) fn unrecorded<R>(body: impl FnOnce() -> R) -> R {
    sync::set_operation_hook(None);
    let result = body();
    sync::set_operation_hook(Some(on_operation));
    result
}

/// The current execution.
pub(super) fn current_run() -> Option<Arc<Run>> {
    RUN.with_borrow(Weak::upgrade)
}

fn on_operation(place: Place, operation: Operation) {
    let Some(run) = current_run() else {
        return;
    };
    if let Some(action) = Action::of(place, operation) {
        repetition::record(action);
    }
    if let Some(background) = run.background.get() {
        background.on_operation(&run, operation);
    }
    match operation {
        Operation::Requests(_) | Operation::Sleep | Operation::Await { .. } => return,
        Operation::Timer => return timers::started(&run),
        Operation::Timeout => return timers::passed(),
        Operation::Section { thread, .. } if run.is_barrier(thread) => return,
        Operation::Section {
            unobserved: Some((address, state)),
            thread,
            section,
            step,
        } if SHIPPED.iter().any(|prefix| state.starts_with(prefix)) => {
            match step {
                Step::Wants => {
                    places::assert_unlocked("takes a second lock");
                    run.arrived();
                }
                Step::Waits(what) => run.reached_by_threads(what),
                _ => {}
            }
            run.inner_step((address, state), thread, section, step);
        }
        // Also record the monitors that a user's program creates internally, so that the check's
        // invariants are evaluated after their critical sections too.
        Operation::Section {
            unobserved: Some(monitor),
            thread,
            section,
            step,
        } if mode::is_users() => run.inner_step(monitor, thread, section, step),
        Operation::Section {
            section: TICK,
            thread,
            ..
        } if run.has_started() && thread != NODE => mode::clock_moves(),
        Operation::Join => places::assert_unlocked("joins another one"),
        Operation::Resume => waits::resumed(),
        _ => {}
    }
    let explores = run.has_started() && !run.has_ended.load(Ordering::Relaxed);
    places::record(place, operation, explores);
}

impl Run {
    /// Records a step of a critical section for the diagram. A monitor's observer normally records
    /// the steps, but some monitors have no observer, such as those inside a storage or transport.
    fn inner_step(
        &self,
        (address, state): (usize, &'static str),
        thread: &'static str,
        section: &'static str,
        step: Step,
    ) {
        let mut known = locked(&self.inner_monitors);
        let number = known.iter().position(|other| *other == address);
        let number = number.unwrap_or_else(|| {
            known.push(address);
            known.len() - 1
        });
        self.record(Event::Section {
            node: NodeId(FIRST_INNER_MONITOR + number as u64),
            lock: state.rsplit(':').next().unwrap_or(state),
            thread,
            section,
            step,
            view: None,
        });
    }
}
