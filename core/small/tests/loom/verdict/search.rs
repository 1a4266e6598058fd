//! Runs a model: one search of loom for each combination of its choices, within a budget.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::panic::Location;
use std::sync::{Arc, Mutex};

use biglock_lock::Step;
use biglock_lock::sync::{self, Operation};
use biglock_small_loom::source::Entered;
use biglock_small_loom::support::{Checker, Event, Model, POLLS, locked};
use generator::{Generator, Gn};

use crate::trace::{Item, Trace};

/// More thread switches than an execution has, unless a thread never sleeps. Loom then panics.
const MAX_BRANCHES: usize = 10_000;

/// The executions of each scenario, once a model has exceeded its budget with every bound.
pub(crate) const LAST_RESORT: usize = 100;

/// The goals that a correct redesign can make unreachable: it may propose a lost line again, or
/// become leader in the critical section that receives the deciding vote. The other goals are
/// required, because a node can satisfy every property and still make no progress, for example by
/// postponing its campaign forever.
const OPTIONAL_GOALS: &[&str] = &["lost", "a newer term voids a majority"];

/// The sections that any test has entered.
pub(crate) static ENTERED: Mutex<Entered> = Mutex::new(Entered::new());

/// How much of a scenario is searched. A model moves on to the next depth whenever it exceeds its
/// budget. It repeats the current scenario, and keeps the results of the finished ones.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Depth {
    #[default]
    Complete,
    /// Loom interrupts a thread that could continue at most this often in an execution.
    Preemptions(usize),
    /// The first executions with one preemption.
    FirstExecutions,
}

#[derive(Default)]
pub(crate) struct Search(pub(crate) Mutex<Progress>);

#[derive(Default)]
pub(crate) struct Progress {
    /// For each choice, in order: the chosen option and the number of options.
    choices: Vec<(usize, usize)>,
    choices_made: usize,
    pub(crate) scenarios: usize,
    pub(crate) oversized_scenarios: usize,
    pub(crate) executions: usize,
    pub(crate) depth: Depth,
    pub(crate) goals: BTreeSet<&'static str>,
    pub(crate) missed_goal: Option<&'static str>,
    pub(crate) limits: BTreeSet<&'static str>,
    pub(crate) trace: Trace,
}

impl Search {
    /// Searches all scenarios, with `budget` executions for each depth. The first one of a scenario
    /// does not count, because no bound would save it. Panics at a failure.
    pub(crate) fn run(self: &Arc<Self>, model: &'static Model, budget: usize) {
        sync::set_operation_hook(Some(record_section));
        let mut left = budget;
        loop {
            let depth = locked(&self.0).depth;
            let (bound, next) = match depth {
                Depth::Complete => (None, Some(Depth::Preemptions(2))),
                Depth::Preemptions(1) => (Some(1), Some(Depth::FirstExecutions)),
                Depth::Preemptions(bound) => (Some(bound), Some(Depth::Preemptions(bound - 1))),
                Depth::FirstExecutions => (Some(1), None),
            };
            // Loom does not tell whether it has finished. One execution above the budget does.
            let most = next.map_or(LAST_RESORT, |_| left.saturating_add(2));
            let counted = self.run_scenario(model, bound, most) - 1;
            let mut progress = locked(&self.0);
            if let Some(next) = next.filter(|_| counted > left) {
                (progress.depth, left) = (next, budget);
            } else if progress.next_scenario() {
                left = left.saturating_sub(counted);
            } else {
                let mut goals = model.goals.iter().copied();
                progress.missed_goal = goals.find(|goal| !progress.goals.contains(goal));
                return;
            }
        }
    }

    /// Returns the number of executions, which does not exceed `most`.
    fn run_scenario(
        self: &Arc<Self>,
        model: &'static Model,
        preemptions: Option<usize>,
        most: usize,
    ) -> usize {
        // `Builder::new` reads the `LOOM_*` variables. None of them may shorten the search.
        let mut loom = loom::model::Builder::new();
        loom.preemption_bound = preemptions;
        // Loom looks at its limit only at a checkpoint, before the execution with that number.
        loom.checkpoint_interval = most.saturating_add(1);
        loom.max_permutations = Some(most);
        loom.max_duration = None;
        loom.checkpoint_file = None;
        loom.max_branches = MAX_BRANCHES;
        let (search, before) = (self.clone(), locked(&self.0).executions);
        loom.check(move || search.execute(model));
        locked(&self.0).executions - before
    }

