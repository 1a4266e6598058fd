//! The sender's side of transfers. Handshakes show that the receiver supports fragments, and which
//! length of datagrams arrives. If long ones cease to arrive, the sender returns to shorter ones.

use std::net::SocketAddr;
use std::time::Duration;

use biglock::Time;
use bytes::Bytes;
use fastrand::Rng;

use super::congestion::{LOOPBACK_DATAGRAM, Path};
use super::pipeline::Pipeline;
use super::retransmission::OutgoingMessage;
use crate::codec::{Ack, Fragment, Part, STATUS_DATAGRAM};
use crate::joined::Joined;

/// After this many timeouts in sequence, long datagrams may no longer arrive.
const TIMEOUTS_UNTIL_SHORTER: u32 = 4;

/// After this many, even those of [`SAFE_DATAGRAM`](crate::codec::SAFE_DATAGRAM) may not.
const TIMEOUTS_UNTIL_LEAST: u32 = 6;

/// The time until a handshake is repeated. Doubles each time,
const FIRST_HANDSHAKE: Duration = Duration::from_millis(20);
/// up to this limit.
const LAST_HANDSHAKE: Duration = Duration::from_millis(160);

/// A message may be given up after this many of the longest timeouts without an ack: two seconds,
/// or four round trips if they take longer.
const TIMEOUTS_UNTIL_GIVEN_UP: u32 = 2;

/// A reply to an older handshake is ignored.
const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(10);

/// The time after which a sender tries longer datagrams again.
const TRY_LONGER: Duration = Duration::from_secs(30);

/// Creates the senders of one socket.
pub(crate) struct SenderFactory {
    /// The longest datagram to another machine, and the length that every network carries.
    pub(crate) max_datagram: usize,
    pub(crate) safe_datagram: usize,
    pub(crate) has_offload: bool,
    pub(crate) random: Rng,
}

impl SenderFactory {
    pub(crate) fn to(&mut self, address: SocketAddr) -> FragmentSender {
        let longest = if address.ip().is_loopback() {
            self.max_datagram.max(LOOPBACK_DATAGRAM)
        } else {
            self.max_datagram
        };
        let mut sender = FragmentSender::new(longest, self.safe_datagram, self.random.u32(..));
        sender.path.has_offload = self.has_offload;
        sender
    }

    /// On loopback, a late ack shows a busy client. Elsewhere it may show a link that is too slow
    /// for long datagrams, which would delay heartbeats.
    pub(crate) fn for_client(&mut self, address: SocketAddr) -> FragmentSender {
        if !address.ip().is_loopback() {
            return self.to(address).for_remote_client();
        }
        FragmentSender {
            forgives_lateness: true,
            ..self.to(address)
        }
    }
}

/// Sends messages to one receiver, one after the other.
#[derive(Debug)]
pub struct FragmentSender {
    path: Path,
    /// The number of the next message.
    next: u64,
    contact: Contact,
    /// The length of the handshake to send now.
    handshake: Option<usize>,
    /// Whether the next handshake without an answer is a short one.
    short_next: bool,
    /// Whether a handshake is permitted, if each needs that until the receiver has answered one.
    permit: Option<bool>,
    message: Option<OutgoingMessage>,
    pipeline: Pipeline,
    /// Each length of datagrams that this message has given up, with the fragment that was missed.
    suspects: Vec<(usize, (u64, u32))>,
    /// A length that has arrived after all: the receiver was only late. The next message uses it.
    proven: Option<usize>,
    /// Whether such a proof counts, and whether the current message has begun again for one.
    forgives_lateness: bool,
    has_restarted: bool,
}

/// Whether the receiver supports fragments.
#[derive(Debug)]
enum Contact {
    Unknown,
    Handshake {
        /// When to repeat the handshake, or to continue without a reply to the longer one.
        until: Time,
        pause: Duration,
        answered: bool,
    },
    /// It does, and the length of datagrams was determined at this time.
    Known(Time),
}

/// A datagram to send.
#[derive(Debug)]
pub enum Packet {
    /// See [`Part::Greeting`].
    #[allow(missing_docs, reason = "they are described there")]
    Handshake { number: u32, length: u32 },
    /// A part of the message.
    Fragment {
        /// Its position and its bytes.
        fragment: Fragment<Joined>,
        /// Whether it may leave in a batch.
        may_join: bool,
    },
}

