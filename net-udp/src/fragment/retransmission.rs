//! Loss detection and retransmission for the fragments of one transfer.
//!
//! A fragment is retransmitted when acks show that later ones have overtaken it, or after a
//! timeout. It is always retransmitted as a plain datagram, never in a GSO batch, so that transfers
//! also complete on networks that silently drop batches.

use std::collections::VecDeque;

use biglock::Time;

use super::congestion::{Path, Round};
use super::packet::Packet;
use crate::codec::{Ack, FRAGMENT_OVERHEAD, Fragment};
use crate::joined::Joined;

/// A missing fragment counts as lost once a sequence number at least this much higher is acked.
/// Networks rarely reorder datagrams that far.
const REORDERED: u32 = 3;

/// The number of fragments that are retransmitted after a timeout. They are called *probes*.
const PROBES: usize = 2;

/// The sender's state for one transfer.
#[derive(Debug, Default)]
pub(super) struct OutgoingMessage {
    pub(super) id: u64,
    pub(super) content: Joined,
    /// The size of every fragment except the last, in bytes.
    size: usize,
    /// Whether each fragment has been acked, by index. All fragments before `first` are acked.
    arrived: Vec<bool>,
    first: usize,
    /// The number of fragments that are not yet acked.
    missing: usize,
    /// The index of the first fragment that has never been sent.
    unsent: usize,
    /// The indexes of the fragments that await retransmission.
    lost: VecDeque<usize>,
    /// The transmissions in sending order, starting at the oldest that is neither acked nor lost.
    in_flight: VecDeque<Flight>,
    /// The sequence number of the last datagram sent.
    number: u32,
    /// The highest sequence number that has been acked.
    latest: u32,
    /// The generation number of the receiver's reassembly buffer ([`Ack::copy`]), which changes if
    /// the receiver loses its fragments. `None` until the first ack.
    copy: Option<u32>,
    round: Round,
    /// When the retransmission timeout expires.
    pub(super) timer: Time,
    /// The number of consecutive timeouts.
    pub(super) timeouts: u32,
    /// How many more fragments can be sent regardless of the congestion window and pacing. A
    /// timeout sets this to `PROBES`, so that its retransmissions go out at once.
    probes_left: usize,
    /// The last sequence number sent before fragments of a GSO batch timed out. If the next ack
    /// covers only the retransmissions, which have higher numbers, the network dropped the batch.
    /// If it covers more, the receiver was merely slow.
    before_probes: Option<u32>,
    /// The most recent lost batch; see [`Flight::batch`].
    lost_batch: Option<Time>,
    /// When the latest ack arrived, or else when the transfer began.
    pub(super) last_ack: Time,
}

/// One transmission of a fragment.
#[derive(Clone, Copy, Debug)]
struct Flight {
    number: u32,
    index: usize,
    at: Time,
    /// The number of fragments in flight when this one was sent, including itself.
    position: usize,
    /// Whether this transmission timed out, and the fragment was queued for retransmission. A late
    /// ack still gives a valid RTT sample, because each transmission has its own sequence number.
    is_repeated: bool,
    /// Whether the fragment was allowed into a GSO batch.
    may_join: bool,
}

impl Flight {
    /// Identifies the GSO batch by its send time. `None` if batching was not allowed.
    fn batch(&self) -> Option<Time> {
        self.may_join.then_some(self.at)
    }
}

impl OutgoingMessage {
    pub(super) fn new(now: Time, id: u64, content: Joined, path: &Path) -> OutgoingMessage {
        let size = path.datagram - FRAGMENT_OVERHEAD;
        let count = content.len().div_ceil(size);
        OutgoingMessage {
            id,
            // A message that fits into one fragment declares its own length as the fragment size.
            // That is the only case in which receivers accept a size below `MIN_FRAGMENT`.
            size: size.min(content.len()),
            content,
            arrived: vec![false; count],
            missing: count,
            timer: now + path.timeout(),
            last_ack: now,
            ..OutgoingMessage::default()
        }
    }

    /// The ID of the transfer, and the index of its first unacked fragment.
    pub(super) fn first_missing(&self) -> (u64, u32) {
        (self.id, self.first as u32)
    }

    /// Whether at most an eighth of the fragments have been sent.
    pub(super) fn has_hardly_begun(&self) -> bool {
        self.unsent * 8 <= self.arrived.len()
    }

