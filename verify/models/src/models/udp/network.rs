//! Simulates a faulty network between processes, and checks the properties that every message
//! exchange must have. A single thread does the work of all transport threads, by running one
//! iteration of each thread's loop at a time.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use biglock::raft::{Body, HeartbeatRound};
use biglock::{Entry, Message, Outside, Payload, Term, Time, Transport};
use biglock_udp::UdpConfig;
use biglock_udp::codec::{self, MAX_DATAGRAM, Part, Request, SAFE_DATAGRAM};
use biglock_udp::internals::{Lookup, ProcessChecks, Receiver, Sender};
use bytes::Bytes;

use super::EMPTY;
use super::envelope::{self, PAYLOAD};
use super::process::{CLUSTER, Datagram, Process, RECEIVE_BUFFER, address, config};
use crate::world::{World, at, message};

/// An exchange that takes this many steps is considered stuck.
const MAX_STEPS: usize = 1500;

/// The number of datagrams that overtake a late one.
const LATE: usize = 6;

/// The length of a command that takes two fragments.
pub(super) const LONG: usize = 1300;

/// The host number of the client's address (see `address`).
pub(super) const CLIENT: u64 = 100;

// Reachability assertions (goals) that confirm that each kind of fault has hit a fragment.
pub(super) const LOST: &str = "a fragment is lost";
pub(super) const DUPLICATED: &str = "a fragment arrives twice in a row";
pub(super) const REORDERED: &str = "a fragment is overtaken by the next datagram";
pub(super) const DELAYED: &str = "a late fragment arrives after later datagrams";
pub(super) const REPLAYED: &str = "a fragment arrives again after later datagrams";
pub(super) const ALTERED: &str = "an altered fragment is refused";
pub(super) const RESTARTED: &str = "a fragment reaches a restarted node";
pub(super) const NOT_SENT: &str = "the socket refuses a fragment";
pub(super) const CONGESTED: &str = "a fragment is sent on a congested socket";

/// What happens to a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Lost,
    Duplicated,
    /// The datagram arrives after the next one.
    Reordered,
    Late,
    /// The datagram arrives normally, and a duplicate arrives later.
    Replayed,
    /// A bit is flipped: mid-datagram if there is a tag to detect it, and otherwise in the header.
    Altered,
    /// The receiving process restarts just before the datagram arrives.
    Restart,
    /// The socket returns an error; see [`Network::allow_failed_send`].
    NotSent,
}

impl Fault {
    fn goal(self) -> &'static str {
        match self {
            Fault::Lost => LOST,
            Fault::Duplicated => DUPLICATED,
            Fault::Reordered => REORDERED,
            Fault::Late => DELAYED,
            Fault::Replayed => REPLAYED,
            Fault::Altered => ALTERED,
            Fault::Restart => RESTARTED,
            Fault::NotSent => NOT_SENT,
        }
    }

    fn is_copy(self) -> bool {
        matches!(self, Fault::Duplicated | Fault::Replayed)
    }
}

/// A datagram that a fault holds back.
struct Delayed {
    datagram: Datagram,
    fault: Fault,
    /// How many more datagrams are transmitted before this one is released.
    others: usize,
    /// Whether a later datagram has reached the same receiver.
    is_overtaken: bool,
}

pub(super) const FAULTS: &[Fault] = {
    use Fault::*;
    &[
        Lost, Duplicated, Reordered, Late, Replayed, Altered, Restart,
    ]
};

/// A process, and the state of its transport's thread loops. A loop's field is `None` while a model
/// runs that loop on a separate thread.
pub(super) struct Peer {
    pub(super) process: Process,
    pub(super) receiver: Option<Receiver>,
    pub(super) sender: Option<Sender>,
    pub(super) checks: Option<ProcessChecks>,
    /// The time until the sender thread's next deadline, and whether the send queues are empty.
    due: (Duration, bool),
}

