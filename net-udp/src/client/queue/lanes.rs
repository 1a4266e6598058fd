//! The idle lanes, and what all lanes share.

use std::sync::Arc;
use std::time::Duration;

use biglock::Time;

use crate::client::cluster::Knowledge;
use crate::client::exchange::timers::Timers;
use crate::client::lane::Lane;

/// Lanes beyond this number are closed when they become idle. Only administrative requests can
/// need so many.
const MAX_IDLE: usize = super::MAX_LANES;

/// This many idle lanes never retire, so that a few blocking callers need no thread for that.
const KEPT: usize = 4;

/// After a socket could not be opened, calls wait this long for an existing lane instead.
const OPEN_PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct Lanes {
    /// Each lane with the time of its return. The latest one is last, so that a light load keeps
    /// using the same socket.
    idle: Vec<(Time, Box<Lane>)>,
    open_not_before: Time,
    pub(crate) knowledge: Arc<Knowledge>,
    /// The retry timers of the lane that has finished last.
    timers: Timers,
}

/// The right to use a lane, with what that lane needs to know.
pub(crate) struct Loan {
    /// `None` if the borrower must open a new lane.
    pub(crate) lane: Option<Box<Lane>>,
    pub(crate) knowledge: Arc<Knowledge>,
    pub(crate) timers: Timers,
}

impl Lanes {
    pub(super) fn new(first: Box<Lane>) -> Lanes {
        Lanes {
            knowledge: first.knowledge.clone(),
            idle: vec![(Time::ZERO, first)],
            open_not_before: Time::ZERO,
            timers: Timers::new(),
        }
    }

    /// The earliest time at which a batch can get a lane.
    pub(super) fn available_from(&self) -> Time {
        if self.idle.is_empty() {
            self.open_not_before
        } else {
            Time::ZERO
        }
    }

    pub(crate) fn lend(&mut self) -> Loan {
        Loan {
            lane: self.idle.pop().map(|(_, lane)| lane),
            knowledge: self.knowledge.clone(),
            timers: self.timers,
        }
    }

    /// Takes a lane back. Returns it if there are enough idle lanes.
    pub(super) fn take_back(&mut self, now: Time, lane: Box<Lane>) -> Option<Box<Lane>> {
        if self.idle.len() >= MAX_IDLE {
            return Some(lane);
        }
        self.timers = lane.timers();
        self.idle.push((now, lane));
        None
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Box<Lane>> {
        self.idle.drain(..).map(|(_, lane)| lane)
    }

    pub(super) fn has_surplus(&self) -> bool {
        self.idle.len() > KEPT
    }

    /// Removes the surplus lanes whose time of return satisfies `is_idle`.
    pub(super) fn retire(&mut self, is_idle: impl Fn(Time) -> bool) -> Vec<(Time, Box<Lane>)> {
        let surplus = ..self.idle.len().saturating_sub(KEPT);
        self.idle
            .extract_if(surplus, |(since, _)| is_idle(*since))
            .collect()
    }

    pub(crate) fn on_open_failure(&mut self, now: Time) {
        self.open_not_before = now + OPEN_PAUSE;
    }
}
