//! Models in which a node installs or takes a snapshot while it is applying entries.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use biglock::lock::promise;
use biglock::node::{NodeThreads, Responder, SnapshotTaken};
use biglock::{Outside, Stopped};

use crate::harness::{Model, Size, Topic};
use crate::world::{NodeSpec, World, at, await_snapshot, command, noop};

const INSTALLING: Model = Model::about(Topic::Snapshots, &["figure-3-machine", "section-7"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "installing-while-applying",
        property: "a snapshot that arrives while entries are applied is restored after them or not at all, and each entry is applied once, in order",
        threads: 4,
        goals: &["committed entries", "restored", "applied one by one"],
        body: while_applying,
        ..INSTALLING
    },
    Model {
        name: "installing-while-taking",
        property: "a caller that requests a snapshot gets one, also if a leader's snapshot arrives meanwhile",
        threads: 3,
        goals: &[
            "committed entries",
            "its own was taken",
            "another was installed",
        ],
        body: while_taking,
        ..INSTALLING
    },
    Model {
        name: "installing-on-request",
        property: "a caller that requests a snapshot gets its result when the snapshot is durable",
        threads: 3,
        goals: &["something to write", "its own was taken"],
        body: on_request,
        ..INSTALLING
    },
    Model {
        name: "installing-after-a-request",
        property: "a snapshot that a caller requests while entries are applied has the state after its last entry",
        threads: 3,
        goals: &["committed entries", "with one command", "with both"],
        body: after_a_request,
        ..INSTALLING
    },
    Model {
        name: "installing-over-a-proposal",
        property: "a proposer does not wait for ever if a snapshot replaces its entry",
        rules: &["figure-3-machine", "section-5-3", "section-7"],
        threads: 3,
        goals: &["unknown", "committed entries", "a leader steps down"],
        body: over_a_proposal,
        ..INSTALLING
    },
];

pub const WIDER: &[Model] = &[Model {
    name: "wider-installing",
    property: "a caller gets its snapshot while entries are applied and a leader's snapshot arrives, and each entry is applied once, in order",
    rules: &["section-7"],
    size: Size::Larger,
    goals: &[
        "committed entries",
        "of some entries",
        "of all entries",
        "another was installed",
    ],
    body: all_at_once,
    ..INSTALLING
}];

pub const WITH_CRASH: &[Model] = &[Model {
    name: "wider-snapshot-crash",
    property: "after a crash at any point, a reported snapshot still exists, and the following entries continue from it",
    rules: &["section-7"],
    size: Size::Larger,
    threads: 4,
    goals: &[
        "reported no snapshot",
        "reported a snapshot of two entries",
        "reported a snapshot of five entries",
        "lacks what comes before",
        "goes on",
    ],
    crashes: true,
    body: crash,
    ..INSTALLING
}];

