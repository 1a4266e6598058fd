//! How a node learns that it was removed from its cluster.
//!
//! A leader sends a removed node one last message. If the node is down at that time, it campaigns
//! after its next start. The voters answer that it was removed, and it stops campaigning. This is
//! only a hint, which may be old or forged: the node asks again after a long pause, and any message
//! from a leader of its cluster ends the pause.

use crate::{Body, NodeId, Raft, Refusal, StepContext, VoteResult};

/// A removed node asks again after this many of the longest election timeouts.
const LONG_PAUSE: u32 = 100;

impl Raft {
    /// Whether this node was removed from its cluster, according to its log or to the voters.
    pub fn is_removed(&self) -> bool {
        self.membership.reported_removed || self.removed_since(self.id()).is_some()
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
