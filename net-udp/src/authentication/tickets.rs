//! What a socket knows of the sockets that it exchanges authenticated datagrams with: their
//! tickets, and the numbers that have arrived. A plain value without sockets and clocks.
//!
//! The public items are in `internals`, for the models.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::Time;
use biglock::lock::opaque_debug;

/// A ticket is valid in the period in which it was issued, and in the next one.
const PERIOD: Duration = Duration::from_secs(60);

/// The time after which nodes send each other a new ticket.
pub(crate) const RENEW: Duration = Duration::from_secs(PERIOD.as_secs() / 2);

/// The number of datagrams by which one may overtake another.
const WINDOW: u64 = 2048;

/// The maximum number of processes that are remembered, and of addresses.
const MAX_PEERS: usize = 8192;

/// A datagram waits this long for a ticket of its receiver. The answer to its own question may be
/// later, if no other datagram has followed.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// The maximum number of datagrams that wait for a ticket of one receiver.
const MAX_WAITING: usize = 64;

/// What a datagram must carry to be accepted by the process that issued this.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ticket {
    /// The random number of a socket.
    pub process: u64,
    /// The number of a period, from 1.
    pub period: u32,
}

/// The purpose of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A datagram, or an empty one that only brings a ticket.
    Datagram = 0,
    /// Asks for a ticket.
    Question = 1,
    /// Brings a ticket. The content is the number of the datagram that this answers.
    Answer = 2,
}

/// What precedes the content of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The purpose.
    pub kind: Kind,
    /// A ticket of the sender.
    pub from: Ticket,
    /// A ticket of the receiver.
    pub to: Ticket,
    /// The sender counts all its datagrams.
    pub number: u64,
}

/// The consequences of an authenticated datagram.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Admission {
    /// Whether it must have no further effect.
    pub refused: bool,
    /// The header of an answer, and the number that this answers.
    pub answer: Option<(Header, u64)>,
    /// Datagrams that waited for a ticket.
    pub waiting: Vec<(Box<[u8]>, SocketAddr)>,
}

/// The tickets of one socket and of its peers.
#[derive(Default)]
pub struct Tickets {
    /// The random number of this socket.
    me: u64,
    /// Periods that ended early.
    skipped: u32,
    /// The number of the latest datagram that was sent.
    number: u64,
    processes: BTreeMap<u64, Process>,
    routes: BTreeMap<SocketAddr, Route>,
}

opaque_debug!(Tickets);

struct Process {
    /// The latest period of its tickets.
    period: u32,
    /// When a datagram with such a ticket arrived.
    received: Time,
    /// The own period at that time.
    used: u32,
    arrived: ReplayWindow,
}

#[derive(Default)]
struct Route {
    /// The process at this address.
    process: Option<u64>,
    /// Datagrams that wait for a ticket, with the numbers of the questions for it.
    waiting: Vec<(u64, Time, Box<[u8]>)>,
}

impl Tickets {
    /// The tickets of a new socket with this random number.
    pub fn new(random: u64) -> Tickets {
        Tickets {
            // 0 is the process in a question.
            me: random.max(1),
            ..Tickets::default()
        }
    }

    fn period(&self, now: Time) -> u32 {
        let periods = now.since(Time::ZERO).as_secs() / PERIOD.as_secs();
        1 + self.skipped + periods as u32
    }

    fn header(&mut self, now: Time, kind: Kind, to: Ticket) -> Header {
        self.number += 1;
        let (process, period) = (self.me, self.period(now));
        Header {
            kind,
            from: Ticket { process, period },
            to,
            number: self.number,
        }
    }

    /// The header for a datagram to this address. If there is no valid ticket, it is that of a
    /// question, and the datagram waits for the answer.
    pub fn outgoing(&mut self, now: Time, to: SocketAddr, datagram: &[u8]) -> Header {
        let process = self.routes.get(&to).and_then(|route| route.process);
        let ticket = process.and_then(|process| {
            let known = self.processes.get(&process)?;
            let period = known.period;
            (now < known.received + PERIOD).then_some(Ticket { process, period })
        });
        if let Some(ticket) = ticket {
            return self.header(now, Kind::Datagram, ticket);
        }
        let header = self.header(now, Kind::Question, Ticket::default());
        if self.routes.len() >= MAX_PEERS {
            self.routes.clear();
        }
        let waiting = &mut self.routes.entry(to).or_default().waiting;
        waiting.retain(|(_, since, _)| now < *since + MAX_WAIT);
        if waiting.len() == MAX_WAITING {
            waiting.remove(0);
        }
        waiting.push((header.number, now, datagram.into()));
        header
    }

