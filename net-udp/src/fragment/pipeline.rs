//! The transfers that are still in flight although a later one has begun.
//!
//! A receiver drops an incomplete transfer when a later one begins, so these are never repeated.
//! They only occupy the window, and their acks measure the path. The sender's caller repairs a
//! loss, which takes longer than a repeated fragment. So transfers then stop overlapping for a
//! while.

use std::collections::VecDeque;

use biglock::Time;

use super::backoff::Backoff;
use super::congestion::{Path, Round};
use super::retransmission::OutgoingMessage;
use crate::codec::Ack;
use crate::joined::Joined;

/// The transfers that leave one at a time after a first loss.
const FIRST_PAUSE: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct Pipeline {
    earlier: VecDeque<OutgoingMessage>,
    /// Its steps are rounds without a loss. One lasts until this transfer or a later one has arrived.
    backoff: Backoff,
    round_end: u64,
}

impl Pipeline {
    /// It begins after the first round. Until then, one late handshake makes a path seem distant.
    pub(super) fn is_paused(&self) -> bool {
        self.round_end == 0 || self.backoff.is_paused()
    }

    /// When the latest ack arrived, if a transfer is in flight.
    pub(super) fn last_ack(&self) -> Option<Time> {
        self.earlier.iter().map(|message| message.last_ack).max()
    }

    /// Adds a transfer whose last fragment has left.
    pub(super) fn push(&mut self, mut message: OutgoingMessage, path: &mut Path) {
        message.content = Joined::default();
        path.earlier_bytes += message.bytes_in_flight();
        self.earlier.push_back(message);
    }

    /// Handles the ack of any transfer up to the `newest`. Returns whether it is for one of these.
    pub(super) fn on_ack(
        &mut self,
        now: Time,
        ack: &Ack<&[u8]>,
        newest: u64,
        path: &mut Path,
    ) -> bool {
        let is_overtaken = |message: &OutgoingMessage| message.id < ack.transfer;
        while self.earlier.front().is_some_and(is_overtaken) {
            self.earlier.pop_front();
            self.pause();
        }
        let message = self.earlier.front_mut().filter(|it| it.id == ack.transfer);
        let is_complete = message.map(|message| message.on_late_ack(now, ack, path));
        if is_complete == Some(true) {
            self.earlier.pop_front();
            if self.round_end <= ack.transfer {
                self.end_round(newest);
                path.adapt_to_loss(&Round::default(), path.datagram);
            }
        }
        path.earlier_bytes = self
            .earlier
            .iter()
            .map(OutgoingMessage::bytes_in_flight)
            .sum();
        is_complete.is_some()
    }

    pub(super) fn end_round(&mut self, newest: u64) {
        self.round_end = newest + 1;
        self.backoff.step();
    }

    pub(super) fn pause(&mut self) {
        self.backoff.fail(FIRST_PAUSE);
    }

    pub(super) fn clear(&mut self, path: &mut Path) {
        self.earlier.clear();
        path.earlier_bytes = 0;
    }
}
