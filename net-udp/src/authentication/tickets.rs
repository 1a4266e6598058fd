//! Replay protection for authenticated datagrams, as a sans-I/O state machine.
//!
//! Each socket issues *tickets*, which consist of its random ID and its current one-minute
//! *period*. It accepts a datagram only if the datagram carries one of its recent tickets and a new
//! sequence number. A sender that has no ticket requests one, and queues its datagram meanwhile.
//!
//! A socket can also [split](Tickets::split_period) the current period. All tickets stay valid, but
//! a datagram's ticket then shows whether its sender has heard from the socket since the split.
//!
//! The public items are exported through `internals`, for the model checks.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use biglock::Time;
use biglock::lock::opaque_debug;

use super::envelope::Opened;
use super::replay_window::ReplayWindow;

/// A ticket is valid in the minute in which it was issued, and in the next one.
const PERIOD: Duration = Duration::from_secs(60);

/// How often a node sends fresh tickets to its peers, so that they always hold a valid ticket.
pub(crate) const RENEW: Duration = Duration::from_secs(PERIOD.as_secs() / 2);

/// The bit that is set in every sequence number. A receiver refuses a header without it.
pub(super) const MARK: u64 = 1 << 63;

/// The limit on the number of remembered peer processes, and separately on peer addresses.
const MAX_PEERS: usize = 8192;

/// How long an outgoing datagram stays queued while we request a ticket from its receiver.
///
/// Expiry is checked only when another datagram is queued or a ticket arrives. Each queued datagram
/// triggers one ticket request. If the reply to that request finds the datagram still queued, the
/// datagram is sent however old it is.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// The maximum number of outgoing datagrams that are queued per peer while we wait for its ticket.
const MAX_WAITING: usize = 64;

/// A short-lived token against replays. A process accepts only datagrams that carry a ticket which
/// it has recently issued itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ticket {
    /// The random ID of the issuing socket.
    pub process: u64,
    /// The issuer's period at the time of issue, counted from 1. A period lasts at most a minute.
    pub period: u32,
}

/// The purpose of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Carries a payload, or is empty and only renews the sender's ticket.
    Datagram = 0,
    /// Asks for a ticket.
    Question = 1,
    /// Delivers a ticket to a peer that had no valid one. The payload is the sequence number of the
    /// datagram that prompted this reply.
    Answer = 2,
}

/// The header of an authenticated datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The purpose.
    pub kind: Kind,
    /// A fresh ticket issued by the sender, for use in datagrams back to it.
    pub from: Ticket,
    /// A ticket issued by the receiver, which proves that this datagram is recent.
    pub to: Ticket,
    /// The sequence number. A sender uses one counter for all its receivers.
    pub number: u64,
    /// The sender's salt. `None` in a ticket request or reply, which is signed and not encrypted.
    pub salt: Option<u128>,
}

/// Headers with consecutive sequence numbers, for datagrams to one peer.
pub(crate) struct Headers {
    first: Header,
    offsets: Range<u64>,
}

impl Iterator for Headers {
    type Item = Header;

    fn next(&mut self) -> Option<Header> {
        let number = self.first.number + self.offsets.next()?;
        Some(Header {
            number,
            ..self.first
        })
    }
}

/// What the caller must do about a received datagram.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Admission {
    /// Whether to drop the datagram as a possible replay.
    pub refused: bool,
    /// A ticket reply to send back: its header, and the sequence number of the received datagram.
    pub answer: Option<(Header, u64)>,
    /// Queued outgoing datagrams that can be sent now, because their receiver's ticket has arrived.
    pub waiting: Vec<(Box<[u8]>, SocketAddr)>,
}

/// The tickets of one socket and of its peers.
pub struct Tickets {
    /// The random ID of this socket.
    me: u64,
    /// More random bits for the derivation of keys, so that two sockets with the same ID would
    /// still have different keys.
    salt: u128,
    /// An offset that is added to the number of the current one-minute period. Raising it acts like
    /// moving the clock forward, so the tickets that we have issued expire early.
    skipped: u32,
    /// The number of splits in each recent minute. They raise `skipped`, but expire no ticket.
    splits: BTreeMap<u32, u32>,
    /// The sequence number of the last datagram sent.
    number: u64,
    processes: BTreeMap<u64, Process>,
    routes: BTreeMap<SocketAddr, Route>,
}

opaque_debug!(Tickets);