    /// When the next fragment must be sent if no ack arrives first.
    pub(super) fn due(&self, path: &Path) -> Time {
        let has_more = !self.lost.is_empty() || self.unsent < self.arrived.len();
        if has_more && self.has_capacity(path) {
            self.timer.min(path.next_departure())
        } else {
            self.timer
        }
    }

    /// Whether every fragment has been sent exactly once.
    pub(super) fn has_left_without_loss(&self) -> bool {
        let count = self.arrived.len();
        (self.unsent, self.number as usize) == (count, count)
    }

    pub(super) fn has_ack(&self) -> bool {
        self.copy.is_some()
    }

    pub(super) fn bytes_in_flight(&self) -> usize {
        (self.number - self.latest) as usize * self.size
    }

    /// All unacked data on the path, including earlier pipelined transfers, counted in fragments.
    fn unanswered(&self, path: &Path) -> usize {
        (self.bytes_in_flight() + path.earlier_bytes) / self.size
    }

    /// Whether the congestion window allows another fragment.
    pub(super) fn has_capacity(&self, path: &Path) -> bool {
        self.unanswered(path) < path.window(self.size)
    }

    /// The next fragment to send, with as many of the following ones as may share its GSO batch.
    pub(super) fn next_run(&mut self, now: Time, path: &mut Path) -> Option<Packet> {
        let Flight {
            number,
            index,
            may_join,
            ..
        } = self.next_flight(now, path)?;
        // Only a new fragment may join a batch, so none is lost, and the next ones are consecutive.
        let most = if may_join {
            path.batch_len(self.size)
        } else {
            1
        };
        let count = 1 + (1..most).map_while(|_| self.next_flight(now, path)).count();
        let total = self.content.len();
        let fragment = Fragment {
            transfer: self.id,
            number,
            total: total as u32,
            size: self.size as u16,
            index: index as u32,
            bytes: (self.content).slice(index * self.size..total.min((index + count) * self.size)),
        };
        Some(Packet::Fragment { fragment })
    }

    /// Records the next transmission, if the window and the pacing allow one. Lost fragments go
    /// first.
    fn next_flight(&mut self, now: Time, path: &mut Path) -> Option<Flight> {
        if self.probes_left == 0 && !(self.has_capacity(path) && path.next_departure() <= now) {
            return None;
        }
        let (index, may_join) = loop {
            match self.lost.pop_front() {
                Some(lost) if self.arrived[lost] => {}
                Some(lost) => break (lost, false),
                None if self.unsent < self.arrived.len() => {
                    self.unsent += 1;
                    path.batches.step();
                    break (self.unsent - 1, path.takes_batches());
                }
                None => {
                    self.probes_left = 0;
                    return None;
                }
            }
        };
        self.probes_left = self.probes_left.saturating_sub(1);
        self.number += 1;
        path.depart(now, self.size);
        let flight = Flight {
            number: self.number,
            index,
            at: now,
            position: self.unanswered(path),
            is_repeated: false,
            may_join,
        };
        self.in_flight.push_back(flight);
        Some(flight)
    }

    /// Records the generation number (`copy`) of the receiver's reassembly buffer. A new generation
    /// means that the receiver has lost its fragments, for example in a restart, so all fragments
    /// must be sent again.
    fn begin_copy(&mut self, copy: u32) {
        if self.copy.replace(copy).is_some() {
            self.arrived.fill(false);
            (self.first, self.missing) = (0, self.arrived.len());
            self.unsent = 0;
            self.lost.clear();
            self.in_flight.clear();
        }
    }

    /// Handles an ack. Returns whether the message has arrived completely.
    pub(super) fn on_ack(&mut self, now: Time, ack: &Ack<&[u8]>, path: &mut Path) -> bool {
        // Ignore an ack for another transfer, or for a sequence number that was never sent.
        if ack.transfer != self.id || ack.latest > self.number {
            return false;
        }
        self.last_ack = now;
        if self.copy != Some(ack.copy) && ack.latest >= self.latest {
            self.begin_copy(ack.copy);
        }
        if self.copy == Some(ack.copy) {
            let missing = self.missing;
            self.mark_arrived(ack);
            // If only the fragments retransmitted after the timeout (the probes) have arrived, the
            // network has dropped the original GSO batch. A receiver that was merely slow would
            // also ack the original datagrams.
            let answers_probe = self.before_probes.take().is_some_and(|it| it < ack.latest);
            if answers_probe && missing - self.missing <= PROBES {
                path.on_lost_batch();
            }
            self.measure(now, ack.latest, path);
            self.detect_losses(path);
            self.end_round(path);
        }
        self.missing == 0
    }