impl Packet {
    pub(crate) fn may_join(&self) -> bool {
        matches!(self, Packet::Fragment { may_join: true, .. })
    }

    /// The same for the encoder. It may copy the fragment, so call it without a lock.
    pub fn part(&mut self) -> Part<'_> {
        match self {
            &mut Packet::Handshake { number, length } => Part::Greeting { number, length },
            Packet::Fragment { fragment, .. } => Part::Piece(Fragment {
                transfer: fragment.transfer,
                number: fragment.number,
                total: fragment.total,
                size: fragment.size,
                index: fragment.index,
                bytes: fragment.bytes.contiguous(),
            }),
        }
    }
}

impl FragmentSender {
    /// A sender whose datagrams have up to `longest` bytes. `random` distinguishes it from those
    /// of other processes at the same address.
    pub fn new(longest: usize, safe: usize, random: u32) -> FragmentSender {
        FragmentSender {
            path: Path::new(longest, safe),
            next: u64::from(random) << 32,
            contact: Contact::Unknown,
            handshake: None,
            short_next: false,
            permit: None,
            message: None,
            pipeline: Pipeline::default(),
            suspects: Vec::new(),
            proven: None,
            forgives_lateness: false,
            has_restarted: false,
        }
    }

    /// The same with the smaller window for answers to another machine.
    pub fn for_remote_client(mut self) -> FragmentSender {
        self.path.is_to_remote_client = true;
        self
    }

    /// Begins to send a message. An earlier one that is incomplete is abandoned.
    pub fn begin(&mut self, now: Time, content: Bytes) {
        self.begin_joined(now, content.into());
    }

    pub(crate) fn begin_joined(&mut self, now: Time, content: Joined) {
        if let Some(length) = self.proven.take() {
            self.path.datagram = self.path.datagram.max(length);
        }
        self.suspects.clear();
        self.has_restarted = false;
        let last_ack = self.pipeline.last_ack();
        if last_ack.is_none() {
            self.path.resume(now);
        }
        let tries_longer = match self.contact {
            Contact::Unknown => true,
            Contact::Handshake { .. } => false,
            Contact::Known(since) => {
                self.path.datagram < self.path.longest && now >= since + TRY_LONGER
            }
        };
        if tries_longer {
            self.begin_handshake(now, FIRST_HANDSHAKE);
        }
        self.start(now, content).last_ack = last_ack.unwrap_or(now);
    }

    /// Whether a message of this length may be in flight together with others. That does not start
    /// behind a queue: followers on a full link then take turns, so the first is complete sooner.
    pub(crate) fn may_overlap(&self, length: usize) -> bool {
        let would_start_behind_queue = self.path.earlier_bytes == 0 && self.path.has_queue();
        self.path.is_distant()
            && !would_start_behind_queue
            && !self.pipeline.is_paused()
            && length <= self.path.bytes()
    }

    /// From when on the next message could leave, if it need not wait for an ack. It does wait once
    /// acks arrive, because the last one is near then.
    pub(crate) fn free_from(&self) -> Option<Time> {
        let message = self.message.as_ref()?;
        let is_free = self.may_overlap(message.content.len())
            && message.has_left_without_loss()
            && !message.has_ack()
            && message.has_room(&self.path);
        is_free.then(|| self.path.next_departure())
    }

    /// Makes way for the next message. The current one stays in flight, but is not repeated.
    pub(crate) fn release(&mut self) {
        if let Some(message) = self.message.take() {
            self.pipeline.push(message, &mut self.path);
        }
    }

    /// Lets the next messages leave one at a time, because a released one was lost.
    pub(crate) fn pause_pipeline(&mut self) {
        self.pipeline.pause();
    }

    fn start(&mut self, now: Time, content: Joined) -> &mut OutgoingMessage {
        self.next += 1;
        let message = OutgoingMessage::new(now, self.next, content, &self.path);
        self.message.insert(message)
    }

    fn begin_handshake(&mut self, now: Time, pause: Duration) {
        // Every release can decode a handshake of the first length. If there is no answer, the
        // network may not carry it.
        self.short_next = pause == LAST_HANDSHAKE && !self.short_next;
        self.handshake = Some(if self.short_next {
            self.path.least
        } else {
            STATUS_DATAGRAM
        });
        self.contact = Contact::Handshake {
            until: now + pause,
            pause,
            answered: false,
        };
    }

