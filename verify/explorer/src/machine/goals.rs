//! Detects which reachability assertions (goals) a single node's step satisfies.

use biglock::Message;
use biglock::raft::{AppendResult, Body, Raft, Role, RoleKind};

use super::{Machine, Step};

impl Step<'_> {
    /// Detects reachability goals, such as a deposed leader, by comparing the node with its `old`
    /// state. Adds the goals' names to `self.reached`.
    pub(super) fn compare(&mut self, old: &Machine, received: Option<&Body>) {
        let new = &self.machine;
        let (was, is) = (&old.raft, &new.raft);
        let end = was.log().last();
        let kept = end.index <= is.log().before().index || is.log().contains(end);
        let reached = &mut self.reached;
        if new.leads() && !old.leads() {
            reached.push("a leader");
            if is.term().0 > 1 {
                reached.push("a leader of a later term");
            }
        }
        if matches!(is.role(), Role::Candidate { tally, .. } if !tally.granted.is_empty())
            && !is.is_hard_state_durable()
        {
            reached.push("a vote arrives before the candidate's own is durable");
        }
        if is.term() > was.term()
            && old.past.vote == Some((is.term(), is.id()))
            && received.is_none()
        {
            reached.push("a node stands again in a term that it lost in a crash");
        }
        if matches!(received, Some(Body::PreVoteReply { .. }))
            && (was.role().kind(), was.term()) == (RoleKind::PreCandidate, is.term())
            && is.role().kind() == RoleKind::Follower
        {
            reached.push("a successor passes its turn");
        }
        let uncommitted = end.index > was.commit();
        if old.leads() && !new.leads() {
            reached.push("a leader is deposed");
            if uncommitted {
                reached.push("a leader is deposed with an uncommitted tail");
            }
        }
        if !kept && matches!(received, Some(Body::AppendEntries { .. })) {
            reached.push("an uncommitted entry is truncated");
            if was.members_since() > is.log().last().index
                || was.members() != is.members() && was.members_since() > was.commit()
            {
                reached.push("a change of the members is rolled back");
            }
        }
        let head = |raft: &Raft| raft.snapshot().map(|s| s.last);
        if head(was) != head(is)
            && let (Some(last), Some(Body::InstallSnapshot { .. })) = (head(is), received)
        {
            reached.push("a snapshot is installed");
            if uncommitted && !was.log().contains(last) {
                reached.push("a snapshot is installed over a conflicting log");
            }
            if was.log().contains(last) && end.index > last.index {
                reached.push("a snapshot is installed and a tail stays");
            }
        }
        // Detect an installed snapshot from the node's state rather than from the received message,
        // because the snapshot's last chunk may have arrived in an earlier step.
        if let Some(last) = head(is).filter(|last| last.index > was.commit()) {
            if !was.log().contains(last) && was.members_since() > last.index {
                reached.push(
                    "a snapshot replaces a longer log with an uncommitted change of the members",
                );
            }
            if was.role().kind() == RoleKind::PreCandidate && received.is_none() {
                reached.push("a snapshot is installed during a pre-vote");
            }
        }
        if is.snapshot_received().is_some_and(|part| part.received > 0) {
            reached.push("a snapshot arrives in chunks");
        }
        if is.campaign_running().is_some()
            && is.members_since() > 0
            && head(is).is_some_and(|last| last.index == is.members_since())
        {
            reached.push("a node campaigns with the members of its snapshot");
        }
        if was.transferring_to().is_some() && is.transferring_to().is_none() && new.leads() {
            reached.push("a transfer is given up");
        }
        if old.leads() && has_given_up(is) {
            reached.push("a leader gives up");
        }
        if is.commit() > was.commit() && old.leads() {
            reached.push("an entry is committed");
        }
    }

    /// Detects the reachability goals that depend only on `message` and the node's state before the
    /// message arrived. Adds the goals' names to `self.reached`.
    pub(super) fn note_arrival(&mut self, message: &Message) {
        let (was, reached) = (self.old, &mut self.reached);
        match *message.body.inner() {
            Body::RequestVote { handed_over, .. } if message.term == was.term() => {
                if has_given_up(was) {
                    reached.push("a leader that gave up is asked for its vote in that term");
                }
                if handed_over && was.leader().is_some() {
                    reached.push("the vote request of a transfer arrives after its election");
                }
            }
            Body::RequestVote { .. } if self.order.lost_dir == Some(self.machine.nth()) => {
                reached.push("a node without its data directory is asked for its vote");
            }
            Body::AppendReply { beat, answer } if message.term == was.term() => {
                if matches!(answer, AppendResult::Matched(index) if index > was.durable_log()) {
                    reached.push("an entry is acknowledged that the leader still writes");
                }
                if was.settings().lease.is_some() && !beat.grants_lease() {
                    reached.push("a leader with leases gets a reply of a node without");
                }
            }
            _ => {}
        }
    }
}

fn has_given_up(raft: &Raft) -> bool {
    matches!(raft.role(), Role::Follower(following) if following.gave_up.is_some())
}