pub(super) struct Network {
    world: World,
    pub(super) peers: Vec<Peer>,
    pub(super) in_flight: VecDeque<Datagram>,
    delayed: Vec<Delayed>,
    /// `history` has the datagrams that were delivered to a node. `elsewhere` has those sent to any
    /// other address, such as a client's.
    pub(super) history: Vec<Datagram>,
    pub(super) elsewhere: Vec<Datagram>,
    /// `budget` is how many more faults may be injected, and of which kinds. `faults` lists those
    /// injected so far.
    pub(super) budget: (usize, &'static [Fault]),
    pub(super) faults: Vec<Fault>,
    /// If true, consecutive datagrams to one node all reach its socket before its receiver runs.
    pub(super) bursts: bool,
    /// The path MTU: datagrams of more than this many bytes are dropped.
    pub(super) carries: usize,
    /// `not_carried` counts the datagrams dropped for exceeding the path MTU. `refused_replays`
    /// counts the replayed datagrams that a receiver rejected.
    pub(super) not_carried: usize,
    pub(super) refused_replays: usize,
    /// Unfragmented messages that need not arrive, because a fault hit their datagram and the
    /// transport does not retransmit them.
    excused: Vec<Message>,
    /// If true, any unfragmented message may be lost. A restart sets this flag, because it empties
    /// the socket and invalidates the replay protection tickets. A fault during a ticket exchange
    /// also sets it, because nothing can be sent without a ticket.
    excuses_all: bool,
    /// The process ID and the sequence number of each datagram that was sent with keys.
    nonces: BTreeSet<Vec<u8>>,
    sent: Vec<Message>,
    /// The messages that must arrive.
    pub(super) owed: Vec<Message>,
    /// The messages that processes have received before their restart.
    earlier: Vec<Message>,
    pub(super) elapsed: Duration,
    starts: u64,
    pub(super) steps: usize,
}

/// Pseudo-random bytes, so that mixed-up fragments are detected.
pub(super) fn bytes(seed: u64, length: usize) -> Bytes {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(seed).fill(&mut bytes);
    bytes.into()
}

/// An AppendEntries from node 1 to node 2, with one command of `length` bytes at `index`.
pub(super) fn entry(term: u64, index: u64, length: usize) -> Message {
    let payload = Payload::Command(bytes(index, length));
    let body = Body::AppendEntries {
        prev: at(u64::from(index > 1), index - 1),
        entries: vec![Entry {
            term: Term(term),
            time: Time::ZERO,
            payload,
        }]
        .into(),
        commit: 0,
        beat: HeartbeatRound::default(),
    };
    message(1, 2, term, body)
}

fn payload(message: &Message) -> usize {
    match &message.body {
        Body::AppendEntries { entries, .. } => entries.iter().map(Entry::size).sum(),
        Body::InstallSnapshot { chunk, .. } => chunk.bytes.len(),
        _ => 0,
    }
}

fn is_long(message: &Message) -> bool {
    payload(message) > SAFE_DATAGRAM
}

/// The datagram without its authentication envelope. `None` if it only asks for or issues a ticket.
fn content(datagram: &Datagram) -> Option<Vec<u8>> {
    match envelope::open(&datagram.bytes) {
        Some(opened) => (opened.kind == PAYLOAD).then_some(opened.content),
        None => Some(datagram.bytes.clone()),
    }
}

fn is_fragment(datagram: &Datagram) -> bool {
    let content = content(datagram).unwrap_or_default();
    let part = codec::decode_part(&content, CLUSTER);
    matches!(part, Ok(Some((.., Part::Piece(_)))))
}

impl Peer {
    pub(super) fn new(process: Process) -> Peer {
        let threads = process.udp.threads(&mut Outside::caller(), process.inbox());
        let (receiver, sender, checks) = threads.expect("it starts");
        let (receiver, sender, checks) = (Some(receiver), Some(sender), Some(checks));
        Peer {
            process,
            receiver,
            sender,
            checks,
            due: (Duration::ZERO, true),
        }
    }

    /// Runs one iteration of the receiver. Returns the bytes held for partly reassembled messages.
    pub(super) fn receive(&mut self) -> usize {
        let receiver = self.receiver.as_mut().expect("no thread has it");
        assert!(
            receiver.run_once(&mut Outside::claim("receiver")),
            "the receiver ends without a stop"
        );
        receiver.incomplete()
    }
}

impl Network {
    pub(super) fn new(world: &World, configs: &[UdpConfig]) -> Network {
        let starts = configs.len() as u64;
        let peer = |(config, seed)| Peer::new(Process::new(world, config, starts, seed));
        Network {
            world: world.clone(),
            peers: configs.iter().cloned().zip(1..).map(peer).collect(),
            in_flight: VecDeque::new(),
            delayed: Vec::new(),
            history: Vec::new(),
            elsewhere: Vec::new(),
            budget: (0, FAULTS),
            faults: Vec::new(),
            bursts: false,
            carries: MAX_DATAGRAM,
            not_carried: 0,
            refused_replays: 0,
            excused: Vec::new(),
            excuses_all: false,
            nonces: BTreeSet::new(),
            sent: Vec::new(),
            owed: Vec::new(),
            earlier: Vec::new(),
            elapsed: Duration::ZERO,
            starts,
            steps: 0,
        }
    }

