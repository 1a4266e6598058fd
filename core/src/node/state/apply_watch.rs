//! Finds a state machine or a callback that blocks the apply thread. The node reports that, and a
//! leader may step down if its files hang too.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::disk_watch::Access;
use crate::Time;

/// Counts the commands and callbacks from which the apply thread has returned. A turn has thousands
/// of them, so the thread does not take the lock for each. Only reports depend on the number.
#[derive(Clone, Default)]
pub(crate) struct Returns(Arc<AtomicU64>);

impl Returns {
    /// Only the apply thread calls this.
    pub(crate) fn add_one(&self) {
        self.0.store(self.count() + 1, Ordering::Relaxed);
    }

    fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Times the calls of the apply thread, by the limits of an access to the disk.
#[derive(Default)]
pub(crate) struct ApplyWatch {
    /// The present turn. It begins again when a section finds that a call has returned.
    turn: Option<Access>,
    /// The same without the counter, for decisions. It begins again only in a section of the thread.
    proven: Option<Access>,
    pub(crate) returns: Returns,
    /// The number of returns at that beginning.
    seen: u64,
    /// Whether the log knows that the thread is blocked.
    is_reported: bool,
}

impl ApplyWatch {
    pub(crate) fn turn_begins(&mut self, now: Time, bytes: u64) {
        (self.turn, self.seen) = (Some(Access::new(now, bytes)), self.returns.count());
        self.proven = self.turn;
    }

    pub(crate) fn turn_continues(&mut self, now: Time) {
        if let Some(turn) = &mut self.proven {
            turn.began = now;
        }
    }

    pub(crate) fn turn_ends(&mut self) {
        (self.turn, self.proven) = (None, None);
    }

    /// From when on the thread counts as hung, unless it enters a section.
    pub(crate) fn hangs_at(&self) -> Time {
        self.proven.map_or(Time::NEVER, Access::hangs_at)
    }

    /// How long no call has returned, if that is too long.
    pub(crate) fn blocked(&self, now: Time) -> Option<Duration> {
        let turn = self.turn.filter(|turn| turn.hangs_at() <= now)?;
        (self.returns.count() == self.seen).then(|| now.since(turn.began))
    }

    /// When the log must learn of the present turn.
    pub(crate) fn due(&self) -> Option<Time> {
        self.turn
            .filter(|_| !self.is_reported)
            .map(Access::hangs_at)
    }

    /// Whether the thread is blocked, if the log does not know that yet.
    pub(super) fn take_change(&mut self, now: Time) -> Option<bool> {
        if let Some(turn) = &mut self.turn
            && self.returns.count() != self.seen
        {
            (turn.began, self.seen) = (now, self.returns.count());
        }
        let is_blocked = self.turn.is_some_and(|turn| turn.hangs_at() <= now);
        (std::mem::replace(&mut self.is_reported, is_blocked) != is_blocked).then_some(is_blocked)
    }
}
