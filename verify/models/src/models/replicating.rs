//! Models of a follower that writes entries while the leader changes, or that receives entries
//! while its apply thread is pausing.

use std::sync::Arc;
use std::time::Duration;

use biglock::node::{NodeThreads, WaitCondition};
use biglock::{Outside, Stopped, Time};

use crate::harness::{Model, Topic};
use crate::world::{NodeSpec, World, at, command, noop, request_with_log};

const FOLLOWER: Model = Model::about(Topic::Commits, &["wake-up", "figure-3-machine"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "replicating-truncation",
        property: "a finished write of a replaced entry does not make the new entry durable",
        rules: &["figure-3-matching", "figure-3-machine", "section-5-3"],
        threads: 4,
        goals: &[
            "something to write",
            "one write for both",
            "a write for each",
        ],
        body: truncation,
        ..FOLLOWER
    },
    Model {
        name: "replicating-restored",
        property: "an entry that is removed and restored during its write is durable only after the second write",
        rules: &["figure-3-matching", "figure-3-machine", "section-7"],
        threads: 4,
        goals: &["something to write", "a write for each"],
        body: restored,
        ..FOLLOWER
    },
    Model {
        name: "replicating-to-the-disk-thread",
        property: "entries and votes share the disk: a write that finds it busy follows later, and none is lost",
        rules: &["figure-3-matching", "figure-3-machine", "figure-2-durable"],
        threads: 4,
        goals: &["something to write", "both are durable"],
        body: shared_disk,
        ..FOLLOWER
    },
    Model {
        name: "pausing-until-its-end",
        property: "an entry that is committed while the apply thread pauses is applied when the pause ends",
        threads: 3,
        goals: &["committed entries"],
        body: pause_ends,
        ..FOLLOWER
    },
    Model {
        name: "pausing-with-a-caller",
        property: "a caller that waits for an entry does not wait for the end of a pause",
        threads: 3,
        goals: &["committed entries"],
        body: pause_with_a_caller,
        ..FOLLOWER
    },
];

/// Adds the disk thread, and a thread that calls `inspect` at any moment and then stops the node.
fn write_and_inspect(world: &World, node: &Arc<NodeThreads>, inspect: fn(&World)) {
    world.node_thread(node, "disk");
    world.thread_with(node, "time", move |world, node, outside| {
        node.monitor().disturb(outside);
        inspect(world);
        node.stop(outside, Stopped::Shutdown);
    });
}

/// The leader of term 1 sends two entries. The leader of term 3 sends a different second entry.
fn truncation(world: &World) {
    // Start with term 1 already on disk. Otherwise the receiving thread would write the new term
    // and the entries immediately, instead of leaving the entries to the disk thread.
    let node = world.follower(NodeSpec::new(1, 3).hard_state(1, None));
    world.elected(3, 3, 2);
    let first = world.append((2, 1, 1), at(0, 0), vec![noop(1), command(1, "a")], 0);
    let second = world.append((3, 1, 3), at(1, 1), vec![noop(3)], 0);
    node.receive(&mut Outside::claim("receiver"), first);
    // Send a heartbeat first, so that term 3 is written separately from the conflicting entry.
    let heartbeat = world.append((3, 1, 3), at(1, 1), Vec::new(), 0);
    world.receive(&node, "receiver", [heartbeat, second]);
    write_and_inspect(world, &node, |world| match world.writes(1) {
        0 => {}
        1 => world.reached("one write for both"),
        _ => world.reached("a write for each"),
    });
    world.disturb(&node, 1);
}

/// The leader of term 1 sends an entry. While the follower writes it, the leader of term 2
/// overwrites it, and the leader of term 3 sends the original entry again.
fn restored(world: &World) {
    let node = world.node(NodeSpec::new(1, 5).hard_state(1, None));
    for (leader, term) in [(2, 1), (3, 2), (4, 3)] {
        world.elected(leader, term, 5);
        world.elected(leader, term, if leader == 2 { 3 } else { 2 });
    }
    let first = world.append((2, 1, 1), at(0, 0), vec![noop(1), command(1, "a")], 0);
    let second = world.append((3, 1, 2), at(1, 1), vec![noop(2)], 0);
    let third = world.append((4, 1, 3), at(1, 1), vec![command(1, "a")], 0);
    node.receive(&mut Outside::claim("receiver"), first);
    world.receive(&node, "receiver 3", [second]);
    world.receive(&node, "receiver 4", [third]);
    write_and_inspect(world, &node, |world| {
        if world.writes(1) > 2 {
            world.reached("a write for each");
        }
    });
}

/// Two threads compete for the disk: the disk thread writes entries, while a receiving thread
/// grants a vote and writes that vote itself.
fn shared_disk(world: &World) {
    let node = world.follower(NodeSpec::new(1, 3).hard_state(1, None));
    let entries = world.append((2, 1, 1), at(0, 0), vec![noop(1)], 0);
    world.receive(&node, "receiver 2", [entries]);
    world.receive(&node, "receiver 3", [request_with_log(3, 2, at(1, 9))]);
    write_and_inspect(world, &node, |world| {
        let disk = world.disk(1);
        if disk.hard_state.voted_for.is_some() && disk.log.last().index > 0 {
            world.reached("both are durable");
        }
    });
}

const PAUSE: Duration = Duration::from_millis(2);

/// Creates a follower whose apply thread is pausing between two batches. Adds a thread that
/// delivers the committed command "b" at index 3.
fn pausing_follower(world: &World) -> Arc<NodeThreads> {
    let node = world.follower(NodeSpec::new(1, 3).instant_disk());
    let outside = &mut Outside::claim("receiver");
    node.monitor().enter(outside, "allow pauses", |state| {
        state.allow_apply_pauses(PAUSE);
    });
    for (prev, entry) in [(at(0, 0), noop(1)), (at(1, 1), command(1, "a"))] {
        let entries = world.append((2, 1, 1), prev, vec![entry], prev.index + 1);
        node.receive(outside, entries);
        node.apply_iteration(outside).expect("it runs");
    }
    let next = world.append((2, 1, 1), at(1, 2), vec![command(1, "b")], 3);
    world.receive(&node, "receiver", [next]);
    node
}

fn pause_ends(world: &World) {
    let node = pausing_follower(world);
    world.thread_with(&node, "apply", |world, node, outside| {
        node.apply_iteration(outside).expect("it runs");
        assert_eq!(world.ran(1, "b"), 1, "the entry is applied once");
        let now = node.monitor().clock().now();
        assert_eq!(now, Time::ZERO + PAUSE, "the pause is over");
    });
    world.pass_time(&node, Time::ZERO + PAUSE);
}

/// The clock never advances here, so the model deadlocks unless the waiting caller cuts the apply
/// thread's pause short.
fn pause_with_a_caller(world: &World) {
    let node = pausing_follower(world);
    world.thread_with(&node, "apply", |_, node, outside| {
        node.apply_iteration(outside).expect("it runs");
    });
    world.thread_with(&node, "caller", |world, node, outside| {
        let end = node.watch(outside, WaitCondition::Applied(3)).wait(outside);
        assert!(matches!(end, Some(Ok(_))), "the wait ends without an error");
        assert_eq!(world.ran(1, "b"), 1, "the entry is applied once");
    });
}
