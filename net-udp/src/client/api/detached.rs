//! Runs a detached future without an executor: the thread that wakes the future also polls it.

use std::sync::Arc;
use std::task::{Context, Poll, Wake};

use biglock::Outside;
use biglock::lock::catch_panic;
use biglock::lock::sync::Mutex;

use super::future::BoxFuture;
use super::typed::TypedClientError;
use crate::client::error::ClientError;
use crate::client::shared::Shared;

pub(super) struct Task {
    future: BoxFuture<(), TypedClientError>,
    /// The client, if the future belongs to a command. `close` reports only those.
    client: Option<Shared>,
}

/// The waker of one poll. A wake-up can come before that poll has returned, so the task continues
/// on whichever of the two threads gets here second.
struct Handover(Mutex<Slot>);

enum Slot {
    Polling,
    Woken,
    Parked(Task),
}

impl Task {
    /// Counts a command as running, and then polls the future that `start` returns.
    pub(super) fn spawn(
        client: Option<Shared>,
        start: impl FnOnce() -> BoxFuture<(), TypedClientError>,
    ) {
        let client = client.filter(|client| client.check_process().is_ok());
        if let Some(client) = &client {
            client.enter(&mut Outside::caller(), "detach a command", |state| {
                state.detached.running += 1;
            });
        }
        let future = start();
        Task { future, client }.run();
    }

    fn run(mut self) {
        loop {
            let handover = Arc::new(Handover(Mutex::new(Slot::Polling)));
            let waker = handover.clone().into();
            // Decoding a typed reply runs user code.
            match catch_panic(|| self.future.as_mut().poll(&mut Context::from_waker(&waker))) {
                Ok(Poll::Pending) => {}
                Ok(Poll::Ready(result)) => return self.end(result),
                Err(_) => return self.end(Err(ClientError::Panicked.into())),
            }
            let mut slot = handover.0.lock();
            if let Slot::Polling = *slot {
                *slot = Slot::Parked(self);
                return;
            }
        }
    }

    fn end(self, result: Result<(), TypedClientError>) {
        let Some(client) = self.client else { return };
        let first = client.enter(&mut Outside::caller(), "end a detached command", |state| {
            state.detached.on_end(result)
        });
        if let Some(error) = first {
            tracing::warn!(%error, "a detached command has failed; `close` counts further ones");
        }
    }
}

impl Wake for Handover {
    fn wake(self: Arc<Self>) {
        let former = std::mem::replace(&mut *self.0.lock(), Slot::Woken);
        if let Slot::Parked(task) = former {
            task.run();
        }
    }
}
