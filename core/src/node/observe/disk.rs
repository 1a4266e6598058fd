//! Reports problems with a node's own disk and, on a leader, with its followers' disks. A problem
//! appears in `DiskStatus` while it lasts, and is logged when it begins and when it ends.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use biglock_base::time::micros;
use serde::{Deserialize, Serialize};

use super::held_commits::{HeldCommits, Sample};
use super::lost_logs::{EmptyLog, LostLogs};
use super::stalled_followers::StalledFollowers;
use crate::raft::{Message, NodeId, Raft, WriteId};
use crate::{StorageError, Time};

/// The health of a node's disk, and which followers have stalled.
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
    /// Whether stored data is corrupt or its files are lost, and no durable snapshot has replaced
    /// it yet. **Do not restart the node while this is true,** because its memory may hold the only
    /// copy of the data.
    pub damaged: bool,
    /// On a leader: the members that respond, but went three seconds without acknowledging a new
    /// entry and have not caught up since. A member that falls silent is no longer listed.
    pub stalled_followers: BTreeSet<NodeId>,
    /// Whether the disk is nearly full, or the latest snapshot attempt ran out of disk space. Not
    /// serialized.
    #[serde(skip)]
    pub lacks_room: bool,
    /// The number of snapshots that ran out of disk space since the node started. Not serialized.
    #[serde(skip)]
    pub abandoned_snapshots: u64,
}

/// Whether a disk is keeping up. Large writes get more time: the thresholds for "slow" and "hung"
/// increase by one second per 10 MB written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DiskCondition {
    /// The disk is neither slow nor hung.
    #[default]
    Healthy,
    /// Three writes in a row took more than 100 ms each, or the disk is recovering from a hang. It
    /// counts as healthy again three seconds after the last slow write. If the last two writes were
    /// both slow, it must also complete a fast write first.
    ///
    /// A leader's disk is also slow while it keeps holding back commits, because it cannot keep up
    /// with the followers' disks. In that case, transfer the leadership to another node.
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

/// The start or end of a disk problem, to be logged once the lock is released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DiskEvent {
    Hangs(Duration),
    IsSlow(Duration),
    Recovered,
    /// This leader's disk keeps holding back commits.
    HoldsBackCommits,
    /// The disk has stopped holding back commits, perhaps because the node no longer leads.
    ReleasesCommits,
    /// A read found corrupt data. Contains the storage's error message.
    Damaged(String),
    Replaced,
    /// A snapshot that was meant to repair lost files has failed. Contains the error message.
    RepairAbandoned(String),
    /// A snapshot did not fit on the disk. Contains the storage's error message.
    LacksSpace(String),
    HasSpace,
    /// The disk will soon have no space for a snapshot. Contains its free bytes.
    NearlyFull(u64),
    NoLongerFull,
    /// This leader has begun to refuse commands. Contains an entry's size, and the error message.
    CommandRefused(u64, String),
    FollowerStalls(NodeId),
    FollowerRecovered(NodeId),
    FollowerLostLog(NodeId),
    /// A typed state does not survive encoding, so it got no snapshot. Contains the error message.
    SnapshotRefused(String),
    SnapshotAccepted,
}

/// Tracks corrupt data, lack of disk space, commits that wait for the leader's disk, and followers
/// that have stopped acknowledging entries.
#[derive(Default)]
pub(crate) struct DiskProblems {
    failed_reads: u64,
    is_replacing: bool,
    /// The write that records the replacement for damaged data, once that snapshot is taken. Until
    /// this write is durable, a restart would still need the damaged data.
    replacement_write: Option<WriteId>,
    lacks_space: bool,
    is_nearly_full: bool,
    abandoned_snapshots: u64,
    refuses_snapshots: bool,
    stalled: StalledFollowers,
    pub(crate) lost_logs: LostLogs,
    pub(crate) empty_log: EmptyLog,
    held_commits: HeldCommits,
    events: Vec<DiskEvent>,
}

impl DiskProblems {
    pub(crate) fn receives(&mut self, raft: &Raft, now: Time, message: &Message) {
        self.empty_log.receives(raft, now, message);
        if self.lost_logs.receives(raft, now, message) {
            self.events.push(DiskEvent::FollowerLostLog(message.from));
        }
    }

    pub(crate) fn read_failed(&mut self) {
        self.failed_reads += 1;
    }

