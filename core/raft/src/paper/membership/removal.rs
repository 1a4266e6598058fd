//! How a node learns that it was removed from its cluster.
//!
//! The leader sends a removed node one last heartbeat. A node that misses it, for example because
//! it is down, later starts a campaign. The voters then reply that the node was removed, and it
//! stops campaigning. Such replies could be stale or forged, so the node tries again after a long
//! pause, and any message from a leader of its cluster ends the pause. A learner never campaigns,
//! so it never learns of its removal if it misses the last heartbeat.
//!
//! A committed configuration that excludes a node does not prove that the node was removed. A
//! joining node replays configurations from before it was added, which may even remove an earlier
//! member with the same ID. So a node treats such a configuration as its removal only after it has
//! caught up with the first leader that contacted it.

use crate::{Body, NodeId, Position, Raft, Refusal, StepContext, VoteResult};

/// How long a node stops campaigning after the voters report that it was removed, as a multiple of
/// the maximum election timeout.
const LONG_PAUSE: u32 = 100;

/// State for deciding why a configuration excludes this node: because the node was removed, or
/// because the configuration dates from before the node was added.
#[derive(Clone, Default)]
pub(super) struct JoinProgress {
    /// How far this node must catch up before a configuration that excludes it counts as its
    /// removal. Set by the first AppendEntries after the node starts.
    target: Option<JoinTarget>,
    /// An alternative target for a member that starts behind its leader. The first AppendEntries
    /// may be the last heartbeat after this node's removal, if it has overtaken earlier messages.
    /// So this target has the lowest commit index that the same leader has sent. In return, it
    /// requires all entries that the first message mentions, since they may add the node again.
    if_reordered: Option<JoinTarget>,
    /// Whether this node's own log or snapshot shows that it was once added to the cluster.
    was_added: bool,
}

/// The point that a joining node must catch up to, taken from the first leader that contacts it.
/// Configurations before that point may exclude the node simply because it had not been added yet.
#[derive(Clone, Copy, Default)]
struct JoinTarget {
    /// A lower bound on the end of the leader's log when the leader first contacted this node.
    end: Position,
    /// The leader's commit index when it contacted this node. Any removal of this node must have a
    /// higher index, because a leader stops replicating to a node once its removal is committed.
    commit: u64,
}

impl Raft {
    /// Whether this node was removed from its cluster, according to its log or to the voters.
    ///
    /// A removed node can still return false in these cases:
    ///
    /// - It is a learner, and missed its removal.
    /// - It is not an initial member, and restarted after compacting its removal into a snapshot.
    /// - It is not an initial member, its data directory is not in the `Registry`, and it restarted
    ///   during the removal, or had not caught up since its start.
    /// - The first AppendEntries after its start was the leader's last heartbeat, and it never
    ///   received all the entries that this heartbeat reported as committed.
    ///
    /// A node that was removed and added again can return true while it catches up, if the first
    /// AppendEntries after its start was a delayed one from before its removal.
    pub fn is_removed(&self) -> bool {
        let since = self.removed_since(self.id());
        self.membership.reported_removed || since.is_some_and(|since| self.follows_addition(since))
    }

    /// Whether the configuration at the index `since` is known to come after the entry that added
    /// this node to the cluster.
    fn follows_addition(&self, since: u64) -> bool {
        let join = &self.membership.join.0;
        let is_past = |target: JoinTarget| since > target.commit && self.log.last() >= target.end;
        match join.target {
            Some(target) => is_past(target) || join.if_reordered.is_some_and(is_past),
            None => self.has_been_member(),
        }
    }

    fn has_been_member(&self) -> bool {
        self.membership.join.0.was_added || !self.settings.members.is_empty()
    }

    /// Records how far this node must catch up before it treats a configuration that excludes it as
    /// its removal. This target is taken from the first AppendEntries that the node receives.
    ///
    /// While a joining node's log is still empty, later messages raise the target, because the
    /// operator may have removed and re-added the node in the meantime.
    pub(crate) fn record_join_target(&mut self, prev_index: u64, leader_commit: u64) {
        let term = self.term();
        if let Some(target) = &mut self.membership.join.0.if_reordered
            && target.end.term == term
        {
            target.commit = target.commit.min(leader_commit);
        }
        let (known, is_empty) = (self.membership.join.0.target, self.log.last().index == 0);
        if known.is_some() && (!is_empty || self.has_been_member()) {
            return;
        }
        let mut target = known.unwrap_or_default();
        // A joining or rejoining node replays old configurations that exclude it. To avoid
        // mistaking one for its removal, it waits until it has reached the end of the leader's log.
        // A member that has merely restarted does not wait for that, because the leader could
        // remove it and stop sending entries before it gets there.
        if is_empty || !self.has_been_member() || self.removed_since(self.id()).is_some() {
            let index = prev_index;
            target.end = target.end.max(Position { term, index });
            target.commit = target.commit.max(leader_commit);
        } else if prev_index > self.log.last().index {
            // This member is behind, and the entries that it missed may remove it and add it again.
            // Ignore any removal up to the leader's commit index: if that removal were still in
            // effect, the leader would not be replicating to this node.
            target.commit = leader_commit;
            let index = prev_index.max(leader_commit);
            let end = Position { term, index };
            self.membership.join.0.if_reordered = Some(JoinTarget { end, ..target });
        }
        self.membership.join.0.target = Some(target);
    }

    /// Sets `was_added` if any configuration in the log contains this node's ID. Node IDs can be
    /// reused, so call this only if the ID is known to mean this node and not a former member.
    pub(crate) fn trust_logged_membership(&mut self) {
        let mut configs = self.membership.configs.iter();
        self.membership.join.0.was_added = configs.any(|(_, members)| members.contains(self.id()));
    }

    /// Returns the index of the latest configuration if that configuration is committed and
    /// excludes the node `id`.
    fn removed_since(&self, id: NodeId) -> Option<u64> {
        let (members, since) = (self.members(), self.members_since());
        let removed = since <= self.commit && !members.is_empty() && !members.contains(id);
        removed.then_some(since)
    }

    /// Builds the reply that denies `candidate` a vote: `Removed` if the candidate is no longer a
    /// member, and otherwise a refusal with the reason `why`.
    pub(crate) fn refuse(&self, candidate: NodeId, why: Refusal) -> VoteResult {
        match self.removed_since(candidate) {
            Some(since) => VoteResult::Removed { since },
            None => VoteResult::Refused(why),
        }
    }

    /// Tells `candidate` if it was removed from the cluster. Called for vote requests that would
    /// otherwise get no reply.
    pub(crate) fn inform_if_removed(&mut self, candidate: NodeId) {
        if let Some(since) = self.removed_since(candidate) {
            let answer = VoteResult::Removed { since };
            self.send(candidate, Body::VoteReply { answer });
        }
    }

    /// Turns an outdated `Removed` reply into a temporary refusal, and returns other replies as
    /// they are. The reply is outdated if this node is a voter in a newer configuration than the
    /// one that the sender knows.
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

    /// After a failed campaign, checks whether the voters reported that this node was removed. If
    /// so many of them did that a majority is impossible, the node stops campaigning for a long
    /// time.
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
            let timeout = self.settings.election_timeout_max;
            self.deadline = self.deadline + timeout.saturating_mul(LONG_PAUSE);
        }
    }
}
