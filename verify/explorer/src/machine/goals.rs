//! The goals that one step of a node reaches.

use biglock::raft::{Body, Raft, Role, RoleKind};

use super::{Machine, Step};

impl Step<'_> {
    /// Records the goals that this step of the node has reached.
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
        let gave_up = |raft: &Raft| match raft.role() {
            Role::Follower(following) => following.gave_up,
            _ => None,
        };
        if old.leads() && gave_up(is).is_some() {
            reached.push("a leader gives up");
        }
        if is.commit() > was.commit() && old.leads() {
            reached.push("an entry is committed");
        }
    }
}