    pub(crate) fn replacement_begins(&mut self, error: &StorageError) {
        self.is_replacing = true;
        self.events.push(DiskEvent::Damaged(error.problem().into()));
    }

    pub(crate) fn repair_abandoned(&mut self, error: &StorageError) {
        self.events
            .push(DiskEvent::RepairAbandoned(error.problem().into()));
    }

    pub(crate) fn snapshot_abandoned(&mut self, error: &StorageError) {
        self.abandoned_snapshots += 1;
        if !std::mem::replace(&mut self.lacks_space, true) {
            self.events
                .push(DiskEvent::LacksSpace(error.problem().into()));
        }
    }

    pub(crate) fn snapshot_refused(&mut self, error: &StorageError) {
        if !std::mem::replace(&mut self.refuses_snapshots, true) {
            self.events
                .push(DiskEvent::SnapshotRefused(error.to_string()));
        }
    }

    pub(crate) fn snapshot_stored(&mut self) {
        if std::mem::take(&mut self.refuses_snapshots) {
            self.events.push(DiskEvent::SnapshotAccepted);
        }
        if std::mem::take(&mut self.lacks_space) {
            self.events.push(DiskEvent::HasSpace);
        }
    }

    pub(crate) fn command_refused(&mut self, size: u64, why: String) {
        self.events.push(DiskEvent::CommandRefused(size, why));
    }

    pub(crate) fn space_checked(&mut self, is_nearly_full: bool, free: u64) {
        match (
            std::mem::replace(&mut self.is_nearly_full, is_nearly_full),
            is_nearly_full,
        ) {
            (false, true) => self.events.push(DiskEvent::NearlyFull(free)),
            (true, false) => self.events.push(DiskEvent::NoLongerFull),
            _ => {}
        }
    }

    /// Queues an event if this leader's disk has begun or ceased to hold back commits. A leader
    /// calls this with every heartbeat.
    pub(crate) fn check_commits(&mut self, now: Time, sample: Sample) {
        self.events.extend(self.held_commits.sample(now, sample));
    }

    /// Queues an event for each follower that has just stalled or recovered. A leader calls this
    /// with every heartbeat.
    pub(crate) fn check_followers(&mut self, raft: &Raft, now: Time) {
        self.stalled.retain_members(raft);
        for id in raft.members().ids() {
            match self.stalled.check(raft, id, now) {
                // Do not warn again about a follower that was already reported for losing entries.
                Some(DiskEvent::FollowerStalls(_))
                    if self.lost_logs.remaining(raft, id).is_some() => {}
                event => self.events.extend(event),
            }
        }
    }

    /// Appends the queued disk events to `events`. Called at the end of a critical section.
    pub(crate) fn take_events(&mut self, raft: &Raft, events: &mut Vec<DiskEvent>) {
        if self.is_replacing {
            self.check_replacement(raft);
        }
        if raft.role().leading().is_none() {
            self.stalled.clear();
            if let Some(event) = self.held_commits.reset() {
                self.events.push(event);
            }
        }
        events.append(&mut self.events);
    }

    /// Reports that damaged data has been replaced, as soon as a restart is safe.
    fn check_replacement(&mut self, raft: &Raft) {
        let write = self.replacement_write.unwrap_or(raft.snapshot_write());
        self.replacement_write = (!raft.has_damage()).then_some(write);
        let is_durable = |write: &mut WriteId| *write <= raft.durable_write();
        if self.replacement_write.take_if(is_durable).is_some() {
            self.is_replacing = false;
            self.events.push(DiskEvent::Replaced);
        }
    }

    /// Returns `status` with the fields for corruption, disk space and stalled followers filled in.
    /// An otherwise healthy disk counts as slow while it holds back commits.
    pub(crate) fn add_to(&self, mut status: DiskStatus, raft: &Raft) -> DiskStatus {
        if let Some(write) = self.held_commits.reported()
            && status.condition == DiskCondition::Healthy
        {
            (status.condition, status.delay) = (DiskCondition::Slow, write);
        }
        DiskStatus {
            failed_reads: self.failed_reads,
            damaged: self.is_replacing || raft.has_damage(),
            stalled_followers: self.stalled.ids(),
            lacks_room: self.lacks_space || self.is_nearly_full,
            abandoned_snapshots: self.abandoned_snapshots,
            ..status
        }
    }
}
