//! The condition of a node's disk, for the status.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use biglock_base::time::micros;
use serde::{Deserialize, Serialize};

use crate::raft::NodeId;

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
