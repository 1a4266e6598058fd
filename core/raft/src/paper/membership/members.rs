//! The members of a cluster (section 6; dissertation, chapter 4).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{NodeId, majority};

/// The maximum number of members, including learners. A larger cluster commits more slowly, and
/// Raft's safety does not depend on the cluster's size.
pub const MAX_MEMBERS: usize = 9;

/// The maximum length of an address, in bytes. The limit ensures that the member list fits into a
/// single message on every transport.
pub const MAX_ADDRESS: usize = 64;

/// The members of a cluster, and which of them vote.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Members(BTreeMap<NodeId, Member>);

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member {
    /// Whether the node votes and counts towards a majority. Otherwise it is a *learner*, which
    /// only receives the log (dissertation, 4.2.1).
    pub voter: bool,
    /// The address for the transport. Empty if the transport does not need one.
    pub address: String,
}

/// A membership change. Only one node changes at a time, so that every majority of the old members
/// overlaps with every majority of the new ones (dissertation, 4.1).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Change {
    /// Adds a node as a learner: it receives the log, but does not vote yet.
    ///
    /// The node needs an empty storage, and an ID that the cluster has never used. A former
    /// member's ID is [refused](BadChange::UsedId). That check needs storages with an identity.
    /// Once a cluster has used 48 IDs, it also refuses any ID below its 39 highest former ones.
    AddLearner {
        /// The ID of the node to add.
        id: NodeId,
        /// The node's transport address, at most [`MAX_ADDRESS`] bytes long.
        address: String,
    },
    /// Makes a learner a voter. The learner must have caught up.
    Promote(NodeId),
    /// Makes a voter a learner.
    Demote(NodeId),
    /// Removes a node. A leader that removes itself leads until the change is committed.
    Remove(NodeId),
}

/// Why a change is invalid for the current members.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum BadChange {
    /// The node is already a member.
    #[error("{0} is already a member")]
    AlreadyAMember(NodeId),
    /// The node is not a member.
    #[error("{0} is not a member")]
    NotAMember(NodeId),
    /// The node is already a voter, or already a learner.
    #[error("{0} already has this role")]
    NoDifference(NodeId),
    /// The cluster has the maximum number of members.
    #[error("the cluster already has {MAX_MEMBERS} members, the maximum: remove one first")]
    Full,
    /// The change would remove the last voter.
    #[error("the last voter cannot be removed or demoted")]
    NoVoters,
    /// The address is longer than [`MAX_ADDRESS`].
    #[error("the address is longer than {MAX_ADDRESS} bytes")]
    AddressTooLong,
    /// The node already has this address.
    #[error("{0} already has this address")]
    SameAddress(NodeId),
    /// The ID belongs to a former member. A node that has missed the removal would take the new
    /// node for that member, and could be elected with its vote.
    #[error(
        "{0} was a member before, and an ID cannot be used again: give the new node an ID that \
         this cluster has never used, and a new data directory"
    )]
    UsedId(NodeId),
}

impl Members {
    /// Creates a cluster of voters without addresses.
    pub fn voting(ids: impl IntoIterator<Item = NodeId>) -> Members {
        let voter = Member {
            voter: true,
            address: String::new(),
        };
        ids.into_iter().map(|id| (id, voter.clone())).collect()
    }

    /// Whether the node `id` is a voter.
    pub fn votes(&self, id: NodeId) -> bool {
        self.0.get(&id).is_some_and(|member| member.voter)
    }

    /// Whether the node `id` is a member, either as a voter or as a learner.
    pub fn contains(&self, id: NodeId) -> bool {
        self.0.contains_key(&id)
    }

    /// The member with the given node ID.
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        self.0.get(&id)
    }

    /// All members, ordered by node ID.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.0.iter().map(|(&id, member)| (id, member))
    }

    /// The IDs of all members.
    pub fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.0.keys().copied()
    }

    /// The IDs of the voters.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.iter().filter(|(_, m)| m.voter).map(|(id, _)| id)
    }

    /// The IDs of the learners.
    pub fn learners(&self) -> impl Iterator<Item = NodeId> {
        self.iter().filter(|(_, m)| !m.voter).map(|(id, _)| id)
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no members. This is the case on a node that waits to be added to a
    /// cluster.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of votes that form a majority.
    pub fn majority(&self) -> usize {
        majority(self.voters().count())
    }

    /// Whether these nodes include a majority of the voters.
    pub fn are_majority(&self, those: &BTreeSet<NodeId>) -> bool {
        let needed = self.majority();
        those.len() >= needed && those.iter().filter(|&&id| self.votes(id)).count() >= needed
    }

    /// Returns the members after `change`.
    ///
    /// # Errors
    /// If the change is invalid for these members.
    pub fn with(&self, change: &Change) -> Result<Members, BadChange> {
        let mut new = self.clone();
        match change {
            Change::AddLearner { id, address } => {
                check_length(address)?;
                if new.len() >= MAX_MEMBERS {
                    return Err(BadChange::Full);
                }
                let learner = Member {
                    voter: false,
                    address: address.clone(),
                };
                if new.0.insert(*id, learner).is_some() {
                    return Err(BadChange::AlreadyAMember(*id));
                }
            }
            Change::Promote(id) => new.let_vote(*id, true)?,
            Change::Demote(id) => new.let_vote(*id, false)?,
            Change::Remove(id) => {
                new.0.remove(id).ok_or(BadChange::NotAMember(*id))?;
            }
        }
        if new.voters().next().is_none() {
            return Err(BadChange::NoVoters);
        }
        Ok(new)
    }

    /// Returns a copy of the members in which the node `id` has a new address and the same role.
    ///
    /// # Errors
    /// If it is not a member, already has this address, or the address is too long.
    pub fn with_address(&self, id: NodeId, address: &str) -> Result<Members, BadChange> {
        check_length(address)?;
        let mut new = self.clone();
        let member = new.0.get_mut(&id).ok_or(BadChange::NotAMember(id))?;
        if member.address == address {
            return Err(BadChange::SameAddress(id));
        }
        member.address = address.into();
        Ok(new)
    }

    fn let_vote(&mut self, id: NodeId, voter: bool) -> Result<(), BadChange> {
        let member = self.0.get_mut(&id).ok_or(BadChange::NotAMember(id))?;
        if member.voter == voter {
            return Err(BadChange::NoDifference(id));
        }
        member.voter = voter;
        Ok(())
    }

    /// The maximum encoded size, in bytes.
    pub fn size(&self) -> usize {
        let one = |member: &Member| 24 + member.address.len();
        8 + self.0.values().map(one).sum::<usize>()
    }
}

fn check_length(address: &str) -> Result<(), BadChange> {
    if address.len() > MAX_ADDRESS {
        Err(BadChange::AddressTooLong)
    } else {
        Ok(())
    }
}

impl FromIterator<(NodeId, Member)> for Members {
    fn from_iter<I: IntoIterator<Item = (NodeId, Member)>>(members: I) -> Members {
        Members(members.into_iter().collect())
    }
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut comma = "";
        for (id, member) in self.iter() {
            let learner = if member.voter { "" } else { " (learner)" };
            write!(f, "{comma}{}{learner}", id.0)?;
            comma = ", ";
        }
        Ok(())
    }
}
