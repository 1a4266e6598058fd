//! Snapshots in files: the threads that write, receive and send them, beside those that go on.

use std::sync::Arc;

use biglock::node::{NodeThreads, Responder, SnapshotTaken};
use biglock::{Outside, Stopped, Time};
use biglock_spec::snapshot_files::SnapshotFiles;

use super::leading::leader;
use super::votes::{pass_time_and_stop, receive};
use crate::harness::{GATED, Model};
use crate::world::{NodeSpec, TIMEOUT, World, at, command, heartbeat, noop};

pub const MODELS: &[Model] = &[
    Model {
        name: "files-while-applying",
        property: "a snapshot that is written while commands are applied has the state after its last entry, and its caller gets it when it is durable",
        threads: 4,
        goals: &[
            "taken before the next command",
            "taken after the next command",
            "stopped",
        ],
        body: while_applying,
        ..GATED
    },
    Model {
        name: "files-taken",
        property: "the apply thread wakes the snapshot thread, and the caller gets its snapshot",
        threads: 3,
        goals: &["a frozen state"],
        body: taken,
        ..GATED
    },
    Model {
        name: "files-without-room",
        property: "a snapshot without room fails its caller and not its node, and the next one follows after a pause",
        threads: 3,
        goals: &["a frozen state", "the next heartbeat"],
        body: without_room,
        ..GATED
    },
    Model {
        name: "files-received",
        property: "a snapshot that is written to a file is installed completely, or dropped if another leader follows",
        threads: 3,
        goals: &["pieces of a snapshot", "installed", "dropped"],
        body: received,
        ..GATED
    },
    Model {
        name: "files-sent",
        property: "a leader whose snapshot is read from a file while it loses its leadership sends the right data, in the term in which it led",
        threads: 3,
        goals: &["pieces of a snapshot", "sent", "not sent"],
        body: sent,
        ..GATED
    },
    Model {
        name: "files-shutdown",
        property: "shutdown ends the snapshot thread, and a caller that waits for a snapshot learns of it",
        threads: 3,
        goals: &["a frozen state", "taken", "stopped"],
        body: shutdown,
        ..GATED
    },
];

/// A node that has applied its first command.
fn follower(world: &World, files: &SnapshotFiles) -> Arc<NodeThreads> {
    let node = world.node(NodeSpec::new(1, 3).instant_disk().snapshot_files(files));
    world.elected(2, 1, 3);
    let entries = world.append((2, 1, 1), at(0, 0), vec![noop(1), command(1, "a")], 2);
    node.receive(&mut Outside::claim("receiver"), entries);
    let turn = node.apply_turn(&mut Outside::claim("apply"));
    turn.expect("it runs");
    node
}

/// A node whose state is frozen after the first command, for this caller.
fn frozen(
    world: &World,
    files: &SnapshotFiles,
    caller: Responder<SnapshotTaken>,
) -> Arc<NodeThreads> {
    let node = follower(world, files);
    let asked = node.snapshot(&mut Outside::claim("caller"), caller);
    asked.expect("it runs");
    let turn = node.apply_turn(&mut Outside::claim("apply"));
    turn.expect("it runs");
    node
}

fn while_applying(world: &World) {
    let there = world.clone();
    let caller = Responder::call(move |_, taken: SnapshotTaken| {
        let Ok(taken) = taken else {
            return there.reached("stopped");
        };
        let held = there.disk(1).snapshot.map(|held| held.last);
        assert_eq!(held, Some(taken), "the snapshot is durable");
        there.reached(match there.ran(1, "b") {
            0 => "taken before the next command",
            _ => "taken after the next command",
        });
    });
    let node = frozen(world, &SnapshotFiles::default(), caller);
    let more = world.append((2, 1, 1), at(1, 2), vec![command(1, "b")], 3);
    receive(world, &node, "receiver", [more]);
    let (applies, saves) = (node.clone(), node.clone());
    world.thread("apply", move |outside| applies.apply_loop(outside));
    world.thread("snapshot", move |outside| saves.snapshot_loop(outside));
    pass_time_and_stop(world, &node, &[]);
}

