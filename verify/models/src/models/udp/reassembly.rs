//! A model of the limits of fragment reassembly: the senders, the longest ack, and the idle time.

use std::time::Duration;

use super::process::{address, config};
use super::single::{Single, Source, fragment};
use super::{CHECKED, PLAIN};
use crate::harness::Model;
use crate::world::World;

pub(crate) const MODELS: &[Model] = &[Model {
    name: "udp-fragment-limits",
    property: "incomplete messages come from a limited number of senders, and expire",
    body: limits,
    ..PLAIN
}];

const SOURCES: u16 = 1024;
const IDLE: Duration = Duration::from_secs(5);

fn source(id: u64, port: u16) -> Source {
    (id, (address(9).ip(), 1 + port).into())
}

fn limits(world: &World) {
    world.explore();
    let (mut node, id) = (Single::new(world, config(2, false)), world.choose([0, 1]));
    let (short, ms) = (&[0; 600][..], Duration::from_millis(1));
    let large = vec![0; 100_000];
    let begin = |node: &mut Single, source| node.fragment(source, fragment(1, &large, 256, 0));
    match world.choose(["sources", "ack"]) {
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
