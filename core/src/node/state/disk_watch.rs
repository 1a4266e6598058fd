//! Times this node's disk I/O to classify the disk as healthy, slow or hung.
//!
//! Whether a leader steps down because its snapshot I/O hangs is decided by the protocol crate, in
//! `extensions/hung_files.rs`.

#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::Time;
use crate::node::observe::disk::{DiskCondition, DiskEvent, DiskStatus};
use crate::raft::StepDowns;

/// A write is slow if it takes longer than this, plus an allowance for its size.
const SLOW: Duration = Duration::from_millis(100);

/// A disk is slow after this many slow writes in a row.
const SLOW_IN_A_ROW: u32 = 3;

/// The disk is hung if an I/O operation takes longer than this, plus an allowance for its size.
const HUNG: Duration = Duration::from_secs(1);

/// A disk has recovered after this long without a slow write.
const RECOVERY_TIME: Duration = Duration::from_secs(3);

/// An operation in progress, such as a disk write, that is timed to detect a hang.
#[derive(Clone, Copy)]
pub(super) struct Access {
    pub(super) began: Time,
    /// Extra time granted for the operation's size before it counts as slow or hung.
    allowance: Duration,
}

impl Access {
    pub(super) fn new(began: Time, bytes: u64) -> Access {
        // Assume that a healthy disk transfers at least 10 MB per second.
        let allowance = Duration::from_micros(bytes / 10);
        Access { began, allowance }
    }

    pub(super) fn hangs_at(self) -> Time {
        self.began + self.allowance + HUNG
    }
}

/// The batch of I/O operations that the transfer thread is working through.
#[derive(Clone, Copy)]
struct TransferIo {
    current: Access,
    /// The number of unfinished operations in the batch, including the current one.
    remaining: usize,
}

/// Tracks the disk's health by timing log writes and the transfer thread's I/O.
#[derive(Default)]
pub(super) struct DiskWatch {
    write: Option<Access>,
    /// Whether the write in progress has no fsync. If it is fast, that says nothing about the disk.
    pub(super) lacks_fsync: bool,
    transfer: Option<TransferIo>,
    /// Whether the transfer thread's batch ends with a check of the storage's files.
    pub(super) ends_with_check: bool,
    pub(super) step_downs: StepDowns,
    condition: DiskCondition,
    /// Whether a hang has been logged since the disk was last healthy. Prevents repeated warnings.
    has_hung: bool,
    slow_in_a_row: u32,
    /// When the latest slow I/O operation ended.
    last_slow_end: Time,
    /// How long the latest slow I/O operation took.
    last_slow_duration: Duration,
    slow_writes: u64,
    events: Vec<DiskEvent>,
}

impl DiskWatch {
    pub(super) fn write_begins(&mut self, now: Time, bytes: u64) {
        self.write = Some(Access::new(now, bytes));
    }

    pub(super) fn write_ends(&mut self, now: Time) {
        let Some(Access { began, allowance }) = self.write.take() else {
            return;
        };
        let took = now.since(began);
        if took > SLOW + allowance {
            self.slow_writes += 1;
            self.slow_in_a_row = self.slow_in_a_row.saturating_add(1);
            self.last_slow_end = now;
            self.last_slow_duration = took;
        } else if !self.lacks_fsync {
            self.slow_in_a_row = 0;
        }
        if self.slow_in_a_row >= SLOW_IN_A_ROW && self.condition == DiskCondition::Healthy {
            self.condition = DiskCondition::Slow;
            self.events.push(DiskEvent::IsSlow(took));
        }
        self.update(now);
    }

    /// How long the log write in progress has taken so far. Zero if there is none.
    pub(super) fn writing_for(&self, now: Time) -> Duration {
        self.write
            .map_or(Duration::ZERO, |write| now.since(write.began))
    }

