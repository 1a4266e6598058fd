//! Models in which the threads that save, receive and send snapshot files race with the node's
//! other threads.

use std::sync::Arc;

use biglock::node::{NodeThreads, Responder, SnapshotTaken};
use biglock::{Outside, Stopped, Time};

use crate::harness::{Model, Size, Topic};
use crate::world::{NodeSpec, TIMEOUT, World, at, command, heartbeat};
use biglock_spec::snapshot_files::SnapshotFiles;

const FILES: Model = Model::about(Topic::Snapshots, &["section-7"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "files-while-applying",
        property: "a snapshot that is written while commands are applied has the state after its last entry, and its caller gets it when it is durable",
        size: Size::Larger,
        threads: 4,
        goals: &[
            "taken before the next command",
            "taken after the next command",
            "stopped",
        ],
        body: while_applying,
        ..FILES
    },
    Model {
        name: "files-taken",
        property: "the apply thread wakes the snapshot thread, and the caller gets its snapshot",
        threads: 3,
        goals: &["a frozen state"],
        body: taken,
        ..FILES
    },
    Model {
        name: "files-without-space",
        property: "a snapshot without space fails its caller and not its node, and the next one follows after a pause",
        threads: 3,
        goals: &["a frozen state", "the next heartbeat"],
        body: without_space,
        ..FILES
    },
    Model {
        name: "files-received",
        property: "a snapshot that is written to a file is installed completely, or dropped if another leader follows",
        threads: 3,
        goals: &["chunks of a snapshot", "installed", "dropped"],
        body: received,
        ..FILES
    },
    Model {
        name: "files-sent",
        property: "a leader whose snapshot is read from a file while it loses its leadership sends the right data, in the term in which it led",
        threads: 3,
        goals: &["chunks of a snapshot", "sent", "not sent"],
        body: sent,
        ..FILES
    },
    Model {
        name: "files-shutdown",
        property: "shutdown ends the snapshot thread, and a caller that waits for a snapshot learns of it",
        threads: 3,
        goals: &["a frozen state", "taken", "stopped"],
        body: shutdown,
        ..FILES
    },
];

pub(super) fn with_files(files: &SnapshotFiles) -> NodeSpec {
    NodeSpec::new(1, 3).instant_disk().snapshot_files(files)
}

/// Creates a follower that has applied one command, and requests a snapshot on behalf of `caller`.
fn requested(
    world: &World,
    files: &SnapshotFiles,
    caller: Responder<SnapshotTaken>,
) -> Arc<NodeThreads> {
    let node = world.follower_with_command(with_files(files));
    apply(&node);
    let requested = node.snapshot(&mut Outside::claim("caller"), caller);
    requested.expect("it runs");
    node
}

/// Runs one iteration of the apply thread, which freezes the state if a snapshot has been
/// requested.
fn apply(node: &NodeThreads) {
    let outside = &mut Outside::claim("apply");
    node.apply_iteration(outside).expect("it runs");
}

/// Applies the node's committed entries and saves a snapshot, all on the current thread.
pub(super) fn save_snapshot(node: &NodeThreads, outside: &mut Outside) {
    node.apply_iteration(outside).expect("it runs");
    let (caller, _awaited) = Responder::promise();
    node.snapshot(outside, caller).expect("it runs");
    node.apply_iteration(outside).expect("it runs");
    node.snapshot_iteration(outside).expect("it runs");
}

fn while_applying(world: &World) {
    let there = world.clone();
    let caller = Responder::call(move |_, taken: SnapshotTaken| {
        let Ok(taken) = taken else {
            return there.reached("stopped");
        };
        let stored = there.disk(1).snapshot.map(|stored| stored.last);
        assert_eq!(stored, Some(taken), "the snapshot is durable");
        there.reached(match there.ran(1, "b") {
            0 => "taken before the next command",
            _ => "taken after the next command",
        });
    });
    let node = requested(world, &SnapshotFiles::default(), caller);
    apply(&node);
    let more = world.append((2, 1, 1), at(1, 2), vec![command(1, "b")], 3);
    world.receive(&node, "receiver", [more]);
    world.node_thread(&node, "apply");
    world.node_thread(&node, "snapshot");
    world.pass_time_and_stop(&node, &[]);
}

