//! Checks how far a leader commits ahead of its own disk. It must stop at the limit, and must
//! continue in the same critical section in which its disk catches up.

use biglock::raft::Raft;

use super::Context;
use super::goals::Reached;

impl Context {
    /// Checks a node after a critical section. `limit` is the number of bytes that it may commit
    /// ahead of its disk. `commit` and `handed_over` describe the node before that section.
    pub(super) fn check_commit_delay(
        &mut self,
        raft: &Raft,
        limit: usize,
        commit: u64,
        handed_over: bool,
    ) {
        let (id, durable) = (raft.id(), raft.durable_log());
        if raft.role().leading().is_none() || durable == raft.log().last().index {
            return;
        }
        let unwritten_until = |last: u64| -> usize {
            let entries = raft.log().iter_from(durable + 1);
            let entries = entries.take_while(|(index, _)| *index <= last);
            entries.map(|(_, entry)| entry.size()).sum()
        };
        if raft.commit() > commit && !handed_over && !hands_over(raft) {
            // The last committed entry may cross the limit.
            let ahead = unwritten_until(raft.commit() - 1);
            assert!(
                ahead < limit,
                "{id} commits {ahead} bytes ahead of its disk, and the limit is {limit}"
            );
        }
        // After a change of the voters, the leader recounts only when the next reply arrives.
        if raft.members_since() <= raft.commit() && could_commit(raft) {
            let ahead = unwritten_until(raft.commit());
            assert!(
                ahead >= limit,
                "the delay of a commit does not end: {id} is only {ahead} bytes ahead of its disk"
            );
            self.reaches(Reached::DelayedCommit, true);
        }
    }
}

/// Whether the node is passing on its leadership, and is therefore exempt from the limit.
pub(super) fn hands_over(raft: &Raft) -> bool {
    raft.transferring_to().is_some() || !raft.members().votes(raft.id())
}

/// Whether a majority has stored an uncommitted entry of the leader's term.
fn could_commit(raft: &Raft) -> bool {
    let next = (raft.commit() + 1).max(raft.log().first_of(raft.term()));
    let stored = |id| raft.follower(id).map_or(raft.durable_log(), |f| f.matched);
    let voters = raft.members().voters();
    voters.filter(|&id| stored(id) >= next).count() >= raft.members().majority()
}