/// The commands in the leader's snapshot, each with its log index.
type Commands = [(u64, &'static str)];

/// Creates a follower with two receiver threads. One delivers three committed entries, and the
/// other delivers a snapshot up to index `last`.
fn entries_and_snapshot(world: &World, last: u64, state: &Commands) -> Arc<NodeThreads> {
    let node = world.follower(NodeSpec::new(1, 3).instant_disk());
    let entries = vec![noop(1), command(1, "a"), command(1, "b")];
    let entries = world.append((2, 1, 1), at(0, 0), entries, 3);
    let snapshot = world.snapshot((2, 1, 1), at(1, last), state);
    world.receive(&node, "receiver", [entries]);
    world.receive(&node, "receiver'", [snapshot]);
    node
}

fn while_applying(world: &World) {
    let node = entries_and_snapshot(world, 3, &[(2, "a"), (3, "b")]);
    world.node_thread(&node, "apply");
    world.thread_with(&node, "time", |world, node, outside| {
        node.monitor().disturb(outside);
        if node.status(outside).applied_index == 3 {
            world.reached(match world.ran(1, "b") {
                0 => "restored",
                _ => "applied one by one",
            });
        }
        node.stop(outside, Stopped::Shutdown);
    });
}

/// Adds the apply thread, and a caller that requests a snapshot and waits for it. `goal` maps the
/// snapshot's last index to the goal that the execution has reached.
fn take_snapshot(world: &World, node: &Arc<NodeThreads>, goal: fn(u64) -> &'static str) {
    world.thread_with(node, "caller", move |world, node, outside| {
        let taken = await_snapshot(node, outside).and_then(Result::ok);
        world.reached(goal(taken.expect("nothing ends it").index));
        node.stop(outside, Stopped::Shutdown);
    });
    world.node_thread(node, "apply");
}

/// A caller requests a snapshot while three entries and the leader's snapshot arrive. The leader's
/// snapshot covers either exactly these entries, or two more.
fn all_at_once(world: &World) {
    let state = [(2, "a"), (3, "b"), (4, "c")];
    let (last, state) = world.choose([(3, &state[..2]), (5, &state[..])]);
    let node = entries_and_snapshot(world, last, state);
    take_snapshot(world, &node, |index| match index {
        5 => "another was installed",
        3 => "of all entries",
        _ => "of some entries",
    });
}

/// One command is applied. While the next one is committed and applied, a caller requests a
/// snapshot.
fn after_a_request(world: &World) {
    let node = world.follower_with_command(NodeSpec::new(1, 3).instant_disk());
    let outside = &mut Outside::claim("receiver");
    node.apply_iteration(outside).expect("it runs");
    let second = world.append((2, 1, 1), at(1, 2), vec![command(1, "b")], 3);
    world.receive(&node, "receiver", [second]);
    take_snapshot(world, &node, |index| match index {
        2 => "with one command",
        _ => "with both",
    });
}

fn while_taking(world: &World) {
    let node = world.follower_with_command(NodeSpec::new(1, 3).instant_disk());
    let snapshot = world.snapshot((2, 1, 1), at(1, 5), &[(2, "a"), (4, "b")]);
    world.receive(&node, "receiver", [snapshot]);
    world.thread_with(&node, "caller", take_durable_snapshot);
    world.node_thread(&node, "apply");
}

/// A caller requests a snapshot. The apply thread takes the snapshot, and the disk thread writes it
/// later. The caller must not get its result until that write has finished.
fn on_request(world: &World) {
    let node = world.follower_with_command(NodeSpec::new(1, 3));
    let outside = &mut Outside::claim("receiver");
    node.apply_iteration(outside).expect("it runs");
    world.thread_with(&node, "caller", take_durable_snapshot);
    // One iteration of the disk thread is enough, because the snapshot is the only write.
    world.thread_with(&node, "disk", |_, node, outside| {
        _ = node.disk_iteration(outside)
    });
    world.node_thread(&node, "apply");
}

/// A caller requests a snapshot. When the result arrives, the disk must have that snapshot.
fn take_durable_snapshot(world: &World, node: &NodeThreads, outside: &mut Outside) {
    let ((sender, awaited), there) = (promise(), world.clone());
    // Check the disk inside the callback. By the time the caller wakes up, the write may have
    // finished, which would hide a result that was reported too early.
    let caller = Responder::call(move |outside, taken: SnapshotTaken| {
        let reported = taken.as_ref().map_or(0, |last| last.index);
        let stored = there.disk(1).snapshot.map_or(0, |stored| stored.last.index);
        assert!(
            stored >= reported,
            "a snapshot up to entry {reported} is reported, but the disk does not have it"
        );
        sender.fulfill(outside, taken);
    });
    node.snapshot(outside, caller).expect("nothing ends it");
    let taken = awaited.wait(outside);
    let taken = taken.expect("every waiting caller gets a result");
    world.reached(match taken.expect("nothing ends it").index {
        5 => "another was installed",
        _ => "its own was taken",
    });
    node.stop(outside, Stopped::Shutdown);
}

/// Node 1 has a pending proposal. The next leader commits that entry and compacts its log, so
/// node 1 gets a snapshot instead of the entry.
fn over_a_proposal(world: &World) {
    let node = world.leader(NodeSpec::new(1, 3).instant_disk(), 1);
    let outside = &mut Outside::claim("caller");
    node.receive(outside, world.acknowledged(2, 1, 1, 1));
    let (caller, awaited) = Responder::promise();
    assert!(world.propose_then(&node, outside, "a", caller).is_ok());
    world.elected(3, 2, 2);
    let snapshot = world.snapshot((3, 1, 2), at(2, 3), &[(2, "a")]);
    world.receive(&node, "receiver", [snapshot]);
    world.node_thread(&node, "apply");
    world.thread_with(&node, "caller", |world, node, outside| {
        node.monitor().disturb(outside);
        let result = awaited.wait(outside).expect("every proposal is decided");
        world.decided("a", &result);
        node.stop(outside, Stopped::Shutdown);
    });
}

/// A follower with two entries crashes at any point while a caller requests a snapshot and the
/// leader's snapshot arrives. The leader's snapshot ends at index 2 or 5. After the restart, the
/// leader sends the entry that follows its snapshot.
fn crash(world: &World) {
    let node = world.follower_with_command(NodeSpec::new(1, 3).instant_disk());
    let state = [(2, "a"), (4, "b")];
    let (last, state) = world.choose([(2, &state[..1]), (5, &state[..])]);
    let snapshot = world.snapshot((2, 1, 1), at(1, last), state);
    world.receive(&node, "receiver", [snapshot]);
    let reported = Arc::new(AtomicU64::new(0));
    let report = reported.clone();
    world.thread_with(&node, "caller", |_, node, outside| {
        let caller = Responder::call(move |_, taken: SnapshotTaken| {
            report.store(taken.map_or(0, |last| last.index), Ordering::Relaxed);
        });
        // If the node has already stopped, the request fails and the callback is never called.
        let _ = node.snapshot(outside, caller);
    });
    world.node_thread(&node, "apply");
    let next = last + 1;
    let more = world.append((2, 1, 1), at(1, last), vec![command(1, "c")], next);
    world.thread_with(&node, "crash", move |world, node, outside| {
        let stored = world.crash(1).snapshot;
        let stored = stored.map_or(0, |stored| stored.last.index);
        let reported = reported.load(Ordering::Relaxed);
        world.reached(match reported {
            0 => "reported no snapshot",
            2 => "reported a snapshot of two entries",
            _ => "reported a snapshot of five entries",
        });
        assert!(
            stored >= reported,
            "a snapshot up to entry {reported} is reported, and the disk has one up to {stored}"
        );
        let again = world.restart(NodeSpec::new(1, 3).instant_disk());
        again.receive(outside, more);
        if again.status(outside).commit_index < next {
            assert!(stored < last, "what follows its snapshot joins on");
            world.reached("lacks what comes before");
        } else {
            while again.status(outside).applied_index < next {
                again.apply_iteration(outside).expect("nothing ends it");
            }
            world.reached("goes on");
        }
        node.stop(outside, Stopped::Shutdown);
    });
}