    /// Permits one handshake to a receiver that has answered none. From now on, each needs this
    /// call.
    pub fn permit_handshake(&mut self) {
        self.permit = Some(true);
    }

    fn lacks_permit(&self) -> bool {
        self.permit == Some(false) && !self.is_known()
    }

    /// Whether a message is being sent.
    pub fn is_busy(&self) -> bool {
        self.message.is_some()
    }

    /// Whether the receiver has shown that it supports fragments.
    pub(crate) fn is_known(&self) -> bool {
        match self.contact {
            Contact::Unknown => false,
            Contact::Handshake { answered, .. } => answered,
            Contact::Known(_) => true,
        }
    }

    /// The number of bytes that may be in flight.
    pub(crate) fn window(&self) -> usize {
        self.path.bytes()
    }

    /// The number of bytes that may leave at once.
    pub(crate) fn burst(&self) -> usize {
        self.path.burst()
    }

    /// From when on the receiver of the current message counts as gone, unless it sends an ack.
    pub(crate) fn ack_deadline(&self) -> Option<Time> {
        let timeout = self.path.longest_timeout() * TIMEOUTS_UNTIL_GIVEN_UP;
        Some(self.message.as_ref()?.last_ack + timeout)
    }

    /// Ends the current message, which is no longer needed.
    pub(crate) fn cancel(&mut self) {
        self.message = None;
        self.pipeline.clear(&mut self.path);
    }

    /// Abandons the current message. The next one begins with a handshake, because the receiver may
    /// be down, or be another program.
    pub(crate) fn abandon(&mut self) {
        self.cancel();
        self.handshake = None;
        self.contact = Contact::Unknown;
    }

    /// Abandons the current message if its receiver counts as gone. Returns whether it does.
    pub fn give_up(&mut self, now: Time) -> bool {
        let is_gone = self.ack_deadline().is_some_and(|end| end <= now);
        if is_gone {
            self.abandon();
        }
        is_gone
    }

    /// When to call [`poll`](FragmentSender::poll) again although nothing has arrived.
    pub fn due(&self) -> Option<Time> {
        if self.lacks_permit() {
            return self.ack_deadline();
        }
        let message = self.message.as_ref()?;
        Some(match self.contact {
            Contact::Handshake { until, .. } => until,
            _ => message.due(&self.path),
        })
    }

    /// The next datagram to send now.
    pub fn poll(&mut self, now: Time) -> Option<Packet> {
        if !self.is_busy() || self.lacks_permit() {
            return None;
        }
        if let Contact::Handshake {
            until,
            pause,
            answered,
        } = self.contact
            && until <= now
        {
            if answered && self.handshake.is_some() {
                // The longer handshake has waited behind other receivers, so its time begins now.
                let until = now + self.path.timeout();
                self.contact = Contact::Handshake {
                    until,
                    pause,
                    answered,
                };
            } else if answered {
                self.settle(now)
            } else {
                self.begin_handshake(now, LAST_HANDSHAKE.min(pause * 2))
            }
        }
        if matches!(self.contact, Contact::Handshake { .. }) {
            let (number, length) = (handshake_number(now), self.handshake.take()? as u32);
            self.permit = self.permit.map(|_| false);
            return Some(Packet::Handshake { number, length });
        }
        if self.message.as_ref()?.timer <= now {
            self.time_out(now);
        }
        let (message, path) = (self.message.as_mut()?, &mut self.path);
        message.next_fragment(now, path)
    }

    /// The length of datagrams is determined. Fragments have that length from now on.
    fn settle(&mut self, now: Time) {
        self.contact = Contact::Known(now);
        self.handshake = None;
        if let Some(message) = self.message.take() {
            self.start(now, message.content);
        }
    }

    /// Handles a handshake reply or an ack. Returns whether the message has arrived completely.
    pub fn on_reply(&mut self, now: Time, reply: &Part<'_>) -> bool {
        match reply {
            &Part::GreetingReply {
                number,
                length,
                buffer,
            } => {
                self.on_handshake_reply(now, number, length as usize, buffer as usize);
                false
            }
            Part::Receipt(ack) => self.on_ack(now, ack),
            Part::Greeting { .. } | Part::Piece(_) => false,
        }
    }

