//! The format of [`Status`] in JSON and in messages. It keeps the field names and the order of
//! Biglock's first release, because nodes and clients of different releases exchange it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::node_fields::{Original, either};
use crate::raft::{NodeId, Position, RoleKind, Term};
use crate::{NoLeader, Status, StatusDetails};

/// The fields that are serialized and compared. Each [`Status`] is created from one.
#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename = "Status")]
pub(crate) struct StatusRecord {
    pub(crate) id: NodeId,
    pub(crate) members: BTreeSet<NodeId>,
    pub(crate) learners: BTreeSet<NodeId>,
    pub(crate) members_committed: bool,
    pub(crate) term: Term,
    pub(crate) role: RoleKind,
    pub(crate) leader: Option<NodeId>,
    pub(crate) no_leader: Option<NoLeader>,
    pub(crate) voted_for: Option<NodeId>,
    pub(crate) durable: bool,
    #[serde(rename = "last")]
    pub(crate) last_log: Position,
    #[serde(rename = "commit")]
    pub(crate) commit_index: u64,
    #[serde(rename = "applied")]
    pub(crate) applied_index: u64,
    #[serde(rename = "snapshot")]
    pub(crate) last_snapshot: Position,
    #[serde(rename = "durable_log")]
    pub(crate) durable_index: u64,
    pub(crate) transferring_to: Option<NodeId>,
}

#[allow(deprecated, reason = "the former names stay filled")]
impl From<StatusRecord> for Status {
    fn from(from: StatusRecord) -> Status {
        Status {
            id: from.id,
            members: from.members,
            learners: from.learners,
            members_committed: from.members_committed,
            term: from.term,
            role: from.role,
            leader: from.leader,
            no_leader: from.no_leader,
            voted_for: from.voted_for,
            durable: from.durable,
            last_log: from.last_log,
            commit_index: from.commit_index,
            applied_index: from.applied_index,
            last_snapshot: from.last_snapshot,
            durable_index: from.durable_index,
            transferring_to: from.transferring_to,
            details: StatusDetails::default(),
            mismatches: BTreeMap::new(),
            disk: Default::default(),
            original: Original {
                last: from.last_log,
                commit: from.commit_index,
                applied: from.applied_index,
                snapshot: from.last_snapshot,
                durable_log: from.durable_index,
            },
            last: from.last_log,
            commit: from.commit_index,
            applied: from.applied_index,
            snapshot: from.last_snapshot,
            durable_log: from.durable_index,
        }
    }
}

#[allow(deprecated, reason = "the former names may have been assigned")]
impl From<Status> for StatusRecord {
    fn from(status: Status) -> StatusRecord {
        let old = status.original;
        StatusRecord {
            id: status.id,
            members: status.members,
            learners: status.learners,
            members_committed: status.members_committed,
            term: status.term,
            role: status.role,
            leader: status.leader,
            no_leader: status.no_leader,
            voted_for: status.voted_for,
            durable: status.durable,
            last_log: either(status.last_log, status.last, old.last),
            commit_index: either(status.commit_index, status.commit, old.commit),
            applied_index: either(status.applied_index, status.applied, old.applied),
            last_snapshot: either(status.last_snapshot, status.snapshot, old.snapshot),
            durable_index: either(status.durable_index, status.durable_log, old.durable_log),
            transferring_to: status.transferring_to,
        }
    }
}

impl Serialize for Status {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        StatusRecord::from(self.clone()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Status {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Status, D::Error> {
        StatusRecord::deserialize(deserializer).map(Status::from)
    }
}

impl PartialEq for Status {
    fn eq(&self, other: &Status) -> bool {
        StatusRecord::from(self.clone()) == StatusRecord::from(other.clone())
    }
}

impl Eq for Status {}
