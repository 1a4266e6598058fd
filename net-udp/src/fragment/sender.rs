//! The sender's side of transfers.

use std::collections::VecDeque;
use std::time::Duration;

use biglock::Time;
use bytes::Bytes;

use super::path::{Path, Round};
use crate::codec::{Ack, BESIDE_PIECE, Part, Piece, STATUS_DATAGRAM};

/// A piece is lost if one that was sent this much later has arrived. Networks rarely reorder more.
const REORDERED: u32 = 3;

/// After this many time-outs in sequence, long datagrams may no longer arrive.
const TIMEOUTS_UNTIL_SHORTER: u32 = 4;

/// After this many, even those of [`SAFE_DATAGRAM`](crate::codec::SAFE_DATAGRAM) may not.
const TIMEOUTS_UNTIL_LEAST: u32 = 6;

/// The time until a greeting is repeated. Doubles each time,
const FIRST_GREETING: Duration = Duration::from_millis(20);
/// up to this limit.
const LAST_GREETING: Duration = Duration::from_millis(160);

/// A reply to an older greeting is ignored.
const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(10);

/// The time after which a sender tries longer datagrams again.
const TRY_LONGER: Duration = Duration::from_secs(30);

/// Sends messages to one receiver, one after the other.
#[derive(Debug)]
pub(crate) struct FragmentSender {
    path: Path,
    /// The number of the next transfer.
    next: u64,
    contact: Contact,
    /// The length of the greeting to send now.
    greeting: Option<usize>,
    /// Whether the next greeting without an answer is a short one.
    short_next: bool,
    transfer: Option<Transfer>,
}

/// Whether the receiver knows transfers.
#[derive(Debug)]
enum Contact {
    Unknown,
    Greeting {
        /// When to repeat the greeting, or to continue without a reply to the longer one.
        until: Time,
        pause: Duration,
        answered: bool,
    },
    /// It does, and the length of datagrams was determined at this time.
    Known(Time),
}

#[derive(Debug)]
struct Transfer {
    id: u64,
    content: Bytes,
    /// The length of a piece.
    size: usize,
    /// Whether each piece has arrived. The ones before `first` have.
    arrived: Vec<bool>,
    first: usize,
    /// How many have not arrived.
    missing: usize,
    /// The first piece that was never sent.
    unsent: usize,
    lost: VecDeque<usize>,
    /// What was sent, in this order, and is neither confirmed nor lost.
    flying: VecDeque<Flight>,
    /// The number of the latest datagram, and the highest one that arrived.
    number: u32,
    latest: u32,
    copy: Option<u32>,
    round: Round,
    /// When pieces are sent again unless a receipt arrives.
    timer: Time,
    /// The number of time-outs in sequence, and the pieces to repeat because of the latest one,
    /// whatever the window is.
    timeouts: u32,
    urgent: usize,
    /// When the latest receipt arrived, or the transfer began.
    heard: Time,
}

#[derive(Clone, Copy, Debug)]
struct Flight {
    number: u32,
    index: usize,
    at: Time,
}

/// A datagram to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Packet {
    Greeting { number: u32, length: u32 },
    Piece(Piece<Bytes>),
}

impl Packet {
    pub(crate) fn part(&self) -> Part<'_> {
        match self {
            &Packet::Greeting { number, length } => Part::Greeting { number, length },
            Packet::Piece(piece) => Part::Piece(Piece {
                transfer: piece.transfer,
                number: piece.number,
                total: piece.total,
                size: piece.size,
                index: piece.index,
                bytes: &piece.bytes,
            }),
        }
    }
}

impl FragmentSender {
    /// A lane whose datagrams have up to `longest` bytes. `random` distinguishes it from the lanes
    /// of other processes at the same address.
    pub(crate) fn new(longest: usize, random: u32) -> FragmentSender {
        FragmentSender {
            path: Path::new(longest),
            next: u64::from(random) << 32,
            contact: Contact::Unknown,
            greeting: None,
            short_next: false,
            transfer: None,
        }
    }

    /// Uses another length of datagrams that every network carries.
    pub(crate) fn with_safe_datagram(mut self, length: usize) -> FragmentSender {
        self.path.set_safe(length);
        self
    }

    /// Begins to send a message. An earlier one that is incomplete is abandoned.
    pub(crate) fn begin(&mut self, now: Time, content: Bytes) {
        let tries_longer = match self.contact {
            Contact::Unknown => true,
            Contact::Greeting { .. } => false,
            Contact::Known(since) => {
                self.path.datagram < self.path.longest && now >= since + TRY_LONGER
            }
        };
        if tries_longer {
            self.greet(now, FIRST_GREETING);
        }
        self.start(now, content);
    }

