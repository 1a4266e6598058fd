//! Why a node lost its leader.

use std::fmt;
use std::time::Duration;

use biglock_base::time::micros;
use serde::{Deserialize, Serialize};

use crate::raft::{GaveUp, NodeId, Raft, Role, Term};

/// The leader that a node lost last, and the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LostLeader {
    /// The former leader. It may be the node itself.
    pub leader: NodeId,
    /// The term in which it led.
    pub term: Term,
    /// The reason.
    pub why: LeaderLoss,
    /// How long ago that was.
    #[serde(rename = "ago_us", with = "micros")]
    pub ago: Duration,
}

/// Why a node lost its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LeaderLoss {
    /// No message arrived from it for an election timeout (5.2).
    NoHeartbeat,
    /// The node itself led, and stepped down because it received no messages from a majority
    /// (dissertation, 6.2).
    NoQuorum,
    /// The node itself led, and stepped down because it considers its disk stuck.
    StuckDisk,
    /// The node itself led, and was removed from the cluster (dissertation, 4.2.2).
    Removed,
    /// It transferred the leadership to this node (dissertation, 3.10).
    Transferred(NodeId),
    /// This node sent a message with a higher term (5.1).
    HigherTerm(NodeId),
    /// The transport reported that its process has ended.
    ProcessEnded,
}

impl fmt::Display for LeaderLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LeaderLoss::NoHeartbeat => f.write_str("no message arrived from it in time"),
            LeaderLoss::NoQuorum => f.write_str("a majority did not answer"),
            LeaderLoss::StuckDisk => f.write_str("its disk is stuck"),
            LeaderLoss::Removed => f.write_str("it was removed from the cluster"),
            LeaderLoss::Transferred(to) => write!(f, "it transferred the leadership to {to}"),
            LeaderLoss::HigherTerm(from) => write!(f, "{from} sent a higher term"),
            LeaderLoss::ProcessEnded => f.write_str("its process has ended"),
        }
    }
}

/// The message that raised the term in the current section.
#[derive(Clone, Copy, Debug)]
pub(super) struct RaisedBy {
    pub(super) from: NodeId,
    /// Whether the former leader has requested that election.
    pub(super) transferred: bool,
}

impl LeaderLoss {
    /// The reason for the loss in the section that ends now. `has_ended`: the leader's process was
    /// considered crashed before that section.
    pub(super) fn of(raft: &Raft, raised: Option<RaisedBy>, has_ended: bool) -> LeaderLoss {
        match (raised, raft.role()) {
            (Some(RaisedBy { from, transferred }), _) => {
                if transferred {
                    LeaderLoss::Transferred(from)
                } else {
                    LeaderLoss::HigherTerm(from)
                }
            }
            (None, Role::Follower(following)) => match following.gave_up {
                Some(GaveUp::NoQuorum) => LeaderLoss::NoQuorum,
                Some(GaveUp::StuckDisk) => LeaderLoss::StuckDisk,
                Some(GaveUp::Removed) => LeaderLoss::Removed,
                None => LeaderLoss::NoHeartbeat,
            },
            (None, Role::Candidate { handed_over, .. }) if *handed_over => {
                LeaderLoss::Transferred(raft.id())
            }
            (None, _) if has_ended => LeaderLoss::ProcessEnded,
            (None, _) => LeaderLoss::NoHeartbeat,
        }
    }
}