    /// Like `on_ack`, for a pipelined transfer whose successor has already begun. It skips loss
    /// detection, because only the newest transfer is ever retransmitted.
    pub(super) fn on_late_ack(&mut self, now: Time, ack: &Ack<&[u8]>, path: &mut Path) -> bool {
        if ack.latest <= self.number {
            self.last_ack = now;
            self.mark_arrived(ack);
            self.measure(now, ack.latest, path);
        }
        self.missing == 0
    }

    fn mark_arrived(&mut self, ack: &Ack<&[u8]>) {
        let next = (ack.next as usize).min(self.arrived.len());
        let is_set = |bit: &usize| ack.bits[bit / 8] & (1 << (bit % 8)) != 0;
        let later = (0..8 * ack.bits.len()).filter(is_set).map(|bit| next + bit);
        for index in (self.first..next).chain(later) {
            if self.arrived.get(index) == Some(&false) {
                self.arrived[index] = true;
                self.missing -= 1;
                self.round.arrived += 1;
            }
        }
        self.first = self.first.max(next);
    }

    /// If `latest` is the highest sequence number acked so far, takes an RTT sample and restarts
    /// the retransmission timer.
    fn measure(&mut self, now: Time, latest: u32, path: &mut Path) {
        if latest > self.latest {
            self.latest = latest;
            let flight = self.in_flight.iter().find(|flight| flight.number == latest);
            if let Some(flight) = flight {
                path.measured(now, now.since(flight.at));
                path.adapt_to_delay(flight.position, self.size);
            }
            self.timeouts = 0;
            self.timer = now + path.timeout();
        }
    }

    /// Queues a missing fragment for retransmission once a sequence number at least [`REORDERED`]
    /// higher is acked. If two adjacent fragments of one GSO batch are missing, the batch counts as
    /// lost.
    fn detect_losses(&mut self, path: &mut Path) {
        while let Some(&flight) = self.in_flight.front() {
            if !self.arrived[flight.index] {
                if flight.number + REORDERED > self.latest {
                    break;
                }
                let next = self.in_flight.get(1).filter(|it| !self.arrived[it.index]);
                if flight.may_join && next.is_some_and(|next| next.batch() == flight.batch()) {
                    self.lost_batch = flight.batch();
                    path.on_lost_batch();
                }
                if !flight.is_repeated {
                    // Some networks drop GSO batches even without congestion. So count a lost batch
                    // as congestion only if the RTT also shows queueing delay.
                    let is_of_lost_batch = flight.may_join && flight.batch() == self.lost_batch;
                    self.round.lost += usize::from(!is_of_lost_batch || path.has_queue());
                    self.lost.push_back(flight.index);
                }
            }
            self.in_flight.pop_front();
        }
    }

    fn end_round(&mut self, path: &mut Path) {
        if self.latest >= self.round.end {
            path.adapt_to_loss(&std::mem::take(&mut self.round), self.size);
            self.round.end = self.number + 1;
        }
    }

    /// Queues the two oldest unacked fragments as probes, and doubles the timeout. The ack for the
    /// probes will show which other fragments are missing.
    pub(super) fn on_timeout(&mut self, now: Time, path: &Path) {
        self.timeouts += 1;
        let doubled = path.timeout() * (1 << self.timeouts.min(8));
        self.timer = now + doubled.min(path.max_timeout());
        self.probes_left = PROBES;
        let mut batched = 0;
        let is_missing = |flight: &&mut Flight| !flight.is_repeated && !self.arrived[flight.index];
        for flight in self.in_flight.iter_mut().filter(is_missing).take(PROBES) {
            flight.is_repeated = true;
            self.lost.push_front(flight.index);
            batched += usize::from(flight.may_join);
        }
        if batched == PROBES {
            self.before_probes.get_or_insert(self.number);
        }
    }
}
