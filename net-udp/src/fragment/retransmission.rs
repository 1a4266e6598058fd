//! The fragments of one message: which are in flight, which have arrived, and which are lost and
//! must be sent again. Those never leave in a batch, which may have been the cause.

use std::collections::VecDeque;

use biglock::Time;

use super::congestion::{Path, Round};
use super::sender::Packet;
use crate::codec::{Ack, BESIDE_FRAGMENT, Fragment};
use crate::joined::Joined;

/// A fragment is lost if one that was sent this much later has arrived. Networks rarely reorder
/// more.
const REORDERED: u32 = 3;

/// The number of fragments that a timeout repeats.
const PROBES: usize = 2;

/// One message that is being sent.
#[derive(Debug, Default)]
pub(super) struct OutgoingMessage {
    pub(super) id: u64,
    pub(super) content: Joined,
    /// The length of a fragment.
    size: usize,
    /// Whether each fragment has arrived. The ones before `first` have.
    arrived: Vec<bool>,
    first: usize,
    /// How many have not arrived.
    missing: usize,
    /// The first fragment that was never sent.
    unsent: usize,
    lost: VecDeque<usize>,
    /// What was sent, in this order, and is neither acknowledged nor lost.
    in_flight: VecDeque<Flight>,
    /// The number of the latest datagram, and the highest one that arrived.
    number: u32,
    latest: u32,
    copy: Option<u32>,
    round: Round,
    /// When fragments are sent again unless an ack arrives.
    pub(super) timer: Time,
    /// The number of timeouts in sequence, and the fragments to repeat because of the latest one,
    /// whatever the window is.
    pub(super) timeouts: u32,
    urgent: usize,
    /// The number of the last datagram before a timeout that has repeated the fragments of a batch.
    before_probes: Option<u32>,
    /// The latest batch that was lost.
    lost_batch: Option<Time>,
    /// When the latest ack arrived, or the message began.
    pub(super) last_ack: Time,
}

#[derive(Clone, Copy, Debug)]
struct Flight {
    number: u32,
    index: usize,
    at: Time,
    /// The number of fragments in flight when it left, itself included.
    position: usize,
    /// Whether a timeout has repeated it. Its ack still shows the time of a round trip.
    is_repeated: bool,
    may_join: bool,
}

impl Flight {
    /// Its batch, which the time identifies.
    fn batch(&self) -> Option<Time> {
        self.may_join.then_some(self.at)
    }
}

impl OutgoingMessage {
    pub(super) fn new(now: Time, id: u64, content: Joined, path: &Path) -> OutgoingMessage {
        let size = path.datagram - BESIDE_FRAGMENT;
        let count = content.len().div_ceil(size);
        OutgoingMessage {
            id,
            // A message in one fragment may be shorter than the shortest fragment.
            size: size.min(content.len()),
            content,
            arrived: vec![false; count],
            missing: count,
            timer: now + path.timeout(),
            last_ack: now,
            ..OutgoingMessage::default()
        }
    }

    /// The number of the transfer, and the position of its first fragment without an ack.
    pub(super) fn first_missing(&self) -> (u64, u32) {
        (self.id, self.first as u32)
    }

    /// Whether at most an eighth of it has left.
    pub(super) fn has_hardly_begun(&self) -> bool {
        self.unsent * 8 <= self.arrived.len()
    }

    /// When the next fragment leaves unless an ack arrives.
    pub(super) fn due(&self, path: &Path) -> Time {
        let has_more = !self.lost.is_empty() || self.unsent < self.arrived.len();
        if has_more && self.has_room(path) {
            self.timer.min(path.next_departure())
        } else {
            self.timer
        }
    }

    /// Whether each fragment has left exactly once.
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

    /// What is in flight on the whole path, in fragments of this message.
    fn unanswered(&self, path: &Path) -> usize {
        (self.bytes_in_flight() + path.earlier_bytes) / self.size
    }

    pub(super) fn has_room(&self, path: &Path) -> bool {
        self.unanswered(path) < path.window(self.size)
    }

    /// The next fragment that the window and the pace permit: a lost one, or else a new one.
    pub(super) fn next_fragment(&mut self, now: Time, path: &mut Path) -> Option<Packet> {
        if self.urgent == 0 && !(self.has_room(path) && path.next_departure() <= now) {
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
                    self.urgent = 0;
                    return None;
                }
            }
        };
        self.urgent = self.urgent.saturating_sub(1);
        self.number += 1;
        let number = self.number;
        path.depart(now, self.size);
        self.in_flight.push_back(Flight {
            number,
            index,
            at: now,
            position: self.unanswered(path),
            is_repeated: false,
            may_join,
        });
        let start = index * self.size;
        let end = self.content.len().min(start + self.size);
        let fragment = Fragment {
            transfer: self.id,
            number,
            total: self.content.len() as u32,
            size: self.size as u16,
            index: index as u32,
            bytes: self.content.slice(start..end),
        };
        Some(Packet::Fragment { fragment, may_join })
    }

    /// The receiver has a new copy, without the fragments that arrived before.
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
        // A number that was never sent proves that the ack is invalid.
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
            // A receiver that was only late confirms an earlier datagram, or more than the probes.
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

    /// The same after a later transfer has begun, so that nothing can be repeated.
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

    /// Measures the round trip and restarts the timer, if a later datagram has arrived than before.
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

    /// Queues the fragments for retransmission that later ones have overtaken.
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
                    // Without a queue, a lost batch does not show that the window is too large.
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

    /// Queues the first two fragments in flight for retransmission, and doubles the timeout. The
    /// ack for them shows which others are missing.
    pub(super) fn on_timeout(&mut self, now: Time, path: &Path) {
        self.timeouts += 1;
        let doubled = path.timeout() * (1 << self.timeouts.min(8));
        self.timer = now + doubled.min(path.longest_timeout());
        self.urgent = PROBES;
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
