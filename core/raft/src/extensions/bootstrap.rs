//! Keeps a node with an empty storage from acting as a member that has lost its data.
//!
//! Raft assumes that a member never forgets a vote or an entry. A member that restarts on an empty
//! volume has forgotten both, but looks like an initial member at its first start.
//! These rules tell the two apart, without relying on the IDs of data directories:
//!
//! 1. A candidate with an empty log needs every voter, first in a pre-vote and then in the
//!    election. So one member with an entry prevents a second cluster.
//! 2. That pre-vote carries a hash of the member IDs, and a voter with another list refuses it.
//!    Nodes with different lists could otherwise count disjoint majorities.
//! 3. By the first rule, every initial member has stored a vote before the first entry exists. An
//!    initial member that is still in term 0 and hears of an entry has therefore lost its data. It
//!    leaves term 0 only by voting in a first election, and ignores all other messages.
//! 4. A joining node does not vote while its log is empty, because a candidate could take it for
//!    the member that had its ID before. A learner is therefore promoted only once it has an entry
//!    and a registered data directory, even by force.
//! 5. The ID of a removed member is never added again, because a node that has missed the removal
//!    would take the new node for the old one. The [`Registry`](crate::Registry) records these IDs,
//!    so no node is added before the first registry, nor with an ID that it may have forgotten.
//!
//! # Limits
//!
//! - If every member with an entry is wiped, nothing shows that the cluster has existed.
//! - An initial member that is wiped within an election timeout of a first election can still vote
//!   in it.
//! - The second rule does not cover the members of a cluster that already has entries.
//! - The fifth rule needs a registry, so it does not cover storages without an identity.

use biglock_base::Time;

use crate::message::wire::{self, Meaning};
use crate::{
    BadChange, Body, ChangeRefused, Members, Message, NodeId, ProposalRefused, Raft, Refusal,
    StepContext, Term, VoteResult, WriteId,
};

#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct Bootstrap {
    /// Whether the rules apply.
    is_guarded: bool,
    /// A node that has shown entries to this initial member in term 0, and when any node last did
    /// so. The record expires, so that a stray message from another cluster cannot stop a new one
    /// for good.
    witness: Option<(NodeId, Time)>,
}

impl Bootstrap {
    pub(super) fn is_guarded(&self) -> bool {
        self.is_guarded
    }
}

impl Raft {
    /// Enables the rules that keep a node with an empty storage from losing committed entries: a
    /// new cluster needs all its initial members, an empty joining node does not vote, and a
    /// removed member's ID is refused. A `Node` calls this unless its storage is volatile.
    pub fn guard_empty_storage(&mut self) {
        self.ext.bootstrap.is_guarded = true;
    }

    /// Whether the log is empty and the rules apply, so that a campaign needs every voter.
    #[doc(hidden)]
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn is_empty_and_guarded(&self) -> bool {
        self.log.last().index == 0 && self.ext.bootstrap.is_guarded
    }

    /// The node whose entries show that this initial member has lost its data, if there is one.
    #[doc(hidden)]
    pub fn witness_of_loss(&self) -> Option<NodeId> {
        self.ext.bootstrap.witness.map(|(id, _)| id)
    }

    /// Whether this is an initial member that has no record of any vote.
    pub(super) fn is_bootstrapping(&self) -> bool {
        self.is_empty_and_guarded() && self.term() == Term(0) && !self.members().is_empty()
    }

