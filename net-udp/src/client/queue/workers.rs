//! Keeps track of the client's threads, which start when calls first have to wait.
//!
//! Whenever a call is queued, one thread is the *dispatcher*. It waits on the monitor, fails the
//! calls whose deadline passes, and takes the next batch. It then gives up that role to send the
//! batch, and another thread takes over. Other idle threads are *parked* on oneshot channels, so
//! that a broadcast wakes only one thread.
//!
//! Threads and sockets that have been idle for [`IDLE_TIME`] retire, and the dispatcher does so
//! last.

use std::time::Duration;

use biglock::Time;
use biglock::lock::{OneshotReceiver, Promise, promise};

use super::{ClientLockState, Phase};

/// How often the dispatcher looks for threads and sockets that have been idle for this long.
const IDLE_TIME: Duration = Duration::from_secs(5);

/// One thread for each lane that the client can use, and the dispatcher.
const MAX_THREADS: usize = super::MAX_LANES + 1;

#[derive(Default)]
pub(crate) struct Workers {
    /// The number of threads, including those that are about to start.
    pub(crate) count: usize,
    /// How many of them are sending a batch, or delivering its results.
    pub(crate) busy: usize,
    /// Whether a thread is the dispatcher, or is on its way to become it.
    pub(crate) has_dispatcher: bool,
    /// Whether a thread could not be started, and no other thread has become the dispatcher since.
    pub(super) is_short_of_threads: bool,
    /// The parked threads, with the time at which each has parked. The latest one is woken first.
    pub(crate) parked: Vec<(Time, Promise<()>)>,
    /// When a thread has last finished its work, and when idle ones were last retired.
    last_work: Time,
    last_sweep: Time,
}

/// How to get a new dispatcher, after the lock has been released.
pub(crate) enum Summons {
    Wake(Promise<()>),
    Spawn,
}

impl Workers {
    pub(super) fn summon(&mut self) -> Option<Summons> {
        if self.has_dispatcher || self.parked.is_empty() && self.count >= MAX_THREADS {
            return None;
        }
        (self.has_dispatcher, self.is_short_of_threads) = (true, false);
        Some(self.parked.pop().map_or_else(
            || {
                self.count += 1;
                Summons::Spawn
            },
            |(_, thread)| Summons::Wake(thread),
        ))
    }

    /// Records that a thread has finished its work. It becomes the dispatcher if there is none, and
    /// otherwise must wait on the returned channel.
    pub(crate) fn on_idle(&mut self, now: Time) -> Option<OneshotReceiver<()>> {
        (self.is_short_of_threads, self.last_work) = (false, now);
        std::mem::replace(&mut self.has_dispatcher, true).then(|| {
            let (wake, woken) = promise();
            self.parked.push((now, wake));
            woken
        })
    }
}

impl ClientLockState {
    pub(super) fn next_sweep(&self) -> Time {
        self.workers.last_sweep + IDLE_TIME
    }

    /// Retires idle sockets and parked threads, if that is due.
    pub(super) fn sweep(&mut self) {
        if self.now < self.next_sweep() {
            return;
        }
        let (now, workers) = (self.now, &mut self.workers);
        let is_idle = |since: Time| since + IDLE_TIME <= now;
        // A parked thread exits when its promise is dropped.
        let threads = Vec::from_iter(workers.parked.extract_if(.., |(since, _)| is_idle(*since)));
        (workers.count, workers.last_sweep) = (workers.count - threads.len(), now);
        let lanes = self.lanes.retire(is_idle);
        self.effects.discarded.push(Box::new((threads, lanes)));
    }

    /// Whether the dispatcher exits now, because it has nothing left to watch. The next queued call
    /// starts a new one.
    pub(crate) fn retires_dispatcher(&mut self) -> bool {
        let retires = self.phase == Phase::Open
            && self.workers.last_work + IDLE_TIME <= self.now
            && self.workers.count == 1
            && !self.needs_dispatcher();
        if retires {
            (self.workers.count, self.workers.has_dispatcher) = (0, false);
        }
        retires
    }
}
