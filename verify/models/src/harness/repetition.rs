//! Detects non-deterministic models, which behave differently under the same thread schedule.
//!
//! Loom replays a prefix of the previous execution, and then schedules a different thread. It does
//! not check that the replay behaves the same, so this module does. The first difference between
//! consecutive executions must be which thread runs, never what a thread does.

use std::cell::RefCell;
use std::fmt;

use biglock::lock::Step;
use biglock::lock::sync::{self, Operation};
use loom::thread::{self, ThreadId};

use super::mode;
use crate::lock_order;
use crate::places::Place;

/// The start of the failure message for a non-deterministic model.
pub(crate) const DIFFER: &str = "executions differ although their threads ran in the same order";
pub(crate) const REMEDY: &str = "A check must be deterministic. Look for the order of a HashMap or \
    HashSet, a clock, random numbers, or a static or thread-local that keeps its value.";

/// A step of a thread, recorded so that consecutive executions can be compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Requests(u64, Place),
    Takes,
    Enters(&'static str, Place),
    /// The thread leaves a critical section. The flag is true if it broadcast.
    Leaves(bool, Place),
    Waits(Place),
    Resumes(Place),
    /// The thread continues after an unlock, or reads a `KvStore`. Recorded only in searches that
    /// can switch threads at these points (see the `finer` module).
    Continues,
    Reaches(&'static str),
    Ends,
}

impl Action {
    /// Converts a lock operation to an action. Returns `None` for an operation that need not be
    /// recorded, because it follows from the recorded ones.
    pub(super) fn of(place: Place, operation: Operation) -> Option<Action> {
        Some(match operation {
            Operation::Requests(mutex) => Action::Requests(mutex, place),
            Operation::Wait | Operation::Join => Action::Waits(place),
            Operation::Resume => Action::Resumes(place),
            Operation::Section { section, step, .. } => match step {
                Step::Entered => Action::Enters(section, place),
                Step::Left(broadcast) => Action::Leaves(broadcast, place),
                _ => return None,
            },
            _ => return None,
        })
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Requests(mutex, at) => write!(f, "requests lock {} at {at}", mutex + 1),
            Action::Takes => write!(f, "takes a lock"),
            Action::Enters(section, at) => write!(f, "begins the section {section:?} at {at}"),
            Action::Leaves(true, at) => write!(f, "broadcasts in the section at {at}"),
            Action::Leaves(false, at) => write!(f, "does not broadcast in the section at {at}"),
            Action::Waits(at) => write!(f, "waits at {at}"),
            Action::Resumes(at) => write!(f, "continues at {at}"),
            Action::Continues => write!(f, "continues after an unlock or reads a store"),
            Action::Reaches(goal) => write!(f, "reaches the goal {goal:?}"),
            Action::Ends => write!(f, "ends"),
        }
    }
}

#[derive(Default)]
struct Record {
    /// The sequence of (thread number, action). The first `done` items belong to the current
    /// execution. The rest are left from the previous execution, which loom is replaying.
    actions: Vec<(u8, Action)>,
    done: usize,
    /// Maps loom's thread IDs to numbers that are the same in every execution.
    threads: Vec<(ThreadId, u8)>,
}

// Loom runs all model threads as coroutines on one OS thread, so they share this state.
thread_local! {
    static RECORD: RefCell<Record> = RefCell::default();
}

/// Clears the recorded actions, because the first execution of a search replays nothing.
pub(super) fn begin_search() {
    RECORD.take();
}

pub(super) fn begin_execution() {
    RECORD.with_borrow_mut(|record| {
        record.actions.truncate(std::mem::take(&mut record.done));
        record.threads.clear();
    });
}

/// Records an action of the current thread, before loom can switch to another one.
///
/// # Panics
/// If the thread did something else at this point of the previous execution.
pub(crate) fn record(action: Action) {
    // Biglock's own models have a long set-up, so record their actions only while loom is exploring
    // interleavings. Non-determinism in the set-up is still detected if it changes what the threads
    // do later.
    if !sync::is_exploring() && !mode::is_users() {
        return;
    }
    if let Some(before) = RECORD.with_borrow_mut(|record| record.add(action)) {
        let (_, name) = lock_order::current_thread();
        panic!("{DIFFER}: {name} {action}, but in the previous execution it {before}. {REMEDY}");
    }
}

impl Record {
    /// Records `action`. If the same thread did something else at this point of the previous
    /// execution, returns that other action instead.
    fn add(&mut self, action: Action) -> Option<Action> {
        let id = thread::current().id();
        let known = self.threads.iter().find(|(other, _)| *other == id).copied();
        let (_, thread) = known.unwrap_or_else(|| {
            self.threads.push((id, lock_order::current_thread().0));
            self.threads[self.threads.len() - 1]
        });
        match self.actions.get(self.done) {
            Some(&(same, before)) if same == thread && before != action => return Some(before),
            Some(&(same, _)) if same == thread => {}
            _ => {
                self.actions.truncate(self.done);
                self.actions.push((thread, action));
            }
        }
        self.done += 1;
        None
    }
}
