//! Invariants that are checked whenever a critical section ends or waits. A violation stops the
//! node.

#[cfg(test)]
mod tests;

use crate::{Body, HardState, Message, ProgressState, Raft, Role};

/// Values saved at the start of a critical section, so that its changes can be checked at the end:
/// for example, that the term did not decrease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct Before {
    /// The term and the vote.
    pub hard_state: HardState,
    /// The commit index.
    pub commit: u64,
    /// The index of the last applied entry.
    pub applied: u64,
}

impl Raft {
    /// Captures the values that `check_transition` compares against after a critical section.
    #[doc(hidden)]
    pub fn before(&self) -> Before {
        Before {
            hard_state: self.hard_state(),
            commit: self.commit(),
            applied: self.applied(),
        }
    }

    /// Checks that the changes since `before` are legal. This is cheap, so release builds do it
    /// too.
    ///
    /// # Errors
    /// A description of the violated invariant.
    #[doc(hidden)]
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn check_transition(&self, before: &Before) -> Result<(), String> {
        let (old, now) = (before.hard_state, self.hard_state());
        require!(
            now.term >= old.term,
            "terms never go back (5.1): {old:?} became {now:?}"
        );
        require!(
            now.term > old.term || old.voted_for.is_none() || now.voted_for == old.voted_for,
            "at most one vote in a term (5.2): {old:?} became {now:?}"
        );
        require!(
            self.commit >= before.commit,
            "the commit index never decreases (5.3): {} became {}",
            before.commit,
            self.commit
        );
        require!(
            self.applied >= before.applied && self.applied <= self.commit,
            "the applied index never decreases and never exceeds the commit index (5.3): \
             {} became {}, commit index {}",
            before.applied,
            self.applied,
            self.commit
        );
        require!(
            self.commit <= self.log.last().index && self.log.before().index <= self.commit,
            "the commit index is within the log, and only committed entries are compacted"
        );
        require!(
            !matches!(self.role, Role::Leader(_)) || self.is_hard_state_durable(),
            "a leader's own vote is durable before it leads"
        );
        Ok(())
    }

    /// Checks the invariants of the state, which hold after every input. A `Node` does it at the
    /// end of each critical section, in debug builds and under the model checker.
    ///
    /// # Errors
    /// A description of the violated invariant.
    pub fn check_invariants(&self) -> Result<(), String> {
        self.check_role()?;
        self.check_log()?;
        require!(
            self.durable_write() <= self.latest_write(),
            "the latest durable change is not after the latest change"
        );
        // A node with an empty log answers a pre-vote in the candidate's term, without adopting it.
        let has_known_term = |message: &Message| {
            message.term <= self.term() || matches!(message.body, Body::PreVoteReply { .. })
        };
        let mut queued = self.durability.outbox.iter();
        require!(
            queued.all(|out| out.relies_on <= self.latest_write() && has_known_term(&out.message)),
            "no queued message relies on a later change or has a later term"
        );
        Ok(())
    }

    fn check_role(&self) -> Result<(), String> {
        let me = self.id();
        let HardState { term, voted_for } = self.hard_state();
        match &self.role {
            Role::Follower(following) => {
                require!(
                    following.leader != Some(me),
                    "a follower does not follow itself"
                );
                require!(
                    following.matched <= self.log.last().index,
                    "the match with the leader's log is within the log"
                );
            }
            Role::PreCandidate { .. } => {}
            Role::Candidate { tally, .. } => {
                require!(
                    voted_for == Some(me),
                    "a candidate votes for itself (5.2), not for {voted_for:?}"
                );
                require!(
                    !tally.granted.contains(&me) || self.is_hard_state_durable(),
                    "a candidate's own vote counts when it is durable"
                );
            }
            Role::Leader(leading) => {
                require!(
                    voted_for == Some(me),
                    "a leader of {term} voted for itself in it, not for {voted_for:?}"
                );
                require!(
                    self.peers().all(|id| leading.followers.contains_key(&id))
                        && !leading.followers.contains_key(&me),
                    "a leader replicates to all other members"
                );
                let first = self.log.term_at(leading.noop_index);
                require!(
                    first.is_none_or(|of| of == term),
                    "a leader's term begins with an entry of its own"
                );
                for (id, follower) in &leading.followers {
                    require!(
                        follower.matched < follower.next
                            && follower.next <= self.log.last().index + 1,
                        "the next index of {id} is after its match index and within the log: \
                         {follower:?}"
                    );
                    require!(
                        !matches!(&follower.sending, ProgressState::Streaming { in_flight }
                            if in_flight.len() > self.settings.max_in_flight),
                        "at most max_in_flight messages to {id} are unanswered"
                    );
                }
            }
        }
        if let Some(tally) = self.role.tally() {
            require!(
                tally.refused.keys().all(|id| !tally.granted.contains(id)),
                "no voter both grants and refuses"
            );
        }
        Ok(())
    }

    fn check_log(&self) -> Result<(), String> {
        let last = self.log.last();
        require!(
            last.term <= self.term(),
            "no entry has a later term than its node: {last:?}"
        );
        require!(
            self.durability.log <= last.index,
            "the durable index is within the log"
        );
        let (removed, covered) = (self.log.before().index, self.snapshots.last().index);
        require!(
            self.disk_log().is_some() || removed <= covered,
            "the snapshot covers all entries removed from the log"
        );
        require!(
            self.disk_log().is_none() || removed < self.applied || removed <= covered,
            "only applied entries leave the memory"
        );
        require!(
            covered <= self.commit,
            "a snapshot covers only committed entries"
        );
        require!(
            self.members_since() <= last.index,
            "the current members come from an entry in the log"
        );
        Ok(())
    }
}
