//! Membership changes, one node at a time (section 6; dissertation, chapter 4).

use std::collections::{BTreeMap, BTreeSet};

use biglock_base::Time;
use thiserror::Error;

use crate::{
    BadChange, Change, HeartbeatRound, LeaderState, Members, NodeId, Payload, Position, Progress,
    ProposalRefused, Raft, Role, StepContext,
};

/// Why a leader refused a membership change. Its state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ChangeRefused {
    /// The change is invalid for the current members.
    #[error(transparent)]
    Bad(#[from] BadChange),
    /// An earlier change is not yet committed (dissertation, 4.1).
    #[error("an earlier change of the members is not yet committed")]
    Pending,
    /// This leader has not committed an entry of its own term. Until then it does not know whether
    /// a change by an earlier leader is pending.
    #[error("the leader has not yet committed an entry of its own term")]
    TooEarly,
    /// The learner lacks too many entries, or one that is older than an election timeout. As a
    /// voter it might delay commits (dissertation, 4.2.1).
    #[error(
        "the learner lacks {entries} entries: wait until it has caught up, or force the promotion"
    )]
    CatchingUp {
        /// The number of missing entries.
        entries: u64,
    },
    /// The learner has not replied lately. As a voter it could stop the cluster.
    #[error("the learner does not reply: start it, check the network, or force the promotion")]
    Silent,
    /// Fewer than a majority of the remaining voters reply. The cluster could commit nothing after
    /// the change, not even the change itself.
    #[error(
        "{needed} of the {voters} remaining voters must reply, but {} did not: start the missing \
         ones first, or force the change",
        names(.silent)
    )]
    NoMajority {
        /// The number of voters that form a majority after the change.
        needed: usize,
        /// The number of voters after the change.
        voters: usize,
        /// Those that did not reply.
        silent: BTreeSet<NodeId>,
    },
    /// The transport cannot send to this address.
    #[error("{why}")]
    Address {
        /// What is wrong, and how to correct it.
        why: String,
    },
    /// The leader refused the entry as it would refuse any proposal.
    #[error(transparent)]
    Proposal(#[from] ProposalRefused),
    /// A majority of the remaining voters replies, but fewer confirm new entries in time.
    #[error(
        "{needed} of the {voters} remaining voters must write new entries, but {} did not in \
         time: check the status and the disk there, or force the change",
        names(.stalled)
    )]
    #[non_exhaustive]
    NotWriting {
        /// The number of voters that form a majority after the change.
        needed: usize,
        /// The number of voters after the change.
        voters: usize,
        /// Those that did not reply, or did not confirm the entries.
        stalled: BTreeSet<NodeId>,
    },
}

/// `node 1 and node 2`.
fn names(nodes: &BTreeSet<NodeId>) -> String {
    let names: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    names.join(" and ")
}

/// The maximum number of entries that a learner may lack when it becomes a voter.
const MAX_LEARNER_LAG: u64 = 1000;

impl Raft {
    /// The current members: "a server always uses the latest configuration in its log, regardless
    /// of whether the entry is committed" (section 6).
    pub fn members(&self) -> &Members {
        let latest = self.membership.configs.last();
        &latest.expect("there is always one").1
    }

    /// The index of the entry that set the current members.
    pub fn members_since(&self) -> u64 {
        let latest = self.membership.configs.last();
        latest.map_or(0, |(since, _)| *since)
    }

    /// The members that applied at the entry with this index.
    pub(crate) fn members_at(&self, index: u64) -> &Members {
        &self.membership.configs_from(index)[0].1
    }

