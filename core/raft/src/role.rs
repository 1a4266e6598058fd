//! The roles of a server (figure 4), and the state of each.

use std::collections::BTreeMap;
use std::fmt;

use biglock_base::Time;
use serde::{Deserialize, Serialize};

use super::client::read::state::Reads;
use super::election::state::Transfer;
use super::identity::state::Registration;
use super::replication::progress::Stall;
use super::upgrade::state::Negotiation;
use super::{HeartbeatRound, NodeId, Progress, Tally};

/// A node's role (figure 4). Each variant holds the data that only this role uses.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// The node follows a leader, or waits for one.
    Follower(FollowerState),
    /// The node runs a pre-vote: it asks whether it could win an election.
    PreCandidate {
        /// Identifies this pre-vote.
        attempt: u64,
        /// The replies so far.
        tally: Tally,
    },
    /// The node asks for votes.
    Candidate {
        /// The replies so far.
        tally: Tally,
        /// Whether the leader requested this election by a leadership transfer.
        handed_over: bool,
    },
    /// The node leads.
    Leader(LeaderState),
}

/// The state of a follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct FollowerState {
    /// The leader of the current term, once a message from it has arrived.
    pub leader: Option<NodeId>,
    /// Why this node stepped down, if it led this term before.
    pub gave_up: Option<GaveUp>,
    /// When this node granted its vote, while it waits for the winner. Only with pre-vote.
    pub(super) voted: Option<Time>,
    /// The latest beat received from the leader.
    pub(super) beat: HeartbeatRound,
    /// The index up to which the log is known to match the leader's.
    pub(super) matched: u64,
    /// Whether a reply to the leader is pending until received entries are durable.
    pub(super) reply_pending: bool,
}

/// Why a leader stepped down without a change of the term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum GaveUp {
    /// A majority did not answer for the longest election timeout (dissertation, 6.2), or too few
    /// of those that answer write.
    NoQuorum,
    /// A write took so long that the disk is considered stuck.
    StuckDisk,
    /// The node was removed from the cluster, and the removal is committed (dissertation, 4.2.2).
    Removed,
}

/// The state of a leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaderState {
    /// The index of the no-op entry with which the term began.
    pub(super) noop_index: u64,
    /// When the next heartbeats are due.
    pub(super) next_heartbeat: Time,
    /// The state "for each server" (figure 2): all voters and learners except this node.
    pub(super) followers: BTreeMap<NodeId, Progress>,
    /// The number of the latest heartbeat round.
    pub(super) round: u64,
    /// The time of the latest input. Outgoing messages carry it as their send time.
    pub(super) now: Time,
    /// Reads that wait for a heartbeat round.
    pub(super) reads: Reads,
    /// The leadership transfer in progress.
    pub(super) transfer: Option<Transfer>,
    /// Whether the leader has sent TimeoutNow in this term. From then on its lease is invalid until
    /// the term ends.
    pub(super) lease_void: bool,
    /// The log time at which the term began, and this node's time at that moment.
    pub(super) log_clock: (Time, Time),
    /// The members that stalled at the last heartbeat. This node may be among them.
    pub(super) stalls: BTreeMap<NodeId, Stall>,
    /// Whether and how far the leader raises the version of the replicated state.
    pub(super) upgrade: Option<Negotiation>,
    /// The data folders that the leader registers.
    pub(super) registration: Registration,
}

/// The name of a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RoleKind {
    /// The node follows a leader, or waits for one.
    Follower,
    /// The node runs a pre-vote: it asks whether it could win an election.
    PreCandidate,
    /// The node asks for votes.
    Candidate,
    /// The node leads.
    Leader,
}

impl fmt::Display for RoleKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RoleKind::Follower => "follower",
            RoleKind::PreCandidate => "pre-candidate",
            RoleKind::Candidate => "candidate",
            RoleKind::Leader => "leader",
        })
    }
}

impl Role {
    pub(super) fn follower() -> Role {
        Role::Follower(FollowerState::default())
    }

    /// The name of the role.
    pub fn kind(&self) -> RoleKind {
        match self {
            Role::Follower(_) => RoleKind::Follower,
            Role::PreCandidate { .. } => RoleKind::PreCandidate,
            Role::Candidate { .. } => RoleKind::Candidate,
            Role::Leader(_) => RoleKind::Leader,
        }
    }

    /// The votes of the current campaign, if there is one.
    pub fn tally(&self) -> Option<&Tally> {
        match self {
            Role::PreCandidate { tally, .. } | Role::Candidate { tally, .. } => Some(tally),
            _ => None,
        }
    }

    /// The leader's state, if this is a leader.
    pub fn leading(&self) -> Option<&LeaderState> {
        match self {
            Role::Leader(leading) => Some(leading),
            _ => None,
        }
    }

    pub(super) fn leading_mut(&mut self) -> Option<&mut LeaderState> {
        match self {
            Role::Leader(leading) => Some(leading),
            _ => None,
        }
    }

    /// The follower's state, if this is a follower.
    pub(super) fn following(&self) -> Option<&FollowerState> {
        match self {
            Role::Follower(following) => Some(following),
            _ => None,
        }
    }

    /// The leader that this node follows.
    pub(super) fn followed(&self) -> Option<NodeId> {
        self.following()?.leader
    }

    /// The progress of each follower. Empty unless this is a leader.
    pub(super) fn followers(&self) -> impl Iterator<Item = (NodeId, &Progress)> {
        let followers = self.leading().into_iter().flat_map(|it| &it.followers);
        followers.map(|(&id, follower)| (id, follower))
    }

    /// The progress of this follower, if this is its leader.
    pub(super) fn follower_mut(&mut self, id: NodeId) -> Option<&mut Progress> {
        self.leading_mut()?.followers.get_mut(&id)
    }
}
