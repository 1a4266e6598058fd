//! The random numbers of a transport, and the probes of its failure detector.
//!
//! A probe and its answer are datagrams between the addresses of the two nodes, with the lengths of
//! the real packets. So a scenario delays and loses them like all others.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use biglock::{Outside, Transport};
use biglock_udp::codec::STATUS_DATAGRAM;
use biglock_udp::internals::{Finding, OpenProbe, Probe, Question, System};
use fastrand::Rng;

use crate::host::Parcel;
use crate::{Datagram, Machine, State, locked};

/// How the packets of UDP and TCP probes begin. The probe's number follows.
const UDP: &[u8] = b"UDP probe";
const TCP: &[u8] = b"TCP probe";

/// A node's TCP port is this much higher than its UDP port.
const PORT_OFFSET: u16 = 1000;

/// How many connections wait for a paused process, on systems with the lowest limit.
const ACCEPT_QUEUE: usize = 128;

/// The probes of all machines.
pub(crate) type Probes = Arc<Mutex<ProbeTable>>;

#[derive(Default)]
pub(crate) struct ProbeTable {
    /// All probes so far, by their number.
    exchanges: Vec<Exchange>,
    /// The packets that the scenario has not seen yet, with their senders.
    pub(crate) sent: VecDeque<(SocketAddr, Parcel)>,
    /// The length of each machine's accept queue.
    waiting: BTreeMap<SocketAddr, usize>,
}

struct Exchange {
    from: SocketAddr,
    question: Question,
    answer: Option<Finding>,
    has_answer_arrived: bool,
}

/// The operating system of the transport at this address, apart from its socket.
pub(crate) struct Seeded(
    pub(crate) Mutex<Rng>,
    pub(crate) Probes,
    pub(crate) SocketAddr,
);

impl System for Seeded {
    fn random(&self) -> io::Result<u64> {
        Ok(self.0.lock().unwrap().u64(..))
    }

    fn begin_probe(&self, &Probe { question, to, .. }: &Probe<'_>) -> OpenProbe {
        let (probes, from, mut table) = (self.1.clone(), self.2, locked(&self.1));
        let (kind, length, port) = match question {
            Question::Connection => (TCP, 32, to.port() - PORT_OFFSET),
            _ => (UDP, STATUS_DATAGRAM, to.port()),
        };
        let number = table.exchanges.len();
        let mut bytes = [kind, &number.to_be_bytes()].concat();
        bytes.resize(length, 0);
        table
            .sent
            .push_back((from, ((to.ip(), port).into(), vec![bytes])));
        table.exchanges.push(Exchange {
            from,
            question,
            answer: None,
            has_answer_arrived: false,
        });
        Box::new(move || {
            let exchange = &locked(&probes).exchanges[number];
            exchange
                .answer
                .clone()
                .filter(|_| exchange.has_answer_arrived)
        })
    }
}

impl Datagram {
    /// Whether it is a probe of a failure detector, or the answer to one.
    pub fn is_probe(&self) -> bool {
        self.is_tcp() || self.bytes.starts_with(UDP)
    }

    /// Whether it belongs to a connection to a probe port.
    pub fn is_tcp(&self) -> bool {
        self.bytes.starts_with(TCP)
    }
}

impl ProbeTable {
    /// Handles a probe or an answer that has arrived.
    pub(crate) fn deliver(
        &mut self,
        mut packet: Datagram,
        all: &mut BTreeMap<SocketAddr, Machine>,
    ) {
        let Some(machine) = all.get_mut(&packet.to) else {
            return;
        };
        let number = packet.bytes[TCP.len()..].first_chunk().expect("a number");
        let exchange = &mut self.exchanges[usize::from_be_bytes(*number)];
        if packet.to == exchange.from {
            exchange.has_answer_arrived |= machine.state != State::Silent;
            return;
        }
        let waiting = self.waiting.entry(packet.to).or_default();
        let answer = match (machine.state, exchange.question) {
            (State::Killed, _) => Finding::Refused,
            (State::Runs, Question::Connection) => {
                *waiting = 0;
                Finding::Connected
            }
            (State::Paused, Question::Connection) if *waiting < ACCEPT_QUEUE => {
                *waiting += 1;
                Finding::Connected
            }
            (State::Runs, Question::Port) => {
                let has_port = machine.host.udp.checks_processes();
                Finding::Port(has_port.then_some(packet.to.port() + PORT_OFFSET))
            }
            (State::Runs, _) => {
                Finding::Elections(machine.node().metrics(&mut Outside::caller()).elections_won)
            }
            (State::Paused | State::Silent, _) => return,
        };
        let has_details = matches!(answer, Finding::Elections(_));
        packet.bytes.truncate(if has_details { 400 } else { 32 });
        exchange.answer.get_or_insert(answer);
        self.sent
            .push_back((packet.to, (packet.from, vec![packet.bytes])));
    }
}
