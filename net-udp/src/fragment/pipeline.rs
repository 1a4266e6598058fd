//! Tracks the *released* transfers: those that were not yet acked when the next transfer began. The
//! [parent module](super) explains why transfers are pipelined.
//!
//! A receiver drops an incomplete transfer when a later one begins, so retransmitting a released
//! fragment would be useless. Released transfers still need tracking, because their bytes count
//! against the congestion window, and their acks provide samples of the round-trip time (RTT).
//!
//! If a released transfer is lost, Raft sends its entries again. That takes longer than
//! retransmitting a fragment, so pipelining is then paused for a number of *rounds*. A round ends
//! when a transfer that began during the round has arrived without loss. While transfers overlap,
//! that takes about one RTT. During a pause, each loss-free transfer is one round.
//!
//! The first pause lasts until eight messages have arrived intact. If another is lost within 32
//! round trips of resuming, the next pause is twice as long.
//!
//! On a low-RTT path, waiting for an ack takes little time. The transport then waits and sends
//! everything queued as one message, which saves CPU time. Snapshots and client messages are never
//! pipelined.

use std::collections::VecDeque;

use biglock::Time;

use super::backoff::Backoff;
use super::congestion::{Path, Round};
use super::retransmission::OutgoingMessage;
use crate::codec::Ack;
use crate::joined::Joined;

/// After a first loss, pipelining is paused until this many transfers have arrived without loss.
const FIRST_PAUSE: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct Pipeline {
    /// The earlier transfers that are still in flight and not fully acked, oldest first.
    earlier: VecDeque<OutgoingMessage>,
    /// Pauses pipelining after a loss, until enough transfers have arrived without loss.
    backoff: Backoff,
    /// The lowest transfer ID whose final ack ends the current *round*. A round lasts about one RTT
    /// while pipelining, and is the unit in which `backoff` counts. Zero until the first transfer
    /// has arrived without loss.
    round_end: u64,
}

impl Pipeline {
    /// Whether pipelining is paused: during the backoff after a loss, and until the first transfer
    /// has arrived without loss. Before that transfer, the handshake is the only RTT sample, so one
    /// delayed reply could wrongly enable pipelining on a low-latency path.
    pub(super) fn is_paused(&self) -> bool {
        self.round_end == 0 || self.backoff.is_paused()
    }

    /// When any of the earlier transfers was last acked, or `None` if none is in flight.
    pub(super) fn last_ack(&self) -> Option<Time> {
        self.earlier.iter().map(|message| message.last_ack).max()
    }

    /// Tracks a fully sent transfer until it is acked. Its content is dropped, because it will
    /// never be retransmitted.
    pub(super) fn push(&mut self, mut message: OutgoingMessage, path: &mut Path) {
        message.content = Joined::default();
        path.earlier_bytes += message.bytes_in_flight();
        self.earlier.push_back(message);
    }

    /// Handles an ack, and returns whether it belongs to one of the `earlier` transfers. `newest`
    /// is the ID of the current transfer.
    ///
    /// A receiver discards an incomplete transfer when a later one begins. So any unfinished
    /// transfer older than the acked one counts as lost, which pauses pipelining.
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

    /// Records a round of transfers without loss, which brings paused pipelining one step closer to
    /// resuming. The next round ends when a transfer with an ID above `newest` is fully acked.
    pub(super) fn end_round(&mut self, newest: u64) {
        self.round_end = newest + 1;
        self.backoff.step();
    }

    pub(super) fn pause(&mut self) {
        self.backoff.fail(FIRST_PAUSE);
    }

    /// Forgets all `earlier` transfers, and frees their share of the congestion window.
    pub(super) fn clear(&mut self, path: &mut Path) {
        self.earlier.clear();
        path.earlier_bytes = 0;
    }
}
