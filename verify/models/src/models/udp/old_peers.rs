//! A model of a node with keys whose peer runs release 0.3.16, and so cannot decrypt.

use biglock::raft::{Body, Entry, HeartbeatRound, Payload, StateVersion};
use biglock::{Outside, Term, Time, Transport};
use biglock_udp::codec::{self, STATUS_DATAGRAM};

use super::envelope::{self, MARK, PAYLOAD, QUESTION, seal};
use super::process::{CLUSTER, address, config};
use super::single::{Single, encode_message};
use super::{CHECKED, SEQUENTIAL};
use crate::harness::Model;
use crate::world::{World, at, heartbeat, message};

pub(crate) const MODELS: &[Model] = &[Model {
    name: "udp-old-peers",
    property: "only a peer of 0.3.16 gets unencrypted messages, and none after the switch",
    goals: &[CHECKED],
    body: old_peers,
    ..SEQUENTIAL
}];

/// Makes node 2 apply the entry that sets the latest state version.
fn switch(node: &Single) {
    let entry = Entry {
        term: Term(1),
        time: Time::ZERO,
        payload: Payload::StateVersion(StateVersion::LATEST),
    };
    let body = Body::AppendEntries {
        prev: at(0, 0),
        entries: vec![entry].into(),
        commit: 1,
        beat: HeartbeatRound::default(),
    };
    let process = &node.peer.process;
    (process.node).receive(&mut Outside::caller(), message(1, 2, 1, body));
    while process.write() || process.apply() {}
}

fn old_peers(world: &World) {
    world.explore();
    let (mut node, peer) = (Single::new(world, config(2, true)), address(1));
    let is_old = world.choose([false, true]);
    let switches = world.choose(["never", "before the peer is heard", "afterwards"]);
    let first_number = if is_old { 1 } else { MARK + 1 };

    if switches == "before the peer is heard" {
        switch(&node);
    }
    let sent = node.receive(peer, &seal(QUESTION, &[0; 12], first_number, &[0; 8]));
    let ticket = &sent.last().expect("a ticket request is answered").bytes[2..14];
    let heartbeat = encode_message(&heartbeat(1, 2, 1));
    node.receive(peer, &seal(PAYLOAD, ticket, first_number + 1, &heartbeat));
    if switches == "afterwards" {
        switch(&node);
        // Any iteration of the receiver notices the switch.
        node.peer.receive();
    }

    let process = node.peer.process.clone();
    process.record().sent.clear();
    let secret = message(2, 1, 1, Body::TimeoutNow);
    process.udp.send(&Outside::caller(), &[secret]);
    let sent = process.record().sent.pop().expect("something is sent");
    let opened = envelope::open(&sent.bytes).expect("it is sealed");
    assert_eq!(
        (opened.kind == PAYLOAD, opened.is_encrypted),
        (!is_old || switches == "never", !is_old),
        "whether a message is sent, and whether it is encrypted"
    );

    let mut request = Vec::from(codec::encode_details_request(
        &mut [0; STATUS_DATAGRAM],
        CLUSTER,
    ));
    request[codec::HEADER..][..4].fill(1);
    request.drain(100..100 + 66);
    let sent = node.receive(peer, &seal(PAYLOAD, ticket, first_number + 2, &request));
    let reply = envelope::open(&sent[0].bytes).expect("it is sealed");
    let details = codec::decode_details(&reply.content, CLUSTER).expect("it is a reply");
    assert_eq!(
        details.map(|details| details.unencrypted_peers),
        Some(Vec::from_iter(is_old.then_some(peer))),
        "the peers that the status names"
    );
    world.reached(CHECKED);
}
