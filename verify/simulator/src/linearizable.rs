//! A linearizability checker for key-value histories. A history is linearizable if each operation
//! can be placed at one instant between its invocation and its reply, such that a single store
//! running the operations in that order would give the same replies.
//!
//! The simulator and the real cluster record a [`History`]. [`check`] uses [`Command::run`] as the
//! definition of each command.
//! ```
//! use biglock::Time;
//! use biglock::kv::{Command, Reply};
//! # mod biglock_verify { pub use biglock_simulator as simulator; }
//! use biglock_verify::simulator::linearizable::{History, check};
//!
//! let (mut history, at) = (History::new(), Time::from_millis);
//! let put = history.invoke(at(1), 1, Command::put("fruit", "apple"));
//! history.complete(at(2), put, Reply::Done);
//! let get = history.invoke(at(3), 2, Command::get("fruit"));
//! history.complete(at(4), get, Reply::Value(None));
//!
//! let violation = check(&history).unwrap_err();
//! assert_eq!(violation.key, "fruit");
//! println!("{violation}"); // a diagram of the operations, with the reply that no order explains
//! ```
//!
//! # How it searches
//! Each key is checked separately, because a history is linearizable exactly if the history of each
//! key is (locality: Herlihy and Wing 1990; P-compositionality: Horn and Kroening 2015). For each
//! key, the checker runs Wing and Gong's depth-first search with Lowe's cache. A search state is
//! the set of operations ordered so far plus the resulting value, and no state is visited twice.
//! These reductions shrink the search without changing its verdict:
//!
//! - A read whose reply matches the current value is ordered immediately. It changes nothing, so
//!   ordering it later has no advantage.
//! - Values that no client ever read, not even after further appends, are all treated as the same
//!   value. A put of such a value is ordered directly before another put or delete.
//! - An operation with an unknown outcome is tried only where its effect could be visible.
//! - An order is abandoned if it overwrites a value that is still to be read and that no remaining
//!   operation can restore.
//! - The search first tries operations that produce the value in a pending reply, and then the
//!   operations that returned earliest.
//!
//! For 5,000 operations from 20 clients on four keys, the search visits one or two states per
//! operation. On a single key it visits about twenty, and more if the clients only overwrite and
//! append. So spread a test over several keys.
//!
//! **The search limit** is a number of states per key rather than a time, so the same history
//! always gets the same verdict. Reaching the limit is a failure, because it is then unknown
//! whether the history is linearizable.
//!
//! For a [user's own model](super::ServiceTest::model), the same search runs on the whole history,
//! without these reductions. It first tries the operations in the order of the Raft log.
//!
//! # Why not a library
//! As of 2026: `todc-utils` 0.1.1 (last release 2023) has the same search, but no bound, does not
//! name the wrong operation, requires a reply for each invocation, and finds the end of an
//! operation by scanning the whole history. The tester of `stateright` 0.31 caches no states and
//! recurses once per operation; it is made for the few operations of a model. `lincheck` 0.2 runs
//! its own scenarios under loom and does not check a recorded history. `porcupine` is written in
//! Go.

mod diagram;
#[doc(hidden)]
pub mod model;
mod search;

use std::collections::BTreeMap;
use std::fmt;

use biglock::Time;
use biglock::kv::{Command, Reply};

use search::{Operation, Search, Verdict};

/// The maximum number of states that [`check`] explores per key. Reaching this limit takes a few
/// seconds and a few hundred megabytes at most. For comparison, a linearizable history with
/// thousands of operations on a few keys needs only thousands of states.
pub const STATES: u64 = 1_000_000;

/// Identifies an operation of a [`History`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OperationId(usize);

/// The operations of the clients of a key-value store, with their results.
pub type History = HistoryOf<Command, Reply>;

/// The operations of clients with commands `C` and replies `R`.
///
/// Events are ordered by the calls to this type's methods; the timestamps are used only in the
/// diagram. So record an invocation before sending the request, and a reply after it has arrived.
/// Use a mutex to share the history between threads.
#[derive(Clone, Debug)]
pub struct HistoryOf<C, R> {
    records: Vec<Record<C, R>>,
    /// The number of invocations and replies recorded so far, and so the next `Moment::order`.
    calls: usize,
}

