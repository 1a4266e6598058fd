//! Records the source locations (*places*) at which a model's threads acquire locks and wait.
//!
//! Under loom, `biglock-lock` reports each operation with its caller's location. The locations are
//! used to measure coverage, and to print the file and line of each critical section in a failure.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::Location;

use biglock::lock::Step;
use biglock::lock::sync::{Operation, is_exploring};
use loom::thread::{self, Thread, ThreadId};

/// The source location of a call that locks or waits. It points at the called function's name.
pub(crate) type Place = &'static Location<'static>;

/// A critical section that a thread requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Requested {
    pub(crate) thread: &'static str,
    pub(crate) section: &'static str,
    pub(crate) place: Place,
}

/// Records that a thread woke from a wait.
#[derive(Clone, Copy)]
pub(crate) struct WakeUp {
    thread: ThreadId,
    /// Whether loom was exploring interleavings when the thread woke.
    pub(crate) is_raced: bool,
    /// Whether the thread requested a critical section before its next wake-up.
    pub(crate) has_step: bool,
}

#[derive(Default)]
struct Record {
    /// The source locations covered by all executions so far. The key is the address of the
    /// `Location`, which is faster to compare than its file path.
    reached: BTreeMap<usize, Place>,
    sections: Vec<Requested>,
    /// The threads that hold a monitor's lock, each with the name of its critical section.
    holders: Vec<(ThreadId, &'static str)>,
    /// The threads that are blocked in a wait or a join, each with the location of that call.
    blocked: Vec<(Thread, Place)>,
    wake_ups: Vec<WakeUp>,
}

// Loom runs all model threads as coroutines on one OS thread, so they share this state.
thread_local! {
    static RECORD: RefCell<Record> = RefCell::default();
    static ON_SLEEP: RefCell<Option<Box<dyn Fn()>>> = RefCell::default();
}

/// Forgets the previous execution.
pub(super) fn begin_execution() {
    ON_SLEEP.set(None);
    RECORD.with_borrow_mut(|record| {
        record.sections.clear();
        record.holders.clear();
        record.blocked.clear();
        record.wake_ups.clear();
    });
}

/// Installs a callback that every thread runs just before it blocks in a wait or a join. The
/// callback is removed when the next execution begins.
pub(crate) fn on_sleep(then: impl Fn() + 'static) {
    ON_SLEEP.set(Some(Box::new(then)));
}

/// Runs the `on_sleep` callback, if any. Call this just before the current thread blocks.
pub(crate) fn sleeps() {
    ON_SLEEP.with_borrow(|then| then.iter().for_each(|then| then()));
}

/// Records a lock, wait or join operation of the current thread.
///
/// `place` counts towards coverage only if loom is exploring interleavings and `is_in_race` is
/// true. That flag is false during a model's set-up and final assertions, which run in only one
/// order.
pub(super) fn record(place: Place, operation: Operation, is_in_race: bool) {
    let is_raced = is_in_race && is_exploring();
    if matches!(operation, Operation::Wait | Operation::Join) {
        sleeps();
    }
    RECORD.with_borrow_mut(|record| match operation {
        Operation::Section {
            thread,
            section,
            step,
            ..
        } => match step {
            Step::Wants => {
                record.sections.push(Requested {
                    thread,
                    section,
                    place,
                });
                let is_own = |woke: &&mut WakeUp| woke.thread == thread::current().id();
                let latest = record.wake_ups.iter_mut().rfind(is_own);
                latest.into_iter().for_each(|woke| woke.has_step = true);
            }
            Step::Entered | Step::Woke => {
                record.holders.push((thread::current().id(), section));
                // A thread requests its first lock before the race begins, but gets it in the race.
                if is_raced && matches!(step, Step::Entered) {
                    record.reach(place);
                }
            }
            Step::Left(_) | Step::Waits(_) => record.release(),
            _ => {}
        },
        Operation::Wait | Operation::Join => record.blocked.push((thread::current(), place)),
        _ => {
            if operation == Operation::Resume {
                let id = thread::current().id();
                record.blocked.retain(|(thread, _)| thread.id() != id);
                record.wake_ups.push(WakeUp {
                    thread: id,
                    is_raced,
                    has_step: false,
                });
            }
            if is_raced {
                record.reach(place);
            }
        }
    });
}

/// The wake-ups of the current thread so far.
pub(crate) fn wake_ups() -> Vec<WakeUp> {
    let mut all = RECORD.with_borrow(|record| record.wake_ups.clone());
    all.retain(|woke| woke.thread == thread::current().id());
    all
}

impl Record {
    fn reach(&mut self, place: Place) {
        self.reached.insert(std::ptr::from_ref(place).addr(), place);
    }

    fn release(&mut self) {
        if self.holders.len() <= 1 {
            return self.holders.clear();
        }
        let id = thread::current().id();
        if let Some(at) = self.holders.iter().rposition(|(holder, _)| *holder == id) {
            self.holders.remove(at);
        }
    }
}

/// Asserts that the current thread holds no monitor's lock while it does `what`, for example "syncs
/// a file". This enforces "do not block under the lock" (rule 4 in `core/LOCKING.md`) where the
/// compiler cannot.
#[track_caller]
pub(crate) fn assert_unlocked(what: &str) {
    let held = RECORD.with_borrow(|record| {
        let mut holders = record.holders.iter();
        holders
            .rfind(|(holder, _)| *holder == thread::current().id())
            .copied()
    });
    if let Some((_, section)) = held {
        panic!("a thread {what} while it holds the lock to {section}");
    }
}

/// Runs `body` with the current thread's locks hidden from `assert_unlocked`. Use this when the
/// thread stands in for another node's thread, which would not hold those locks.
pub(crate) fn as_another_thread(body: impl FnOnce()) {
    let held: Vec<_> = RECORD.with_borrow_mut(|record| {
        let is_own = |(holder, _): &mut (ThreadId, _)| *holder == thread::current().id();
        record.holders.extract_if(.., is_own).collect()
    });
    body();
    RECORD.with_borrow_mut(|record| record.holders.extend(held));
}

/// The source locations at which a thread acquired a lock or completed a wait, in any execution so
/// far.
pub(crate) fn reached() -> Vec<Place> {
    RECORD.with_borrow(|record| record.reached.values().copied().collect())
}

/// The critical sections of the current execution, in the order of their requests.
pub(crate) fn sections() -> Vec<Requested> {
    RECORD.with_borrow(|record| record.sections.clone())
}

/// The threads that are currently blocked in a wait or a join, as (name, source location).
pub(crate) fn blocked() -> Vec<(String, Place)> {
    let named =
        |(thread, place): &(Thread, Place)| (thread.name().unwrap_or("main").into(), *place);
    RECORD.with_borrow(|record| record.blocked.iter().map(named).collect())
}
