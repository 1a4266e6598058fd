//! How a node learns that it was removed from its cluster.
//!
//! A leader sends a removed node one last message. If the node is down at that time, it campaigns
//! after its next start. The voters answer that it was removed, and it stops campaigning. This is
//! only a hint, which may be old or forged: the node asks again after a long pause, and any message
//! from a leader of its cluster ends the pause. A learner never campaigns, so it is never told if
//! it misses that last message.
//!
//! A committed configuration without this node does not prove a removal. A joining node replays the
//! configurations from before its addition, which may even remove an earlier member with its ID.
//! So such a configuration counts only once the node has caught up with the first leader it heard.

use crate::{Body, NodeId, Position, Raft, Refusal, StepContext, VoteResult};

/// A removed node asks again after this many of the longest election timeouts.
const LONG_PAUSE: u32 = 100;

/// Tells this node's removal apart from the configurations that precede its addition.
#[derive(Clone, Default)]
pub(super) struct JoinProgress {
    /// Set by the first AppendEntries since the start.
    target: Option<JoinTarget>,
    /// Whether the node's own data shows that it was added.
    was_added: bool,
}

/// The state of a leader's log at a time when this node had already been added.
#[derive(Clone, Copy, Default)]
struct JoinTarget {
    /// The log reached at least this far.
    end: Position,
    /// The leader's commit index. A leader stops replicating to a node once that node's removal is
    /// committed, so a removal of this node comes after this index.
    commit: u64,
}

impl Raft {
    /// Whether this node was removed from its cluster, according to its log or to the voters.
    ///
    /// A removal can go unreported: on a learner that missed it, and on a joined node that
    /// restarted after compacting its own removal into a snapshot. If a joined node's data
    /// directory is not registered, a restart during the removal can have the same effect.
    pub fn is_removed(&self) -> bool {
        let since = self.removed_since(self.id());
        self.membership.reported_removed || since.is_some_and(|since| self.follows_addition(since))
    }

    /// Whether the latest configuration, which dates from the index `since`, is known to be newer
    /// than this node's addition.
    fn follows_addition(&self, since: u64) -> bool {
        match self.membership.join.0.target {
            Some(target) => since > target.commit && self.log.last() >= target.end,
            None => self.has_been_member(),
        }
    }

    fn has_been_member(&self) -> bool {
        self.membership.join.0.was_added || !self.settings.members.is_empty()
    }

    /// Records what the first AppendEntries shows of the leader's log. While a joining node's log
    /// is empty, later messages count too, because the operator may have abandoned the first
    /// attempt to add the node.
    pub(crate) fn record_join_target(&mut self, prev_index: u64, leader_commit: u64) {
        let (known, is_empty) = (self.membership.join.0.target, self.log.last().index == 0);
        if known.is_some() && (!is_empty || self.has_been_member()) {
            return;
        }
        let mut target = known.unwrap_or_default();
        // A member that has merely restarted is already past its addition, so it keeps the default
        // target, which every removal passes. Any other node may be joining, or joining again.
        if is_empty || !self.has_been_member() || self.removed_since(self.id()).is_some() {
            let (term, index) = (self.term(), prev_index);
            target.end = target.end.max(Position { term, index });
            target.commit = target.commit.max(leader_commit);
        }
        self.membership.join.0.target = Some(target);
    }

    /// Trusts a configuration in the log that includes this node's ID to mean this node, and not an
    /// earlier member.
    pub(crate) fn trust_logged_membership(&mut self) {
        let mut configs = self.membership.configs.iter();
        self.membership.join.0.was_added = configs.any(|(_, members)| members.contains(self.id()));
    }

    /// The index from which on the committed members do not include this node, if this is known.
    fn removed_since(&self, id: NodeId) -> Option<u64> {
        let (members, since) = (self.members(), self.members_since());
        let removed = since <= self.commit && !members.is_empty() && !members.contains(id);
        removed.then_some(since)
    }

    /// The answer to a candidate that gets no vote. It names the removal, if the candidate was
    /// removed.
    pub(crate) fn refuse(&self, candidate: NodeId, why: Refusal) -> VoteResult {
        match self.removed_since(candidate) {
            Some(since) => VoteResult::Removed { since },
            None => VoteResult::Refused(why),
        }
    }

    /// Answers a vote request that is ignored otherwise, if the candidate was removed.
    pub(crate) fn inform_if_removed(&mut self, candidate: NodeId) {
        if let Some(since) = self.removed_since(candidate) {
            let answer = VoteResult::Removed { since };
            self.send(candidate, Body::VoteReply { answer });
        }
    }

    /// Checks an answer that may name a removal. The voter may lag behind: it does not know yet
    /// that this node was added, or added again.
    pub(crate) fn check_removal(&self, answer: VoteResult) -> VoteResult {
        match answer {
            VoteResult::Removed { since }
                if self.members_since() > since && self.members().votes(self.id()) =>
            {
                VoteResult::Refused(Refusal::LeaderAlive)
            }
            answer => answer,
        }
    }

    /// Learns from the answers to a campaign that failed whether this node was removed. If so many
    /// voters named a removal that it cannot win, it pauses.
    pub(crate) fn notice_removal(&mut self, at: StepContext) {
        let Some(tally) = self.role.tally() else {
            return;
        };
        let removed = |id: &NodeId| tally.removed.contains(id);
        let answered = self.members().voters().filter(removed).count();
        if !tally.refused.is_empty() {
            self.membership.reported_removed = answered == tally.refused.len();
        }
        let may_lose = self.members().voters().count() - self.members().majority();
        if answered > may_lose {
            self.membership.reported_removed = true;
            self.become_follower(at, None);
            self.reset_deadline(at);
            self.deadline = self.deadline + self.settings.election_timeout_max * LONG_PAUSE;
        }
    }
}
