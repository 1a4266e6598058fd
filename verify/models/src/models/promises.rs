//! The cells in which callers wait for their replies.

use biglock::lock::{Promise, promise};
use biglock::{Outside, Stopped};

use crate::harness::{GATED, Model};
use crate::world::{NodeSpec, World};

pub const MODELS: &[Model] = &[Model {
    name: "promises",
    property: "a waiting caller gets its reply, or learns that there is none, in any order of wait and reply",
    threads: 3,
    goals: &["answered", "the process did not reply"],
    body: promises,
    ..GATED
}];

/// Two cells. Each is fulfilled or dropped, before or while its owner waits. The node is only there
/// for its lock, at which the threads start.
fn promises(world: &World) {
    let node = world.node(NodeSpec::new(1, 1));
    let mut halves = Vec::new();
    for (name, kept) in [
        ("caller a", world.choose([true, false])),
        ("caller b", true),
    ] {
        let (ours, theirs) = promise::<&'static str>();
        halves.push((ours, kept, name));
        let (there, node) = (world.clone(), node.clone());
        world.thread(name, move |outside| {
            node.monitor().disturb(outside);
            let answer = theirs.wait(outside);
            assert_eq!(answer, kept.then_some(name));
            there.reached(if kept {
                "answered"
            } else {
                "the process did not reply"
            });
        });
    }
    world.thread("keeper", move |outside| {
        node.stop(outside, Stopped::Shutdown);
        for (half, kept, answer) in halves {
            answer_or_drop(half, kept, answer, outside);
        }
    });
}

fn answer_or_drop(
    half: Promise<&'static str>,
    kept: bool,
    answer: &'static str,
    outside: &Outside,
) {
    if kept {
        half.fulfill(outside, answer)
    } else {
        drop(half)
    }
}