    /// Handles a datagram whose hash is valid.
    pub fn incoming(
        &mut self,
        now: Time,
        from: SocketAddr,
        header: Header,
        content: &[u8],
    ) -> Admission {
        let period = self.period(now);
        let valid = header.to.process == self.me
            && (header.to.period == period || header.to.period + 1 == period);
        if header.from.process == self.me {
            // Its own datagram came back.
            return Admission::refused();
        }
        if !valid {
            // It changes nothing here, because it may be a replay. If it is not, the sender needs a
            // ticket. An answer gets no answer, so that two sockets do not answer each other
            // forever.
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
        let mut found = vec![from];
        let answered = content
            .first_chunk()
            .filter(|_| header.kind == Kind::Answer);
        let answered = answered.map(|number| u64::from_be_bytes(*number));
        if let Some(number) = answered {
            // The answer may come from another address of the same host.
            let has_asked = |route: &Route| route.waiting.iter().any(|(of, ..)| *of == number);
            let asked = self.routes.iter().find(|(_, route)| has_asked(route));
            found.extend(asked.map(|(to, _)| *to).filter(|to| *to != from));
        }
        let mut admission = Admission::default();
        for address in found {
            let route = self.routes.entry(address).or_default();
            route.process = process;
            let waiting = route.waiting.drain(..);
            let waiting =
                waiting.filter(|(of, since, _)| now < *since + MAX_WAIT || answered == Some(*of));
            let waiting = waiting.map(|(_, _, datagram)| (datagram, address));
            admission.waiting.extend(waiting);
        }
        admission
    }

    /// Records the number and the ticket of a datagram. Returns false if the number arrived before.
    fn is_new(&mut self, now: Time, header: Header) -> bool {
        let Ticket { process, period } = header.from;
        if !self.processes.contains_key(&process) {
            self.make_room(now);
        }
        let used = self.period(now);
        let known = self.processes.entry(process).or_insert_with(|| Process {
            period,
            received: now,
            used,
            arrived: ReplayWindow::default(),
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

    /// Forgets processes whose datagrams have no valid ticket any more. If there are too many
    /// others, all tickets become invalid now.
    fn make_room(&mut self, now: Time) {
        if self.processes.len() < MAX_PEERS {
            return;
        }
        let period = self.period(now);
        self.processes.retain(|_, known| known.used + 1 >= period);
        if self.processes.len() >= MAX_PEERS {
            self.skipped += 2;
            self.processes.clear();
        }
        let processes = &self.processes;
        self.routes.retain(|_, route| {
            let known = route.process.is_some_and(|id| processes.contains_key(&id));
            known || !route.waiting.is_empty()
        });
    }
}

impl Admission {
    fn refused() -> Admission {
        Admission {
            refused: true,
            ..Admission::default()
        }
    }
}

/// Which of the latest numbers have arrived.
#[derive(Default)]
struct ReplayWindow {
    highest: u64,
    /// One bit for each number, at its remainder.
    bits: [u64; (WINDOW / 64) as usize],
}

impl ReplayWindow {
    /// Adds a number. Returns false if it was there, or is too old to know.
    fn add(&mut self, number: u64) -> bool {
        let place = |number: u64| {
            let bit = number % WINDOW;
            ((bit / 64) as usize, 1 << (bit % 64))
        };
        if self.highest.saturating_sub(number) >= WINDOW {
            return false;
        }
        if number > self.highest {
            let first = (self.highest + 1).max(number.saturating_sub(WINDOW - 1));
            for skipped in first..=number {
                let (word, bit) = place(skipped);
                self.bits[word] &= !bit;
            }
            self.highest = number;
        }
        let (word, bit) = place(number);
        let new = self.bits[word] & bit == 0;
        self.bits[word] |= bit;
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    fn second(seconds: u64) -> Time {
        Time::from_millis(1000 * seconds)
    }

    /// Passes a datagram from `a` to `b`, with the questions and answers before it. Returns its
    /// header.
    fn exchange(now: Time, a: &mut Tickets, b: &mut Tickets) -> Header {
        let mut header = a.outgoing(now, at(2), b"x");
        if header.kind == Kind::Question {
            let admission = b.incoming(now, at(1), header, b"");
            let (answer, number) = admission.answer.unwrap();
            let admission = a.incoming(now, at(2), answer, &number.to_be_bytes());
            assert_eq!(admission.waiting, [(b"x"[..].into(), at(2))]);
            header = a.outgoing(now, at(2), b"x");
        }
        assert_eq!(header.kind, Kind::Datagram);
        assert_eq!(b.incoming(now, at(1), header, b"x"), Admission::default());
        header
    }

    #[test]
    fn each_datagram_is_accepted_once_in_any_order() {
        let (mut a, mut b) = (Tickets::new(1), Tickets::new(2));
        let now = second(0);
        exchange(now, &mut a, &mut b);
        let mut headers: Vec<Header> = (0..200).map(|_| a.outgoing(now, at(2), b"x")).collect();
        fastrand::Rng::with_seed(7).shuffle(&mut headers);
        for header in &headers {
            assert_eq!(b.incoming(now, at(1), *header, b"x"), Admission::default());
        }
        for header in headers {
            assert!(b.incoming(now, at(1), header, b"x").refused);
        }
    }

    #[test]
    fn a_ticket_expires_so_that_old_datagrams_are_refused_although_they_are_forgotten() {
        let (mut a, mut b) = (Tickets::new(1), Tickets::new(2));
        let old = exchange(second(59), &mut a, &mut b);
        exchange(second(60), &mut a, &mut b);
        for time in [61, 119, 120, 1000] {
            assert!(b.incoming(second(time), at(1), old, b"x").refused);
        }
        // Held back instead of replayed.
        let late = a.outgoing(second(61), at(2), b"x");
        assert!(b.incoming(second(300), at(1), late, b"x").refused);
        exchange(second(300), &mut a, &mut b);
    }

    #[test]
    fn datagrams_from_before_a_restart_of_either_side_are_refused() {
        let (mut a, mut b) = (Tickets::new(1), Tickets::new(2));
        let old = exchange(second(1), &mut a, &mut b);
        let mut new_a = Tickets::new(3);
        exchange(second(2), &mut new_a, &mut b);
        assert!(b.incoming(second(2), at(1), old, b"x").refused);

        let mut new_b = Tickets::new(4);
        let admission = new_b.incoming(second(3), at(1), old, b"x");
        assert!(admission.refused);
        // If the datagram was not a replay, this answer brings its sender the new ticket.
        let (answer, number) = admission.answer.unwrap();
        let number = number.to_be_bytes();
        assert!(new_a.incoming(second(3), at(2), answer, &number).refused);
        assert!(!a.incoming(second(3), at(2), answer, &number).refused);
        exchange(second(3), &mut a, &mut new_b);
        assert!(a.incoming(second(3), at(2), answer, &number).refused);
    }

    #[test]
    fn a_replayed_question_changes_nothing() {
        let (mut a, mut b) = (Tickets::new(1), Tickets::new(2));
        let question = a.outgoing(second(0), at(2), b"x");
        for _ in 0..3 {
            assert!(b.incoming(second(0), at(9), question, b"").answer.is_some());
        }
        assert_eq!((b.processes.len(), b.routes.len()), (0, 0));
    }

    #[test]
    fn an_answer_from_another_address_of_the_host_counts() {
        let (mut a, mut b) = (Tickets::new(1), Tickets::new(2));
        let question = a.outgoing(second(0), at(2), b"x");
        let (answer, number) = b.incoming(second(0), at(1), question, b"").answer.unwrap();
        let admission = a.incoming(second(0), at(7), answer, &number.to_be_bytes());
        assert_eq!(admission.waiting, [(b"x"[..].into(), at(2))]);
    }

    #[test]
    fn many_clients_neither_fill_the_memory_nor_permit_a_replay() {
        let (mut a, mut b) = (Tickets::new(1), Tickets::new(2));
        let old = exchange(second(0), &mut a, &mut b);
        for client in 0..MAX_PEERS as u64 + 10 {
            exchange(second(0), &mut Tickets::new(100 + client), &mut b);
        }
        assert!(b.processes.len() <= MAX_PEERS);
        assert!(b.incoming(second(0), at(1), old, b"x").refused);
    }
}