    /// Creates a network of nodes 1 and 2.
    pub(super) fn pair(world: &World, has_key: bool) -> Network {
        Network::new(world, &[config(1, has_key), config(2, has_key)])
    }

    pub(super) fn process(&self, id: u64) -> Process {
        self.peers[id as usize - 1].process.clone()
    }

    /// Marks every socket's send buffer as congested. Each buffer may drain once and then fill up
    /// again, at any of the points where the transport polls it. Congestion drops no datagrams, so
    /// all messages must still arrive.
    pub(super) fn congest(&self) {
        for peer in &self.peers {
            let mut record = peer.process.record();
            (record.is_congested, record.congestion_changes) = (true, 2);
        }
    }

    /// Lets any one send of any one node fail.
    pub(super) fn allow_failed_send(&self) {
        self.world.choose(&self.peers).process.record().may_refuse = true;
    }

    /// Allows a single fault: either one network fault from `faults`, or one failed socket send.
    pub(super) fn allow_one_fault(&mut self, faults: &'static [Fault]) {
        if self.world.choose([true, false]) {
            self.budget = (1, faults);
        } else {
            self.allow_failed_send();
        }
    }

    /// Replaces the process of a node.
    pub(super) fn restart(&mut self, config: UdpConfig) {
        let (id, members) = (config.id, self.peers.len() as u64);
        self.earlier
            .append(&mut self.process(id.0).record().delivered);
        self.owed.retain(|message| message.from != id);
        self.starts += 1;
        let process = Process::new(&self.world, config, members, self.starts);
        self.peers[id.0 as usize - 1] = Peer::new(process);
        self.work(id.0 as usize - 1);
    }

    /// Records that `messages` were sent and must arrive. Messages of earlier terms no longer need
    /// to arrive, because the transport may discard them.
    pub(super) fn expect(&mut self, messages: &[Message]) {
        self.owed.retain(|owed| owed.term >= messages[0].term);
        self.sent.extend_from_slice(messages);
        self.owed.extend_from_slice(messages);
    }

    /// Sends messages of one node.
    pub(super) fn send(&mut self, messages: &[Message]) {
        let from = messages[0].from.0;
        self.expect(messages);
        self.process(from)
            .udp
            .send(&Outside::claim("leader"), messages);
        self.work(from as usize - 1);
    }

    fn count_step(&mut self) {
        self.steps += 1;
        assert!(
            self.steps < MAX_STEPS,
            "an exchange does not end (faults: {:?})",
            self.faults
        );
    }

    /// Runs all due work of the process `peers[at]`, and puts the datagrams that it sent in flight.
    fn work(&mut self, at: usize) {
        loop {
            self.count_step();
            let Peer {
                process,
                sender,
                due,
                ..
            } = &mut self.peers[at];
            if process.write() || process.apply() {
                continue;
            }
            *due = process.due();
            if !due.0.is_zero() {
                break;
            }
            let sender = sender.as_ref().expect("no thread has it");
            assert!(
                sender.run_once(&mut Outside::claim("sender"), Lookup::run),
                "the sender ends without a stop"
            );
        }
        let process = self.peers[at].process.clone();
        for datagram in process.record().refused.drain(..) {
            self.record_fault(Fault::NotSent, &datagram);
            self.record_effect(Fault::NotSent, &datagram);
        }
        let is_congested = process.record().is_congested;
        if is_congested && process.record().sent.iter().any(is_fragment) {
            self.world.reached(CONGESTED);
        }
        for datagram in process.record().sent.drain(..) {
            let (length, limit) = (datagram.bytes.len(), process.config().max_datagram);
            assert!(
                length <= limit || datagram.to.ip().is_loopback(),
                "a datagram of {length} bytes exceeds the limit of {limit}"
            );
            if process.config().keys.is_some() {
                let bytes = &datagram.bytes;
                assert!(envelope::hides_payload(bytes), "a payload is not encrypted");
                let is_new = self.nonces.insert([&bytes[2..10], &bytes[26..34]].concat());
                assert!(is_new, "a process uses a sequence number twice");
            }
            self.in_flight.push_back(datagram);
        }
        // The send window is a quarter of the receive buffer. Allow a third, because the window
        // does not count headers and unfragmented messages.
        let in_flight: usize = self
            .in_flight
            .iter()
            .filter(|datagram| datagram.from.ip() != address(CLIENT).ip())
            .map(|datagram| datagram.bytes.len())
            .sum();
        assert!(
            in_flight <= process.config().receive_buffer.unwrap_or(RECEIVE_BUFFER) / 3,
            "{in_flight} bytes in flight exceed the window"
        );
    }

