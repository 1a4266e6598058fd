//! The pause of a busy follower's apply thread.

use std::sync::Arc;
use std::time::Duration;

use biglock::node::{NodeThreads, WaitCondition};
use biglock::{Message, Outside, Time};

use super::votes::receive;
use crate::harness::{GATED, Model};
use crate::world::{NodeSpec, World, at, command, noop};

pub const MODELS: &[Model] = &[
    Model {
        name: "pausing-until-its-end",
        property: "an entry that is committed while the apply thread pauses is applied when the \
                   pause ends",
        threads: 3,
        goals: &["committed entries"],
        body: until_its_end,
        ..GATED
    },
    Model {
        name: "pausing-with-a-caller",
        property: "a caller that waits for an entry does not wait for the end of a pause",
        threads: 3,
        goals: &["committed entries"],
        body: with_a_caller,
        ..GATED
    },
];

const PAUSE: Duration = Duration::from_millis(2);

/// A follower whose apply thread pauses, and the message that commits the command "b" at index 3.
fn pausing_follower(world: &World) -> (Arc<NodeThreads>, Message) {
    let node = world.node(NodeSpec::new(1, 3).instant_disk());
    world.elected(2, 1, 3);
    let mut outside = Outside::claim("receiver");
    node.monitor().enter(&mut outside, "allow pauses", |state| {
        state.allow_apply_pauses(PAUSE);
    });
    for (prev, entry) in [(at(0, 0), noop(1)), (at(1, 1), command(1, "a"))] {
        let entries = world.append((2, 1, 1), prev, vec![entry], prev.index + 1);
        node.receive(&mut outside, entries);
        node.apply_turn(&mut outside).expect("it runs");
    }
    let next = world.append((2, 1, 1), at(1, 2), vec![command(1, "b")], 3);
    (node, next)
}

fn until_its_end(world: &World) {
    let (node, next) = pausing_follower(world);
    receive(world, &node, "receiver", [next]);
    let (there, applies) = (world.clone(), node.clone());
    world.thread("apply", move |outside| {
        applies.apply_turn(outside).expect("it runs");
        assert_eq!(there.ran(1, "b"), 1, "the entry is applied once");
        let now = applies.monitor().clock().now();
        assert_eq!(now, Time::ZERO + PAUSE, "the pause is over");
    });
    world.thread("time", move |outside| {
        node.monitor().tick(outside, Time::ZERO + PAUSE);
    });
}

/// The clock stands still, so the pause never ends.
fn with_a_caller(world: &World) {
    let (node, next) = pausing_follower(world);
    receive(world, &node, "receiver", [next]);
    let (there, applies) = (world.clone(), node.clone());
    world.thread("apply", move |outside| {
        applies.apply_turn(outside).expect("it runs");
    });
    world.thread("caller", move |outside| {
        let seen = node.watch(outside, WaitCondition::Applied(3)).wait(outside);
        assert!(
            matches!(seen, Some(Ok(_))),
            "the wait ends without an error"
        );
        assert_eq!(there.ran(1, "b"), 1, "the entry is applied once");
    });
}
