//! The idle lanes, and what all lanes share.

use std::sync::Arc;
use std::time::Duration;

use biglock::Time;

use crate::client::call::timers::Timers;
use crate::client::cluster::Knowledge;
use crate::client::lane::Lane;

/// Lanes beyond this number are closed when they become idle. Only administrative requests can
/// need so many.
const MAX_IDLE: usize = super::MAX_LANES;

/// After a socket could not be opened, calls wait this long for an existing lane instead.
const OPEN_PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct Lanes {
    /// The most recently used lane is last, so that a light load keeps using the same socket.
    #[allow(
        clippy::vec_box,
        reason = "a lane is large, and moves for each request"
    )]
    idle: Vec<Box<Lane>>,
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
            idle: vec![first],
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
            lane: self.idle.pop(),
            knowledge: self.knowledge.clone(),
            timers: self.timers,
        }
    }

    /// Takes a lane back. Returns it if there are enough idle lanes.
    pub(super) fn take_back(&mut self, lane: Box<Lane>) -> Option<Box<Lane>> {
        if self.idle.len() >= MAX_IDLE {
            return Some(lane);
        }
        self.timers = lane.timers();
        self.idle.push(lane);
        None
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Box<Lane>> {
        self.idle.drain(..)
    }

    pub(crate) fn on_open_failure(&mut self, now: Time) {
        self.open_not_before = now + OPEN_PAUSE;
    }
}
