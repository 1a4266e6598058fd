//! Finds a state machine or a callback that blocks the apply thread.

use std::time::Duration;

use super::disk::Access;
use crate::Time;

/// Times the turns of the apply thread, by the limits of an access to the disk.
#[derive(Default)]
pub(crate) struct ApplyWatch {
    pub(crate) turn: Option<Access>,
    /// Whether the log knows that the thread is blocked.
    is_reported: bool,
}

impl ApplyWatch {
    /// How long the turn has taken, if that is too long.
    pub(crate) fn blocked(&self, now: Time) -> Option<Duration> {
        let turn = self.turn.filter(|turn| turn.hangs_at() <= now)?;
        Some(now.since(turn.began))
    }

    /// When the log must learn of the present turn.
    pub(crate) fn due(&self) -> Option<Time> {
        self.turn
            .filter(|_| !self.is_reported)
            .map(Access::hangs_at)
    }

    /// Whether the thread is blocked, if the log does not know that yet.
    pub(super) fn take_change(&mut self, now: Time) -> Option<bool> {
        let is_blocked = self.blocked(now).is_some();
        (std::mem::replace(&mut self.is_reported, is_blocked) != is_blocked).then_some(is_blocked)
    }
}
