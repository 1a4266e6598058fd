//! A gate blocks a thread until the test lets it continue.
//!
//! Tests use a gate to make a disk write or a command hang. The [`manual_time`](crate::manual_time)
//! helpers advance a node's clock only while all its threads are idle. They recognise a thread at a
//! gate as idle, but not a thread that is blocked on an ordinary channel.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use crate::steps::Hold;

/// A gate opens by itself once a thread has waited this long. Otherwise a failed test could hang
/// while it drops a node whose thread is still blocked.
const LIMIT: Duration = Duration::from_secs(20);

/// Creates a closed gate. The test keeps the `Opener`, and the threads to block wait at the `Gate`.
pub fn gate<T>() -> (Opener<T>, Gate<T>) {
    let state = Mutex::new(State {
        passes: VecDeque::new(),
        is_open: false,
        holds: Vec::new(),
    });
    let changed = Condvar::new();
    let shared = Arc::new(Shared { state, changed });
    (Opener(shared.clone()), Gate(shared))
}

/// Lets threads pass a gate. Dropping the `Opener` opens the gate permanently.
pub struct Opener<T>(Arc<Shared<T>>);

/// Blocks each thread that calls `wait`. Clones share the same gate.
pub struct Gate<T>(Arc<Shared<T>>);

struct Shared<T> {
    state: Mutex<State<T>>,
    changed: Condvar,
}

struct State<T> {
    /// The values sent by the `Opener`. Each value lets one thread pass.
    passes: VecDeque<T>,
    is_open: bool,
    holds: Vec<Hold>,
}

impl<T> Shared<T> {
    /// Applies `change`, and wakes the waiting threads. They are marked as busy right away, so that
    /// the test cannot advance the clock before the OS has scheduled them.
    fn change(&self, change: impl FnOnce(&mut State<T>)) {
        let mut state = self.state.lock().unwrap();
        change(&mut state);
        state.holds.clear();
        self.changed.notify_all();
    }
}

impl<T> Opener<T> {
    /// Lets one thread pass, whether it is already waiting or arrives later. Its `wait` returns
    /// `value`.
    pub fn send(&self, value: T) {
        self.0.change(|state| state.passes.push_back(value));
    }
}

impl<T> Drop for Opener<T> {
    fn drop(&mut self) {
        self.0.change(|state| state.is_open = true);
    }
}

impl<T> Gate<T> {
    /// Blocks until the `Opener` sends a value. Returns `None` if the gate is permanently open and
    /// no value is queued.
    pub fn wait(&self) -> Option<T> {
        let is_held = |state: &mut State<T>| {
            let is_held = state.passes.is_empty() && !state.is_open;
            if is_held {
                state.holds.extend(Hold::of_this_thread());
            }
            is_held
        };
        let state = self.0.state.lock().unwrap();
        let waited = self.0.changed.wait_timeout_while(state, LIMIT, is_held);
        let (mut state, waited) = waited.unwrap();
        let value = state.passes.pop_front();
        drop(state);
        if waited.timed_out() {
            self.0.change(|state| state.is_open = true);
        }
        value
    }
}

impl<T> Clone for Gate<T> {
    fn clone(&self) -> Gate<T> {
        Gate(self.0.clone())
    }
}
