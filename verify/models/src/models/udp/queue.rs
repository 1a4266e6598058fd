//! A model of the queue for fragmented messages.

use biglock::raft::{Body, Chunk, HeartbeatRound, SnapshotHead};
use biglock::{Members, Message, NodeId, Time};

use super::SEQUENTIAL;
use super::network::{LONG, Network, bytes, entry};
use crate::harness::Model;
use crate::world::{World, at, message};

pub(crate) const MODELS: &[Model] = &[Model {
    name: "udp-queue",
    property: "a queue drops a long message only if earlier ones contain it",
    body: queue,
    ..SEQUENTIAL
}];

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