    /// Records whether `message` shows a new initial member that a cluster exists. This also covers
    /// messages that fail the identity check, as those for the initial member's lost directory do.
    ///
    /// An initial member cannot rely on the first rule alone, because its list may lack the members
    /// that were added later. It may even list only itself.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(super) fn look_for_entries(&mut self, now: Time, message: &Message) {
        let shows_entries = || match message.body.inner() {
            Body::AppendEntries { .. } | Body::InstallSnapshot { .. } => true,
            Body::PreVote { last, .. } | Body::RequestVote { last, .. } => last.index > 0,
            _ => false,
        };
        if self.is_bootstrapping() && shows_entries() {
            let witness = self.witness_of_loss().unwrap_or(message.from);
            self.ext.bootstrap.witness = Some((witness, now));
        }
    }

    /// Forgets that a cluster exists if no node has shown entries for a few election timeouts.
    pub(super) fn forget_silent_witness(&mut self, now: Time) {
        let timeout = self.settings.operation_timeout();
        let witness = &mut self.ext.bootstrap.witness;
        witness.take_if(|(_, heard)| *heard + timeout <= now);
    }

    /// Whether a node with an empty log passes `message` on to the protocol.
    ///
    /// Some pre-votes are answered here instead, in the candidate's term. The protocol would adopt
    /// that term, after which an initial member could no longer tell that it has never voted.
    #[cold]
    pub(super) fn passes_empty_log(&mut self, message: &Message, meaning: &Meaning) -> bool {
        let joins = self.members().is_empty();
        let has_other_members = matches!(*meaning, Meaning::PreVote { members_hash: Some(hash), .. }
            if hash != wire::members_hash(self.members()));
        let (attempt, answer) = match message.body {
            Body::PreVote { attempt, .. } if joins => {
                (attempt, VoteResult::Refused(Refusal::Joining))
            }
            Body::RequestVote { .. } if joins => return false,
            _ if self.witness_of_loss().is_some() => return false,
            Body::PreVote { attempt, .. } if has_other_members => {
                (attempt, VoteResult::Refused(Refusal::OtherMembers))
            }
            _ if !self.is_bootstrapping() => return true,
            // The remaining requests are from empty candidates, or they would have a witness.
            Body::PreVote { attempt, .. } => (attempt, VoteResult::Granted),
            Body::RequestVote { .. } => return true,
            _ => return message.term == Term(0),
        };
        let reply = Body::PreVoteReply { attempt, answer };
        self.send_in_term(message.from, message.term, reply);
        false
    }

    /// Checks that the change to the members `new` reuses no ID, and promotes no empty learner.
    pub(super) fn check_newcomers(&self, now: Time, new: &Members) -> Result<(), ChangeRefused> {
        if !self.ext.bootstrap.is_guarded {
            return Ok(());
        }
        let old = self.members();
        if let Some(id) = new.ids().find(|&id| !old.contains(id)) {
            self.check_unused(now, id)?;
        }
        match new.voters().find(|&id| !old.votes(id)) {
            Some(id) => self.check_can_vote(now, id),
            None => Ok(()),
        }
    }

    fn check_unused(&self, now: Time, id: NodeId) -> Result<(), ChangeRefused> {
        let Some(registry) = self.registry() else {
            return self.check_without_registry(now);
        };
        if registry.folders.contains_key(&id) {
            return Err(BadChange::UsedId(id).into());
        }
        if let Some(NodeId(highest)) = registry.highest_if_forgotten(id) {
            let why = format!(
                "{id} may have been a member before, because the cluster remembers only the \
                 highest IDs of former members: give the new node an ID above {highest}"
            );
            return Err(ChangeRefused::Address { why });
        }
        // A received snapshot can record further removals, which show once it is restored. The
        // snapshot that a node starts with cannot, because its registry is read at startup.
        if !self.knows_registry() && self.snapshot_write() != WriteId::default() {
            return Err(ProposalRefused::Busy.into());
        }
        Ok(())
    }

    /// Delays an addition until the first registry, which needs an answer from every member.
    fn check_without_registry(&self, now: Time) -> Result<(), ChangeRefused> {
        if self.folder().is_none() {
            return Ok(());
        }
        let Some(id) = self.peers().find(|&id| !self.is_live(id, now)) else {
            return Err(ChangeRefused::TooEarly);
        };
        let why = format!(
            "a new cluster accepts further nodes only once it has heard from all its members, and \
             {id} does not reply: start it or remove it, and retry"
        );
        Err(ChangeRefused::Address { why })
    }

    /// Whether this leader can add no node until its peers have answered for the first registry.
    #[doc(hidden)]
    pub fn awaits_first_registry(&self) -> bool {
        self.registry().is_none()
            && self.folder().is_some()
            && self.ext.bootstrap.is_guarded
            && self.role.leading().is_some()
            && self.peers().next().is_some()
    }

    /// Appends the first registry now if it lacks no answer, as when the leader is the only member.
    /// An addition would otherwise have to wait for the next heartbeat.
    #[doc(hidden)]
    pub fn prepare_addition(&mut self, at: StepContext) {
        if self.registry().is_none() && self.ext.bootstrap.is_guarded {
            self.register_dirs(at);
        }
    }

    fn check_can_vote(&self, now: Time, id: NodeId) -> Result<(), ChangeRefused> {
        let has_entry = self.follower(id).is_some_and(|learner| learner.matched > 0);
        if has_entry && self.is_registered(id) {
            return Ok(());
        }
        if self.is_live(id, now) {
            return Err(ChangeRefused::NotReached(id));
        }
        let why = format!(
            "{id} has stored no entry for this leader, and does not reply, so it could not vote: \
             start it as a joining node, check its address, and retry"
        );
        Err(ChangeRefused::Address { why })
    }
}
