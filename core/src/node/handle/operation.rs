//! Waiting for the result of a request or for a state change. The blocking and the async methods of
//! `Node` share this code.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::Outside;
use crate::lock::OneshotReceiver;
use crate::node::{Leadership, NodeThreads, Responder, Seen, Stopped, WaitCondition, WaitError};

/// A request's result, which the caller can block on or `.await`. If the request was accepted, its
/// reply `X` arrives on a oneshot channel and `F` converts it to `T`. If it was refused, the error
/// is available at once.
pub(crate) enum Operation<X, T, F = fn(Option<X>) -> T> {
    Begun(OneshotReceiver<X>, F),
    Refused(Option<T>),
}

const POLLED_AGAIN: &str = "a future is not polled after it has ended";

impl<X, T, E, F: Fn(Option<X>) -> Result<T, E>> Operation<X, Result<T, E>, F> {
    /// Wraps the result of starting a request. `convert` maps the eventual reply, and receives
    /// `None` if the node drops the request without replying.
    pub(super) fn new(begun: Result<OneshotReceiver<X>, E>, convert: F) -> Self {
        match begun {
            Ok(receiver) => Operation::Begun(receiver, convert),
            Err(why) => Operation::Refused(Some(Err(why))),
        }
    }

    pub(crate) fn wait(self, outside: &Outside) -> Result<T, E> {
        match self {
            Operation::Begun(receiver, convert) => convert(receiver.wait(outside)),
            Operation::Refused(outcome) => outcome.expect(POLLED_AGAIN),
        }
    }
}

impl<X, T: Unpin, F: Fn(Option<X>) -> T + Unpin> Future for Operation<X, T, F> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        match &mut *self {
            Operation::Begun(receiver, convert) => Pin::new(receiver).poll(context).map(&*convert),
            Operation::Refused(outcome) => Poll::Ready(outcome.take().expect(POLLED_AGAIN)),
        }
    }
}

/// Treats a oneshot channel that closed without a result as a shutdown, because only a stopped node
/// drops a waiting caller.
pub(super) fn or_stopped(seen: Option<Seen>) -> Result<Leadership, Stopped> {
    seen.unwrap_or(Err(Stopped::Shutdown))
}

impl NodeThreads {
    /// Returns a oneshot receiver that completes when `condition` holds. The caller can block on it
    /// or `.await` it.
    #[doc(hidden)]
    pub fn watch(&self, outside: &mut Outside, condition: WaitCondition) -> OneshotReceiver<Seen> {
        self.watch_for(outside, condition, None)
    }

    fn watch_for(
        &self,
        outside: &mut Outside,
        condition: WaitCondition,
        timeout: Option<Duration>,
    ) -> OneshotReceiver<Seen> {
        let (caller, receiver) = Responder::promise();
        self.notify_when(outside, condition, timeout, caller);
        receiver
    }

    /// Notifies `caller` when `condition` holds, or `timeout` has passed. A callback that gets `Ok`
    /// runs between two jobs of the state machine, so it may read the state.
    #[doc(hidden)]
    pub fn notify_when(
        &self,
        outside: &mut Outside,
        condition: WaitCondition,
        timeout: Option<Duration>,
        caller: Responder<Seen>,
    ) {
        self.run_section(outside, "watch for a change", |state, now| {
            state.watch_for(now, condition, timeout, caller);
        });
    }

    /// The index of the last applied entry.
    #[doc(hidden)]
    pub fn applied_index(&self, outside: &mut Outside) -> u64 {
        (self.monitor).enter(outside, "read the applied index", |state| {
            state.raft.applied()
        })
    }

    /// Blocks until `condition` holds, or until its default timeout expires if it has one.
    pub(super) fn await_condition(&self, outside: &mut Outside, condition: WaitCondition) -> Seen {
        let receiver = self.watch(outside, condition);
        or_stopped(self.while_waiting_for(outside, condition, || receiver.wait(outside)))
    }

    /// Calls the blocking function `wait`. Meanwhile, [`threads`](NodeThreads::threads) reports
    /// this thread as waiting for `condition`.
    pub(super) fn while_waiting_for<R>(
        &self,
        outside: &Outside,
        condition: WaitCondition,
        wait: impl FnOnce() -> R,
    ) -> R {
        let names = ("watch for a change", condition.name());
        self.monitor.while_waiting(outside, names, wait)
    }

    /// Blocks until `condition` holds, or `timeout` has passed on the node's clock. The node
    /// answers with its term and leader in both cases, so `found` inspects them to tell success
    /// from a timeout.
    pub(super) fn await_within(
        &self,
        outside: &mut Outside,
        condition: WaitCondition,
        timeout: Option<Duration>,
        found: impl FnOnce(Leadership) -> bool,
    ) -> Result<Leadership, WaitError> {
        let receiver = self.watch_for(outside, condition, timeout);
        // The leader thread normally enforces the timeout, but it could be blocked in the
        // transport. So run a timer on this thread too, if the clock supports that.
        let timeout = timeout.filter(|_| self.monitor.clock().has_timers());
        let seen = self.while_waiting_for(outside, condition, || match timeout {
            Some(timeout) => receiver.wait_for(outside, timeout).ok(),
            None => Some(receiver.wait(outside)),
        });
        let seen = seen.map(or_stopped).transpose()?;
        seen.filter(|&seen| found(seen)).ok_or(WaitError::TimedOut)
    }
}
