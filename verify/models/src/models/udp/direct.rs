//! Models of the fast path for small fragmented messages: the thread that calls `send` transmits
//! the first fragments itself, instead of waking the sender thread.

use std::sync::Arc;
use std::time::Duration;

use biglock::{Message, NodeId, Outside, Transport};

use super::network::{LONG, Network, entry};
use super::process::{address, config};
use super::{EMPTY, HOST, SEQUENTIAL, Shared, UDP, members_with};
use crate::harness::Model;
use crate::world::World;

pub(crate) const MODELS: &[Model] = &[
    Model {
        name: "udp-direct-start",
        property: "if two threads start transfers at once, both messages arrive, and the sender wakes for the rest",
        rules: &["wake-up", "transport"],
        threads: 3,
        goals: &["something to send", EMPTY],
        body: direct_start,
        ..UDP
    },
    Model {
        name: "udp-caller-work",
        property: "a caller of `send` sends the fragments of its own small message, and no others",
        body: caller_work,
        ..SEQUENTIAL
    },
];

fn entry_for(to: u64, term: u64, index: u64, length: usize) -> Message {
    Message {
        to: NodeId(to),
        ..entry(term, index, length)
    }
}

/// Creates three nodes. Node 1 has already sent a fragmented message to each peer, so the
/// handshakes are done.
fn connected(world: &World) -> Network {
    let mut configs = [1, 2, 3].map(|id| config(id, false));
    configs[0].peers.insert(NodeId(3), address(3));
    let mut net = Network::new(world, &configs);
    for to in [2, 3] {
        net.send(&[entry_for(to, 1, 1, LONG)]);
        net.settle();
    }
    net
}

/// Two threads call `send` concurrently. The first sends an entry to node 2. The second does one of
/// three things: it sends the same entry to node 3, the same entry to node 2, or an entry of a
/// later term to node 2.
fn direct_start(world: &World) {
    let mut net = connected(world);
    let (to, term) = world.choose([(3, 1), (2, 1), (2, 2)]);
    let messages = [entry_for(2, 1, 2, LONG), entry_for(to, term, 2, LONG)];
    let process = net.process(1);
    process.register_locks();
    let sender = Shared::new(net.peers[0].sender.take());
    sender.thread(world, "sender", |sender, outside| {
        assert!(sender.run_once(outside, |_, _| ()))
    });
    let transports = std::iter::repeat_n(Arc::new(process.udp.clone()), 2);
    for ((name, message), udp) in ["leader", "caller"]
        .into_iter()
        .zip(messages)
        .zip(transports)
    {
        let message = [message];
        net.expect(&message);
        world.thread(name, move |outside| {
            udp.send(outside, &message);
            // The sender thread would sleep forever if the race gave it no work. To prevent that,
            // the last thread to finish gives node 3 a host name, which wakes the sender for a DNS
            // lookup.
            if let Some(udp) = Arc::into_inner(udp) {
                udp.members_changed(outside, &members_with(3, HOST));
            }
        });
    }
    world.finally(move || {
        net.peers[0].sender = sender.take();
        net.pass(Duration::ZERO);
        net.finish();
    });
}

/// A caller sends to node 2 while a retransmission to node 3 is due. The caller must leave that
/// retransmission to the sender thread.
fn caller_work(world: &World) {
    world.explore();
    let mut net = connected(world);
    let (length, is_direct) = world.choose([(LONG, true), (16_000, true), (17_000, false)]);
    let (process, own) = (net.process(1), [entry_for(2, 1, 2, length)]);
    net.expect(&own);
    net.send(&[entry_for(3, 1, 2, LONG)]);
    net.in_flight.clear();
    process.tick(Duration::from_millis(100));
    process.udp.send(&Outside::claim("caller"), &own);
    let mut receivers = Vec::from_iter(process.record().sent.iter().map(|sent| sent.to));
    receivers.dedup();
    assert_eq!(
        receivers,
        Vec::from_iter(is_direct.then_some(address(2))),
        "where the caller sends"
    );
    net.pass(Duration::ZERO);
    net.finish();
}
