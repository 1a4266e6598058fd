//! The changes of a node that a caller can wait for, with a thread or with a future.

use std::time::Duration;

use crate::Time;
use crate::node::Leadership;
use crate::raft::{Change, NodeId, Raft, Term};

/// What a caller waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitCondition {
    /// The node knows a leader.
    Leader,
    /// Term or leader differ from these.
    Change(Leadership),
    /// The entry with this index is applied.
    Applied(u64),
    /// The learner has caught up and may be promoted, or does not within a few election timeouts.
    Learner(NodeId),
    /// A change of the members may begin, or is refused for another reason than
    /// [`ChangeRefused::TooEarly`](crate::raft::ChangeRefused::TooEarly), or neither happens within
    /// a few election timeouts.
    MemberChange {
        /// The node that will no longer vote.
        without: Option<NodeId>,
        /// When the change was requested.
        asked: Time,
    },
    /// The transfer that this node began in this term has ended.
    Transfer {
        /// The node that should become the leader.
        to: NodeId,
        /// The term.
        term: Term,
    },
    /// The node has stopped.
    Stop,
}

impl WaitCondition {
    /// A new leader has committed an entry of its own term.
    pub(crate) const FIRST_COMMIT: WaitCondition = WaitCondition::MemberChange {
        without: None,
        asked: Time::ZERO,
    };

    /// The condition of a caller that requested `change` at `asked`.
    pub(crate) fn begin_of(change: &Change, asked: Time) -> WaitCondition {
        let without = match change {
            Change::Remove(id) | Change::Demote(id) => Some(*id),
            _ => None,
        };
        WaitCondition::MemberChange { without, asked }
    }

    /// Whether the wait ends now. `by` is the time at which it ends in any case.
    pub(crate) fn is_reached(self, raft: &Raft, now: Time, by: Time) -> bool {
        let holds = match self {
            WaitCondition::Leader => raft.leader().is_some(),
            WaitCondition::Change(seen) => Leadership::of(raft) != seen,
            WaitCondition::Applied(index) => index <= raft.applied(),
            WaitCondition::Learner(id) => raft.learners_led().get(&id) != Some(&false),
            WaitCondition::MemberChange { without, asked } => match without {
                Some(id) => !raft.is_early(&Change::Remove(id), asked, now),
                None => !raft.lacks_first_commit(),
            },
            WaitCondition::Transfer { term, .. } => {
                // Rule 5: the transfer belongs to the term in which it began. At a shutdown, its
                // target may change.
                let going_on = raft.term() == term && raft.transferring_to().is_some();
                !going_on && raft.leader().is_some()
            }
            WaitCondition::Stop => false,
        };
        holds || (by <= now && by != Time::NEVER)
    }

    /// The next time at which the condition may hold without a change of the node.
    pub(crate) fn next_timeout(self, raft: &Raft, now: Time, by: Time) -> Time {
        let WaitCondition::MemberChange { asked, .. } = self else {
            return by;
        };
        // From then on, the change is refused if too few voters have replied.
        let refusal = asked + raft.settings().election_timeout_max;
        if now < refusal { refusal.min(by) } else { by }
    }

    /// Completes the sentence "the thread waits for ...".
    pub(crate) fn name(self) -> &'static str {
        match self {
            WaitCondition::Leader | WaitCondition::Change(_) | WaitCondition::Stop => {
                "a change of leadership"
            }
            WaitCondition::Applied(_) => "an entry",
            WaitCondition::Learner(_) => "a learner",
            WaitCondition::MemberChange { .. } => "replies",
            WaitCondition::Transfer { .. } => "the transfer",
        }
    }

    /// How long the wait lasts at most, unless its caller has a timeout.
    pub(super) fn limit(self, raft: &Raft) -> Option<Duration> {
        let has_limit = matches!(
            self,
            WaitCondition::Learner(_)
                | WaitCondition::MemberChange { .. }
                | WaitCondition::Transfer { .. }
        );
        has_limit.then(|| raft.settings().patience())
    }
}