    fn receiver_of(&self, datagram: &Datagram) -> Option<usize> {
        self.peers.iter().position(|peer| {
            let local = peer.process.config().listen;
            local == datagram.to
                || local.ip().is_unspecified() && address(peer.process.config().id.0) == datagram.to
        })
    }

    /// Delivers a datagram. If `is_invalid`, asserts that the receiver drops it. With keys, the
    /// receiver must also drop any duplicate, except a duplicate ticket request.
    pub(super) fn deliver(&mut self, datagram: Datagram, is_invalid: bool) {
        for delayed in &mut self.delayed {
            delayed.is_overtaken |= delayed.datagram.to == datagram.to;
        }
        let Some(at) = self.receiver_of(&datagram) else {
            return self.elsewhere.push(datagram);
        };
        let process = self.peers[at].process.clone();
        let is_replay = process.config().keys.is_some()
            && datagram.bytes.get(1) != Some(&1)
            && self
                .history
                .iter()
                .any(|earlier| earlier.bytes == datagram.bytes);
        if !is_invalid && !is_replay {
            self.history.push(datagram.clone());
            return process.record().arrived.push_back(datagram);
        }
        self.receive();
        let effects = || {
            (
                process.udp.counters().dropped(),
                process.record().delivered.len(),
            )
        };
        let (dropped, delivered) = effects();
        process.record().arrived.push_back(datagram);
        self.receive();
        let what = if is_invalid {
            "an invalid"
        } else {
            "a replayed"
        };
        assert!(
            effects() == (dropped + 1, delivered),
            "{what} datagram is accepted (faults: {:?})",
            self.faults
        );
        self.refused_replays += usize::from(is_replay);
    }

    /// Lets the receivers process what has arrived.
    pub(super) fn receive(&mut self) {
        for at in 0..self.peers.len() {
            while !self.peers[at].process.record().arrived.is_empty() {
                self.peers[at].receive();
                self.work(at);
            }
        }
    }

    /// Delivers `datagram`, or injects a fault that the budget allows. The search tries each
    /// option.
    fn transmit(&mut self, datagram: Datagram) {
        let receiver = self.receiver_of(&datagram);
        let is_possible = |fault: &Fault| {
            let needs_node = matches!(fault, Fault::Altered | Fault::Restart);
            self.budget.0 > 0 && (receiver.is_some() || !needs_node)
        };
        let kinds = self.budget.1.iter().copied().filter(is_possible);
        let Some(fault) = self.world.choose([None].into_iter().chain(kinds.map(Some))) else {
            return self.deliver(datagram, false);
        };
        self.budget.0 -= 1;
        self.record_fault(fault, &datagram);
        let config = receiver.map(|at| self.peers[at].process.config().clone());
        match (fault, config) {
            (Fault::Lost, _) => {}
            (Fault::Reordered, _) => return self.delay(datagram, fault, 1),
            (Fault::Late, _) => return self.delay(datagram, fault, LATE),
            (Fault::Duplicated, _) => (0..2).for_each(|_| self.deliver(datagram.clone(), false)),
            (Fault::Replayed, _) => {
                self.deliver(datagram.clone(), false);
                return self.delay(datagram, fault, LATE);
            }
            (Fault::Altered, Some(config)) => {
                let mut altered = datagram.clone();
                altered.bytes[config.keys.map_or(8, |_| datagram.bytes.len() / 2)] ^= 1;
                self.deliver(altered, true);
            }
            (Fault::Restart, Some(config)) => {
                self.restart(config);
                self.deliver(datagram.clone(), false);
            }
            _ => unreachable!("{fault:?} cannot happen to this datagram"),
        }
        self.record_effect(fault, &datagram);
    }

    /// Records a fault, and the messages that need not arrive because of it.
    fn record_fault(&mut self, fault: Fault, datagram: &Datagram) {
        self.faults.push(fault);
        self.world.note("receiver", "a datagram suffers a fault");
        if fault.is_copy() {
            return;
        }
        let content = content(datagram);
        self.excuses_all |= fault == Fault::Restart || content.is_none();
        let request = codec::decode_request(content.as_deref().unwrap_or_default(), CLUSTER);
        if let Ok(Request::Messages(messages)) = request {
            self.excused.extend(messages.flatten());
        }
    }

