//! A model of how long a *ticket* of the replay protection lasts, and which datagrams wait for one.
//! Reaching these limits through a transport would take more critical sections than one loom
//! execution allows, so the model calls the sans-I/O state machine directly.

use std::net::{Ipv4Addr, SocketAddr};

use biglock::Time;
use biglock_udp::internals::{Header, Kind, Tickets};

use super::{CHECKED, PLAIN};
use crate::harness::Model;
use crate::world::World;

pub(crate) const MODELS: &[Model] = &[Model {
    name: "udp-ticket-waits",
    property: "a ticket lasts two periods, and the latest datagrams wait a second for one",
    body: waits,
    ..PLAIN
}];

const PEERS: u64 = 8192;
const WAITING: u8 = 64;
const PERIOD: u64 = 60_000;

/// The process ID of the receiver.
const NODE: u64 = 1;

fn address(process: u64) -> SocketAddr {
    (Ipv4Addr::new(192, 0, 2, 1), process as u16).into()
}

/// Delivers a ticket request (`question`) to `node`, and the reply to `from`. Returns the first
/// byte of each datagram that was waiting for the ticket.
fn answer(now: Time, question: Header, from: &mut Tickets, node: &mut Tickets) -> Vec<u8> {
    let asked = node.incoming(now, address(question.from.process), question, &[]);
    let (answer, number) = asked.answer.expect("a question is answered");
    let answered = from.incoming(now, address(NODE), answer, &number.to_be_bytes());
    assert!(!answered.refused, "an answer is refused");
    Vec::from_iter(answered.waiting.iter().map(|(datagram, _)| datagram[0]))
}

/// Returns the header of the next datagram from `from` to `node`. Fetches a ticket first if needed.
fn next(now: Time, from: &mut Tickets, node: &mut Tickets) -> Header {
    let header = from.outgoing(now, address(NODE), &[0]);
    if header.kind == Kind::Datagram {
        return header;
    }
    answer(now, header, from, node);
    from.outgoing(now, address(NODE), &[0])
}

fn accepts(now: Time, node: &mut Tickets, header: Header) -> bool {
    let from = address(header.from.process);
    header.kind == Kind::Datagram && !node.incoming(now, from, header, &[0]).refused
}

fn waits(world: &World) {
    world.explore();
    let (mut node, mut sender, at) = (Tickets::new(NODE, 0), Tickets::new(2, 0), Time::from_millis);
    match world.choose(["datagrams", "addresses", "ticket"]) {
        "datagrams" => {
            let count = world.choose(WAITING - 1..=WAITING + 1);
            let delay = world.choose([0, 999, 1000]);
            let questions = (0..count).map(|n| sender.outgoing(at(0), address(NODE), &[n]));
            let question = Vec::from_iter(questions)[usize::from(count) - 1];
            let latest = count.saturating_sub(WAITING)..count;
            // A datagram that waits for a ticket expires after one second. The last datagram is an
            // exception, because the node is answering the ticket request sent for that datagram.
            let latest = latest.filter(|n| delay < 1000 || *n == count - 1);
            assert_eq!(
                answer(at(delay), question, &mut sender, &mut node),
                Vec::from_iter(latest),
                "the datagrams that are sent after the answer"
            );
        }
        "addresses" => {
            let count = world.choose(PEERS..=PEERS + 1);
            let question = sender.outgoing(at(0), address(NODE), &[7]);
            for other in 1..count {
                sender.outgoing(at(0), address(NODE + other), &[0]);
            }
            assert_eq!(
                answer(at(0), question, &mut sender, &mut node) == [7],
                count <= PEERS,
                "datagrams wait for a limited number of addresses"
            );
        }
        _ => {
            let issued = world.choose([0, PERIOD - 1, PERIOD]);
            let age = world.choose([0, PERIOD - 1, PERIOD, PERIOD + 1, 2 * PERIOD]);
            let (withheld, now) = (next(at(issued), &mut sender, &mut node), issued + age);
            assert_eq!(
                accepts(at(now), &mut node, withheld),
                now / PERIOD <= issued / PERIOD + 1,
                "a ticket is valid in its period and in the next one"
            );
            let header = next(at(now), &mut sender, &mut node);
            assert!(accepts(at(now), &mut node, header), "a ticket has expired");
            assert!(
                !accepts(at(now), &mut sender, header),
                "an echo is accepted"
            );
        }
    }
    world.reached(CHECKED);
}
