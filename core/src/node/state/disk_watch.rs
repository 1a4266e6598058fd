//! Decides whether the disk of this node is healthy, slow or hung. A leader whose files hang may
//! step down; `extensions/hung_files.rs` of the protocol has that rule.

#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::Time;
use crate::node::observe::disk::{DiskCondition, DiskEvent, DiskStatus};
use crate::raft::StepDowns;

/// A write is slow if it takes longer.
const SLOW: Duration = Duration::from_millis(100);

/// A disk is slow after this many slow writes in a row.
const SLOW_IN_A_ROW: u32 = 3;

/// A disk hangs if an access takes longer.
const HUNG: Duration = Duration::from_secs(1);

/// A disk has recovered after this long without a slow write.
const CALM: Duration = Duration::from_secs(3);

/// An access to the disk that is in progress.
#[derive(Clone, Copy)]
pub(super) struct Access {
    pub(super) began: Time,
    /// The time that its size needs on a sound disk.
    allowance: Duration,
}

impl Access {
    pub(super) fn new(began: Time, bytes: u64) -> Access {
        // 10 MB per second.
        let allowance = Duration::from_micros(bytes / 10);
        Access { began, allowance }
    }

    pub(super) fn hangs_at(self) -> Time {
        self.began + self.allowance + HUNG
    }
}

/// Times the accesses to the disk.
#[derive(Default)]
pub(super) struct DiskWatch {
    write: Option<Access>,
    /// The access of the transfer thread, and how many it has left, this one included.
    accesses: Option<(Access, usize)>,
    pub(super) step_downs: StepDowns,
    condition: DiskCondition,
    /// Whether the log knows that the disk has hung since it was last healthy.
    has_hung: bool,
    slow_in_a_row: u32,
    /// When the latest slow access ended, and how long it took.
    last_slow: (Time, Duration),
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
            self.last_slow = (now, took);
        } else {
            self.slow_in_a_row = 0;
        }
        if self.slow_in_a_row >= SLOW_IN_A_ROW && self.condition == DiskCondition::Healthy {
            self.condition = DiskCondition::Slow;
            self.events.push(DiskEvent::IsSlow(took));
        }
        self.update(now);
    }

    /// The transfer thread begins this many accesses, one after the other. The first ones read this
    /// many bytes.
    pub(super) fn accesses_begin(&mut self, now: Time, count: usize, bytes: usize) {
        self.accesses = (count > 0).then_some((Access::new(now, bytes as u64), count));
    }

    pub(super) fn accesses_end(&mut self, now: Time, ended: usize) {
        if let Some((access, count)) = self.accesses {
            if access.hangs_at() <= now {
                self.last_slow = (now, now.since(access.began));
            }
            self.accesses_begin(now, count.saturating_sub(ended), 0);
            self.update(now);
        }
    }

    /// From when on the present access of the transfer thread counts as hung.
    pub(super) fn access_hangs_at(&self) -> Time {
        self.accesses
            .map_or(Time::NEVER, |(access, _)| access.hangs_at())
    }

    pub(super) fn hangs(&self) -> bool {
        self.condition == DiskCondition::Hung
    }

    /// The access in progress that hangs first.
    fn oldest(&self) -> Option<Access> {
        let access = self.accesses.map(|(access, _)| access);
        let all = self.write.into_iter().chain(access);
        all.min_by_key(|access| access.hangs_at())
    }

    /// When a slow disk is healthy again, unless a write is slow before that.
    fn recovers_at(&self) -> Option<Time> {
        // A disk whose writes were all slow must show a fast one.
        let recovers = self.condition == DiskCondition::Slow && self.slow_in_a_row <= 1;
        recovers.then(|| self.last_slow.0 + CALM)
    }

    /// When the condition changes if no access begins or ends.
    pub(super) fn due(&self) -> Option<Time> {
        match self.oldest() {
            Some(_) if self.condition == DiskCondition::Hung => None,
            Some(access) => Some(access.hangs_at()),
            None => self.recovers_at(),
        }
    }

    /// Finds the changes that only time causes.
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

    /// The events of the section that ends now.
    pub(super) fn take_events(&mut self) -> Vec<DiskEvent> {
        std::mem::take(&mut self.events)
    }

    /// A status with the condition of the disk, and without other problems.
    pub(super) fn status(&self, now: Time) -> DiskStatus {
        let hung = self.oldest().filter(|_| self.hangs());
        DiskStatus {
            condition: self.condition,
            delay: hung.map_or(self.last_slow.1, |access| now.since(access.began)),
            slow_writes: self.slow_writes,
            ..DiskStatus::default()
        }
    }
}
