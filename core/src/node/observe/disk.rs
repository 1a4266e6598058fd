//! Finds hung, slow and full disks. Each problem is an event when it begins, and when it has ended.

use std::fmt;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use biglock_base::time::micros;
use serde::{Deserialize, Serialize};

use super::lost_logs::LostLogs;
use crate::raft::{Message, NodeId, Raft, StepDowns};
use crate::{StorageError, Time};

/// How well the disk of a node works, and which followers do not write.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DiskStatus {
    /// Whether the disk is healthy, slow or hung.
    pub condition: DiskCondition,
    /// If the disk hangs, how long the node has been waiting for it. Otherwise how long the latest
    /// slow write took.
    #[serde(rename = "delay_us", with = "micros")]
    pub delay: Duration,
    /// The number of slow writes since the node started.
    pub slow_writes: u64,
    /// The number of reads that have found damaged data since the node started.
    pub failed_reads: u64,
    /// Whether stored data is damaged, and no snapshot has replaced it yet.
    pub damaged: bool,
    /// On a leader: the members that reply, but have confirmed nothing new for three seconds and
    /// have not caught up since.
    pub stalled_followers: BTreeSet<NodeId>,
    /// Whether the latest attempt at a snapshot has found no room. The log grows until one
    /// succeeds. The serialized form does not have it.
    #[serde(skip)]
    pub lacks_room: bool,
    /// The number of snapshots that have found no room since the node started. The serialized form
    /// does not have it.
    #[serde(skip)]
    pub abandoned_snapshots: u64,
}

/// Whether a disk keeps up. The limits grow by a second for each 10 MB in a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DiskCondition {
    /// It is neither slow nor hung.
    #[default]
    Healthy,
    /// Three writes in a row took more than 100 ms each, or the disk hung. It is healthy again
    /// three seconds after the last slow write, unless the last two writes were slow.
    Slow,
    /// The node has been waiting for the disk for more than a second.
    Hung,
}

impl fmt::Display for DiskCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DiskCondition::Healthy => "healthy",
            DiskCondition::Slow => "slow",
            DiskCondition::Hung => "hung",
        })
    }
}

/// A write is slow if it takes longer.
const SLOW: Duration = Duration::from_millis(100);

/// A disk is slow after this many slow writes in a row.
const SLOW_IN_A_ROW: u32 = 3;

/// A disk hangs if an access takes longer.
const HUNG: Duration = Duration::from_secs(1);

/// A disk has recovered after this long without a slow write.
const CALM: Duration = Duration::from_secs(3);

/// A follower is reported if it stalls for this long.
const STALLED: Duration = Duration::from_secs(3);

/// What the log receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DiskEvent {
    Hangs(Duration),
    IsSlow(Duration),
    Recovered,
    /// The problem, as the storage describes it.
    Damaged(String),
    Replaced,
    /// The problem, as the storage describes it.
    LacksRoom(String),
    HasRoom,
    FollowerStalls(NodeId),
    FollowerRecovered(NodeId),
    FollowerLostLog(NodeId),
}

/// An access to the disk that is in progress.
#[derive(Clone, Copy)]
pub(crate) struct Access {
    pub(super) began: Time,
    /// The time that its size needs on a sound disk.
    allowance: Duration,
}

impl Access {
    pub(crate) fn new(began: Time, bytes: u64) -> Access {
        // 10 MB per second.
        let allowance = Duration::from_micros(bytes / 10);
        Access { began, allowance }
    }

    pub(super) fn hangs_at(self) -> Time {
        self.began + self.allowance + HUNG
    }
}

/// Watches the disk of a node and, on a leader, the progress of the followers.
#[derive(Default)]
pub(crate) struct DiskWatch {
    write: Option<Access>,
    /// The access of the transfer thread, and how many it has left, this one included.
    accesses: Option<(Access, usize)>,
    pub(crate) step_downs: StepDowns,
    condition: DiskCondition,
    /// Whether the log knows that the disk has hung since it was last healthy.
    has_hung: bool,
    slow_in_a_row: u32,
    /// When the latest slow access ended, and how long it took.
    last_slow: (Time, Duration),
    slow_writes: u64,
    failed_reads: u64,
    is_replacing: bool,
    lacks_room: bool,
    abandoned_snapshots: u64,
    /// The followers that have stalled, and have not caught up since.
    stalled: BTreeSet<NodeId>,
    pub(crate) lost_logs: LostLogs,
    events: Vec<DiskEvent>,
}

