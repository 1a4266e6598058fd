//! The promise of a follower.

use std::time::Duration;

use crate::Time;

/// A node that has received a message from a leader supports no other candidate for a while.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::raft) struct Promise {
    /// When the last message from a leader arrived, in this term or an earlier one.
    pub(in crate::raft) last_contact: Option<Time>,
    /// For how long after that contact a leader with a lease relies on this node. It counts if it
    /// is longer than the node's own shortest election timeout.
    pub(in crate::raft) length: Duration,
}

impl Promise {
    /// Ends the promise, because this node campaigns.
    pub(in crate::raft) fn end(&mut self) {
        self.last_contact = None;
    }
}
