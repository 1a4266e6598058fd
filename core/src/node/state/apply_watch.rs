//! Detects a state machine or callback that blocks the apply thread. The node reports this in its
//! log and status, and a leader may step down if its snapshot I/O hangs as well.
//!
//! One iteration of the apply thread's loop runs a batch of callbacks and commands, or takes or
//! restores a snapshot.
//!
//! With snapshots in files, the apply thread reports progress ("continue applying") after a fixed
//! number of commands or callbacks, or after each one while snapshot I/O hangs. Otherwise a long
//! batch would look like a hung state machine, which together with hung snapshot I/O can make a
//! leader step down.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::disk_watch::Access;
use crate::Time;

/// Counts the commands and callbacks that the apply thread has completed. It is an atomic so that
/// the thread need not take the lock for each of the thousands of calls in a batch. Only logs,
/// status and metrics depend on it, never a protocol decision.
#[derive(Clone, Default)]
pub(crate) struct Returns(Arc<AtomicU64>);

impl Returns {
    /// Increments the counter. Only the apply thread calls this, so a load and a store suffice.
    pub(crate) fn add_one(&self) {
        self.0.store(self.count() + 1, Ordering::Relaxed);
    }

    fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Times the apply thread's calls into user code, with the same hang threshold as for disk I/O.
#[derive(Default)]
pub(crate) struct ApplyWatch {
    /// The timer for reporting a blocked apply thread, or `None` while the thread is idle. It
    /// restarts whenever a critical section sees that the `returns` counter has advanced.
    report_timer: Option<Access>,
    /// Measures how long the apply thread has made no progress, to decide whether a leader should
    /// step down. Unlike `report_timer`, it ignores the atomic `returns` counter, because protocol
    /// decisions may depend only on state under the lock. It restarts when the apply thread takes
    /// the lock to report progress.
    step_down_timer: Option<Access>,
    pub(crate) returns: Returns,
    /// The value of the `returns` counter when the reporting timer last restarted.
    seen_returns: u64,
    /// Whether the apply thread has been logged as blocked, and has not recovered since.
    is_reported: bool,
}

impl ApplyWatch {
    pub(crate) fn iteration_begins(&mut self, now: Time, bytes: u64) {
        self.report_timer = Some(Access::new(now, bytes));
        self.seen_returns = self.returns.count();
        self.step_down_timer = self.report_timer;
    }

    pub(crate) fn iteration_continues(&mut self, now: Time) {
        if let Some(timer) = &mut self.step_down_timer {
            timer.began = now;
        }
    }

    pub(crate) fn iteration_ends(&mut self) {
        (self.report_timer, self.step_down_timer) = (None, None);
    }

    /// When the apply thread will count as hung, unless it reports progress under the lock first.
    pub(crate) fn hangs_at(&self) -> Time {
        self.step_down_timer.map_or(Time::NEVER, Access::hangs_at)
    }

    /// How long the apply thread has been stuck in one call, if that exceeds the hang threshold.
    pub(crate) fn blocked(&self, now: Time) -> Option<Duration> {
        let timer = self.report_timer.filter(|timer| timer.hangs_at() <= now)?;
        (self.returns.count() == self.seen_returns).then(|| now.since(timer.began))
    }

    /// When to check whether the apply thread is blocked. `None` if it is idle or already reported.
    pub(crate) fn due(&self) -> Option<Time> {
        self.report_timer
            .filter(|_| !self.is_reported)
            .map(Access::hangs_at)
    }

    /// Returns a change to log: `Some(true)` if the apply thread has become blocked since the last
    /// call, or `Some(false)` if it has recovered.
    pub(super) fn take_change(&mut self, now: Time) -> Option<bool> {
        if let Some(timer) = &mut self.report_timer
            && self.returns.count() != self.seen_returns
        {
            (timer.began, self.seen_returns) = (now, self.returns.count());
        }
        let is_blocked = self
            .report_timer
            .is_some_and(|timer| timer.hangs_at() <= now);
        (std::mem::replace(&mut self.is_reported, is_blocked) != is_blocked).then_some(is_blocked)
    }
}
