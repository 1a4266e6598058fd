//! Chooses the pairs of operations that race from each state.
//!
//! Each pair first runs in its two serial orders. That shows which operations may fail in the race,
//! and how long the search will take. A pair need not race from a state if, in an earlier state,
//! both serial orders had the same critical sections, file operations and results. So the search
//! grows by itself where an edit adds a path. An edit may also turn a short race into a long one,
//! but it cannot remove a race from the default run that way.

use std::sync::Mutex;

use super::operations::{COMPACT_AND_APPEND, COMPACT_AND_FREE, OPERATIONS, Operation, Thread};
use super::scene::Outcome;
use super::serial::Serial;
use super::states::{PLAIN, State};
use crate::harness::locked;
use crate::world::World;

/// Which races a model searches.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Scope {
    /// The short races, in every interleaving.
    Short,
    /// All other races, with a preemption bound. This includes races of three threads, in which the
    /// background thread frees what the disk thread has compacted.
    Long,
    /// The long races that `--all` can afford to search in every interleaving.
    Wider,
}

pub(super) struct Case {
    pub(super) state: &'static State,
    pub(super) operations: [Operation; 2],
    /// Whether the storage's own thread runs the jobs.
    pub(super) has_thread: bool,
    pub(super) serial: Serial,
    pub(super) text: String,
    outcomes: Mutex<Vec<Outcome>>,
}

impl Case {
    pub(super) fn has(&self, operation: Operation) -> bool {
        self.operations.contains(&operation)
    }

    /// Records `outcome`, and returns false if an earlier execution has had it too.
    pub(super) fn is_new(&self, outcome: Outcome) -> bool {
        let mut known = locked(&self.outcomes);
        let is_new = !known.contains(&outcome);
        known.extend(is_new.then_some(outcome));
        is_new
    }

    fn is_short(&self) -> bool {
        // A `WithSnapshotFiles` cannot run without its own thread, which then races as a third.
        let has_third = self.state.layout.has_other_log();
        let max = if has_third { 100 } else { 1000 };
        // The serial orders do not show the jobs that can run between two writes.
        self.serial.orders() <= max && !self.has(COMPACT_AND_APPEND)
    }

    fn is_affordable(&self) -> bool {
        // Critical sections order most file operations, but not the many reads of a reader.
        let [_, second] = self.operations;
        let reads = second.thread() == Thread::Reader || second == Operation::ReadAll;
        let has_few_sections = self.serial.section_orders() <= 400 && !reads;
        let is_small = self.serial.orders() <= 5000 || has_few_sections;
        is_small && !self.state.layout.has_other_log()
    }
}

/// The cases that start from `states`, shortest first: either those with the operation `Jobs`, or
/// all others.
pub(super) fn plan(
    world: &World,
    states: &[&'static State],
    has_jobs: bool,
    scope: Scope,
) -> Vec<Case> {
    // Every model compares with the plain state, but only those that list it race from it.
    let is_plain = |state: &State| state.text == PLAIN.text;
    let plain = (!is_plain(states[0])).then_some(&PLAIN);
    let mut cases = Vec::new();
    for operations in pairs().filter(|pair| pair.contains(&Operation::Jobs) == has_jobs) {
        let is_trio = scope == Scope::Long && operations.contains(&COMPACT_AND_FREE);
        let ([a, b], has_thread) = (operations, has_jobs || is_trio);
        let mut known: Vec<Case> = Vec::new();
        for state in plain.iter().chain(states) {
            let serial = Serial::run(world, state, operations, has_thread);
            if serial.is_possible() && !known.iter().any(|it| serial.is_covered_by(&it.serial)) {
                known.push(Case {
                    state,
                    operations,
                    has_thread,
                    serial,
                    text: format!("The storage has {}. {a:?} races with {b:?}", state.text),
                    outcomes: Mutex::default(),
                });
            }
        }
        known.retain(|case| plain.is_none() || !is_plain(case.state));
        known.retain(|case| match scope {
            Scope::Short => case.is_short(),
            Scope::Long => !case.is_short() || is_trio,
            Scope::Wider => !case.is_short() && case.is_affordable(),
        });
        cases.extend(known);
    }
    cases.sort_by_key(|case| case.serial.orders());
    cases
}

/// Every pair of operations that can overlap.
fn pairs() -> impl Iterator<Item = [Operation; 2]> {
    let all = OPERATIONS.iter().enumerate();
    let all = all.flat_map(|(at, &a)| OPERATIONS[at..].iter().map(move |&b| [a, b]));
    all.filter(|&[a, b]| a.can_race_with(b))
}
