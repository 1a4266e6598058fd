//! Models of fragment reassembly: what the receiver acknowledges and delivers, and how much memory
//! it uses.

use std::collections::BTreeSet;
use std::time::Duration;

use biglock_udp::codec;

use super::network::entry;
use super::process::{address, config};
use super::single::{Single, Source, fragment};
use super::{CHECKED, PLAIN};
use crate::harness::Model;
use crate::world::World;

pub(crate) const MODELS: &[Model] = &[
    Model {
        name: "udp-fragment-orders",
        property: "acks, memory and deliveries match the fragments that arrived, in every order",
        goals: &[CHECKED, LATE, REPLACED, DUPLICATE],
        body: orders,
        ..PLAIN
    },
    Model {
        name: "udp-fragment-limits",
        property: "incomplete messages take limited memory and time, and the first one completes",
        body: limits,
        ..PLAIN
    },
];

const LATE: &str = "a fragment arrives after the next transfer has begun";
const REPLACED: &str = "an incomplete transfer is replaced";
const DUPLICATE: &str = "a fragment arrives twice";

const MEMORY: usize = 64 << 20;
const SOURCES: u16 = 1024;
const IDLE: Duration = Duration::from_secs(5);

/// The memory overhead that the receiver counts for each out-of-order fragment, in bytes.
const BESIDE: usize = 64;

fn orders(world: &World) {
    // Transfer IDs: two consecutive ones from one process, and one from another process. The upper
    // 32 bits identify the process.
    const TRANSFERS: [u64; 3] = [(2 << 32) + 1, (2 << 32) + 2, (1 << 32) + 1];
    world.explore();
    let (mut node, message) = (Single::new(world, config(2, false)), [entry(1, 1, 600)]);
    let (content, source) = (codec::messages_content(&message), (1, address(1)));
    let (mut current, mut arrived, mut complete) = (0, BTreeSet::new(), 0);
    for _ in 0..4 {
        let (which, index) = world.choose([(0, 0), (0, 1), (0, 2), (1, 1), (2, 0)]);
        let transfer = TRANSFERS[which];
        let ack = node.fragment(source, fragment(transfer, &content, 256, index));
        if (transfer, current) == (TRANSFERS[0], TRANSFERS[1]) {
            assert_eq!(ack, None, "a late fragment replaces a later transfer");
            world.reached(LATE);
            continue;
        }
        if std::mem::replace(&mut current, transfer) != transfer {
            if (1..3).contains(&arrived.len()) {
                world.reached(REPLACED);
            }
            arrived.clear();
        } else if arrived.contains(&index) {
            world.reached(DUPLICATE);
        }
        complete += usize::from(arrived.insert(index) && arrived.len() == 3);
        let next = (0..3).find(|at| !arrived.contains(at)).unwrap_or(3);
        let later = Vec::from_iter(arrived.range(next..).copied());
        let length = |at: &u32| fragment(0, &content, 256, *at).bytes.len();
        // The first fragment is more than an eighth of the message, so it reserves all of it.
        let reserved = if next > 0 { content.len() } else { 0 };
        let held = reserved + later.iter().map(length).sum::<usize>() + BESIDE * later.len();
        assert_eq!(node.memory, if next < 3 { held } else { 0 }, "the memory");
        let latest = arrived.last().map_or(0, |last| last + 1);
        assert_eq!(ack, Some((next, later, latest)), "the ack of {arrived:?}");
    }
    for (content, size) in [(&content[..], 257), (&content[1..], 256)] {
        let ack = node.fragment(source, fragment(current, content, size, 1));
        assert_eq!(ack, None, "a fragment may contradict its transfer");
    }
    assert!(
        node.peer.process.record().delivered == vec![message[0].clone(); complete],
        "a message is delivered when its last fragment arrives"
    );
    world.reached(CHECKED);
}

fn source(id: u64, port: u16) -> Source {
    (id, (address(9).ip(), 1 + port).into())
}

fn limits(world: &World) {
    world.explore();
    let (mut node, id) = (Single::new(world, config(2, false)), world.choose([0, 1]));
    let (short, ms) = (&[0; 600][..], Duration::from_millis(1));
    let large = vec![0; 100_000];
    let begin = |node: &mut Single, source| node.fragment(source, fragment(1, &large, 256, 0));
    match world.choose(["memory", "sources", "ack"]) {
        "memory" => fill_memory(&mut node, id),
        "sources" => {
            // The first two senders' messages have only one fragment. They complete immediately,
            // and so do not count against the limit of `SOURCES`.
            for port in 0..SOURCES + 3 {
                let first = fragment(1, &short[..if port < 2 { 256 } else { 600 }], 256, 0);
                let ack = node.fragment(source(id, port), first);
                assert_eq!(ack.is_some(), port < SOURCES + 2, "room for sender {port}");
            }
            assert_eq!(node.memory, 600 * usize::from(SOURCES), "none is displaced");
        }
        _ => {
            let (content, last) = (vec![0; 4 << 20], 8 * 1024 - 1);
            for index in [last, last + 1] {
                let ack = node.fragment(source(id, 0), fragment(1, &content, 256, index));
                assert_eq!(ack, Some((0, vec![last], index + 1)), "the longest ack");
            }
            return world.reached(CHECKED);
        }
    }
    let (late, other) = (source(id, 2000), source(1 - id, 2000));
    assert!(
        begin(&mut node, other).is_some(),
        "nodes and clients share a limit"
    );
    node.peer.process.tick(IDLE - ms);
    assert_eq!(begin(&mut node, late), None, "a transfer ends too early");
    node.peer.process.tick(ms);
    assert!(
        (0..2).any(|_| begin(&mut node, late).is_some()),
        "idle transfers keep out new ones"
    );
    node.peer.process.tick(IDLE);
    assert_eq!(node.peer.receive(), 0, "idle transfers keep their memory");
    world.reached(CHECKED);
}

/// Fills the reassembly memory with incomplete messages from many senders, using ever smaller
/// fragments. Then checks that a small transfer and the oldest one can still continue.
fn fill_memory(node: &mut Single, id: u64) {
    const SIZE: usize = 60_000;
    let content = vec![0; 16 << 20];
    // Assign ports in descending order, so that the oldest sender is not also the first by address.
    let mut send = |port: u16, length: usize, size: usize, index: usize| {
        let fragment = fragment(1, &content[..length], size as u16, index as u32);
        let is_stored = node.fragment(source(id, 999 - port), fragment).is_some();
        assert!(node.memory <= MEMORY, "{} bytes are held", node.memory);
        is_stored
    };
    let last = content.len() / SIZE;
    assert!(send(0, content.len(), SIZE, 0));
    for port in 1..=10 {
        let stored = (0..last).take_while(|index| send(port, content.len(), SIZE, *index));
        assert_eq!(stored.count() == last, port <= 2, "room for sender {port}");
    }
    for (port, size) in (11..).zip([SIZE, 4000, 256].map(|size| [size; 20]).concat()) {
        send(port, content.len(), size, 0);
    }
    assert!(
        (0..12).all(|index| send(100, 48_000, 4000, index)),
        "large transfers keep out a small one"
    );
    assert!(
        (1..last).all(|index| send(0, content.len(), SIZE, index)),
        "the first sender waits for memory"
    );
}
