//! The size limits of a transport that can carry large messages.

use crate::{Entries, Entry, NodeId, Position, Raft};

/// Size limits for large messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LongMessages {
    /// The maximum size of the entries, or of the snapshot data, in one message, in bytes. A
    /// message with a single entry may be longer.
    pub max_payload: usize,
    /// The maximum length of a command, in bytes.
    pub max_command: usize,
}

impl LongMessages {
    /// Creates the limits.
    pub fn new(max_payload: usize, max_command: usize) -> LongMessages {
        LongMessages {
            max_payload,
            max_command,
        }
    }
}

#[doc(hidden)]
impl Raft {
    /// Sets larger message size limits, which replace those in the [`Settings`](crate::Settings).
    pub fn allow_long_messages(&mut self, limits: LongMessages) {
        self.ext.has_long_messages = true;
        self.parameters.max_payload = limits.max_payload;
        self.parameters.max_command = limits.max_command;
    }

    /// Records in the follower's progress that `entries` are sent in a large message, or are queued
    /// behind one. Heartbeats can overtake such a message, so the leader must not conclude too
    /// early that it was lost.
    pub(super) fn record_long_message(&mut self, to: NodeId, prev: Position, entries: &Entries) {
        let is_long = || entries.iter().map(Entry::size).sum::<usize>() > self.settings.max_payload;
        if self.ext.has_long_messages
            && !entries.is_empty()
            && let Some(follower) = self.role.follower_mut(to)
            && (follower.matched < follower.long || is_long())
        {
            (follower.long, follower.quiet) = (prev.index + entries.len() as u64, 0);
        }
    }
}
