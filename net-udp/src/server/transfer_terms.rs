//! Remembers the terms in which this node has started a leadership transfer for each request, so
//! that a client's retries cannot depose it again and again. Only the receiver thread uses this.

use std::collections::VecDeque;

use biglock::Term;

use crate::locked_state::requests::RequestId;

/// How many pairs of a request and a term are remembered.
const CAPACITY: usize = 64;

#[derive(Default)]
pub(super) struct TransferTerms(VecDeque<(RequestId, Term)>);

impl TransferTerms {
    pub(super) fn record(&mut self, request: RequestId, term: Term) {
        if !self.0.contains(&(request, term)) {
            self.0.truncate(CAPACITY - 1);
            self.0.push_front((request, term));
        }
    }

    /// The number of terms before `current` in which this request has started a transfer.
    pub(super) fn ended(&self, request: RequestId, current: Term) -> usize {
        let has_ended = |&&(id, term): &&(RequestId, Term)| id == request && term < current;
        self.0.iter().filter(has_ended).count()
    }
}
