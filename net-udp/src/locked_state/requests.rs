//! The requests of clients that a node remembers, so that it recognises their duplicates.

use std::collections::{BTreeSet, VecDeque};

use biglock::Time;

/// The maximum number of changes and transfers that are remembered.
const MAX_CHANGES: usize = 32;

/// The client and the number of a request.
pub(crate) type RequestId = (u64, u64);

#[derive(Default)]
pub(crate) struct Requests {
    /// The requests without a reply.
    pub(crate) pending: BTreeSet<RequestId>,
    /// The latest changes of the members and transfers, with the time of their first copy.
    changes: VecDeque<(RequestId, Time)>,
}

impl Requests {
    /// Records a change or a transfer. Returns the time of its first copy, unless this is that one.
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
