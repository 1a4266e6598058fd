//! Models of sending messages of all sizes between nodes, and of the queue for fragmented messages.

use std::time::Duration;

use biglock::raft::{Body, Chunk, HeartbeatRound, SnapshotHead};
use biglock::{Members, Message, NodeId, Time, Transport};
use biglock_udp::codec::{self, MAX_DATAGRAM, SAFE_DATAGRAM};

use super::network::{CONGESTED, LONG, Network, bytes, entry};
use super::process::{CLUSTER, LONGEST, config, wide};
use super::single::{Single, encode_message};
use super::{CHECKED, EMPTY, PLAIN, SEQUENTIAL};
use crate::harness::Model;
use crate::world::{World, at, message};

pub(crate) const MODELS: &[Model] = &[
    Model {
        name: "udp-lengths",
        property: "messages up to the longest arrive, in datagrams as long as the path permits",
        goals: &[EMPTY, CONGESTED, SEVERAL_BATCHES],
        body: lengths,
        ..SEQUENTIAL
    },
    Model {
        name: "udp-size-classes",
        property: "a message or a request is decoded as it was encoded, in each class of lengths",
        body: size_classes,
        ..PLAIN
    },
    Model {
        name: "udp-queue",
        property: "a queue drops a long message only if earlier ones contain it",
        body: queue,
        ..SEQUENTIAL
    },
];

const SEVERAL_BATCHES: &str = "more fragments are in flight than fit into a batch";

/// The most datagrams that Linux accepts in one GSO batch.
const BATCH: usize = 64;

fn lengths(world: &World) {
    world.explore();
    let has_key = world.choose([false, true]);
    let mut configs = [1, 2].map(|id| wide(config(id, has_key)));
    let (lengths, path): (&[usize], _) = world.choose([
        (&[LONGEST][..], "wide"),
        (&[500_000, 500_000, 500_000, 10], "wide"),
        (&[300_000], "loopback"),
        (&[100_000], "narrow"),
        (&[500_000], "narrow"),
        (&[100_000], "narrow for a time"),
    ]);
    if path == "loopback" {
        let local = |id: u64| ([127, 0, 0, 1], id as u16).into();
        for config in &mut configs {
            (config.listen, config.max_datagram) = (local(config.id.0), SAFE_DATAGRAM);
            config.peers = [1, 2].map(|id| (NodeId(id), local(id))).into();
        }
    }
    let mut net = Network::new(world, &configs);
    let limits = net.process(1).udp.long_messages().expect("it has them");
    assert_eq!(limits.max_command, LONGEST, "the longest command");
    net.bursts = true;
    net.congest();
    if path.starts_with("narrow") {
        net.carries = 1500;
    }
    if path == "narrow for a time" {
        net.send(&[entry(1, 9, 2 * LONG)]);
        net.settle();
        net.carries = MAX_DATAGRAM;
        net.pass(Duration::from_secs(30));
    }
    let messages = lengths.iter().zip(1..);
    net.send(&Vec::from_iter(
        messages.map(|(length, index)| entry(1, index, *length)),
    ));
    while net.advance() {
        if net.in_flight.len() > BATCH {
            world.reached(SEVERAL_BATCHES);
        }
    }
    net.finish();
    assert_eq!(
        net.not_carried > 0,
        path.starts_with("narrow"),
        "whether the path has lost datagrams"
    );
    let (length, datagrams) = (lengths.iter().sum::<usize>(), net.history.len());
    let least = if path == "narrow" { 1000 } else { 15_000 };
    assert!(
        datagrams < 30 + 2 * length / least,
        "{length} bytes take {datagrams} datagrams on a path that is {path}"
    );
}