/// One operation as its client saw it.
#[derive(Clone, Debug)]
struct Record<C = Command, R = Reply> {
    client: u64,
    command: C,
    invoked: Moment,
    outcome: Outcome<R>,
}

/// When an invocation or a reply was recorded. `order` is its position in the history, which the
/// search uses. `time` is only for display.
#[derive(Clone, Copy, Debug)]
struct Moment {
    order: usize,
    time: Time,
}

#[derive(Clone, Debug)]
enum Outcome<R> {
    Running,
    Unknown,
    Lost,
    Completed(Moment, R),
}

impl<C, R> Default for HistoryOf<C, R> {
    fn default() -> Self {
        let records = Vec::new();
        HistoryOf { records, calls: 0 }
    }
}

impl<C: fmt::Debug, R: fmt::Debug> HistoryOf<C, R> {
    /// An empty history.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records that a client is about to send a command. Until it completes, its outcome is
    /// unknown.
    pub fn invoke(&mut self, at: Time, client: u64, command: C) -> OperationId {
        let invoked = self.moment(at);
        self.records.push(Record {
            client,
            command,
            invoked,
            outcome: Outcome::Running,
        });
        OperationId(self.records.len() - 1)
    }

    /// Records the reply.
    ///
    /// # Panics
    /// If the operation has already ended.
    pub fn complete(&mut self, at: Time, id: OperationId, reply: R) {
        let returned = self.moment(at);
        self.end(id, Outcome::Completed(returned, reply));
    }

    /// Records that the client gave up. The command may take effect at any time after its
    /// invocation, or never.
    ///
    /// # Panics
    /// If the operation has already ended.
    pub fn unknown(&mut self, id: OperationId) {
        self.end(id, Outcome::Unknown);
    }

    /// Records that the client was told that the command will never take effect. The check then
    /// assumes that it did not.
    ///
    /// # Panics
    /// If the operation has already ended.
    pub fn lost(&mut self, id: OperationId) {
        self.end(id, Outcome::Lost);
    }

    /// The number of operations.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether there is no operation.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    fn moment(&mut self, time: Time) -> Moment {
        let order = self.calls;
        self.calls += 1;
        Moment { order, time }
    }

    fn end(&mut self, id: OperationId, outcome: Outcome<R>) {
        let record = &mut self.records[id.0];
        assert!(
            matches!(record.outcome, Outcome::Running),
            "operation {} ended twice: first {record:?}, then {outcome:?}",
            id.0
        );
        record.outcome = outcome;
    }
}

/// Why a history is not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violation {
    /// The key whose operations have no valid order.
    pub key: String,
    /// The reason.
    pub why: Why,
    /// A text timeline of the relevant operations, with one row for each, in order of invocation.
    /// The bars of concurrent operations overlap horizontally.
    pub picture: String,
}

/// The reason why a history is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Why {
    /// No order explains the replies.
    NoOrder,
    /// The search reached its bound. Use more keys, fewer clients or fewer unknown outcomes.
    Exhausted {
        /// The maximum number of states per key.
        states: u64,
    },
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { key, why, picture } = self;
        match why {
            Why::NoOrder => write!(f, "key {key:?}: no order of the operations explains ")?,
            Why::Exhausted { states } => write!(
                f,
                "key {key:?}: no order was found in {states} states, the furthest of which did not explain "
            )?,
        }
        write!(f, "the reply marked with <-\n{picture}")
    }
}

impl std::error::Error for Violation {}

/// Checks that a history is linearizable, with at most [`STATES`] states per key.
///
/// # Errors
/// A violation for the first key, in alphabetical order, whose operations are not linearizable or
/// whose search reached the state limit.
pub fn check(history: &History) -> Result<(), Violation> {
    check_within(history, STATES)
}