    fn execute(self: &Arc<Self>, model: &'static Model) {
        locked(&self.0).next_execution();
        sync::begin_execution();
        // This wait reaches the same orders of locks as loom's `Condvar`, in fewer executions.
        sync::set_parking(true);
        sync::stop_exploring();
        let checker = self.clone();
        on_large_stack(move || model.execute(checker));
        let is_sound = !sync::has_unguarded_broadcast();
        assert!(is_sound, "the search needs each broadcast under the lock");
    }
}

impl Progress {
    /// Whether all scenarios have run with all their interleavings, and have reached all goals.
    pub(crate) fn is_complete(&self) -> bool {
        !self.omits_executions() && self.missed_goal.is_none()
    }

    /// Returns a required goal that the node has missed even though the search was complete.
    pub(crate) fn missed_required_goal(&self, model: &Model) -> Option<&'static str> {
        if self.omits_executions() {
            return None;
        }
        let mut goals = model.goals.iter().copied();
        goals.find(|goal| !self.goals.contains(goal) && !OPTIONAL_GOALS.contains(goal))
    }

    /// Whether the search has left out executions, so that a correct node can miss any goal.
    fn omits_executions(&self) -> bool {
        self.depth != Depth::Complete || self.oversized_scenarios > 0 || self.limits.contains(POLLS)
    }

    fn next_execution(&mut self) {
        self.executions += 1;
        self.choices_made = 0;
        self.trace.clear();
    }

    /// Moves to the next combination of choices. Returns false after the last one.
    fn next_scenario(&mut self) -> bool {
        self.scenarios += 1;
        while let Some((option, options)) = self.choices.pop() {
            if option + 1 < options {
                self.choices.push((option + 1, options));
                return true;
            }
        }
        false
    }
}

impl Checker for Search {
    fn choose(&self, options: usize) -> usize {
        let progress = &mut *locked(&self.0);
        if progress.choices_made == progress.choices.len() {
            progress.choices.push((0, options));
        }
        progress.choices_made += 1;
        progress.choices[progress.choices_made - 1].0
    }

    fn reached(&self, goal: &'static str) {
        locked(&self.0).goals.insert(goal);
    }

    fn leaves_out(&self, limit: &'static str) {
        locked(&self.0).limits.insert(limit);
    }

    fn lacks_threads(&self) {
        locked(&self.0).oversized_scenarios += 1;
    }

    fn record(&self, thread: &'static str, event: Event<'_>) {
        // This runs the protocol's getters. If one panics, the thread never releases its locks.
        if let Some(item) = Item::of(event) {
            locked(&self.0).trace.record(thread, item);
        }
    }
}

fn record_section(place: &'static Location<'static>, operation: Operation) {
    if let Operation::Section { section, step, .. } = operation
        && step == Step::Entered
        && place.file().ends_with("small_raft.rs")
    {
        locked(&ENTERED).insert((place.line(), section));
    }
}

/// Loom gives the main thread 32 kB, which is too little for a node, and has no setting for that.
fn on_large_stack(body: impl FnOnce() + Send + 'static) {
    const WORDS: usize = 0x8000;
    // A new stack for each execution would cost system calls and page faults.
    thread_local! {
        static IDLE: Cell<Option<Generator<'static, (), ()>>> = const { Cell::new(None) };
    }
    let mut inner = match IDLE.take() {
        Some(mut idle) => {
            idle.init_code(body);
            idle
        }
        None => Gn::<()>::new_opt(WORDS, body),
    };
    inner.resume();
    while !inner.is_done() {
        #[allow(deprecated, reason = "passes on loom's switch to another thread")]
        generator::yield_with(());
        inner.resume();
    }
    IDLE.set(Some(inner));
}