fn taken(world: &World) {
    let node = follower(world, &SnapshotFiles::default());
    let (who, awaited) = Responder::promise();
    let asked = node.snapshot(&mut Outside::claim("caller"), who);
    asked.expect("it runs");
    let (applies, saves) = (node.clone(), node.clone());
    world.thread("apply", move |outside| {
        applies.apply_turn(outside).expect("the node runs");
    });
    world.thread("snapshot", move |outside| {
        saves.snapshot_turn(outside).expect("the node runs");
    });
    world.thread("caller", move |outside| {
        node.monitor().disturb(outside);
        let taken = awaited.wait(outside).expect("the caller gets a result");
        assert_eq!(taken.expect("the node runs").index, 2);
    });
}

fn without_room(world: &World) {
    let (files, (who, first)) = (SnapshotFiles::default(), Responder::promise());
    files.limit(Some(0));
    let node = frozen(world, &files, who);
    let (saves, resumes) = (node.clone(), node.clone());
    world.thread("snapshot", move |outside| {
        for _ in 0..2 {
            saves.snapshot_turn(outside).expect("the node runs");
        }
    });
    // Loom has no room for a further thread, and the apply thread has nothing to do before.
    world.thread("leader", move |outside| {
        resumes.leader_turn(outside).expect("the node runs");
        resumes.apply_turn(outside).expect("the node runs");
    });
    world.thread("caller", move |outside| {
        node.monitor().disturb(outside);
        let refused = first.wait(outside).expect("the caller gets a result");
        assert!(
            matches!(refused, Err(Stopped::SnapshotAbandoned(_))),
            "a snapshot without room ends with {refused:?}"
        );
        files.limit(None);
        let (who, second) = Responder::promise();
        node.snapshot(outside, who).expect("the node runs");
        node.monitor().tick(outside, Time::ZERO + TIMEOUT);
        let taken = second.wait(outside).expect("the caller gets a result");
        assert_eq!(taken.expect("the disk has room").index, 2);
    });
}

fn received(world: &World) {
    let files = SnapshotFiles::default();
    let node = world.node(NodeSpec::new(1, 3).instant_disk().snapshot_files(&files));
    world.elected(2, 1, 3);
    let snapshot = world.snapshot((2, 1, 1), at(1, 3), &[(2, "a"), (3, "b")]);
    node.receive(&mut Outside::claim("receiver"), snapshot);
    world.elected(3, 2, 2);
    receive(world, &node, "receiver", [heartbeat(3, 1, 2)]);
    let writes = node.clone();
    world.thread("transfer", move |outside| writes.transfer_loop(outside));
    let there = world.clone();
    world.thread("time", move |outside| {
        node.monitor().disturb(outside);
        node.stop(outside, Stopped::Shutdown);
        let last = node.status(outside).last_log.index;
        assert!([0, 3].contains(&last), "its log ends at entry {last}");
        there.reached(match last {
            0 => "dropped",
            _ => "installed",
        });
    });
}

fn sent(world: &World) {
    let files = SnapshotFiles::default();
    let node = leader(
        world,
        NodeSpec::new(1, 3).instant_disk().snapshot_files(&files),
        1,
    );
    let mut outside = Outside::claim("caller");
    node.receive(&mut outside, world.acknowledged(2, 1, 1, 1));
    node.apply_turn(&mut outside).expect("it runs");
    let (who, _awaited) = Responder::promise();
    node.snapshot(&mut outside, who).expect("it runs");
    node.apply_turn(&mut outside).expect("it runs");
    node.snapshot_turn(&mut outside).expect("it runs");
    // Node 3 has an empty log, which the leader's log no longer continues.
    node.receive(&mut outside, world.acknowledged(3, 1, 1, 0));
    receive(world, &node, "receiver", [heartbeat(2, 1, 2)]);
    let reads = node.clone();
    world.thread("transfer", move |outside| reads.transfer_loop(outside));
    let there = world.clone();
    pass_time_and_stop(world, &node, &[]);
    world.finally(move || {
        there.reached(match there.pieces(1) {
            0 => "not sent",
            _ => "sent",
        });
    });
}

fn shutdown(world: &World) {
    let (who, awaited) = Responder::promise();
    let node = frozen(world, &SnapshotFiles::default(), who);
    let (saves, waits) = (node.clone(), node.clone());
    world.thread("snapshot", move |outside| saves.snapshot_loop(outside));
    let there = world.clone();
    world.thread("caller", move |outside| {
        waits.monitor().disturb(outside);
        let taken = awaited.wait(outside).expect("the caller gets a result");
        there.reached(if taken.is_ok() { "taken" } else { "stopped" });
    });
    pass_time_and_stop(world, &node, &[]);
}
