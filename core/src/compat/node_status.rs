//! The format of [`Status`] in JSON and in messages. It keeps the field names and the order of
//! Biglock's first release, because nodes and clients of different releases exchange it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{NoLeader, Status, StatusDetails};
use crate::raft::{NodeId, Position, RoleKind, Term};

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename = "Status")]
pub(super) struct Serialized {
    pub(super) id: NodeId,
    pub(super) members: BTreeSet<NodeId>,
    pub(super) learners: BTreeSet<NodeId>,
    pub(super) members_committed: bool,
    pub(super) term: Term,
    pub(super) role: RoleKind,
    pub(super) leader: Option<NodeId>,
    pub(super) no_leader: Option<NoLeader>,
    pub(super) voted_for: Option<NodeId>,
    pub(super) durable: bool,
    pub(super) last: Position,
    pub(super) commit: u64,
    pub(super) applied: u64,
    pub(super) snapshot: Position,
    pub(super) durable_log: u64,
    pub(super) transferring_to: Option<NodeId>,
}

/// The values of the renamed fields when the status was created. They show which of the two names
/// was assigned since.
#[derive(Clone, Copy)]
pub(super) struct Original {
    last: Position,
    commit: u64,
    applied: u64,
    snapshot: Position,
    durable_log: u64,
}

/// Keeps the values out of the debug format of a status.
impl fmt::Debug for Original {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

#[allow(deprecated, reason = "the former names stay filled")]
impl From<Serialized> for Status {
    fn from(from: Serialized) -> Status {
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
            last_log: from.last,
            commit_index: from.commit,
            applied_index: from.applied,
            last_snapshot: from.snapshot,
            durable_index: from.durable_log,
            transferring_to: from.transferring_to,
            details: StatusDetails::default(),
            mismatches: BTreeMap::new(),
            original: Original {
                last: from.last,
                commit: from.commit,
                applied: from.applied,
                snapshot: from.snapshot,
                durable_log: from.durable_log,
            },
            last: from.last,
            commit: from.commit,
            applied: from.applied,
            snapshot: from.snapshot,
            durable_log: from.durable_log,
        }
    }
}

#[allow(deprecated, reason = "the former names may have been assigned")]
impl From<Status> for Serialized {
    fn from(status: Status) -> Serialized {
        fn either<T: PartialEq>(new: T, former: T, original: T) -> T {
            if new == original { former } else { new }
        }
        let original = status.original;
        Serialized {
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
            last: either(status.last_log, status.last, original.last),
            commit: either(status.commit_index, status.commit, original.commit),
            applied: either(status.applied_index, status.applied, original.applied),
            snapshot: either(status.last_snapshot, status.snapshot, original.snapshot),
            durable_log: either(
                status.durable_index,
                status.durable_log,
                original.durable_log,
            ),
            transferring_to: status.transferring_to,
        }
    }
}
