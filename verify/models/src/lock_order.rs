//! Records the order in which threads acquire locks in each execution, so that searches can be
//! compared.
//!
//! Recording continues until the model's final assertions begin, even if loom stops exploring
//! interleavings earlier. Ending the record early could make two equivalent executions look
//! different: a woken thread may already have reacquired its lock in only one of them.

use std::cell::RefCell;
use std::collections::BTreeMap;

use biglock::lock::sync;
use loom::thread::{self, ThreadId};

use crate::harness::conflicts;
use crate::harness::repetition::{self, Action};

/// Identifies a lock acquisition, as (thread number, count of that thread's earlier acquisitions).
type Acquisition = (u8, u32);

/// The order in which one execution acquired its locks. Element `[t][n]` describes the `n`th lock
/// acquisition by thread `t`, and identifies the previous acquisition of the same mutex, if any.
///
/// Two executions have equal `Order`s if and only if each mutex saw the same sequence of critical
/// sections in both. The interleaving of critical sections on different mutexes is ignored.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Order([Vec<Option<Acquisition>>; loom::MAX_THREADS]);

/// The distinct lock orders that a search found. Each maps to a description for error messages,
/// which lists the thread name of every lock acquisition in one example execution.
pub(crate) type Orders = BTreeMap<Order, String>;

/// The phase of an execution: the model's set-up, its racing threads, or its final assertions.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    SetUp,
    Race,
    FinalCheck,
}

#[derive(Default)]
struct Record {
    phase: Phase,
    /// The threads of the current execution that have taken a lock.
    threads: Vec<ThreadId>,
    /// The largest number of threads that took a lock in any one execution.
    max_threads: usize,
    recording: Option<Recording>,
}

#[derive(Default)]
struct Recording {
    orders: Orders,
    /// The lock order of the current execution so far, or `None` before the first execution. The
    /// fields below also describe only the current execution.
    order: Option<Order>,
    /// The number and the name of each of [`Record::threads`].
    names: Vec<(u8, String)>,
    /// The thread of each lock acquisition so far, as an index into `names`.
    sequence: Vec<usize>,
    last: BTreeMap<u64, Acquisition>,
}

// Loom runs all model threads as coroutines on one OS thread, so they share this state.
thread_local! {
    static RECORD: RefCell<Record> = RefCell::default();
}

/// Ends the record of the previous execution and begins a new one.
pub(super) fn begin_execution() {
    sync::set_lock_hook(Some(taken));
    RECORD.with_borrow_mut(|record| {
        record.phase = Phase::SetUp;
        record.threads.clear();
        if let Some(recording) = &mut record.recording {
            recording.end_execution();
            recording.order = Some(Order::default());
        }
    });
}

/// Marks the start of the model's final assertions. From now on, lock acquisitions are recorded
/// only if loom is still exploring interleavings.
pub(super) fn begin_final_check() {
    RECORD.with_borrow_mut(|record| record.phase = Phase::FinalCheck);
}

/// Records that the current thread has acquired `mutex`. `thread` is the current thread's ID.
pub(super) fn taken(mutex: u64, thread: ThreadId) {
    conflicts::taken();
    repetition::record(Action::Takes);
    RECORD.with_borrow_mut(|record| {
        match (sync::is_exploring(), record.phase) {
            (true, Phase::SetUp) => record.phase = Phase::Race,
            (true, _) | (false, Phase::Race) => {}
            (false, _) => return,
        }
        let known = record.threads.iter().position(|other| *other == thread);
        let position = known.unwrap_or_else(|| {
            record.threads.push(thread);
            record.max_threads = record.max_threads.max(record.threads.len());
            record.threads.len() - 1
        });
        if let Some(recording) = &mut record.recording {
            recording.taken(mutex, position);
        }
    });
}

/// The largest number of threads that took a lock in one execution, since the last call.
pub(crate) fn take_max_threads() -> usize {
    RECORD.with_borrow_mut(|record| std::mem::take(&mut record.max_threads))
}

/// Runs a search whose threads do not count for [`take_max_threads`].
pub(crate) fn uncounted<R>(search: impl FnOnce() -> R) -> R {
    let before = take_max_threads();
    let result = search();
    RECORD.with_borrow_mut(|record| record.max_threads = before);
    result
}

/// Runs `search`, and returns its result with the distinct lock orders of its executions.
pub(crate) fn record<R>(search: impl FnOnce() -> R) -> (R, Orders) {
    RECORD.with_borrow_mut(|record| record.recording = Some(Recording::default()));
    let result = search();
    let recording = RECORD.with_borrow_mut(|record| record.recording.take());
    let mut recording = recording.expect("searches are not nested");
    recording.end_execution();
    (result, recording.orders)
}

impl Recording {
    fn taken(&mut self, mutex: u64, position: usize) {
        if position == self.names.len() {
            self.names.push(current_thread());
        }
        let number = self.names[position].0;
        let order = self.order.as_mut().expect("an execution has begun");
        let own = &mut order.0[usize::from(number)];
        own.push(self.last.insert(mutex, (number, own.len() as u32)));
        self.sequence.push(position);
    }

    fn end_execution(&mut self) {
        if let Some(order) = self.order.take() {
            self.orders.entry(order).or_insert_with(|| {
                let names = self.sequence.iter().map(|&at| self.names[at].1.as_str());
                names.collect::<Vec<_>>().join(", ")
            });
        }
        self.names.clear();
        self.sequence.clear();
        self.last.clear();
    }
}

/// Returns the current thread's number and name. Threads are numbered in spawn order, so the number
/// is stable across executions, unlike a `ThreadId`. Loom exposes the number only in the `Debug`
/// output of the `ThreadId`.
pub(crate) fn current_thread() -> (u8, String) {
    let thread = thread::current();
    let id = format!("{:?}", thread.id());
    let number = id.trim_matches(|c: char| !c.is_ascii_digit()).parse();
    let name = thread.name().unwrap_or("main").into();
    (number.expect("loom prints the number of a thread"), name)
}
