//! Tracks client requests, so that the node can recognize retries and duplicates.

use std::collections::{BTreeSet, VecDeque};

use biglock::raft::Members;
use biglock::{Term, Time};

use crate::codec::{Outcome, Refused};

/// How many recent membership changes and leadership transfers are remembered.
const MAX_CHANGES: usize = 32;

/// How many final outcomes of such requests are remembered, and how many challenges.
const MAX_OUTCOMES: usize = 256;

/// Identifies a request as `(client ID, request ID)`.
pub(crate) type RequestId = (u64, u64);

#[derive(Default)]
pub(crate) struct Requests {
    /// The requests that have not been answered yet.
    pub(crate) pending: BTreeSet<RequestId>,
    /// The number of calls in the pending batches, not counting the first call of each.
    further_calls: usize,
    /// Recent requests for membership changes and leadership transfers, with when each was first
    /// seen.
    changes: VecDeque<(RequestId, Time)>,
    /// The final outcomes of recent membership changes and leadership transfers. These requests
    /// have no session, so a late duplicate would otherwise run again, and undo a later change.
    outcomes: VecDeque<(RequestId, Outcome)>,
    /// The earliest ticket period with which each such request may run; see `server/freshness.rs`.
    challenges: VecDeque<(RequestId, u32)>,
    /// The term and the members for which the challenges hold.
    scope: (Term, Members),
}

impl Requests {
    /// The number of calls in all pending requests.
    pub(crate) fn pending_calls(&self) -> usize {
        self.pending.len() + self.further_calls
    }

    /// Adds a request with this many calls. Returns false if it is already pending.
    pub(crate) fn begin(&mut self, id: RequestId, calls: usize) -> bool {
        let is_new = self.pending.insert(id);
        if is_new {
            self.further_calls += calls - 1;
        }
        is_new
    }

    pub(crate) fn finish(&mut self, id: RequestId, calls: usize) {
        if self.pending.remove(&id) {
            self.further_calls -= calls - 1;
        }
    }

    /// Remembers the outcome of a membership change or leadership transfer, unless its client will
    /// retry the request.
    pub(crate) fn record_outcome(&mut self, id: RequestId, outcome: &Outcome) {
        let is_final = match outcome {
            Outcome::Refused(why) => *why != Refused::Removed,
            other => matches!(other, Outcome::Changed | Outcome::Leads(_)),
        };
        if is_final && self.outcome_of(id).is_none() {
            self.outcomes.truncate(MAX_OUTCOMES - 1);
            self.outcomes.push_front((id, outcome.clone()));
            self.challenges.retain(|(other, _)| *other != id);
        }
    }

    /// Returns the earliest ticket period with which this request may run in this term and with
    /// these members. If the request has none yet, takes one from `new_period`.
    pub(crate) fn challenge(
        &mut self,
        id: RequestId,
        (term, members): (Term, &Members),
        new_period: impl FnOnce() -> u32,
    ) -> u32 {
        if (self.scope.0, &self.scope.1) != (term, members) {
            self.scope = (term, members.clone());
            self.challenges.clear();
        }
        if let Some((_, period)) = self.challenges.iter().find(|(other, _)| *other == id) {
            return *period;
        }
        let period = new_period();
        self.challenges.truncate(MAX_OUTCOMES - 1);
        self.challenges.push_front((id, period));
        period
    }

    pub(crate) fn outcome_of(&self, id: RequestId) -> Option<&Outcome> {
        let found = self.outcomes.iter().find(|(other, _)| *other == id);
        found.map(|(_, outcome)| outcome)
    }

    /// Records a request for a membership change or leadership transfer. For a retry, returns when
    /// the request was first seen. For a new request, returns `None`.
    pub(crate) fn record_change(&mut self, id: RequestId, now: Time) -> Option<Time> {
        if let Some((_, first)) = self.changes.iter().find(|(other, _)| *other == id) {
            return Some(*first);
        }
        if self.changes.len() == MAX_CHANGES {
            self.changes.pop_front();
        }
        self.changes.push_back((id, now));
        None
    }
}

#[cfg(test)]
mod tests {
    use biglock::NodeId;

    use super::*;

    #[test]
    fn a_challenge_ends_with_the_term_the_members_or_the_outcome() {
        let (mut requests, id) = (Requests::default(), (1, 1));
        let [one, other] = [1, 2].map(|id| Members::voting([NodeId(id)]));
        assert_eq!(requests.challenge(id, (Term(1), &one), || 1), 1);
        assert_eq!(requests.challenge(id, (Term(1), &one), || 2), 1);
        assert_eq!(requests.challenge(id, (Term(2), &one), || 3), 3);
        assert_eq!(requests.challenge(id, (Term(2), &other), || 4), 4);
        for xid in 1..=1 + MAX_OUTCOMES as u64 {
            requests.record_outcome((1, xid), &Outcome::Refused(Refused::Silent));
        }
        assert_eq!(requests.outcome_of(id), None);
        assert_eq!(requests.challenge(id, (Term(2), &other), || 5), 5);
    }
}
