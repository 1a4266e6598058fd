//! Keeps track of the client's threads, which start when calls first have to wait.
//!
//! Whenever a call is queued, one thread is the *watcher*. It waits on the monitor, fails the calls
//! whose deadline passes, and takes the next batch. It then gives up that role to send the batch,
//! and another thread takes over. Other idle threads are *parked* on oneshot channels, so that a
//! broadcast wakes only one thread.

use biglock::lock::{OneshotReceiver, Promise, promise};

/// One thread for each lane that the client can use, and the watcher.
const MAX_THREADS: usize = super::MAX_LANES + 1;

#[derive(Default)]
pub(crate) struct Workers {
    /// The number of threads, including those that are about to start.
    pub(crate) count: usize,
    /// How many of them are sending a batch, or delivering its results.
    pub(crate) busy: usize,
    /// Whether a thread is the watcher, or is on its way to become it.
    pub(crate) has_watcher: bool,
    /// Whether a thread could not be started, and no other thread has become the watcher since.
    pub(super) is_short_of_threads: bool,
    pub(crate) parked: Vec<Promise<()>>,
}

/// How to get a new watcher, after the lock has been released.
pub(crate) enum Summons {
    Wake(Promise<()>),
    Spawn,
}

impl Workers {
    pub(super) fn summon(&mut self) -> Option<Summons> {
        if self.has_watcher || self.parked.is_empty() && self.count >= MAX_THREADS {
            return None;
        }
        (self.has_watcher, self.is_short_of_threads) = (true, false);
        Some(self.parked.pop().map_or_else(
            || {
                self.count += 1;
                Summons::Spawn
            },
            Summons::Wake,
        ))
    }

    /// Records that a thread has finished its work. It becomes the watcher if there is none, and
    /// otherwise must wait on the returned channel.
    pub(crate) fn on_idle(&mut self) -> Option<OneshotReceiver<()>> {
        self.is_short_of_threads = false;
        std::mem::replace(&mut self.has_watcher, true).then(|| {
            let (wake, woken) = promise();
            self.parked.push(wake);
            woken
        })
    }
}
