//! Under load, the leader collects new entries for a moment and sends them in one message.

use std::time::Duration;

use crate::{NodeId, ProgressState, Raft};

/// How long the reply to a message may take for each further short message that is in flight.
const SPACING: Duration = Duration::from_micros(200);

impl Raft {
    /// Whether new entries wait for the next reply, to leave in one message with those that arrive
    /// until then. If each reply made room for the one or two entries that have just arrived, all
    /// messages would stay that short under load, and each costs as much as a full one.
    ///
    /// The reply must be close: the latest answered message is younger than `SPACING` for each one
    /// in flight. So a single command never waits, and neither do commands for a distant follower,
    /// nor for one that answers no more. Their next message shows whether one was lost. While the
    /// clock stands still, as in a model, nothing is known about the distance.
    pub(super) fn waits_for_reply(&self, to: NodeId) -> bool {
        let Some((leading, follower)) = self.role.leading().zip(self.follower(to)) else {
            return false;
        };
        let ProgressState::Streaming { in_flight } = &follower.sending else {
            return false;
        };
        let answered = leading.now.since(follower.beat.sent_at());
        let is_close = !answered.is_zero() && answered < SPACING * in_flight.len() as u32;
        let last = self.log.last().index;
        let new = || self.log.bytes_between(follower.next - 1, last);
        // After a heartbeat without progress, a long message may be lost. The next entry shows
        // that.
        is_close && follower.quiet == 0 && new() < self.message_payload()
    }
}
