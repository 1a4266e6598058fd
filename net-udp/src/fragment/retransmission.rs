//! The fragments of one message: which are in flight, which have arrived, and which are lost and
//! must be sent again.

use std::collections::VecDeque;

use biglock::Time;

use super::congestion::{Path, Round};
use crate::codec::{Ack, BESIDE_FRAGMENT, Fragment};
use crate::joined::Joined;

/// A fragment is lost if one that was sent this much later has arrived. Networks rarely reorder
/// more.
const REORDERED: u32 = 3;

/// One message that is being sent.
#[derive(Debug, Default)]
pub(super) struct OutgoingMessage {
    id: u64,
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

    fn unanswered(&self) -> usize {
        (self.number - self.latest) as usize
    }

    fn has_room(&self, path: &Path) -> bool {
        self.unanswered() < path.window(self.size)
    }

    /// The next fragment that the window and the pace permit: a lost one, or else a new one.
    pub(super) fn next_fragment(&mut self, now: Time, path: &mut Path) -> Option<Fragment<Joined>> {
        if self.urgent == 0 && !(self.has_room(path) && path.next_departure() <= now) {
            return None;
        }
        let index = loop {
            match self.lost.pop_front() {
                Some(lost) if self.arrived[lost] => {}
                Some(lost) => break lost,
                None if self.unsent < self.arrived.len() => {
                    self.unsent += 1;
                    break self.unsent - 1;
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
            position: self.unanswered(),
            is_repeated: false,
        });
        let start = index * self.size;
        let end = self.content.len().min(start + self.size);
        Some(Fragment {
            transfer: self.id,
            number,
            total: self.content.len() as u32,
            size: self.size as u16,
            index: index as u32,
            bytes: self.content.slice(start..end),
        })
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
            self.mark_arrived(ack);
            self.measure(now, ack.latest, path);
            self.detect_losses();
            self.end_round(path);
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
    fn detect_losses(&mut self) {
        while let Some(flight) = self.in_flight.front() {
            if !self.arrived[flight.index] {
                if flight.number + REORDERED > self.latest {
                    break;
                }
                if !flight.is_repeated {
                    self.round.lost += 1;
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
        self.urgent = 2;
        let is_missing = |flight: &&mut Flight| !flight.is_repeated && !self.arrived[flight.index];
        for flight in self.in_flight.iter_mut().filter(is_missing).take(2) {
            flight.is_repeated = true;
            self.lost.push_front(flight.index);
        }
    }
}
