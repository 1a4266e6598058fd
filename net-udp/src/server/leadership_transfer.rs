//! Serves a client's request for a leadership transfer.

use std::collections::VecDeque;

use biglock::{NodeId, Outside, Term};

use super::Server;
use super::outcomes::{not_leader, transfer_failed};
use super::reply::OpenRequest;
use crate::codec::{MAX_TRANSFER_TERMS, Outcome, Refused};
use crate::locked_state::requests::RequestId;

impl Server {
    /// Starts a leadership transfer, and returns [`Outcome::Busy`] so that the client retries. Each
    /// retry either finds that `to` is the leader, or starts another attempt, until the request
    /// has cost this node [`MAX_TRANSFER_TERMS`] terms. A forced transfer is attempted only once,
    /// because its target may be down and every attempt blocks all writes.
    pub(super) fn transfer(
        &mut self,
        outside: &mut Outside,
        open: &OpenRequest,
        ticket: Option<u32>,
        to: NodeId,
        force: bool,
    ) -> Outcome {
        let (node, status) = (self.inbox.node(), self.inbox.status(outside));
        if status.leader == Some(to) {
            return Outcome::Leads(to);
        }
        let lost_terms = self.transfer_terms.ended(open.id, status.term);
        let failed = Outcome::Refused(Refused::NotTransferred(to));
        if lost_terms >= MAX_TRANSFER_TERMS {
            return match status.leader {
                // The target may still win.
                None => not_leader(None),
                Some(_) => failed,
            };
        }
        if let Err(outcome) = self.check_fresh(outside, open, ticket) {
            return outcome;
        }
        let begun = if !force || status.leader != Some(status.id) {
            node.begin_transfer(outside, to)
        } else if self.first_attempt(outside, open).1 {
            node.force_transfer(outside, to)
        } else if status.transferring_to.is_some() {
            return Outcome::Busy;
        } else {
            return failed;
        };
        match begun.map_err(|why| transfer_failed(why, status.leader)) {
            Ok(term) => {
                self.transfer_terms.record(open.id, term);
                Outcome::Busy
            }
            // A plain refusal would claim that the request has had no effect, but the target
            // may still get the request to campaign from an earlier attempt.
            Err(Outcome::Refused(_)) if self.transfer_terms.has_begun(open.id) => failed,
            Err(outcome) => outcome,
        }
    }
}

/// How many pairs of a request and a term are remembered.
const CAPACITY: usize = 64;

/// Remembers the terms in which this node has started a leadership transfer for each request, so
/// that a client's retries cannot depose it again and again.
#[derive(Default)]
pub(super) struct TransferTerms(VecDeque<(RequestId, Term)>);

impl TransferTerms {
    fn record(&mut self, request: RequestId, term: Term) {
        if !self.0.contains(&(request, term)) {
            self.0.truncate(CAPACITY - 1);
            self.0.push_front((request, term));
        }
    }

    fn has_begun(&self, request: RequestId) -> bool {
        self.0.iter().any(|(id, _)| *id == request)
    }

    /// The number of terms before `current` in which this request has started a transfer.
    fn ended(&self, request: RequestId, current: Term) -> usize {
        let has_ended = |&&(id, term): &&(RequestId, Term)| id == request && term < current;
        self.0.iter().filter(has_ended).count()
    }
}
