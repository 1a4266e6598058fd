//! Disks that half work: damaged snapshots, lost files, and writes that hang.

use biglock::node::{OpenSnapshots, Responder};
use biglock::raft::{Body, Change};
use biglock::{DiskCondition, NodeId, Outside, Stopped, Time};
use biglock_spec::snapshot_files::SnapshotFiles;

use super::leading::leader;
use super::votes::receive;
use crate::harness::{GATED, Model};
use crate::world::{DEADLINE, NodeSpec, Wire, World, at, heartbeat, noop};

pub const MODELS: &[Model] = &[
    Model {
        name: "degraded-replaced",
        property: "a snapshot that cannot be read wakes the threads that take a new one, and the follower gets that",
        threads: 3,
        goals: &[
            "committed entries",
            "a frozen state",
            "pieces of a snapshot",
        ],
        body: replaced,
        ..GATED
    },
    Model {
        name: "degraded-lost-files",
        property: "an idle leader that has lost its files stops, but not before its transfer of the leadership has ended",
        threads: 3,
        goals: &["pieces of a snapshot", "hands over", "stopped"],
        body: lost_files,
        ..GATED
    },
    Model {
        name: "degraded-hung-write",
        property: "a write sets the timer of the leader thread, which reports the disk as hung unless the write ends first",
        threads: 3,
        goals: &["the next heartbeat", "hung", "not hung"],
        body: hung_write,
        ..GATED
    },
    Model {
        name: "degraded-removal",
        property: "a removal waits until the remaining voters have written, and the confirmation wakes its caller",
        threads: 2,
        goals: &["a caller waits", "removed"],
        body: removal,
        ..GATED
    },
];

/// Longer than a disk may take, and than the time between two checks of the files.
const LATER: Time = Time::from_millis(2000);

fn replaced(world: &World) {
    let files = SnapshotFiles::default();
    let spec = NodeSpec::new(1, 3).instant_disk().snapshot_files(&files);
    let node = leader(world, spec.wire(Wire::Answered), 1);
    let mut outside = Outside::claim("caller");
    node.apply_turn(&mut outside).expect("it runs");
    let (caller, _awaited) = Responder::promise();
    node.snapshot(&mut outside, caller).expect("it runs");
    node.apply_turn(&mut outside).expect("it runs");
    node.snapshot_turn(&mut outside).expect("it runs");
    files.damage_up_to(1);
    // Node 3 has an empty log, which the leader's log no longer continues.
    node.receive(&mut outside, world.acknowledged(3, 1, 1, 0));

    let (reads, applies) = (node.clone(), node.clone());
    world.thread("transfer", move |outside| {
        let mut open = OpenSnapshots::default();
        for _ in ["damaged", "new"] {
            reads.transfer_turn(outside, &mut open).expect("it runs");
        }
    });
    world.thread("apply", move |outside| {
        for _ in ["apply", "freeze"] {
            applies.apply_turn(outside).expect("it runs");
        }
    });
    world.thread("snapshot", move |outside| {
        node.snapshot_turn(outside).expect("it runs");
    });
    let there = world.clone();
    world.finally(move || assert!(there.pieces(1) > 0, "the new snapshot is sent"));
}

fn lost_files(world: &World) {
    let files = SnapshotFiles::default();
    let spec = NodeSpec::new(1, 3).instant().snapshot_files(&files);
    let node = leader(world, spec, 1);
    files.damage_up_to(u64::MAX);
    let checks = node.clone();
    world.thread("transfer", move |outside| checks.transfer_loop(outside));
    let time = node.clone();
    world.thread("time", move |outside| time.monitor().tick(outside, LATER));
    let confirmation = world.acknowledged(2, 1, 1, 1);
    world.elected(2, 2, 3);
    let there = world.clone();
    world.thread("receiver", move |outside| {
        node.receive(outside, confirmation);
        if node.status(outside).transferring_to.is_some() {
            there.reached("hands over");
        }
        node.receive(outside, heartbeat(2, 1, 2));
        let end = node.await_leadership(outside, None, |_| false);
        let why = end.expect_err("only the end of the node ends this wait");
        assert!(why.to_string().contains("the files are lost"), "{why}");
        there.reached("stopped");
    });
}

fn hung_write(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).hard_state(1, None));
    world.elected(2, 1, 3);
    let mut outside = Outside::claim("receiver");
    node.receive(
        &mut outside,
        world.append((2, 1, 1), at(0, 0), vec![noop(1)], 0),
    );
    // Past the election deadline, the leader thread has no other timer.
    node.monitor().tick(&mut outside, Time::from_millis(500));
    let (writes, watches) = (node.clone(), node.clone());
    world.thread("disk", move |outside| drop(writes.disk_turn(outside)));
    world.thread("leader", move |outside| watches.leader_loop(outside));
    let there = world.clone();
    world.thread("time", move |outside| {
        node.monitor().tick(outside, LATER);
        let status = node.status(outside);
        let hangs = status.disk.condition == DiskCondition::Hung;
        assert!(!hangs || status.durable_index == 0, "the write has ended");
        there.reached(if hangs { "hung" } else { "not hung" });
        node.stop(outside, Stopped::Shutdown);
    });
}

/// A reply of node 3 to the first heartbeat, with this durable index.
fn reply(world: &World, index: u64) -> biglock::Message {
    let mut message = world.acknowledged(3, 1, 1, index);
    if let Body::AppendReply { beat, .. } = &mut message.body {
        beat.sent = DEADLINE;
    }
    message
}

fn removal(world: &World) {
    let node = leader(world, NodeSpec::new(1, 3).instant(), 1);
    let mut outside = Outside::claim("receiver");
    node.receive(&mut outside, world.acknowledged(2, 1, 1, 1));
    // Node 3 has answered the heartbeat, and still writes the entry.
    node.receive(&mut outside, reply(world, 0));
    receive(world, &node, "receiver", [reply(world, 1)]);
    let there = world.clone();
    world.thread("caller", move |outside| {
        let change = Change::Remove(NodeId(2));
        let waited = node.await_change(outside, &change, DEADLINE);
        waited.expect("it runs");
        let written = node.status(outside).details.followers[&NodeId(3)].matched;
        assert_eq!(written, 1, "a voter that has not written counts");
        let begun = node.guarded_change(outside, &change, DEADLINE, Responder::call(|_, _| {}));
        begun.expect("both remaining voters write");
        there.reached("removed");
    });
}