    /// Starts timing a sequence of `count` I/O operations by the transfer thread. The sequence
    /// begins with reading `bytes` bytes of snapshot chunks, for which extra time is allowed.
    pub(super) fn accesses_begin(&mut self, now: Time, count: usize, bytes: usize) {
        self.transfer = (count > 0).then_some(TransferIo {
            current: Access::new(now, bytes as u64),
            remaining: count,
        });
    }

    pub(super) fn accesses_end(&mut self, now: Time, ended: usize) {
        if let Some(TransferIo { current, remaining }) = self.transfer {
            if current.hangs_at() <= now {
                self.last_slow_end = now;
                self.last_slow_duration = now.since(current.began);
            }
            self.accesses_begin(now, remaining.saturating_sub(ended), 0);
            self.update(now);
        }
    }

    /// Ends all chunk writes of the transfer thread's batch, so that the ones it skips after a
    /// failure do not look like a hung disk. The check of the files still runs, and is still timed.
    pub(super) fn skip_chunks(&mut self, now: Time) {
        self.accesses_end(now, usize::MAX);
        self.accesses_begin(now, usize::from(self.ends_with_check), 0);
    }

    /// When the transfer thread's current I/O will count as hung, or `Time::NEVER` if it is idle.
    pub(super) fn access_hangs_at(&self) -> Time {
        self.transfer
            .map_or(Time::NEVER, |io| io.current.hangs_at())
    }

    pub(super) fn hangs(&self) -> bool {
        self.condition == DiskCondition::Hung
    }

    /// Of the I/O operations in progress, returns the one that will count as hung first.
    fn oldest(&self) -> Option<Access> {
        let access = self.transfer.map(|io| io.current);
        let all = self.write.into_iter().chain(access);
        all.min_by_key(|access| access.hangs_at())
    }

    /// When a slow disk will count as healthy again, provided that no further write is slow.
    fn recovers_at(&self) -> Option<Time> {
        // After two or more slow writes in a row, the disk does not recover just by being idle. It
        // must first complete a fast write, which resets `slow_in_a_row`.
        let recovers = self.condition == DiskCondition::Slow && self.slow_in_a_row <= 1;
        recovers.then(|| self.last_slow_end + RECOVERY_TIME)
    }

    /// When `update` must next be called, to notice that the disk has hung or recovered.
    pub(super) fn due(&self) -> Option<Time> {
        match self.oldest() {
            Some(_) if self.condition == DiskCondition::Hung => None,
            Some(access) => Some(access.hangs_at()),
            None => self.recovers_at(),
        }
    }

    /// Marks the disk as hung if an operation is overdue, or as healthy if no write has been slow
    /// for long enough.
    pub(super) fn update(&mut self, now: Time) {
        if let Some(hung) = self.oldest().filter(|access| access.hangs_at() <= now) {
            self.condition = DiskCondition::Hung;
            if !std::mem::replace(&mut self.has_hung, true) {
                self.events.push(DiskEvent::Hangs(now.since(hung.began)));
            }
        } else if self.condition == DiskCondition::Hung {
            self.condition = DiskCondition::Slow;
        }
        if self.write.is_none() && self.recovers_at().is_some_and(|at| at <= now) {
            (self.condition, self.has_hung) = (DiskCondition::Healthy, false);
            self.step_downs = StepDowns::default();
            self.events.push(DiskEvent::Recovered);
        }
    }

    /// Takes the changes in disk health that have not been logged yet.
    pub(super) fn take_events(&mut self) -> Vec<DiskEvent> {
        std::mem::take(&mut self.events)
    }

    /// Returns a `DiskStatus` with only the timing fields set. `DiskProblems::add_to` sets the
    /// rest.
    pub(super) fn status(&self, now: Time) -> DiskStatus {
        let hung = self.oldest().filter(|_| self.hangs());
        DiskStatus {
            condition: self.condition,
            delay: hung.map_or(self.last_slow_duration, |access| now.since(access.began)),
            slow_writes: self.slow_writes,
            ..DiskStatus::default()
        }
    }
}