/// Like [`check`], but explores at most `states` states per key.
///
/// # Errors
/// As for [`check`].
pub fn check_within(history: &History, states: u64) -> Result<(), Violation> {
    let mut keys: BTreeMap<&str, Vec<&Record>> = BTreeMap::new();
    for record in &history.records {
        if !matches!(record.outcome, Outcome::Lost) {
            keys.entry(record.command.key()).or_default().push(record);
        }
    }
    for (key, records) in keys {
        let (why, shown, culprit) = match verdict(&records, states) {
            Verdict::Linearizable => continue,
            Verdict::NoOrder => {
                let (shown, culprit) = shrink(&records, states);
                (Why::NoOrder, shown, culprit)
            }
            Verdict::Exhausted { furthest } => {
                let culprit = records
                    .iter()
                    .find(|record| record.invoked.order == furthest);
                let culprit = *culprit.expect("the search was about these operations");
                (Why::Exhausted { states }, records, culprit)
            }
        };
        return Err(Violation {
            key: key.into(),
            why,
            picture: diagram::draw(&shown, culprit),
        });
    }
    Ok(())
}

fn verdict(records: &[&Record], states: u64) -> Verdict {
    Search::new(records.iter().map(|record| record.operation(usize::MAX))).run(states)
}

/// Shrinks a non-linearizable history for the failure report. Truncates the history after the first
/// reply that makes it non-linearizable, and drops the early reads that the violation does not
/// depend on. Returns the remaining operations, and the operation that got that reply.
fn shrink<'a>(records: &[&'a Record], states: u64) -> (Vec<&'a Record>, &'a Record) {
    let by_return = |keep: &dyn Fn(&Record) -> bool| {
        let mut kept: Vec<&Record> = records.iter().copied().filter(|r| keep(r)).collect();
        kept.sort_by_key(|record| record.returned());
        kept
    };
    let fails = |until: usize, reads_from: usize| {
        let operations = records
            .iter()
            .filter(|r| r.invoked.order < until && (!r.is_read() || r.returned() >= reads_from))
            .map(|r| r.operation(until));
        matches!(Search::new(operations).run(states), Verdict::NoOrder)
    };
    // A linearizable history stays linearizable if it is cut short or if reads are removed. So
    // `fails` is monotonic in both arguments, and binary search can find both cut-off points.
    let completed = by_return(&|record| record.returned() < usize::MAX);
    let first = completed.partition_point(|record| !fails(record.returned() + 1, 0));
    let culprit = completed[first.min(completed.len() - 1)];
    let until = culprit.returned() + 1;
    let reads = by_return(&|record| record.is_read() && record.returned() < culprit.returned());
    let needed = reads.partition_point(|record| fails(until, record.returned() + 1));
    let reads_from = reads.get(needed).map_or(until - 1, |r| r.returned());
    let shown = records.iter().copied().filter(|record| {
        record.invoked.order < until && (!record.is_read() || record.returned() >= reads_from)
    });
    (shown.collect(), culprit)
}

impl<C, R> Record<C, R> {
    /// The position of the operation's reply in the history, or `usize::MAX` if it has no reply.
    fn returned(&self) -> usize {
        match self.outcome {
            Outcome::Completed(at, _) => at.order,
            _ => usize::MAX,
        }
    }
}

impl Record {
    /// Whether the operation only read the value: a completed get, or a failed compare-and-swap.
    fn is_read(&self) -> bool {
        match &self.outcome {
            Outcome::Completed(_, reply) => search::found(&self.command, reply).is_some(),
            _ => false,
        }
    }

    /// The operation as it appears if the history is cut off before position `until`. If its reply
    /// is cut off, its outcome is unknown.
    fn operation(&self, until: usize) -> Operation<'_> {
        let outcome = match &self.outcome {
            Outcome::Completed(at, reply) if at.order < until => Some((at.order, reply)),
            _ => None,
        };
        Operation {
            command: &self.command,
            invoked: self.invoked.order,
            outcome,
        }
    }
}
