//! How a result reaches its caller, without the lock.

use crate::Outside;
use crate::lock::{OneshotReceiver, Promise, catch_panic, opaque_debug, promise};
use crate::node::{Leadership, ReadError, Reply, Stopped, Undecided};
use crate::raft::Position;

/// How a caller receives a result: through a oneshot channel or a callback.
pub enum Responder<T> {
    /// The result is sent through this oneshot channel.
    Promise(Promise<T>),
    /// This function is called without the lock, by the thread that has the result. It must be
    /// short. If it panics, the node logs that and continues.
    Call(Then<T>),
}

opaque_debug!(Responder<T> where T);

/// A callback that receives the result.
type Then<T> = Box<dyn FnOnce(&Outside, T) + Send>;

impl<T> Responder<T> {
    /// Creates a responder backed by a oneshot channel, and the receiver to wait on.
    pub fn promise() -> (Responder<T>, OneshotReceiver<T>) {
        let (promise, receiver) = promise();
        (Responder::Promise(promise), receiver)
    }

    /// A callback.
    pub fn call(then: impl FnOnce(&Outside, T) + Send + 'static) -> Responder<T> {
        Responder::Call(Box::new(then))
    }

    fn respond(self, outside: &Outside, value: T) {
        match self {
            Responder::Promise(promise) => promise.fulfill(outside, value),
            Responder::Call(then) => catch_panic(|| then(outside, value)).unwrap_or_else(|why| {
                tracing::error!(target: "biglock::node", "a callback panicked: {why}");
            }),
        }
    }

    /// Whether the caller no longer waits.
    pub(crate) fn is_abandoned(&self) -> bool {
        matches!(self, Responder::Promise(promise) if promise.is_abandoned())
    }
}

/// The outcome of a proposal.
pub type Decided = Result<Reply, Undecided>;
/// The outcome of a read.
pub type Served = Result<(), ReadError>;
/// The outcome of a request for a snapshot.
pub type SnapshotTaken = Result<Position, Stopped>;
/// The outcome of a wait for a condition: the leadership when it held, or why it never will.
pub type Seen = Result<Leadership, Stopped>;

/// A result and the caller that receives it, without the lock.
pub enum Completion {
    /// The outcome of a proposal.
    Proposal(Responder<Decided>, Decided),
    /// The outcome of a read.
    Read(Responder<Served>, Served),
    /// The outcome of a request for a snapshot.
    Snapshot(Responder<SnapshotTaken>, SnapshotTaken),
    /// The end of a wait for a change of the node.
    Seen(Responder<Seen>, Seen),
    /// A refused request, whose caller gets the error as a return value. The values are the user's,
    /// so they are not dropped with the lock held.
    Nothing(Box<dyn Send>),
}

opaque_debug!(Completion);

impl Completion {
    /// Delivers all results. First the callbacks run, in order. Then the cells are filled from the
    /// last to the first: a caller with several proposals waits for the first of them, and finds
    /// the other replies when it wakes, so it wakes only once.
    pub fn respond_all(mut all: Vec<Completion>, outside: &Outside) {
        let calls = all.extract_if(.., |one| one.is_call());
        calls.for_each(|call| call.respond(outside));
        all.into_iter().rev().for_each(|one| one.respond(outside));
    }

    /// The same, with a call of `on_return` after each callback.
    #[inline(never)]
    pub(crate) fn respond_all_with(
        mut all: Vec<Completion>,
        outside: &mut Outside,
        on_return: &mut dyn FnMut(&mut Outside),
    ) {
        for call in all.extract_if(.., |one| one.is_call()) {
            call.respond(outside);
            on_return(outside);
        }
        Completion::respond_all(all, outside);
    }

    /// Whether this fills the cell of a caller that waits for a change of the node.
    pub(crate) fn ends_a_watch(&self) -> bool {
        matches!(self, Completion::Seen(Responder::Promise(_), _))
    }

    pub(crate) fn is_call(&self) -> bool {
        match self {
            Completion::Proposal(caller, _) => matches!(caller, Responder::Call(_)),
            Completion::Read(caller, _) => matches!(caller, Responder::Call(_)),
            Completion::Snapshot(caller, _) => matches!(caller, Responder::Call(_)),
            Completion::Seen(caller, _) => matches!(caller, Responder::Call(_)),
            Completion::Nothing(_) => false,
        }
    }

    /// Delivers the result.
    pub fn respond(self, outside: &Outside) {
        match self {
            Completion::Proposal(caller, result) => caller.respond(outside, result),
            Completion::Read(caller, result) => caller.respond(outside, result),
            Completion::Snapshot(caller, result) => caller.respond(outside, result),
            Completion::Seen(caller, result) => caller.respond(outside, result),
            Completion::Nothing(caller) => drop(caller),
        }
    }
}
