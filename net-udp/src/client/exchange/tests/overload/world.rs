//! Runs the callers and the nodes of one cell in virtual time. The network takes no time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::task::{Context, Waker};
use std::time::Duration;

use biglock::{NodeId, Time};
use bytes::Bytes;

use super::caller::{self, Event, Port};
use super::node::{Input, Node};
use super::{Cell, Fault, Faults, address};
use crate::client::exchange::outbox::Transmit;
use crate::codec::{self, AnyAsk};
use crate::locked_state::reply_addresses::Origin;
use crate::transport::receiver::backlog::Arrival;

/// The port of the first caller.
const CALLERS: u64 = 100;

/// What the users and the operator see.
#[derive(Default)]
pub(super) struct Record {
    /// The end of each successful call.
    pub(super) completed: Vec<Time>,
    pub(super) failed: usize,
    pub(super) datagrams: usize,
    /// The time of each request for the members.
    pub(super) lists: Vec<Time>,
    pub(super) peer_delay: Duration,
}

enum Next {
    Caller(usize, Event),
    Fault(Fault),
}

struct World {
    nodes: [Node; 3],
    /// By their times, and then in the order of their creation.
    events: BTreeMap<(Time, u64), Next>,
    created: u64,
    is_killed: bool,
    loss: u8,
    random: fastrand::Rng,
    record: Record,
}

/// All times are in milliseconds.
pub(super) fn run(cell: &Cell, faults: &Faults, end: u64) -> Record {
    let mut world = World {
        nodes: [1, 2, 3].map(|id| Node::new(id, cell)),
        events: BTreeMap::new(),
        created: 0,
        is_killed: false,
        loss: 0,
        random: fastrand::Rng::with_seed(1),
        record: Record::default(),
    };
    for &(at, fault) in faults {
        world.schedule(Time::from_millis(at), Next::Fault(fault));
    }
    let port = RefCell::new(Port::default());
    let mut callers = Vec::from_iter((0..cell.clients).map(|number| {
        let timer = world.schedule(Time::ZERO, Next::Caller(number, Event::Timeout));
        (Box::pin(caller::run(&port, number as u64, cell)), timer)
    }));
    while let Some((now, number, event)) = world.next_event(Time::from_millis(end)) {
        let (caller, timer) = &mut callers[number];
        port.replace(Port {
            now,
            event: Some(event),
            ..Port::default()
        });
        let _ = caller
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        let output = port.take();
        world.events.remove(timer);
        *timer = world.schedule(output.due, Next::Caller(number, Event::Timeout));
        match output.result {
            Some(true) => world.record.completed.push(now),
            Some(false) => world.record.failed += 1,
            None => {}
        }
        for (to, transmit) in output.sent {
            let Transmit::Datagram(datagram) = transmit else {
                panic!("a short request has parts")
            };
            world.send(now, number, to, &datagram);
        }
    }
    world.record.peer_delay = world
        .nodes
        .iter()
        .map(|node| node.peer_delay)
        .max()
        .unwrap();
    world.record
}

impl World {
    fn schedule(&mut self, at: Time, next: Next) -> (Time, u64) {
        self.created += 1;
        self.events.insert((at, self.created), next);
        (at, self.created)
    }

    /// Runs the nodes and the faults up to the next event of a caller.
    fn next_event(&mut self, end: Time) -> Option<(Time, usize, Event)> {
        loop {
            let (now, _) = *self.events.first_key_value()?.0;
            let node = self.nodes.iter_mut().min_by_key(|node| node.due())?;
            if node.due() < now {
                node.step(node.due());
            } else {
                match self.events.pop_first().filter(|_| now < end)?.1 {
                    Next::Caller(number, event) => return Some((now, number, event)),
                    Next::Fault(fault) => self.apply(now, fault),
                }
            }
            (1..=3).for_each(|id| self.send_replies(id));
        }
    }

    fn apply(&mut self, now: Time, fault: Fault) {
        let [first, others @ ..] = &mut self.nodes;
        match fault {
            Fault::Pause(time) => self
                .nodes
                .iter_mut()
                .for_each(|node| node.busy_until = now + time),
            Fault::Kill => (first.busy_until, self.is_killed) = (Time::NEVER, true),
            Fault::Silence => first.busy_until = Time::NEVER,
            Fault::Election => others
                .iter_mut()
                .for_each(|node| node.on_election(now, NodeId(2))),
            Fault::Loss(percent) => self.loss = percent,
        }
    }

    /// Counts a datagram, and returns whether it arrives.
    fn transmit(&mut self) -> bool {
        self.record.datagrams += 1;
        self.random.u8(..100) >= self.loss
    }

    fn send(&mut self, now: Time, caller: usize, to: SocketAddr, datagram: &[u8]) {
        let request = codec::decode_client_request(datagram, 1).unwrap().unwrap();
        self.record
            .lists
            .extend((request.ask == AnyAsk::Members).then_some(now));
        if !self.transmit() {
            return;
        }
        if self.is_killed && to == address(1) {
            self.schedule(now, Next::Caller(caller, Event::ClosedPort(to)));
            return;
        }
        let arrival = Arrival {
            request,
            from: Origin {
                sender: address(CALLERS + caller as u64),
                own: None,
            },
            long_reply: true,
            ticket: None,
            length: datagram.len(),
            is_fragmented: false,
        };
        self.nodes[usize::from(to.port()) - 1].receive(now, Input::Request(arrival));
    }

    fn send_replies(&mut self, id: u64) {
        for (at, to, reply) in std::mem::take(&mut self.nodes[id as usize - 1].replies) {
            if self.transmit() {
                let buffer = &mut [0; 200];
                let encoded = codec::encode_client_reply(buffer, 1, NodeId(id), &reply).unwrap();
                let event = Event::Datagram(Bytes::copy_from_slice(encoded), address(id));
                self.schedule(
                    at,
                    Next::Caller(usize::from(to.port()) - CALLERS as usize, event),
                );
            }
        }
    }
}
