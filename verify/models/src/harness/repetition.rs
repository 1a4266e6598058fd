//! Fails a model whose executions differ under one schedule.
//!
//! Loom repeats a part of the previous execution, and then lets another thread run. It does not
//! check that the repeated part is the same. So the first difference between two consecutive
//! executions must be the thread that runs, and never what one thread does.

use std::cell::RefCell;
use std::fmt;

use biglock::lock::Step;
use biglock::lock::sync::{self, Operation};
use loom::thread::{self, ThreadId};

use super::mode;
use crate::lock_order;
use crate::places::Place;

/// The start of the message, and its remedy.
pub(crate) const DIFFER: &str = "executions differ although their threads ran in the same order";
pub(crate) const REMEDY: &str = "A check must be deterministic. Look for the order of a HashMap or \
    HashSet, a clock, random numbers, or a static or thread-local that keeps its value.";

/// What a thread does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Requests(u64, Place),
    Takes,
    Enters(&'static str, Place),
    /// With whether it has broadcast.
    Leaves(bool, Place),
    Waits(Place),
    Resumes(Place),
    /// After a switch that only the finer search has.
    Continues,
    Reaches(&'static str),
    Ends,
}

impl Action {
    /// `None` for an operation that follows from the others.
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
    /// The actions of this execution with the numbers of their threads. While it repeats the
    /// previous one, the rest of that follows.
    actions: Vec<(u8, Action)>,
    done: usize,
    /// The number of each thread of this execution.
    threads: Vec<(ThreadId, u8)>,
}

// All threads of an execution are coroutines on one thread of the system.
thread_local! {
    static RECORD: RefCell<Record> = RefCell::default();
}

/// The next execution repeats no earlier one.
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
    // Our own models have long set-ups, and a difference there shows in the race.
    if !sync::is_exploring() && !mode::is_users() {
        return;
    }
    if let Some(before) = RECORD.with_borrow_mut(|record| record.add(action)) {
        let (_, name) = lock_order::current_thread();
        panic!("{DIFFER}: {name} {action}, but in the previous execution it {before}. {REMEDY}");
    }
}

impl Record {
    /// Returns the action of the previous execution, if this one contradicts it.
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
