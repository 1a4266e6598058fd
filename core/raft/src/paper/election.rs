//! Leader election (5.2, 5.4.1), with pre-vote (dissertation, 9.6) and leadership transfer (3.10).
//!
//! This file implements the election timeout and the tally of votes.

pub(crate) mod candidate;
pub(crate) mod transfer;
pub(crate) mod voter;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use biglock_base::Time;

use crate::{NodeId, Raft, Refusal, Role, StepContext, VoteResult};

impl Raft {
    /// When this node starts a campaign unless a message from a leader arrives first. `None` for a
    /// leader, and for a node that is not allowed to campaign, such as a learner.
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn election_deadline(&self) -> Option<Time> {
        match self.role {
            Role::Leader(_) => None,
            _ => self.may_campaign().then_some(self.deadline),
        }
    }

    /// Chooses a new election deadline: "election timeouts are chosen randomly from a fixed
    /// interval" (5.2).
    pub(crate) fn reset_deadline(&mut self, at: StepContext) {
        let min = self.settings.election_timeout_min;
        let mut max = self.settings.election_timeout_max;
        if self.parameters.widens_timeouts {
            max = max.max(min.saturating_mul(2));
        }
        let range = u64::try_from((max - min).as_nanos()).unwrap_or(u64::MAX);
        let extra = at.random % range.saturating_add(1).max(1);
        self.deadline = at.now + self.lengthened(min + Duration::from_nanos(extra));
        self.handed_over = false;
    }

    /// Multiplies a configured timeout by the backoff factor, which grows when elections keep
    /// failing.
    pub(crate) fn lengthened(&self, timeout: Duration) -> Duration {
        timeout.saturating_mul(self.parameters.timeout_factor)
    }
}

/// The voters that granted their vote. A set instead of a counter, because the network may
/// duplicate a vote.
pub type Voters = BTreeSet<NodeId>;

/// The votes of a campaign.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Tally {
    /// The voters that granted their vote.
    pub granted: Voters,
    /// The voters that refused, with the reason.
    pub refused: BTreeMap<NodeId, Refusal>,
    /// When to resend the request to voters that have not answered.
    pub ask_again: Time,
    /// The voters that refused because this node was removed from the cluster.
    pub removed: Voters,
}

impl Tally {
    pub(crate) fn new(granted: Voters) -> Tally {
        Tally {
            granted,
            refused: Default::default(),
            ask_again: Time::NEVER,
            removed: Voters::new(),
        }
    }

    /// Records one voter's reply. A voter's first reply is final, except for
    /// [`Refusal::LeaderAlive`]: that voter may still grant its vote once its leader times out.
    pub(crate) fn count(&mut self, from: NodeId, answer: VoteResult) {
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

    /// Whether `voter` has refused for a reason that retrying the request cannot change.
    fn has_refused(&self, voter: NodeId) -> bool {
        let why = self.refused.get(&voter);
        why.is_some_and(|&why| why != Refusal::LeaderAlive)
    }

    /// Whether to repeat the request to this voter: it has not answered, or it refused only because
    /// it was in contact with a leader.
    pub(crate) fn awaits(&self, voter: NodeId) -> bool {
        !self.granted.contains(&voter) && !self.has_refused(voter)
    }
}
