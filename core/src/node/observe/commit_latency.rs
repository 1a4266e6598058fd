//! How long a leader needs to commit an entry.

use std::collections::VecDeque;
use std::time::Duration;

use biglock_base::time::micros;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::raft::Raft;

/// Commit latency over the last 512 proposals, measured on the leader from proposal to commit.
/// Commands that were proposed together count as one sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CommitLatency {
    /// The median.
    #[serde(rename = "median_us", with = "micros")]
    pub median: Duration,
    /// The 99th percentile.
    #[serde(rename = "p99_us", with = "micros")]
    pub p99: Duration,
    /// The maximum.
    #[serde(rename = "longest_us", with = "micros")]
    pub longest: Duration,
    /// The number of samples, up to 512.
    pub commits: u64,
}

/// The number of commits that count.
const RECENT: usize = 512;

/// The number of proposals whose commit is awaited. Further ones are not measured.
const MAX_OPEN: usize = 4096;

/// Measures how long commits take. Costs a comparison per critical section, and a few numbers per
/// proposal.
#[derive(Debug, Default)]
pub(crate) struct CommitTimer {
    /// The last index of each proposal that is not committed yet, and the time of the proposal.
    open: VecDeque<(u64, Time)>,
    /// The end of the log after the last section.
    last: u64,
    /// The latest measurements. When it is full, the oldest one is replaced.
    recent: VecDeque<Duration>,
}

impl CommitTimer {
    /// Checks the log at the end of a section that began `now`.
    pub(crate) fn section_ends(&mut self, raft: &Raft, now: Time) {
        let last = raft.log().last().index;
        let appended = std::mem::replace(&mut self.last, last) < last;
        if raft.role().leading().is_none() {
            return self.open.clear();
        }
        if appended && self.open.len() < MAX_OPEN {
            self.open.push_back((last, now));
        }
        while let Some(&(index, began)) = self.open.front()
            && index <= raft.commit()
        {
            self.open.pop_front();
            self.add(now.since(began));
        }
    }

    fn add(&mut self, took: Duration) {
        if self.recent.len() == RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(took);
    }

    /// The latest measurements.
    pub(crate) fn recent(&self) -> Vec<Duration> {
        self.recent.clone().into()
    }
}

impl CommitLatency {
    /// Summarises measurements. `None` if there are none.
    pub(crate) fn of(mut measured: Vec<Duration>) -> Option<CommitLatency> {
        measured.sort_unstable();
        let within = |percent: usize| measured.get((measured.len() * percent).div_ceil(100) - 1);
        Some(CommitLatency {
            longest: *measured.last()?,
            median: *within(50)?,
            p99: *within(99)?,
            commits: measured.len() as u64,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_of_the_commits_was_at_least_as_fast() {
        let summary = |count: u64| {
            let measured = (1..=count).rev().map(Duration::from_millis).collect();
            let latency = CommitLatency::of(measured)?;
            let all = [latency.median, latency.p99, latency.longest];
            Some(all.map(|time| time.as_millis()))
        };
        assert_eq!(summary(0), None);
        assert_eq!(summary(1), Some([1, 1, 1]));
        assert_eq!(summary(10), Some([5, 10, 10]));
        assert_eq!(summary(200), Some([100, 198, 200]));
    }

    #[test]
    fn only_the_latest_commits_count() {
        let mut timer = CommitTimer::default();
        for millis in 0..2 * RECENT as u64 + 3 {
            timer.add(Duration::from_millis(millis));
        }
        let first = timer.recent().into_iter().min();
        assert_eq!(first, Some(Duration::from_millis(RECENT as u64 + 3)));
        assert_eq!(timer.recent().len(), RECENT);
    }
}
