//! The promise of a follower.

use std::time::Duration;

use biglock_base::Time;

/// A node that has received a message from a leader supports no other candidate for a while.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Promise {
    /// When the last message from a leader arrived, in this term or an earlier one.
    pub(crate) last_contact: Option<Time>,
    /// For how long after that contact a leader with a lease relies on this node. It counts if it
    /// is longer than the node's own shortest election timeout.
    pub(crate) length: Duration,
}

impl Promise {
    /// Ends the promise, because this node campaigns.
    pub(crate) fn end(&mut self) {
        self.last_contact = None;
    }
}
