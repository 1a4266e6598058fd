//! The pause of a busy follower's apply thread.
//!
//! Each message of a busy leader commits further entries. If each one woke the apply thread, the
//! follower would pay for that before it replies. So the thread pauses after a job that closely
//! followed another one, and then applies all new entries together. No caller waits for a pause.

use std::time::Duration;

use super::NodeState;
use crate::Time;

/// Entries of this size, in bytes, are worth a wake-up.
const WORTH_WAKING: usize = 16 << 10;

impl NodeState {
    /// Lets the apply thread of a busy follower pause for this time between two jobs, unless a
    /// caller waits. Only time ends a pause, so a node with a manual clock does not call this.
    pub fn allow_apply_pauses(&mut self, length: Duration) {
        self.apply_pause.length = length;
    }

    /// When the current pause of the apply thread ends.
    pub fn apply_pause_end(&self) -> Option<Time> {
        self.apply_pause.end
    }

    /// Ends the pause of the apply thread if its time is over.
    pub fn end_apply_pause(&mut self, now: Time) {
        self.apply_pause.end.take_if(|end| *end <= now);
    }

    /// Whether committed entries wait for the end of the pause.
    pub(super) fn is_apply_paused(&self) -> bool {
        self.apply_pause.end.is_some() && self.entries_can_wait()
    }

    /// Begins a pause after a job, if the node is busy and the apply thread has caught up.
    pub(super) fn begin_apply_pause(&mut self, now: Time) {
        let (length, busy_until) = (self.apply_pause.length, self.apply_pause.busy_until);
        let is_done = !self.instant_state && !self.has_entries();
        let pauses = now < busy_until && is_done && self.entries_can_wait();
        let end = pauses.then(|| now + length);
        self.apply_pause.end = end;
        self.apply_pause.busy_until = end.unwrap_or(now) + length;
    }

    fn entries_can_wait(&self) -> bool {
        // A follower whose backlog is full drops further entries.
        let limit = WORTH_WAKING.min(self.raft.settings().max_unapplied / 4);
        self.raft.role().leading().is_none()
            && self.raft.unapplied_bytes() < limit
            && !self.pending.awaits_entries()
            && !self.watches.awaits_entries()
    }
}

#[cfg(test)]
mod tests;