struct Process {
    /// The `Ticket::period` of the newest ticket from this peer. We echo it in our datagrams to
    /// that peer.
    period: u32,
    /// When we last received the peer's newest ticket.
    received: Time,
    /// Our own period in which we last accepted a datagram from this peer. Used to decide when the
    /// peer can safely be forgotten.
    used: u32,
    arrived: ReplayWindow,
}

#[derive(Default)]
struct Route {
    /// The process at this address.
    process: Option<u64>,
    /// The sequence number of the latest payload that was sent to this address.
    last_sent: u64,
    /// The outgoing datagrams that are queued until this peer gives us a ticket.
    waiting: Vec<QueuedDatagram>,
}

struct QueuedDatagram {
    /// The sequence number of the ticket request that was sent in place of this datagram.
    request: u64,
    since: Time,
    bytes: Box<[u8]>,
}

impl Tickets {
    /// Creates the state for a new socket. Both `id` and `salt` must be random, and never be used
    /// again.
    pub fn new(id: u64, salt: u128) -> Tickets {
        Tickets {
            // ID 0 is reserved: a ticket request uses it to mean "no ticket".
            me: id.max(1),
            salt,
            skipped: 0,
            splits: BTreeMap::new(),
            number: MARK,
            processes: BTreeMap::new(),
            routes: BTreeMap::new(),
        }
    }

    fn period(&self, now: Time) -> u32 {
        1 + self.skipped + minute(now)
    }

    /// The period of the oldest valid ticket.
    fn oldest_period(&self, now: Time) -> u32 {
        let splits = self.splits.range(minute(now).saturating_sub(1)..);
        self.period(now) - 1 - splits.map(|(_, count)| count).sum::<u32>()
    }

    /// Begins a new period and returns it. Only tickets issued from now on have it or a later one.
    pub(crate) fn split_period(&mut self, now: Time) -> u32 {
        self.splits.retain(|earlier, _| earlier + 1 >= minute(now));
        *self.splits.entry(minute(now)).or_default() += 1;
        self.skipped += 1;
        self.period(now)
    }

    fn header(&mut self, now: Time, kind: Kind, to: Ticket) -> Header {
        self.number += 1;
        let (process, period) = (self.me, self.period(now));
        Header {
            kind,
            from: Ticket { process, period },
            to,
            number: self.number,
            salt: (kind == Kind::Datagram).then_some(self.salt),
        }
    }

    /// Returns the headers for `count` datagrams to `to`, if that peer has given us a ticket that
    /// is still valid. Otherwise, call [`outgoing`](Tickets::outgoing) for each datagram.
    pub(crate) fn reserve(&mut self, now: Time, to: SocketAddr, count: usize) -> Option<Headers> {
        let route = self.routes.get_mut(&to)?;
        let process = route.process?;
        let known = self.processes.get(&process);
        let period = known.filter(|it| now < it.received + PERIOD)?.period;
        let offsets = 0..count as u64;
        route.last_sent = self.number + offsets.end;
        let first = self.header(now, Kind::Datagram, Ticket { process, period });
        self.number += offsets.end.saturating_sub(1);
        Some(Headers { first, offsets })
    }

    /// Returns the header for sending `datagram` to `to`. If we hold no valid ticket from that
    /// peer, this queues the datagram and returns the header of a ticket request instead.
    pub fn outgoing(&mut self, now: Time, to: SocketAddr, datagram: &[u8]) -> Header {
        match self.reserve(now, to, 1) {
            Some(headers) => headers.first,
            None => self.request_ticket(now, to, datagram),
        }
    }

    /// Queues `datagram`, and returns the header of a ticket request.
    fn request_ticket(&mut self, now: Time, to: SocketAddr, datagram: &[u8]) -> Header {
        let header = self.header(now, Kind::Question, Ticket::default());
        if self.routes.len() >= MAX_PEERS {
            self.routes.clear();
        }
        let waiting = &mut self.routes.entry(to).or_default().waiting;
        waiting.retain(|queued| now < queued.since + MAX_WAIT);
        if waiting.len() == MAX_WAITING {
            waiting.remove(0);
        }
        waiting.push(QueuedDatagram {
            request: header.number,
            since: now,
            bytes: datagram.into(),
        });
        header
    }

