//! What a node reports about disks: its own, and on a leader those of the followers. Each problem
//! is an event when it begins, and when it has ended.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use biglock_base::time::micros;
use serde::{Deserialize, Serialize};

use super::lost_logs::LostLogs;
use crate::raft::{Message, NodeId, Raft};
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
    /// Whether stored data is damaged, and no snapshot has replaced it yet.
    pub damaged: bool,
    /// On a leader: the members that respond, but went three seconds without acknowledging a new
    /// entry and have not caught up since.
    pub stalled_followers: BTreeSet<NodeId>,
    /// Whether the latest snapshot attempt ran out of disk space. The log grows until a snapshot
    /// succeeds. Not serialized.
    #[serde(skip)]
    pub lacks_room: bool,
    /// The number of snapshots that ran out of disk space since the node started. Not serialized.
    #[serde(skip)]
    pub abandoned_snapshots: u64,
}

/// Whether a disk is keeping up. The thresholds below increase by one second per 10 MB in a write.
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

/// Records damage, a lack of room, and the followers that do not write.
#[derive(Default)]
pub(crate) struct DiskProblems {
    failed_reads: u64,
    is_replacing: bool,
    lacks_room: bool,
    abandoned_snapshots: u64,
    /// The followers that have stalled, and have not caught up since.
    stalled: BTreeSet<NodeId>,
    pub(crate) lost_logs: LostLogs,
    events: Vec<DiskEvent>,
}

impl DiskProblems {
    pub(crate) fn receives(&mut self, raft: &Raft, now: Time, message: &Message) {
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

    /// Finds the followers that stall, or have recovered. A leader calls it with each heartbeat.
    pub(crate) fn check_followers(&mut self, raft: &Raft, now: Time) {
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

    /// Moves the events of the section that ends now to the end of `events`.
    pub(crate) fn take_events(&mut self, raft: &Raft, events: &mut Vec<DiskEvent>) {
        if self.is_replacing && !raft.has_damage() {
            self.is_replacing = false;
            self.events.push(DiskEvent::Replaced);
        }
        if !self.stalled.is_empty() && raft.role().leading().is_none() {
            self.stalled.clear();
        }
        events.append(&mut self.events);
    }

    /// Adds these problems to a status that has the condition of the disk.
    pub(crate) fn add_to(&self, status: DiskStatus, raft: &Raft) -> DiskStatus {
        DiskStatus {
            failed_reads: self.failed_reads,
            damaged: raft.has_damage(),
            stalled_followers: self.stalled.clone(),
            lacks_room: self.lacks_room,
            abandoned_snapshots: self.abandoned_snapshots,
            ..status
        }
    }
}