    fn start(&mut self, now: Time, content: Bytes) {
        let size = self.path.datagram - BESIDE_PIECE;
        let count = content.len().div_ceil(size);
        self.next += 1;
        self.transfer = Some(Transfer {
            id: self.next,
            // A transfer in one piece may be shorter than the shortest piece.
            size: size.min(content.len()),
            content,
            arrived: vec![false; count],
            first: 0,
            missing: count,
            unsent: 0,
            lost: VecDeque::new(),
            flying: VecDeque::new(),
            number: 0,
            latest: 0,
            copy: None,
            round: Round::default(),
            timer: now + self.path.timeout(),
            timeouts: 0,
            urgent: 0,
            heard: now,
        });
    }

    fn greet(&mut self, now: Time, pause: Duration) {
        // Every release can decode a greeting of the first length. If there is no answer, the
        // network may not carry it.
        self.short_next = pause == LAST_GREETING && !self.short_next;
        self.greeting = Some(match self.short_next {
            true => self.path.least,
            false => STATUS_DATAGRAM,
        });
        self.contact = Contact::Greeting {
            until: now + pause,
            pause,
            answered: false,
        };
    }

    /// Whether a message is being sent.
    pub(crate) fn is_busy(&self) -> bool {
        self.transfer.is_some()
    }

    /// Whether the receiver has shown that it knows transfers.
    pub(crate) fn is_known(&self) -> bool {
        match self.contact {
            Contact::Unknown => false,
            Contact::Greeting { answered, .. } => answered,
            Contact::Known(_) => true,
        }
    }

    /// The time without any sign of the receiver since the current message began.
    pub(crate) fn silence(&self, now: Time) -> Duration {
        let transfer = self.transfer.as_ref();
        transfer.map_or(Duration::ZERO, |transfer| now.since(transfer.heard))
    }

    /// Ends the current message, which is no longer needed.
    pub(crate) fn cancel(&mut self) {
        self.transfer = None;
    }

    /// Abandons the current message. The next one begins with a greeting, because the receiver may
    /// be down, or be another program.
    pub(crate) fn abandon(&mut self) {
        self.transfer = None;
        self.greeting = None;
        self.contact = Contact::Unknown;
    }

    /// When to call [`poll`](Lane::poll) again although nothing has arrived.
    pub(crate) fn due(&self) -> Option<Time> {
        let transfer = self.transfer.as_ref()?;
        Some(match self.contact {
            Contact::Greeting { until, .. } => until,
            _ => transfer.timer,
        })
    }

    /// The next datagram to send now.
    pub(crate) fn poll(&mut self, now: Time) -> Option<Packet> {
        self.transfer.as_ref()?;
        if let Contact::Greeting {
            until,
            pause,
            answered,
            ..
        } = self.contact
            && until <= now
        {
            match answered {
                true => self.settle(now),
                false => self.greet(now, LAST_GREETING.min(pause * 2)),
            }
        }
        if matches!(self.contact, Contact::Greeting { .. }) {
            let (number, length) = (greeting_number(now), self.greeting.take()? as u32);
            return Some(Packet::Greeting { number, length });
        }
        if self.transfer.as_ref()?.timer <= now {
            self.time_out(now);
        }
        let (transfer, path) = (self.transfer.as_mut()?, &self.path);
        transfer.next_piece(now, path).map(Packet::Piece)
    }

    /// The length of datagrams is determined. Pieces have that length from now on.
    fn settle(&mut self, now: Time) {
        self.contact = Contact::Known(now);
        self.greeting = None;
        if let Some(transfer) = self.transfer.take() {
            self.start(now, transfer.content);
        }
    }

    pub(crate) fn on_greeting_reply(&mut self, now: Time, number: u32, length: u32, buffer: u32) {
        let length = length as usize;
        let Contact::Greeting {
            until, answered, ..
        } = &mut self.contact
        else {
            return;
        };
        // Other greetings may have been sent since this one.
        let round_trip = greeting_number(now).wrapping_sub(number);
        let round_trip = Duration::from_micros(round_trip.into());
        if round_trip > LONGEST_ROUND_TRIP {
            return;
        }
        if length == STATUS_DATAGRAM && !*answered {
            *answered = true;
            self.path.measured(round_trip);
            self.path.shorten();
            // The reply to a longer greeting follows soon, or not at all.
            *until = now + self.path.timeout();
            self.greeting = Some(self.path.longest).filter(|longest| *longest > STATUS_DATAGRAM);
        } else if length == self.path.least && !*answered {
            *answered = true;
            self.path.measured(round_trip);
            self.path.datagram = length;
            // The answer to a longer one may follow.
            *until = now + self.path.timeout();
            self.greeting = None;
        } else if length == STATUS_DATAGRAM && self.path.datagram == self.path.least {
            self.path.shorten();
        } else if *answered && length == self.path.longest {
            self.path.datagram = length;
        }
        self.path.set_receive_buffer(buffer as usize);
        if self.is_known() && self.path.datagram == self.path.longest {
            self.settle(now);
        }
    }