    /// Decides about the datagrams of one batch. Once it has accepted a payload, the following ones
    /// with the same tickets need only a new sequence number.
    pub(crate) fn admit(&mut self, now: Time, from: SocketAddr, batch: &mut [Opened<'_>]) {
        let mut accepted = None;
        for Opened {
            header,
            payload,
            admission,
        } in batch
        {
            if accepted == Some((header.kind, header.from, header.to)) {
                admission.refused = !self.is_new(now, *header);
            } else {
                *admission = self.incoming(now, from, *header, payload);
                let is_accepted = header.kind == Kind::Datagram && !admission.refused;
                accepted = is_accepted.then_some((header.kind, header.from, header.to));
            }
        }
    }

    /// Handles a datagram whose envelope is valid.
    pub fn incoming(
        &mut self,
        now: Time,
        from: SocketAddr,
        header: Header,
        content: &[u8],
    ) -> Admission {
        let periods = self.oldest_period(now)..=self.period(now);
        let valid = header.to.process == self.me && periods.contains(&header.to.period);
        if header.from.process == self.me {
            // One of our own datagrams was reflected back to us.
            return Admission::refused();
        }
        if !valid {
            // Without a valid ticket the datagram may be a replay, so record nothing about it. A
            // genuine sender needs a new ticket, so reply with one. Never reply to a ticket reply,
            // or two sockets could answer each other forever.
            let answer = self.header(now, Kind::Answer, header.from);
            return Admission {
                refused: header.kind != Kind::Question,
                answer: (header.kind != Kind::Answer).then_some((answer, header.number)),
                waiting: Vec::new(),
            };
        }
        if !self.is_new(now, header) {
            return Admission::refused();
        }
        let process = Some(header.from.process);
        let answered = content
            .first_chunk()
            .filter(|_| header.kind == Kind::Answer);
        let answered = answered.map(|number| u64::from_be_bytes(*number));
        // A host with several addresses may reply from a different one than we sent to. Find the
        // original destination by the sequence number of our ticket request. If the peer has
        // restarted, the reply is to a payload with its former ticket instead.
        let asked = answered.and_then(|number| {
            let has_asked = |route: &Route| {
                route.last_sent == number || route.waiting.iter().any(|it| it.request == number)
            };
            let asked = self.routes.iter().find(|(_, route)| has_asked(route));
            asked.map(|(to, _)| *to).filter(|to| *to != from)
        });
        let mut admission = Admission::default();
        for address in [from].into_iter().chain(asked) {
            let route = self.routes.entry(address).or_default();
            route.process = process;
            let waiting = route.waiting.drain(..);
            let waiting =
                waiting.filter(|it| now < it.since + MAX_WAIT || answered == Some(it.request));
            let waiting = waiting.map(|queued| (queued.bytes, address));
            admission.waiting.extend(waiting);
        }
        admission
    }

    /// Records a datagram's sequence number and its sender's ticket. Returns false if the sequence
    /// number is a duplicate, or too old to check.
    fn is_new(&mut self, now: Time, header: Header) -> bool {
        let Ticket { process, period } = header.from;
        if self.processes.len() >= MAX_PEERS && !self.processes.contains_key(&process) {
            self.make_room(now);
        }
        let used = self.period(now);
        let known = self.processes.entry(process).or_insert_with(|| Process {
            period,
            received: now,
            used,
            arrived: ReplayWindow::new(),
        });
        if !known.arrived.add(header.number) {
            return false;
        }
        if period >= known.period {
            (known.period, known.received) = (period, now);
        }
        known.used = used;
        true
    }

    /// Evicts peers from the full table. Eviction forgets which sequence numbers a peer has used,
    /// so its datagrams could be replayed as long as their tickets are valid. We therefore evict
    /// only peers whose tickets have expired. If that frees no space, we invalidate all tickets
    /// that we have issued, and evict every peer.
    fn make_room(&mut self, now: Time) {
        let oldest = self.oldest_period(now);
        self.processes.retain(|_, known| known.used >= oldest);
        if self.processes.len() >= MAX_PEERS {
            self.skipped += 2;
            self.splits.clear();
            self.processes.clear();
        }
        let processes = &self.processes;
        self.routes.retain(|_, route| {
            let known = route.process.is_some_and(|id| processes.contains_key(&id));
            known || !route.waiting.is_empty()
        });
    }
}

fn minute(now: Time) -> u32 {
    (now.since(Time::ZERO).as_secs() / PERIOD.as_secs()) as u32
}

impl Admission {
    fn refused() -> Admission {
        Admission {
            refused: true,
            ..Admission::default()
        }
    }
}

#[cfg(test)]
mod tests;