    fn on_ack(&mut self, now: Time, ack: &Ack<&[u8]>) -> bool {
        let has_arrived = |(transfer, missed)| ack.transfer == transfer && ack.next > missed;
        if let Some(&(length, _)) = self.suspects.iter().find(|(_, it)| has_arrived(*it)) {
            self.on_late_arrival(now, length);
        }
        if ack.transfer <= self.next
            && self.pipeline.on_ack(now, ack, self.next, &mut self.path)
            && let Some(message) = &mut self.message
        {
            // Its fragments are behind those that have just arrived.
            (message.last_ack, message.timer) = (now, now + self.path.timeout());
        }
        let is_done = |message: &mut OutgoingMessage| message.on_ack(now, ack, &mut self.path);
        let arrived = self.message.take_if(is_done);
        // A path that keeps losing fragments does not end a pause.
        if arrived
            .as_ref()
            .is_some_and(|it| it.has_left_without_loss())
        {
            self.pipeline.end_round(self.next);
        }
        arrived.is_some()
    }

    fn on_handshake_reply(&mut self, now: Time, number: u32, length: usize, buffer: usize) {
        // Other handshakes may have been sent since this one.
        let round_trip = handshake_number(now).wrapping_sub(number);
        let round_trip = Duration::from_micros(round_trip.into());
        let (until, answered) = match &mut self.contact {
            _ if round_trip > LONGEST_ROUND_TRIP => return,
            Contact::Handshake {
                until, answered, ..
            } => (until, answered),
            // The message was given up too early. The next one gets more time.
            Contact::Unknown => return self.path.measured(now, round_trip),
            Contact::Known(_) if length == self.path.longest => {
                return self.on_late_arrival(now, length);
            }
            Contact::Known(_) => return,
        };
        if !*answered && (length == STATUS_DATAGRAM || length == self.path.least) {
            *answered = true;
            self.path.measured(now, round_trip);
            self.path.start_slowly();
            // The reply to a longer handshake follows soon, or not at all.
            *until = now + self.path.timeout();
            if length == STATUS_DATAGRAM {
                self.path.shorten();
                self.handshake = Some(self.path.longest).filter(|longest| *longest > length);
            } else {
                (self.path.datagram, self.handshake) = (length, None);
            }
        } else if length == STATUS_DATAGRAM && self.path.datagram == self.path.least {
            self.path.shorten();
        } else if *answered && length == self.path.longest {
            self.path.datagram = length;
        }
        self.path.set_receive_buffer(buffer);
        if self.is_known() && self.path.datagram == self.path.longest {
            self.settle(now);
        }
    }

    /// A datagram of this length has arrived after all. A message that has hardly begun uses such
    /// ones at once, but only one time, so that it ends.
    fn on_late_arrival(&mut self, now: Time, length: usize) {
        if !self.forgives_lateness || length <= self.path.datagram {
            return;
        }
        self.proven = self.proven.max(Some(length));
        let restarts = |it: &mut OutgoingMessage| !self.has_restarted && it.has_hardly_begun();
        if let Some(message) = self.message.take_if(restarts) {
            (self.path.datagram, self.has_restarted) = (length, true);
            self.start(now, message.content);
        }
    }

    /// Repeats fragments. After several timeouts, begins again with shorter datagrams.
    fn time_out(&mut self, now: Time) {
        let Some(message) = &mut self.message else {
            return;
        };
        message.on_timeout(now, &self.path);
        let (limit, shorter) = if self.path.datagram > self.path.safe {
            (TIMEOUTS_UNTIL_SHORTER, self.path.safe)
        } else {
            (TIMEOUTS_UNTIL_LEAST, self.path.least)
        };
        if message.timeouts >= limit && self.path.datagram > shorter {
            self.suspects
                .push((self.path.datagram, message.first_missing()));
            self.path.datagram = shorter;
            self.contact = Contact::Known(now);
            let (content, last_ack) = (message.content.clone(), message.last_ack);
            self.start(now, content).last_ack = last_ack;
        }
    }
}

/// The number of a handshake that is sent now: the time in microseconds, so that its reply shows
/// the time of the round trip. It is not 0.
fn handshake_number(now: Time) -> u32 {
    (now.since(Time::ZERO).as_micros() as u32).max(1)
}
