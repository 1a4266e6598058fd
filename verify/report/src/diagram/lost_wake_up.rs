//! Finds the thread that missed a wake-up and the thread that should have woken it, so that a
//! diagram can show the missing broadcast.

use super::{Act, Diagram, Row, Story};

/// A critical section that ends without the broadcast that a sleeping thread needs.
#[derive(Clone, Copy)]
pub(super) struct LostWakeUp<'a> {
    /// The lane of the thread that holds the lock.
    pub(super) holder: usize,
    /// The lane of the thread that missed the wake-up.
    pub(super) sleeper: usize,
    /// The event that the sleeping thread waits for.
    pub(super) event: &'a str,
}

impl Diagram {
    /// If the failure is a lost wake-up, identifies the sleeping thread and the thread that should
    /// have woken it. Returns `None` unless the diagram's steps clearly show both.
    pub(super) fn lost_wake_up(&self) -> Option<LostWakeUp<'_>> {
        let Story::Threads(rows) = &self.story else {
            return None;
        };
        let message = self.broken.strip_prefix("lost wake-up: ")?;
        let (name, rest) = message.split_once(" still waits for ")?;
        let (event, _) = rest.split_once(" when its predicate is true")?;
        // Scan the rows backwards, and stop where the diagram omits steps (`Row::LeftOut`). The
        // omitted steps may have changed any thread's state, so earlier rows are unreliable.
        let latest_first = rows.iter().rev().map_while(|row| match row {
            Row::Did(lane, act) => Some((*lane, act)),
            Row::LeftOut(_) => None,
        });
        let last_use_of_a_lock = |lane: usize| {
            latest_first.clone().find_map(|(of, act)| {
                let locks = matches!(act, Act::Enters(..) | Act::Wakes(..));
                let unlocks = matches!(act, Act::Sleeps(_) | Act::Leaves(_));
                (of == lane && (locks || unlocks)).then_some(act)
            })
        };
        let (holder, _) = latest_first.clone().next()?;
        // Do not blame a thread that has just woken up. It may merely have noticed a change that
        // another thread made outside the lock.
        let holds = matches!(last_use_of_a_lock(holder)?, Act::Enters(..));
        let mut sleepers = (0..self.lanes.len()).filter(|&lane| {
            self.lanes[lane] == name
                && matches!(last_use_of_a_lock(lane), Some(Act::Sleeps(what)) if what == event)
        });
        let sleeper = sleepers.next()?;
        (holds && sleepers.next().is_none()).then_some(LostWakeUp {
            holder,
            sleeper,
            event,
        })
    }
}