    /// Repeats the first unconfirmed pieces. The receipt for them shows which others are missing.
    fn time_out(&mut self, now: Time) {
        let Some(transfer) = &mut self.transfer else {
            return;
        };
        transfer.timeouts += 1;
        let doubled = self.path.timeout() * (1 << transfer.timeouts.min(8));
        transfer.timer = now + doubled.min(Duration::from_secs(1));
        transfer.repeat_first();
        let (limit, shorter) = match self.path.datagram > self.path.safe {
            true => (TIMEOUTS_UNTIL_SHORTER, self.path.safe),
            false => (TIMEOUTS_UNTIL_LEAST, self.path.least),
        };
        if transfer.timeouts >= limit
            && self.path.datagram > shorter
            && let Some(transfer) = self.transfer.take()
        {
            self.path.datagram = shorter;
            self.contact = Contact::Known(now);
            let heard = transfer.heard;
            self.start(now, transfer.content);
            if let Some(transfer) = &mut self.transfer {
                transfer.heard = heard;
            }
        }
    }

    /// Handles a receipt. Returns whether the message has arrived completely.
    pub(crate) fn on_receipt(&mut self, now: Time, receipt: &Ack<&[u8]>) -> bool {
        let Some(transfer) = &mut self.transfer else {
            return false;
        };
        // A number that was never sent proves that the receipt is invalid.
        if receipt.transfer != transfer.id || receipt.latest > transfer.number {
            return false;
        }
        transfer.heard = now;
        if transfer.copy != Some(receipt.copy) && receipt.latest >= transfer.latest {
            transfer.begin_copy(receipt.copy);
        }
        if transfer.copy == Some(receipt.copy) {
            transfer.confirm(now, receipt, &mut self.path);
        }
        let done = transfer.missing == 0;
        if done {
            self.transfer = None;
        }
        done
    }
}

/// The number of a greeting that is sent now: the time in microseconds, so that its reply shows the
/// time of the round trip. It is not 0.
fn greeting_number(now: Time) -> u32 {
    (now.since(Time::ZERO).as_micros() as u32).max(1)
}

impl Transfer {
    fn next_piece(&mut self, now: Time, path: &Path) -> Option<Piece<Bytes>> {
        if self.urgent == 0 && self.number - self.latest >= path.window(self.size) {
            self.round.limited = true;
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
        self.flying.push_back(Flight {
            number,
            index,
            at: now,
        });
        let start = index * self.size;
        let end = self.content.len().min(start + self.size);
        Some(Piece {
            transfer: self.id,
            number,
            total: self.content.len() as u32,
            size: self.size as u16,
            index: index as u32,
            bytes: self.content.slice(start..end),
        })
    }

    /// The receiver has a new copy, without the pieces that arrived before.
    fn begin_copy(&mut self, copy: u32) {
        if self.copy.replace(copy).is_some() {
            self.arrived.fill(false);
            (self.first, self.missing) = (0, self.arrived.len());
            self.unsent = 0;
            self.lost.clear();
            self.flying.clear();
        }
    }

    fn confirm(&mut self, now: Time, receipt: &Ack<&[u8]>, path: &mut Path) {
        let before = self.missing;
        let next = (receipt.next as usize).min(self.arrived.len());
        for index in self.first..next {
            self.missing -= usize::from(!self.arrived[index]);
            self.arrived[index] = true;
        }
        self.first = self.first.max(next);
        for (at, byte) in receipt
            .bits
            .iter()
            .enumerate()
            .filter(|(_, byte)| **byte != 0)
        {
            for bit in (0..8).filter(|bit| byte & (1 << bit) != 0) {
                if let Some(arrived) = self.arrived.get_mut(next + 8 * at + bit) {
                    self.missing -= usize::from(!*arrived);
                    *arrived = true;
                }
            }
        }
        self.round.arrived += before - self.missing;
        if receipt.latest > self.latest {
            self.latest = receipt.latest;
            let flight = self
                .flying
                .iter()
                .find(|flight| flight.number == self.latest);
            if let Some(time) = flight.map(|flight| now.since(flight.at)) {
                path.measured(time);
                let fastest = self.round.fastest.map_or(time, |fastest| fastest.min(time));
                self.round.fastest = Some(fastest);
            }
            self.timeouts = 0;
            self.timer = now + path.timeout();
        }
        while let Some(&Flight { number, index, .. }) = self.flying.front() {
            if !self.arrived[index] {
                if number + REORDERED > self.latest {
                    break;
                }
                self.round.lost += 1;
                self.lost.push_back(index);
            }
            self.flying.pop_front();
        }
        if self.latest >= self.round.end {
            path.adapt(&self.round, self.size);
            self.round = Round {
                end: self.number + 1,
                ..Round::default()
            };
        }
    }

    /// Sends the first two unconfirmed pieces again.
    fn repeat_first(&mut self) {
        self.urgent = 2;
        for _ in 0..2 {
            while let Some(flight) = self.flying.pop_front() {
                if !self.arrived[flight.index] {
                    self.lost.push_front(flight.index);
                    break;
                }
            }
        }
    }
}