    /// Marks the fault's goal as reached if the affected datagram is a fragment.
    fn record_effect(&self, fault: Fault, datagram: &Datagram) {
        if is_fragment(datagram) {
            self.world.reached(fault.goal());
        }
    }

    fn delay(&mut self, datagram: Datagram, fault: Fault, others: usize) {
        self.delayed.push(Delayed {
            datagram,
            fault,
            others,
            is_overtaken: false,
        });
    }

    fn release(&mut self, delayed: Delayed) {
        if delayed.is_overtaken {
            self.record_effect(delayed.fault, &delayed.datagram);
        }
        self.deliver(delayed.datagram, false);
    }

    /// Transmits one datagram. Returns false if none is in flight.
    pub(super) fn step(&mut self) -> bool {
        let Some(datagram) = self.in_flight.pop_front() else {
            return false;
        };
        self.delayed.iter_mut().for_each(|late| late.others -= 1);
        let to = datagram.to;
        if datagram.bytes.len() <= self.carries {
            self.transmit(datagram);
        } else {
            self.not_carried += 1;
        }
        for late in Vec::from_iter(self.delayed.extract_if(.., |late| late.others == 0)) {
            self.release(late);
        }
        if !self.bursts || self.in_flight.front().is_none_or(|next| next.to != to) {
            self.receive();
        }
        true
    }

    /// Moves all clocks.
    pub(super) fn pass(&mut self, by: Duration) {
        self.elapsed += by;
        for at in 0..self.peers.len() {
            self.peers[at].process.tick(by);
            self.work(at);
        }
    }

    /// Transmits a datagram, or moves the clocks to the next timeout. Returns false if all queues
    /// are empty.
    pub(super) fn advance(&mut self) -> bool {
        if self.step() {
            return true;
        }
        let busy = self.peers.iter().filter(|peer| !peer.due.1);
        let Some(next) = busy.map(|peer| peer.due.0).min() else {
            return false;
        };
        // A sender abandons its queue after 2 s or four RTTs, whichever is longer. A delayed
        // datagram can raise the RTT estimate, but not beyond the total elapsed time.
        assert!(
            next <= Duration::from_secs(2).max(4 * self.elapsed),
            "a message or a request is stuck in a queue (faults: {:?})",
            self.faults
        );
        self.pass(next);
        true
    }

    /// Continues until all queues are empty, and checks what has arrived.
    pub(super) fn settle(&mut self) {
        while self.advance() {}
        let (faults, mut all) = (&self.faults, self.earlier.clone());
        let copies = faults.iter().filter(|fault| fault.is_copy()).count();
        for Peer { process, .. } in &self.peers {
            let delivered = &process.record().delivered;
            for message in delivered {
                let count = |all: &[Message]| all.iter().filter(|other| *other == message).count();
                let (sent, id) = (count(&self.sent), process.config().id);
                assert!(
                    sent > 0 && message.to == id,
                    "{id} receives what was not sent to it: {message} (faults: {faults:?})"
                );
                let may_repeat = process.config().keys.is_none() && !is_long(message);
                assert!(
                    count(delivered) <= sent + if may_repeat { copies } else { 0 },
                    "a message arrives twice: {message} (faults: {faults:?})"
                );
            }
            all.extend_from_slice(delivered);
        }
        let mut latest = 0;
        for message in self
            .owed
            .drain(..)
            .filter(|owed| is_long(owed) || !self.excuses_all && !self.excused.contains(owed))
        {
            let Some(position) = all.iter().position(|other| *other == message) else {
                panic!("a message never arrives: {message} (faults: {faults:?})");
            };
            if payload(&message) > 0 {
                assert!(
                    latest <= position,
                    "entries overtake earlier ones: {message} (faults: {faults:?})"
                );
                latest = position;
            }
        }
    }

    /// Ends the exchange: delivers all remaining datagrams, including delayed ones, and checks that
    /// all reassembly memory is freed.
    pub(super) fn finish(&mut self) {
        self.settle();
        self.budget.0 = 0;
        for peer in &self.peers {
            peer.process.record().may_refuse = false;
        }
        for late in std::mem::take(&mut self.delayed) {
            self.release(late);
        }
        self.receive();
        self.settle();
        for peer in &mut self.peers {
            peer.process.tick(Duration::from_secs(5));
            assert_eq!(peer.receive(), 0, "an incomplete message keeps its memory");
        }
        self.world.reached(EMPTY);
    }
}
