//! Detects a leader whose own disk keeps holding back commits.
//!
//! A leader delays commits while its disk is far behind (`extensions/commit_delay.rs`). That alone
//! does not show a slow disk, because a leader writes larger batches than its followers, and so can
//! trail equally fast disks. What counts is the time during which the followers *wait*: commits are
//! paused although a majority keeps up with the new entries (`Raft::followers_wait_for_disk`).
//!
//! The leader samples this with each heartbeat, and judges it in periods of a few seconds. A period
//! also lasts until the disk has finished the write and the snapshot that were in progress when its
//! time was up. So one large write or one snapshot cannot cause a warning, however long it takes.
//!
//! The backlog that a burst or a snapshot leaves behind does count. If the remaining load nearly
//! saturates the disk, that backlog can pause commits for three more periods, and is then reported.
//!
//! With election timeouts of several seconds, a report can lapse for a few periods. A follower
//! drops new entries while its own backlog is full, and if they are large, the leader resends them
//! only several heartbeats later. Until then that follower does not count as waiting, and this can
//! last for a whole period.

#[cfg(test)]
mod tests;

use std::time::Duration;

use super::disk::DiskEvent;
use crate::Time;

/// The minimum length of a period.
const PERIOD: Duration = Duration::from_secs(4);

/// A period is *held* if the followers wait for at least this fraction of it: a quarter.
const HELD_FRACTION: u32 = 4;

/// The disk is reported as slow after this many held periods in a row. The report ends after a
/// period in which the followers did not wait at all.
const HELD_IN_A_ROW: u32 = 3;

/// What a leader observes at one heartbeat.
#[derive(Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) followers_wait: bool,
    /// How long the log write in progress has taken so far. Zero if there is none.
    pub(crate) writing: Duration,
    /// How long the snapshot in progress has taken so far. Zero if there is none.
    pub(crate) taking_snapshot: Duration,
}

/// Measures how much of the time a leader's disk holds back commits.
#[derive(Default)]
pub(crate) struct HeldCommits {
    /// `None` until the followers wait, and again once they no longer do.
    period: Option<Period>,
    held_in_a_row: u32,
    /// While the disk is reported as slow: the longest write for which the followers waited in the
    /// latest period.
    reported: Option<Duration>,
}

#[derive(Clone, Copy)]
struct Period {
    began: Time,
    /// The time of the latest sample.
    sampled: Time,
    /// The total time for which the followers have waited.
    waited: Duration,
    /// The longest write for which they have waited.
    longest_write: Duration,
}

impl Period {
    fn beginning_at(now: Time) -> Period {
        Period {
            began: now,
            sampled: now,
            waited: Duration::ZERO,
            longest_write: Duration::ZERO,
        }
    }
}

impl HeldCommits {
    /// Records a sample. Returns an event if the report begins or ends.
    pub(crate) fn sample(&mut self, now: Time, sample: Sample) -> Option<DiskEvent> {
        if self.period.is_none() && !sample.followers_wait {
            return None;
        }
        let period = self.period.get_or_insert(Period::beginning_at(now));
        if sample.followers_wait {
            period.waited += now.since(period.sampled);
            period.longest_write = period.longest_write.max(sample.writing);
        }
        period.sampled = now;
        let (period, length) = (*period, now.since(period.began));
        if length < PERIOD + sample.writing.max(sample.taking_snapshot) {
            return None;
        }
        if period.waited.is_zero() {
            return self.reset();
        }
        self.period = Some(Period::beginning_at(now));
        let is_held = period.waited >= length / HELD_FRACTION;
        self.held_in_a_row = if is_held { self.held_in_a_row + 1 } else { 0 };
        let is_new = self.reported.is_none() && self.held_in_a_row >= HELD_IN_A_ROW;
        if is_new || self.reported.is_some() {
            self.reported = Some(period.longest_write);
        }
        is_new.then_some(DiskEvent::HoldsBackCommits)
    }

    /// Forgets all samples. Returns an event if that ends a report.
    pub(crate) fn reset(&mut self) -> Option<DiskEvent> {
        self.period?;
        let was_reported = std::mem::take(self).reported.is_some();
        was_reported.then_some(DiskEvent::ReleasesCommits)
    }

    /// If the disk is reported as slow, the duration of a recent write that held back commits.
    pub(crate) fn reported(&self) -> Option<Duration> {
        self.reported
    }
}
