//! The sending side of transfers: the handshake, the datagram size and the current transfer.
//!
//! Handshakes double as path MTU discovery, because each is padded to the size that it tests. The
//! first has 1,200 bytes, and its reply proves that the receiver supports fragments. If larger
//! datagrams are allowed, a second handshake tests the largest size. If a transfer later times out
//! repeatedly, the sender restarts it with smaller datagrams.

use std::net::SocketAddr;
use std::time::Duration;

use biglock::Time;
use bytes::Bytes;
use fastrand::Rng;

use super::congestion::{LOOPBACK_DATAGRAM, Path};
use super::packet::Packet;
use super::pipeline::Pipeline;
use super::retransmission::OutgoingMessage;
use crate::codec::{Ack, Part, STATUS_DATAGRAM};
use crate::joined::Joined;

/// After this many consecutive timeouts with datagrams above the default size ([`Path::safe`]), the
/// sender falls back to that size.
const TIMEOUTS_UNTIL_SHORTER: u32 = 4;

/// After this many consecutive timeouts at the default datagram size, the sender falls back to the
/// minimum size ([`Path::least`]).
const TIMEOUTS_UNTIL_LEAST: u32 = 6;

/// The initial interval between retransmissions of a handshake. It doubles each time.
const FIRST_HANDSHAKE: Duration = Duration::from_millis(20);
/// The maximum interval between retransmissions of a handshake.
const LAST_HANDSHAKE: Duration = Duration::from_millis(160);

/// A transfer may be abandoned after `TIMEOUTS_UNTIL_GIVEN_UP × maximum retransmission timeout`
/// without an ack. That is two seconds, or four round-trip times (RTTs) if that is longer.
const TIMEOUTS_UNTIL_GIVEN_UP: u32 = 2;

/// A handshake reply that takes longer than this is ignored.
const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(10);

/// How long after falling back to smaller datagrams the sender tests the larger size again.
const TRY_LONGER: Duration = Duration::from_secs(30);

/// Creates the senders of one socket.
pub(crate) struct SenderFactory {
    /// The size limit for datagrams to other machines. `safe_datagram` is the default size, which
    /// practically every network carries ([`Path::safe`]).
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

    /// Creates a sender for replies to a client.
    ///
    /// Every sender falls back to smaller datagrams after repeated timeouts. If a loopback client
    /// then acks a large datagram after all, the client was only busy, so the sender returns to the
    /// large size. For a remote client it keeps the small size, because the link may be so slow
    /// that large datagrams would delay heartbeats.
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

/// Sends fragmented messages to one receiver. Only the newest transfer is retransmitted.
#[derive(Debug)]
pub struct FragmentSender {
    path: Path,
    /// The ID of the newest transfer. The upper 32 bits are random, and the lower 32 count up.
    next: u64,
    contact: Contact,
    /// The size of the handshake that `poll` sends next, if one is due.
    handshake: Option<usize>,
    /// Whether the latest handshake attempt uses the smallest datagram size.
    short_next: bool,
    /// Limits handshakes to a client, whose address may be forged. `Some(true)` allows one more
    /// handshake, `Some(false)` allows none, and `None` means no limit; see
    /// [`permit_handshake`](FragmentSender::permit_handshake).
    permit: Option<bool>,
    /// The current transfer.
    message: Option<OutgoingMessage>,
    pipeline: Pipeline,
    /// The datagram sizes that the sender stopped using for the current message, because fragments
    /// of those sizes kept timing out. A late ack for such a fragment proves that its size works.
    suspects: Vec<SuspectSize>,
    /// A datagram size that was given up after a timeout, but that a late reply has since proven to
    /// work. The next message returns to this size.
    proven: Option<usize>,
    /// Whether a late reply undoes a fallback to smaller datagrams. True only for loopback clients.
    forgives_lateness: bool,
    /// Whether the current message has already been restarted to return to larger datagrams.
    has_restarted: bool,
}

/// A datagram size that might be too large for the network path. `transfer` and `index` identify
/// the fragment that timed out at that size.
#[derive(Debug)]
struct SuspectSize {
    length: usize,
    transfer: u64,
    index: u32,
}

/// The state of the handshake with the receiver.
#[derive(Debug)]
enum Contact {
    Unknown,
    Handshake {
        /// While not `answered`: when to retransmit the first handshake. Afterwards: when to give
        /// up on the second handshake, which tests a larger datagram size.
        until: Time,
        pause: Duration,
        answered: bool,
    },
    /// The receiver supports fragments, and the datagram size was chosen at this time.
    Known(Time),
}

impl FragmentSender {
    /// A sender that tries datagrams of up to `longest` bytes, and falls back to `safe` bytes.
    /// `random` distinguishes its transfers from those of other processes at the same address.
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