impl DiskWatch {
    pub(crate) fn write_begins(&mut self, now: Time, bytes: u64) {
        self.write = Some(Access::new(now, bytes));
    }

    pub(crate) fn write_ends(&mut self, now: Time) {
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
    pub(crate) fn accesses_begin(&mut self, now: Time, count: usize, bytes: usize) {
        self.accesses = (count > 0).then_some((Access::new(now, bytes as u64), count));
    }

    pub(crate) fn accesses_end(&mut self, now: Time, ended: usize) {
        if let Some((access, count)) = self.accesses {
            if access.hangs_at() <= now {
                self.last_slow = (now, now.since(access.began));
            }
            self.accesses_begin(now, count.saturating_sub(ended), 0);
            self.update(now);
        }
    }

    /// From when on the present access of the transfer thread counts as hung.
    pub(crate) fn access_hangs_at(&self) -> Time {
        self.accesses
            .map_or(Time::NEVER, |(access, _)| access.hangs_at())
    }

    pub(crate) fn receives(&mut self, raft: &Raft, now: Time, message: &Message) {
        if self.lost_logs.receives(raft, now, message) {
            self.events.push(DiskEvent::FollowerLostLog(message.from));
        }
    }

    pub(crate) fn hangs(&self) -> bool {
        self.condition == DiskCondition::Hung
    }

    pub(crate) fn read_failed(&mut self) {
        self.failed_reads += 1;
    }

    pub(crate) fn replacement_begins(&mut self, error: &StorageError) {
        self.is_replacing = true;
        self.events.push(DiskEvent::Damaged(error.problem().into()));
    }

    pub(crate) fn snapshot_abandoned(&mut self, error: &StorageError) {
        self.abandoned_snapshots += 1;
        if !std::mem::replace(&mut self.lacks_room, true) {
            self.events
                .push(DiskEvent::LacksRoom(error.problem().into()));
        }
    }

    pub(crate) fn snapshot_stored(&mut self) {
        if std::mem::take(&mut self.lacks_room) {
            self.events.push(DiskEvent::HasRoom);
        }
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
    pub(crate) fn due(&self) -> Option<Time> {
        match self.oldest() {
            Some(_) if self.condition == DiskCondition::Hung => None,
            Some(access) => Some(access.hangs_at()),
            None => self.recovers_at(),
        }
    }

    fn update(&mut self, now: Time) {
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

    /// Finds the changes that only time causes. A leader calls it with each heartbeat.
    pub(crate) fn check(&mut self, raft: &Raft, now: Time) {
        self.update(now);
        let members = raft.members();
        self.stalled.retain(|&id| members.contains(id));
        for id in members.ids().filter(|&id| id != raft.id()) {
            if raft.stalled_for(id, now) >= STALLED {
                // A lost log has had its own warning.
                let is_new =
                    self.stalled.insert(id) && self.lost_logs.remaining(raft, id).is_none();
                self.events
                    .extend(is_new.then_some(DiskEvent::FollowerStalls(id)));
            } else if raft.keeps_up(id, now) && self.stalled.remove(&id) {
                self.events.push(DiskEvent::FollowerRecovered(id));
            }
        }
    }

    /// The events of the section that ends now.
    pub(crate) fn take_events(&mut self, raft: &Raft) -> Vec<DiskEvent> {
        if self.is_replacing && !raft.has_damage() {
            self.is_replacing = false;
            self.events.push(DiskEvent::Replaced);
        }
        if !self.stalled.is_empty() && raft.role().leading().is_none() {
            self.stalled.clear();
        }
        std::mem::take(&mut self.events)
    }

    pub(crate) fn status(&self, raft: &Raft, now: Time) -> DiskStatus {
        let hung = self
            .oldest()
            .filter(|_| self.condition == DiskCondition::Hung);
        DiskStatus {
            condition: self.condition,
            delay: hung.map_or(self.last_slow.1, |access| now.since(access.began)),
            slow_writes: self.slow_writes,
            failed_reads: self.failed_reads,
            damaged: raft.has_damage(),
            stalled_followers: self.stalled.clone(),
            lacks_room: self.lacks_room,
            abandoned_snapshots: self.abandoned_snapshots,
        }
    }
}
