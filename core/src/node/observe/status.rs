//! A consistent snapshot of a node's state.

mod details;
mod serialized;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::details::StatusDetails;
use self::serialized::{Original, Serialized};
use crate::Time;
use crate::raft::{GaveUp, Mismatch, NodeId, Position, Raft, Refusal, Role, RoleKind, Term};

/// The current term and its leader, as known to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Leadership {
    /// The node's current term.
    pub term: Term,
    /// The leader of that term, once the node has received a message from it.
    pub leader: Option<NodeId>,
}

/// The state of a node. All fields are read in one critical section, so they are consistent.
///
/// Five fields were renamed, and their former names still work: `last`, `commit`, `applied`,
/// `snapshot`, `durable_log`. An assignment to one name does not change what the other one reads.
/// Comparison and serialization use the name that was assigned; if both were, the new name. They
/// leave out [`details`](Status::details), which can be serialized on its own.
#[doc(alias = "Stats")]
#[doc(alias = "RaftMetrics")]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "Serialized", into = "Serialized")]
#[non_exhaustive]
pub struct Status {
    /// The node.
    pub id: NodeId,
    /// The voting members of its cluster.
    pub members: BTreeSet<NodeId>,
    /// The members that receive the log and do not vote.
    pub learners: BTreeSet<NodeId>,
    /// Whether the node knows that these members are committed.
    pub members_committed: bool,
    /// Its current term.
    pub term: Term,
    /// Its role.
    pub role: RoleKind,
    /// The leader of the term, if the node knows it.
    pub leader: Option<NodeId>,
    /// If the node knows no leader: the reason.
    pub no_leader: Option<NoLeader>,
    /// The candidate that it voted for in the term.
    pub voted_for: Option<NodeId>,
    /// Whether `term` and `voted_for` are durable.
    pub durable: bool,
    /// The last entry of its log.
    pub last_log: Position,
    /// The highest index that the node knows to be committed.
    pub commit_index: u64,
    /// The highest index that its state machine has applied.
    pub applied_index: u64,
    /// The last entry that its latest snapshot contains.
    pub last_snapshot: Position,
    /// The highest index up to which its log is durable.
    pub durable_index: u64,
    /// The node to which it is transferring the leadership.
    pub transferring_to: Option<NodeId>,
    /// The progress of the followers, the size of log and snapshots, the latency of commits, and
    /// why the last leader was lost.
    pub details: StatusDetails,
    /// The nodes with which it does not work together, because their data folders do not fit. The
    /// serialized form does not have them.
    pub mismatches: BTreeMap<NodeId, Mismatch>,
    original: Original,

    /// The former name of [`last_log`](Status::last_log).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `last_log`, whose changes it does not show")]
    pub last: Position,
    /// The former name of [`commit_index`](Status::commit_index).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `commit_index`, whose changes it does not show")]
    pub commit: u64,
    /// The former name of [`applied_index`](Status::applied_index).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `applied_index`, whose changes it does not show")]
    pub applied: u64,
    /// The former name of [`last_snapshot`](Status::last_snapshot).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `last_snapshot`, whose changes it does not show")]
    pub snapshot: Position,
    /// The former name of [`durable_index`](Status::durable_index).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `durable_index`, whose changes it does not show")]
    pub durable_log: u64,
}

/// The reason why a node knows no leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum NoLeader {
    /// It waits for a message from a leader, or for its own election timeout (5.2).
    Waiting {
        /// The time until it starts an election.
        campaigns_in: Duration,
    },
    /// It was the leader, and stepped down because it received no messages from a majority
    /// (dissertation, 6.2). It starts an election after its election timeout.
    LostQuorum {
        /// The time until it starts an election.
        campaigns_in: Duration,
    },
    /// It was the leader, and stepped down because a write took so long that it considers its disk
    /// stuck.
    StuckDisk,
    /// It does not vote, and waits for a message from a leader.
    NotAVoter,
    /// It asks the voters whether they would elect it, and has no majority yet (dissertation, 9.6).
    PreVotesMissing(Votes),
    /// Its own vote is not durable yet. It sends no messages before that.
    VoteNotDurable,
    /// It asks for votes, and has no majority yet (5.2).
    VotesMissing(Votes),
    /// The node has stopped.
    Stopped {
        /// The reason.
        why: String,
    },
    /// It was removed from the cluster: its log shows the removal, or the voters refused it for
    /// this reason.
    Removed,
    /// These members do not accept its data folder, or it does not accept theirs.
    Mismatched(BTreeMap<NodeId, Mismatch>),
}

/// The votes in a running election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Votes {
    /// How many votes are needed.
    pub needed: usize,
    /// The voters that granted their vote.
    pub granted: BTreeSet<NodeId>,
    /// The voters that refused, and their reasons.
    pub refused: BTreeMap<NodeId, Refusal>,
    /// The voters that have not answered.
    pub silent: BTreeSet<NodeId>,
}