    /// Caps the window, as is needed for replies to a client on another machine.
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

    /// Whether a transfer of `length` bytes may be pipelined.
    ///
    /// Pipelining does not start while queueing delay shows that the link is saturated. Transfers
    /// to all followers would then compete for the link. If they take turns instead, the first
    /// follower gets its entries sooner.
    pub(crate) fn may_overlap(&self, length: usize) -> bool {
        let would_start_behind_queue = self.path.earlier_bytes == 0 && self.path.has_queue();
        self.path.is_distant()
            && !would_start_behind_queue
            && !self.pipeline.is_paused()
            && length <= self.path.bytes()
    }

    /// The earliest time at which the next transfer can start without waiting for the current
    /// transfer's final ack. `None` if such pipelining is not possible now. Also `None` once the
    /// current transfer is partly acked, because its final ack will then follow soon.
    pub(crate) fn free_from(&self) -> Option<Time> {
        let message = self.message.as_ref()?;
        let is_free = self.may_overlap(message.content.len())
            && message.has_left_without_loss()
            && !message.has_ack()
            && message.has_capacity(&self.path);
        is_free.then(|| self.path.next_departure())
    }

    /// Stops retransmitting the current transfer, so that the next transfer can start before this
    /// one is acked. `pipeline` keeps tracking its acks.
    pub(crate) fn release(&mut self) {
        if let Some(message) = self.message.take() {
            self.pipeline.push(message, &mut self.path);
        }
    }

    /// Pauses pipelining, because the caller has found that an earlier pipelined transfer was lost.
    pub(crate) fn pause_pipeline(&mut self) {
        self.pipeline.pause();
    }

    fn start(&mut self, now: Time, content: Joined) -> &mut OutgoingMessage {
        self.next += 1;
        let message = OutgoingMessage::new(now, self.next, content, &self.path);
        self.message.insert(message)
    }

    fn begin_handshake(&mut self, now: Time, pause: Duration) {
        // A handshake normally has `STATUS_DATAGRAM` bytes, the size that every release can decode.
        // But the network may drop datagrams that large. So once the retry interval has reached its
        // maximum, alternate between that size and the smallest size.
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

    /// Allows the sender to send one handshake. Once this method has been used, each further
    /// handshake needs another call, until the receiver has replied. A node calls it once per
    /// client request, so a request with a forged source address triggers at most one handshake.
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

    /// The number of bytes that pacing allows in one burst.
    pub(crate) fn burst(&self) -> usize {
        self.path.burst()
    }

    /// The time at which the receiver counts as unreachable, unless an ack arrives first.
    pub(crate) fn ack_deadline(&self) -> Option<Time> {
        let timeout = self.path.max_timeout() * TIMEOUTS_UNTIL_GIVEN_UP;
        Some(self.message.as_ref()?.last_ack + timeout)
    }

    /// Drops all transfers in flight. The result of the handshake is kept.
    pub(crate) fn cancel(&mut self) {
        self.message = None;
        self.pipeline.clear(&mut self.path);
    }

    /// Abandons the current message. The next message begins with a new handshake, because the
    /// receiver may be down, or a different program may have taken over its address.
    pub(crate) fn abandon(&mut self) {
        self.cancel();
        self.handshake = None;
        self.contact = Contact::Unknown;
    }

    /// Abandons the current message if its ack deadline has passed, and returns true in that case.
    pub fn give_up(&mut self, now: Time) -> bool {
        let is_gone = self.ack_deadline().is_some_and(|end| end <= now);
        if is_gone {
            self.abandon();
        }
        is_gone
    }

    /// When to call [`poll`](FragmentSender::poll) again if nothing arrives first.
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

    /// The next packet to send now.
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
                // The second handshake, which tests a larger datagram size, is still unsent because
                // the thread was serving other receivers. Start its timeout only now.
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
        message.next_run(now, path)
    }

