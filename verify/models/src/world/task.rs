//! Two async executors for the models. A [`Task`] polls its future directly from the waker, so it
//! sees a result as early as possible. [`block_on`] polls on a thread that sleeps between polls, so
//! loom can also delay the poll.

use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake};

use biglock::lock::{Outside, Promise, promise};

/// Polls `future` in the current thread until it ends.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        let (sender, woken) = promise();
        let waker = Arc::new(OneshotWaker(Mutex::new(Some(sender)))).into();
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(result) => return result,
            Poll::Pending => woken.wait(&Outside::caller()),
        };
    }
}

struct OneshotWaker(Mutex<Option<Promise<()>>>);

impl Wake for OneshotWaker {
    fn wake(self: Arc<Self>) {
        let sender = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        // Dropping the sender of the oneshot channel wakes the thread in `block_on`.
        drop(sender);
    }
}

/// The future that a task runs.
type Body = Pin<Box<dyn Future<Output = ()> + Send>>;

/// An async task that is polled by whichever thread wakes it. It starts at the first wake-up.
pub(crate) struct Task(Mutex<State>);

struct State {
    /// The task's future. `None` while it is being polled, and after it has completed.
    body: Option<Body>,
    woken: bool,
    is_paused: bool,
    has_ended: bool,
}

impl Task {
    pub(crate) fn new(body: impl Future<Output = ()> + Send + 'static) -> Arc<Task> {
        let body: Option<Body> = Some(Box::pin(body));
        Arc::new(Task(Mutex::new(State {
            body,
            woken: false,
            is_paused: false,
            has_ended: false,
        })))
    }

    /// Stops polling the task, as a busy executor might.
    pub(crate) fn pause(&self) {
        self.state().is_paused = true;
    }

    /// Ends the pause, and polls the task if it was woken in the meantime.
    pub(crate) fn resume(self: &Arc<Self>) {
        self.state().is_paused = false;
        if self.state().woken {
            self.wake_by_ref();
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.state().has_ended
    }

    /// Whether the task is in the middle of a poll. Another thread can observe this if the poll has
    /// blocked.
    pub(crate) fn is_blocked(&self) -> bool {
        let state = self.state();
        state.body.is_none() && !state.has_ended
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.state().woken = true;
        if self.state().is_paused {
            return;
        }
        let Some(mut body) = self.state().body.take() else {
            return;
        };
        let waker = self.clone().into();
        while std::mem::take(&mut self.state().woken) {
            if body
                .as_mut()
                .poll(&mut Context::from_waker(&waker))
                .is_ready()
            {
                self.state().has_ended = true;
                return;
            }
        }
        self.state().body = Some(body);
    }
}
