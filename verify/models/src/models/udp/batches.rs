//! Models of how a node serves a batch of calls. The node is real, and the client is a fake.

use std::time::Duration;

use biglock::{Clock, Config, MemoryStorage};
use biglock_udp::codec::{AnyAsk, CallOutcome, NumberedCommand, Outcome};
use bytes::Bytes;

use super::clients::Client;
use super::network::{Network, Peer, bytes};
use super::process::{COUNT, Process, answer, asking_for, config, count_reply};
use super::{UDP, receiver_thread};
use crate::harness::Model;
use crate::places;
use crate::world::{HEARTBEAT, TIMEOUT, World};

pub(crate) const MODELS: &[Model] = &[
    Model {
        name: "udp-batch-commands",
        property: "a batch that a node accepts only in part gets one reply, for exactly that part",
        rules: &["section-8-once", "transport"],
        threads: 2,
        goals: &[RECEIVER_REPLIES, APPLY_REPLIES],
        body: commands,
        ..UDP
    },
    Model {
        name: "udp-batch-reads",
        property: "a batch of reads that is repeated while it is answered gets all its answers",
        threads: 2,
        goals: &[COPY_DROPPED, COPY_ANSWERED],
        body: reads,
        ..UDP
    },
];

const RECEIVER_REPLIES: &str = "the receiver sends the reply";
const APPLY_REPLIES: &str = "the apply thread sends the reply";
const COPY_DROPPED: &str = "the copy is dropped";
const COPY_ANSWERED: &str = "the copy is answered";

/// The request ID of the batch.
const XID: u64 = 10;

/// The length of each command, and a backlog that has room for two of them.
const COMMAND: usize = 100;
const BACKLOG: usize = 450;

/// Creates a single-node cluster whose leader has a backlog of at most [`BACKLOG`] bytes.
fn small_backlog(world: &World) -> Network {
    let mut node = Config::new(1, [1]);
    (node.election_timeout_min, node.election_timeout_max) = (TIMEOUT, TIMEOUT);
    (node.heartbeat_interval, node.pre_vote) = (HEARTBEAT, false);
    (node.clock, node.max_unapplied_bytes) = (Clock::manual(), BACKLOG);
    let udp = (config(1, false), Clock::manual());
    let process = Process::assemble(world, udp, node, MemoryStorage::new(), 1);
    let mut net = Network::new(world, &[]);
    net.peers.push(Peer::new(process));
    net
}

/// Puts a request into the node's socket.
fn arrive(client: &mut Client, ask: &AnyAsk) {
    client.request(XID, ask);
    let (process, in_flight) = (client.net.process(1), client.net.in_flight.drain(..));
    process.record().arrived.extend(in_flight);
}

fn decode(reply: &Outcome) -> Vec<CallOutcome> {
    match reply {
        Outcome::Value(list) => biglock::codec::decode(list).expect("a list of outcomes"),
        other => panic!("a batch is refused although a part of it was accepted: {other:?}"),
    }
}

/// The backlog has room for the first two commands of the batch. The receiver records the refusal
/// of the others, while the apply thread records the first two replies.
fn commands(world: &World) {
    let (mut client, session) = Client::elect(small_backlog(world));
    let texts = Vec::from_iter((1..=world.choose([3, 4])).map(|it| bytes(it, COMMAND)));
    let batch = move |texts: &[Bytes], first| {
        let numbered = texts.iter().cloned().zip(first..);
        let commands = numbered.map(|(command, sequence)| NumberedCommand { sequence, command });
        AnyAsk::Commands {
            session,
            seen: first,
            commands: commands.collect(),
        }
    };
    let done =
        |texts: &[Bytes]| Vec::from_iter(texts.iter().map(|text| CallOutcome::Done(answer(text))));
    arrive(&mut client, &batch(&texts, 1));
    let process = client.net.process(1);
    process.register_locks();
    let receiver = receiver_thread(world, &mut client.net.peers[0]);
    world.thread("apply", move |outside| {
        process
            .node
            .apply_iteration(outside)
            .expect("the node runs");
        while process.apply() {}
    });
    let there = world.clone();
    world.finally(move || {
        let sections = places::sections();
        let reply = sections.iter().rfind(|it| it.section == "finish a request");
        there.reached(match reply.map(|it| it.thread) {
            Some("receiver") => RECEIVER_REPLIES,
            _ => APPLY_REPLIES,
        });
        client.net.peers[0].receiver = receiver.take();
        client.net.pass(Duration::ZERO);
        client.exchange();
        let replies = client.take_outcomes(XID);
        assert_eq!(replies.len(), 1, "a batch does not get exactly one reply");
        let (accepted, refused) = texts.split_at(2);
        let is_right = decode(&replies[0]) == done(accepted);
        assert!(is_right, "the reply does not cover the accepted commands");
        let applied = client.net.process(1).record().applied.clone();
        assert!(applied == accepted, "a refused command runs");
        let reply = client.call(batch(refused, 3));
        assert!(decode(&reply) == done(refused), "the rest cannot be resent");
        // This also checks that the node counts no call as pending.
        client.finish(&texts);
    });
}

/// A duplicate of the batch arrives while the apply thread answers the queries.
fn reads(world: &World) {
    let (mut client, _) = Client::of_leader(world, config(1, false));
    let (text, size) = (bytes(1, 10), 20_000);
    let ask = AnyAsk::Reads(vec![COUNT.into(), asking_for(size), text.clone()]);
    let expected = [
        CallOutcome::Done(count_reply(0)),
        CallOutcome::SendAlone { size: size as u64 },
        CallOutcome::Done(answer(&text)),
    ];
    arrive(&mut client, &ask);
    client.net.peers[0].receive();
    arrive(&mut client, &ask);
    let process = client.net.process(1);
    process.register_locks();
    let receiver = receiver_thread(world, &mut client.net.peers[0]);
    world.thread("apply", move |_| assert!(process.apply()));
    let there = world.clone();
    world.finally(move || {
        client.net.peers[0].receiver = receiver.take();
        client.net.pass(Duration::ZERO);
        client.exchange();
        let replies = client.take_outcomes(XID);
        let is_right = |reply| decode(reply) == expected;
        assert!(replies.iter().all(is_right), "a query gets a wrong answer");
        there.reached(match replies.len() {
            1 => COPY_DROPPED,
            2 => COPY_ANSWERED,
            count => panic!("two copies of a batch get {count} replies"),
        });
        client.finish(&[]);
    });
}