fn taken(world: &World) {
    let (caller, awaited) = Responder::promise();
    let node = requested(world, &SnapshotFiles::default(), caller);
    world.thread_with(&node, "apply", |_, node, _| apply(node));
    world.thread_with(&node, "snapshot", |_, node, outside| {
        node.snapshot_iteration(outside).expect("the node runs");
    });
    world.thread_with(&node, "caller", |_, node, outside| {
        node.monitor().disturb(outside);
        let taken = awaited.wait(outside).expect("the caller gets a result");
        assert_eq!(taken.expect("the node runs").index, 2);
    });
}

fn without_space(world: &World) {
    let (files, (caller, first)) = (SnapshotFiles::default(), Responder::promise());
    files.limit(Some(0));
    let node = requested(world, &files, caller);
    apply(&node);
    world.thread_with(&node, "snapshot", |_, node, outside| {
        (0..2).for_each(|_| node.snapshot_iteration(outside).expect("the node runs"));
    });
    // Loom limits the number of threads, so one thread acts as both the leader and the apply
    // thread. This order is enough: the apply thread has no work until the leader thread has ended
    // the pause between snapshot attempts.
    world.thread_with(&node, "leader", |_, node, outside| {
        node.leader_iteration(outside).expect("the node runs");
        node.apply_iteration(outside).expect("the node runs");
    });
    world.thread_with(&node, "caller", move |_, node, outside| {
        node.monitor().disturb(outside);
        let refused = first.wait(outside).expect("the caller gets a result");
        assert!(
            matches!(refused, Err(Stopped::SnapshotAbandoned(_))),
            "a snapshot without space ends with {refused:?}"
        );
        files.limit(None);
        let (caller, second) = Responder::promise();
        node.snapshot(outside, caller).expect("the node runs");
        node.monitor().tick(outside, Time::ZERO + TIMEOUT);
        let taken = second.wait(outside).expect("the caller gets a result");
        assert_eq!(taken.expect("the disk has space").index, 2);
    });
}

fn received(world: &World) {
    let node = world.follower(with_files(&SnapshotFiles::default()));
    let snapshot = world.snapshot((2, 1, 1), at(1, 3), &[(2, "a"), (3, "b")]);
    node.receive(&mut Outside::claim("receiver"), snapshot);
    world.elected(3, 2, 2);
    world.receive(&node, "receiver", [heartbeat(3, 1, 2)]);
    world.node_thread(&node, "transfer");
    world.thread_with(&node, "time", |world, node, outside| {
        node.monitor().disturb(outside);
        node.stop(outside, Stopped::Shutdown);
        match node.status(outside).last_log.index {
            0 => world.reached("dropped"),
            3 => world.reached("installed"),
            last => panic!("its log ends at entry {last}"),
        }
    });
}

fn sent(world: &World) {
    let node = world.leader(with_files(&SnapshotFiles::default()), 1);
    let outside = &mut Outside::claim("caller");
    node.receive(outside, world.acknowledged(2, 1, 1, 1));
    save_snapshot(&node, outside);
    // Node 3 reports an empty log. The leader's log is compacted, so it must send a snapshot.
    node.receive(outside, world.acknowledged(3, 1, 1, 0));
    world.receive(&node, "receiver", [heartbeat(2, 1, 2)]);
    world.node_thread(&node, "transfer");
    world.pass_time_and_stop(&node, &[]);
    world.finally_with(|world| match world.chunks(1) {
        0 => world.reached("not sent"),
        _ => world.reached("sent"),
    });
}

fn shutdown(world: &World) {
    let (caller, awaited) = Responder::promise();
    let node = requested(world, &SnapshotFiles::default(), caller);
    apply(&node);
    world.node_thread(&node, "snapshot");
    world.thread_with(&node, "caller", |world, node, outside| {
        node.monitor().disturb(outside);
        let taken = awaited.wait(outside).expect("the caller gets a result");
        world.reached(if taken.is_ok() { "taken" } else { "stopped" });
    });
    world.pass_time_and_stop(&node, &[]);
}