impl Status {
    pub(super) fn of(raft: &Raft, now: Time) -> Status {
        let mismatches = raft.mismatches(now);
        let status = Status::from(Serialized {
            id: raft.id(),
            members: raft.members().voters().collect(),
            learners: raft.members().learners().collect(),
            members_committed: raft.members_since() <= raft.commit(),
            term: raft.term(),
            role: raft.role().kind(),
            leader: raft.leader(),
            no_leader: NoLeader::of(raft, now),
            voted_for: raft.hard_state().voted_for,
            durable: raft.is_hard_state_durable(),
            last: raft.log().last(),
            commit: raft.commit(),
            applied: raft.applied(),
            snapshot: raft.snapshot().map_or(Position::default(), |s| s.last),
            durable_log: raft.durable_log(),
            transferring_to: raft.transferring_to(),
        });
        Status {
            mismatches,
            ..status
        }
    }

    /// The current term and its leader.
    pub fn leadership(&self) -> Leadership {
        Leadership {
            term: self.term,
            leader: self.leader,
        }
    }
}

impl NoLeader {
    fn of(raft: &Raft, now: Time) -> Option<NoLeader> {
        if raft.leader().is_none() && raft.is_refused(now) {
            return Some(NoLeader::Mismatched(raft.mismatches(now)));
        }
        let campaigns = raft.election_deadline();
        let campaigns_in = campaigns.unwrap_or(now).since(now);
        match raft.role() {
            Role::Leader(_) => None,
            Role::Follower(following) if following.leader.is_some() => None,
            _ if raft.is_removed() => Some(NoLeader::Removed),
            Role::Follower(_) if campaigns.is_none() => Some(NoLeader::NotAVoter),
            Role::Follower(following) => Some(match following.gave_up {
                Some(GaveUp::NoQuorum) => NoLeader::LostQuorum { campaigns_in },
                Some(GaveUp::StuckDisk) => NoLeader::StuckDisk,
                Some(GaveUp::Removed) | None => NoLeader::Waiting { campaigns_in },
            }),
            Role::PreCandidate { .. } => Votes::of(raft).map(NoLeader::PreVotesMissing),
            Role::Candidate { .. } if !raft.is_hard_state_durable() => {
                Some(NoLeader::VoteNotDurable)
            }
            Role::Candidate { .. } => Votes::of(raft).map(NoLeader::VotesMissing),
        }
    }
}

impl Votes {
    fn of(raft: &Raft) -> Option<Votes> {
        let tally = raft.role().tally()?;
        let members = raft.members();
        let silent = |id: &NodeId| !tally.granted.contains(id) && !tally.refused.contains_key(id);
        Some(Votes {
            needed: members.majority(),
            granted: tally.granted.clone(),
            refused: tally.refused.clone(),
            silent: members.voters().filter(silent).collect(),
        })
    }
}

impl PartialEq for Status {
    fn eq(&self, other: &Status) -> bool {
        Serialized::from(self.clone()) == Serialized::from(other.clone())
    }
}

impl Eq for Status {}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} in {}, ", self.id, self.role, self.term)?;
        match (&self.leader, &self.no_leader) {
            (Some(leader), _) => write!(f, "led by {leader}"),
            (None, Some(why)) => write!(f, "no leader: {why}"),
            (None, None) => f.write_str("no leader"),
        }
    }
}

impl fmt::Display for NoLeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NoLeader::Waiting { campaigns_in } => write!(
                f,
                "waits for a leader, and starts an election in {campaigns_in:.0?} (5.2)"
            ),
            NoLeader::LostQuorum { campaigns_in } => write!(
                f,
                "stepped down because no majority answered, and starts an election in {campaigns_in:.0?} \
                 (dissertation, 6.2)"
            ),
            NoLeader::StuckDisk => f.write_str("stepped down because its disk is stuck"),
            NoLeader::NotAVoter => f.write_str("does not vote, and waits for a leader"),
            NoLeader::PreVotesMissing(votes) => {
                write!(
                    f,
                    "asks the voters whether they would elect it (dissertation, 9.6): {votes}"
                )
            }
            NoLeader::VoteNotDurable => f.write_str("its own vote is not durable yet"),
            NoLeader::VotesMissing(votes) => write!(f, "asks for votes (5.2): {votes}"),
            NoLeader::Stopped { why } => f.write_str(why),
            NoLeader::Removed => f.write_str("this node was removed from the cluster"),
            NoLeader::Mismatched(all) => {
                let mut semicolon = "";
                for (id, why) in all {
                    write!(f, "{semicolon}{id} {why}")?;
                    semicolon = "; ";
                }
                let any = |what| all.values().any(|why| *why == what);
                f.write_str(if any(Mismatch::ThisLost) {
                    // The right folder is refused, too: while the copy ran, it may have voted.
                    ". Remove this node from the cluster and add it again with an empty folder"
                } else if any(Mismatch::ThisFolder) {
                    ". Start this node with the folder that it had; if that is lost, remove the \
                     node from the cluster and add it again with an empty one"
                } else if any(Mismatch::NoMember) {
                    ". To make it a member, start it with an empty folder so that it joins, and \
                     add it to the cluster"
                } else {
                    ". If the cluster was created anew, start this node with an empty folder; \
                     otherwise check the addresses of the nodes"
                })
            }
        }
    }
}

impl fmt::Display for Votes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "has {} of {}", self.granted.len(), self.needed)?;
        for (id, why) in &self.refused {
            write!(f, "; {id} refused, {why}")?;
        }
        for id in &self.silent {
            write!(f, "; {id} has not answered")?;
        }
        Ok(())
    }
}