    /// Ends the handshake, and splits the current message again for the chosen datagram size.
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
        let has_arrived = |it: &&SuspectSize| ack.transfer == it.transfer && ack.next > it.index;
        if let Some(&SuspectSize { length, .. }) = self.suspects.iter().find(has_arrived) {
            self.on_late_arrival(now, length);
        }
        if ack.transfer <= self.next
            && self.pipeline.on_ack(now, ack, self.next, &mut self.path)
            && let Some(message) = &mut self.message
        {
            // An earlier pipelined transfer was just acked. The current transfer travels behind it,
            // and so is not overdue yet. Restart its timers.
            (message.last_ack, message.timer) = (now, now + self.path.timeout());
        }
        let is_done = |message: &mut OutgoingMessage| message.on_ack(now, ack, &mut self.path);
        let arrived = self.message.take_if(is_done);
        // Only a transfer without retransmissions counts towards resuming pipelining, so pipelining
        // stays paused on a lossy path.
        if arrived
            .as_ref()
            .is_some_and(|it| it.has_left_without_loss())
        {
            self.pipeline.end_round(self.next);
        }
        arrived.is_some()
    }

    fn on_handshake_reply(&mut self, now: Time, number: u32, length: usize, buffer: usize) {
        // `number` echoes the time at which the answered handshake was sent, so the RTT is correct
        // even if there were retransmissions.
        let round_trip = handshake_number(now).wrapping_sub(number);
        let round_trip = Duration::from_micros(round_trip.into());
        let (until, answered) = match &mut self.contact {
            _ if round_trip > LONGEST_ROUND_TRIP => return,
            Contact::Handshake {
                until, answered, ..
            } => (until, answered),
            // The reply arrived after we gave up on the message. Record the RTT anyway, so that the
            // next message gets a longer timeout.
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
            // A second handshake may now test a larger datagram size. If the path carries that
            // size, the reply takes about one RTT, so wait for only one timeout.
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

    /// Handles a late reply which proves that datagrams of `length` bytes do arrive, although the
    /// sender has already switched to smaller ones. If little of the current message has been sent,
    /// restarts it with the larger size. This happens at most once per message, so that the sender
    /// cannot alternate between two sizes forever.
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

    /// Handles a retransmission timeout. After several in a row, the path may be dropping datagrams
    /// of this size, so the message restarts as a new transfer with smaller ones.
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
            let (transfer, index) = message.first_missing();
            self.suspects.push(SuspectSize {
                length: self.path.datagram,
                transfer,
                index,
            });
            self.path.datagram = shorter;
            self.contact = Contact::Known(now);
            let (content, last_ack) = (message.content.clone(), message.last_ack);
            self.start(now, content).last_ack = last_ack;
        }
    }
}

/// The number for a handshake sent now: the time in microseconds, which the reply echoes to give an
/// RTT sample. It is never 0, because 0 marks a plain status request.
fn handshake_number(now: Time) -> u32 {
    (now.since(Time::ZERO).as_micros() as u32).max(1)
}
