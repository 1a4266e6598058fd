//! Models of the in-process `LocalNetwork`, both with receiver threads and with direct delivery.

use std::sync::Arc;

use biglock::Receive;
use biglock::lock::sync::{Condvar, Mutex, spawn};
use biglock::{Inbox, LocalNetwork, LocalTransport, Message, Outside, Transport};

use crate::harness::{Model, Start, Topic};
use crate::world::{World, heartbeat};

const LOCAL: Model = Model::about(Topic::Transport, &["wake-up"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "local-delivery",
        property: "the network of one process delivers the messages of each sender once and in order",
        threads: 2,
        goals: &["delivered"],
        start: Start::Free,
        body: delivery,
        ..LOCAL
    },
    Model {
        name: "local-replaced",
        property: "a cut loses messages until it is mended, and a replaced node does not disconnect its successor",
        threads: 3,
        goals: &["delivered"],
        start: Start::Free,
        body: replaced,
        ..LOCAL
    },
];

/// A stand-in for node 1 that records the term of each message it receives.
struct Receiver {
    terms: Mutex<Vec<u64>>,
    changed: Condvar,
}

impl Receiver {
    fn start(network: &LocalNetwork) -> (Arc<Receiver>, LocalTransport) {
        let receiver = Arc::new(Receiver {
            terms: Mutex::new(Vec::new()),
            changed: Condvar::new(),
        });
        let transport = network.transport(1);
        transport
            .start(Inbox::new(receiver.clone()))
            .expect("it starts");
        (receiver, transport)
    }

    fn await_terms(&self, count: usize) -> Vec<u64> {
        let mut terms = self.terms.lock();
        while terms.len() < count {
            self.changed.wait(&mut terms, None);
        }
        terms.clone()
    }
}

impl Receive for Receiver {
    fn receive(&self, _: &mut Outside, message: Message) {
        let mut terms = self.terms.lock();
        terms.push(message.term.0);
        self.changed.notify_all();
    }

    fn receive_all(&self, outside: &mut Outside, messages: Vec<Message>) {
        messages
            .into_iter()
            .for_each(|message| self.receive(outside, message));
    }

    fn receiver_panicked(&self) {}
}

fn network(direct: bool) -> LocalNetwork {
    if direct {
        LocalNetwork::direct()
    } else {
        LocalNetwork::new()
    }
}

/// Checks that one sender's messages arrive in order. The sender races with the network's receiver
/// thread or, with direct delivery, with a second sender.
fn delivery(world: &World) {
    let direct = world.choose([false, true]);
    let (network, outside) = (network(direct), Outside::claim("caller"));
    let (receiver, transport) = Receiver::start(&network);
    world.settle();
    world.explore();
    if direct {
        let other = network.transport(3);
        let sends = move || other.send(&Outside::claim("sender"), &[heartbeat(3, 1, 3)]);
        spawn("sender", sends).expect("the model gives threads");
    }
    network
        .transport(2)
        .send(&outside, &[heartbeat(2, 1, 1), heartbeat(2, 1, 2)]);
    let mut terms = receiver.await_terms(2 + usize::from(direct));
    terms.retain(|term| *term != 3);
    assert_eq!(terms, [1, 2], "the messages of one sender keep their order");
    transport.stop(&outside);
    world.reached("delivered");
}

fn replaced(world: &World) {
    let (network, outside) = (
        network(world.choose([false, true])),
        Outside::claim("caller"),
    );
    let cut = world.choose([1, 2]);
    let (_, old) = Receiver::start(&network);
    world.settle();
    world.explore();
    let (receiver, new) = Receiver::start(&network);
    old.stop(&outside);
    let sender = network.transport(2);
    network.cut(cut);
    sender.send(&outside, &[heartbeat(2, 1, 1)]);
    network.mend(cut);
    sender.send(&outside, &[heartbeat(2, 1, 2)]);
    assert_eq!(
        receiver.await_terms(1),
        [2],
        "only the message after the cut arrives"
    );
    new.stop(&outside);
    world.reached("delivered");
}
