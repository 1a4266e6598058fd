//! An executor that polls in the waker, so a task sees its result at the earliest moment.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake};

/// The code of a task.
type Body = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A task. It starts when it is woken for the first time.
pub(crate) struct Task(Mutex<State>);

struct State {
    /// `None` during a poll, and after the end.
    body: Option<Body>,
    woken: bool,
    has_ended: bool,
}

impl Task {
    pub(crate) fn new(body: impl Future<Output = ()> + Send + 'static) -> Arc<Task> {
        let body: Option<Body> = Some(Box::pin(body));
        Arc::new(Task(Mutex::new(State {
            body,
            woken: false,
            has_ended: false,
        })))
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.state().has_ended
    }

    /// Whether a thread is in a poll of it. Another thread sees that if the poll blocks.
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