    /// The members other than this node.
    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.members().ids().filter(|&id| id != self.id())
    }

    /// Whether this node may start a campaign. It must be a voter in the latest configuration, or,
    /// while that is not known to be committed, in one since the last committed configuration
    /// (dissertation, 4.2.2: it "might still be needed").
    pub(crate) fn may_campaign(&self) -> bool {
        let mut configs = self.membership.configs_from(self.commit).iter();
        configs.any(|(_, members)| members.votes(self.id())) && !self.may_replace_member()
    }

    /// When a node that may not campaign forgets its leader, unless a message from it arrives
    /// first. Other nodes campaign then.
    pub(crate) fn leader_expires(&self) -> Option<Time> {
        (self.role.followed().is_some() && !self.may_campaign()).then_some(self.deadline)
    }

    /// Starts a membership change by appending the new members to the log. They apply immediately.
    ///
    /// # Errors
    /// If this node refuses the change. Its state is unchanged.
    pub fn change_members(
        &mut self,
        at: StepContext,
        change: &Change,
    ) -> Result<Position, ChangeRefused> {
        let leading = self.check_no_change()?;
        let members = self.members().with(change)?;
        if let Change::Promote(id) = *change {
            let is_stalled = self.is_live(id, at.now) && !self.keeps_up(id, at.now);
            if is_stalled || !self.has_caught_up(leading, id) {
                let has = self.follower(id).map_or(0, |follower| follower.matched);
                let entries = self.log.last().index - has;
                return Err(ChangeRefused::CatchingUp { entries });
            }
            if !self.is_live(id, at.now) {
                return Err(ChangeRefused::Silent);
            }
        }
        self.append_members(at, members)
    }

    /// As [`change_members`](Raft::change_members), but also promotes a learner that is silent or
    /// lacks entries. The cluster may stop until the learner has caught up.
    ///
    /// # Errors
    /// If the change is invalid now. The state of this node is unchanged.
    pub fn force_change(
        &mut self,
        at: StepContext,
        change: &Change,
    ) -> Result<Position, ChangeRefused> {
        self.check_no_change()?;
        let members = self.members().with(change)?;
        self.append_members(at, members)
    }

    /// Gives a member another address. It keeps its number, its role and its data. Otherwise this
    /// is a membership change as any other.
    ///
    /// # Errors
    /// If this node refuses the change. Its state is unchanged.
    pub fn move_member(
        &mut self,
        at: StepContext,
        id: NodeId,
        address: &str,
    ) -> Result<Position, ChangeRefused> {
        self.check_no_change()?;
        let members = self.members().with_address(id, address)?;
        self.append_members(at, members)
    }

    /// Checks that this node leads, and that no other change is in progress.
    fn check_no_change(&self) -> Result<&LeaderState, ChangeRefused> {
        let Some(leading) = self.role.leading() else {
            return Err(ProposalRefused::NotLeader.into());
        };
        // "The leader must have committed an entry from its current term before it may append a new
        // configuration" (Ongaro, raft-dev, 10 July 2015). Otherwise two leaders could start
        // different changes from the same old members.
        if self.commit < leading.noop_index {
            return Err(ChangeRefused::TooEarly);
        }
        if self.members_since() > self.commit {
            return Err(ChangeRefused::Pending);
        }
        Ok(leading)
    }

    fn append_members(
        &mut self,
        at: StepContext,
        members: Members,
    ) -> Result<Position, ChangeRefused> {
        let pushed = self.push(at, Payload::Members(members));
        let position = pushed.map_err(|(why, _)| why)?;
        self.replicate_to_new_members(at);
        self.send_entries();
        Ok(position)
    }

    /// Checks that the cluster can commit entries after `change`: that a majority of the remaining
    /// voters has replied to a message that was sent at `asked` or later, and has written the
    /// entries up to then. An earlier reply proves little, because the node may have failed since.
    /// Invalid changes pass: [`change_members`](Raft::change_members) refuses them.
    ///
    /// # Errors
    /// [`ChangeRefused::TooEarly`] while replies may still arrive, for the longest election timeout
    /// after `asked`; then [`ChangeRefused::NoMajority`] or [`ChangeRefused::NotWriting`].
    pub fn check_majority_after(
        &self,
        change: &Change,
        asked: Time,
        now: Time,
    ) -> Result<(), ChangeRefused> {
        let (Change::Remove(id) | Change::Demote(id)) = change else {
            return Ok(());
        };
        let is_valid = self.members().votes(*id) && self.members_since() <= self.commit;
        let leading = self.role.leading().filter(|_| is_valid);
        let (Some(leading), Ok(members)) = (leading, self.members().with(change)) else {
            return Ok(());
        };
        let replied = |id: &NodeId| {
            let follower = leading.followers.get(id);
            *id == self.id() || follower.is_some_and(|follower| follower.beat.sent_at() >= asked)
        };
        let silent: BTreeSet<NodeId> = members.voters().filter(|id| !replied(id)).collect();
        let (needed, voters) = (members.majority(), members.voters().count());
        let is_stalled = |id: &NodeId| !replied(id) || !self.has_confirmed_until(*id, asked);
        let stalled: BTreeSet<NodeId> = members.voters().filter(is_stalled).collect();
        if voters - stalled.len() >= needed {
            return Ok(());
        }
        if now < asked + self.settings.election_timeout_max {
            return Err(ChangeRefused::TooEarly);
        }
        if voters - silent.len() >= needed {
            return Err(ChangeRefused::NotWriting {
                needed,
                voters,
                stalled,
            });
        }
        Err(ChangeRefused::NoMajority {
            needed,
            voters,
            silent,
        })
    }

    /// Whether a change has to wait: for the first entry of this leader's term, or for replies.
    #[doc(hidden)]
    pub fn is_early(&self, change: &Change, asked: Time, now: Time) -> bool {
        self.lacks_first_commit()
            || self.check_majority_after(change, asked, now) == Err(ChangeRefused::TooEarly)
    }

    /// Whether this is a leader that has not committed an entry of its own term yet.
    #[doc(hidden)]
    pub fn lacks_first_commit(&self) -> bool {
        let leading = self.role.leading();
        leading.is_some_and(|leading| self.commit < leading.noop_index)
    }

    /// The last heartbeat that each follower of this leader has answered.
    #[doc(hidden)]
    pub fn answered_beats(&self) -> BTreeMap<NodeId, HeartbeatRound> {
        let followers = self.role.followers();
        followers.map(|(id, it)| (id, it.beat)).collect()
    }

    /// Whether a follower has replied lately.
    pub(crate) fn is_live(&self, id: NodeId, now: Time) -> bool {
        let heard = self.follower(id).map(|follower| follower.heard);
        heard.is_some_and(|heard| now < heard + self.settings.patience())
    }

    /// Whether a learner lacks so few entries that it may become a voter.
    fn has_caught_up(&self, leading: &LeaderState, learner: NodeId) -> bool {
        let has = leading.followers.get(&learner).map_or(0, |f| f.matched);
        // An entry of the current term shows that the learner is reachable now.
        let has_caught_up =
            has >= leading.noop_index && self.log.last().index - has <= MAX_LEARNER_LAG;
        has_caught_up && self.is_registered(learner)
    }

    /// The learners of this leader, and whether each has caught up and may be promoted.
    #[doc(hidden)]
    pub fn learners_led(&self) -> BTreeMap<NodeId, bool> {
        let Some(leading) = self.role.leading() else {
            return BTreeMap::new();
        };
        let writes = |id| self.is_live(id, leading.now) && self.keeps_up(id, leading.now);
        let is_ready = |id| writes(id) && self.has_caught_up(leading, id);
        let learners = self.members().learners();
        learners.map(|id| (id, is_ready(id))).collect()
    }

    /// Starts replication to new members. A removed member stays until the removal is committed.
    fn replicate_to_new_members(&mut self, at: StepContext) {
        let next = self.log.last().index + 1;
        let peers: Vec<NodeId> = self.peers().collect();
        if let Role::Leader(leading) = &mut self.role {
            for id in peers {
                let new = || Progress::new(next, at.now);
                leading.followers.entry(id).or_insert_with(new);
            }
        }
    }

    /// Completes a committed membership change: sends removed nodes a last heartbeat with the
    /// commit index and stops replication to them. If this leader was removed, it "steps down once
    /// Cnew is committed" (dissertation, 4.2.2).
    pub(crate) fn complete_member_change(&mut self, at: StepContext) {
        if self.members_since() > self.commit {
            return;
        }
        let (me, members) = (self.id(), self.members());
        let Some(leading) = self.role.leading() else {
            return;
        };
        let all = leading.followers.keys().copied();
        let gone: Vec<NodeId> = all.filter(|&id| !members.contains(id)).collect();
        let removed = !members.votes(me);
        if removed {
            return self.leave_leadership(at);
        }
        for id in gone {
            self.send_heartbeat(id);
            if let Role::Leader(leading) = &mut self.role {
                leading.followers.remove(&id);
            }
        }
    }
}
