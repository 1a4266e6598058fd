//! The data of a campaign and of a leadership transfer.

use std::collections::{BTreeMap, BTreeSet};

use biglock_base::Time;

use crate::{NodeId, Position, Refusal, Term, VoteResult};

/// The voters that granted. A set instead of a counter, because the network may duplicate a vote.
pub type Voters = BTreeSet<NodeId>;

/// The votes of a campaign.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Tally {
    /// The voters that granted.
    pub granted: Voters,
    /// The voters that refused, with the reason.
    pub refused: BTreeMap<NodeId, Refusal>,
    /// When to repeat the request to voters that have not answered.
    pub ask_again: Time,
    /// The voters that refused because this node was removed from the cluster.
    pub removed: Voters,
}

impl Tally {
    pub(super) fn new(granted: Voters, ask_again: Time) -> Tally {
        Tally {
            granted,
            refused: Default::default(),
            ask_again,
            removed: Voters::new(),
        }
    }

    /// Counts one reply. A granted vote is final. A refusal is final too, except for
    /// [`Refusal::LeaderAlive`], which time may change.
    pub(super) fn count(&mut self, from: NodeId, answer: VoteResult) {
        if self.granted.contains(&from) || self.has_refused(from) {
            return;
        }
        match answer {
            VoteResult::Granted => {
                self.refused.remove(&from);
                self.granted.insert(from);
            }
            VoteResult::Refused(why) => {
                self.refused.insert(from, why);
            }
            VoteResult::Removed { .. } => {
                self.refused.insert(from, Refusal::LogBehind);
                self.removed.insert(from);
            }
        }
    }

    /// Whether this voter has finally refused.
    pub(super) fn has_refused(&self, voter: NodeId) -> bool {
        let why = self.refused.get(&voter);
        why.is_some_and(|&why| why != Refusal::LeaderAlive)
    }

    /// Whether to repeat the request to this voter: it has not answered, or it refused only because
    /// it was in contact with a leader.
    pub(super) fn awaits(&self, voter: NodeId) -> bool {
        !self.granted.contains(&voter) && !self.has_refused(voter)
    }
}

/// What chooses the time of a campaign besides the settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Succession {
    /// Whether the followers take turns. If not, the other fields keep their defaults.
    pub(super) is_ordered: bool,
    /// The term and the time of the latest message from a leader.
    pub(super) contact: Option<(Term, Time)>,
    /// Until when the turns begin later, because a leader has paused.
    pub(super) expects_pauses_until: Time,
    /// When the running pre-vote began, if it is this node's turn.
    pub(super) turn_began: Option<Time>,
    /// Whether this node took part in an election whose winner has not committed an entry yet.
    pub(super) awaits_result: bool,
    /// The number of such elections that have failed in a row, up to a limit.
    pub(super) failures: u8,
}

/// A request for a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PreVote {
    pub(crate) term: Term,
    pub(crate) attempt: u64,
    pub(crate) last: Position,
}

/// A transfer in progress. It is part of the leader's state, so it ends with the term at the
/// latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Transfer {
    pub(super) to: NodeId,
    /// When the leader gives up the transfer and accepts proposals again.
    pub(super) until: Time,
    /// Whether TimeoutNow was sent to the target.
    pub(super) timeout_now_sent: bool,
    /// Whether another voter replaces the target if it confirms the complete log first.
    pub(super) to_any: bool,
}