fn size_classes(world: &World) {
    world.explore();
    let class = world.choose([192, 256, 1024, 4096, 16_384, 65_380, 1 << 16, 1 << 20]);
    let mut node = Single::new(world, config(2, false));
    let around = class - 90..=class + 1;
    for length in around.step_by(if class < 1 << 20 { 1 } else { 13 }) {
        let message = entry(1, 1, length);
        let content = codec::messages_content(std::slice::from_ref(&message));
        let decoded = codec::decode_content(content, message.from, message.to);
        let messages = vec![message];
        if class < 1 << 16 {
            node.receive(config(1, false).listen, &encode_message(&messages[0]));
            let delivered = std::mem::take(&mut node.peer.process.record().delivered);
            assert!(delivered == messages, "a message with {length} bytes");
            let (ask, buffer) = (codec::AnyAsk::Read(bytes(1, length)), &mut vec![0; 1 << 16]);
            let (client, xid) = (1, 2);
            let request = codec::ClientRequest { client, xid, ask };
            let encoded = codec::encode_client_request(buffer, CLUSTER, &request);
            let decoded = codec::decode_client_request(encoded.expect("it fits"), CLUSTER);
            assert!(decoded == Ok(Some(request)), "a read of {length} bytes");
        }
        assert!(
            decoded == Ok(codec::Content::Messages(messages)),
            "a transfer with {length} bytes"
        );
    }
    world.reached(CHECKED);
}

/// An AppendEntries message with the entries `first..=last`.
fn entries(first: u64, last: u64) -> Message {
    let of = |index| match entry(1, index, LONG).body {
        Body::AppendEntries { entries, .. } => entries[0].clone(),
        _ => unreachable!(),
    };
    let mut message = entry(1, first, 0);
    if let Body::AppendEntries { entries, .. } = &mut message.body {
        *entries = Vec::from_iter((first..=last).map(of)).into();
    }
    message
}

fn chunk(index: u64, offset: u64, length: usize, has_head: bool) -> Message {
    let head = SnapshotHead {
        last: at(1, index),
        time: Time::ZERO,
        members: Members::voting([1, 2].map(NodeId)),
        length: 1 << 20,
    };
    let chunk = Chunk {
        last: at(1, index),
        head: has_head.then_some(head),
        offset,
        bytes: bytes(offset, length),
    };
    let beat = HeartbeatRound::default();
    message(1, 2, 1, Body::InstallSnapshot { chunk, beat })
}

/// Splits a message's data into units, so that the data sent can be compared with the data
/// delivered:
///
/// - `(0, index)` for each log entry
/// - `(snapshot index, 0)` for a snapshot's header
/// - `(snapshot index, end offset)` for each block of `LONG` bytes of a snapshot
fn units(message: &Message) -> Vec<(u64, u64)> {
    match &message.body {
        Body::AppendEntries { prev, entries, .. } => {
            Vec::from_iter((1..=entries.len() as u64).map(|n| (0, prev.index + n)))
        }
        Body::InstallSnapshot { chunk, .. } => {
            let ends = (1..=chunk.bytes.len() / LONG).map(|n| chunk.offset + (n * LONG) as u64);
            let all = ends.chain(chunk.head.as_ref().map(|_| 0));
            all.map(|end| (chunk.last.index, end)).collect()
        }
        _ => Vec::new(),
    }
}

fn queue(world: &World) {
    world.explore();
    let mut net = Network::pair(world, false);
    let messages = match world.choose(["entries", "snapshot"]) {
        "entries" => [(1, 1), (2, 2), (3, 3), (1, 2), (2, 3)].map(|(a, b)| entries(a, b)),
        _ => [
            chunk(8, 0, LONG, false),
            chunk(8, 0, LONG, true),
            chunk(8, 0, 2 * LONG, false),
            chunk(8, 2 * LONG as u64, LONG, false),
            chunk(9, 0, LONG, false),
        ],
    };
    let sent = [(); 3].map(|()| world.choose(messages.clone()));
    sent.chunks(1).for_each(|message| net.send(message));
    net.owed.clear();
    net.finish();
    let delivered = net.process(2).record().delivered.clone();
    let arrived = Vec::from_iter(delivered.iter().flat_map(units));
    for (position, message) in sent.iter().enumerate() {
        // The transport may drop a queued message if a later AppendEntries starts at the same or a
        // lower index. That means the leader has rewound its next index, so it will send the
        // dropped entries again.
        let is_replaced = |later: &Message| {
            matches!(later.body, Body::AppendEntries { .. }) && units(later)[0] <= units(message)[0]
        };
        assert!(
            units(message).iter().all(|unit| arrived.contains(unit))
                || position > 0 && sent[position + 1..].iter().any(is_replaced),
            "a queue loses a part of {message}"
        );
        let copies = delivered.iter().filter(|other| *other == message).count();
        assert!(copies <= 1, "a queue holds two copies of {message}");
    }
}
