//! Models of partly failed disks: corrupt snapshots, lost files, and writes that hang.

mod repair;

use biglock::node::{OpenSnapshots, Responder};
use biglock::raft::{Body, Change};
use biglock::{DiskCondition, Message, NodeId, Outside, Stopped, Time};

use super::storing_snapshots::{save_snapshot, with_files};
use crate::harness::{Model, Topic};
use crate::world::{DEADLINE, NodeSpec, Wire, World, at, heartbeat, noop};
use biglock_spec::snapshot_files::SnapshotFiles;

const DEGRADED: Model = Model::about(Topic::Storage, &["degraded-disks"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "degraded-replaced",
        property: "a snapshot that cannot be read wakes the threads that take a new one, and the follower gets that",
        threads: 3,
        goals: &[
            "committed entries",
            "a frozen state",
            "chunks of a snapshot",
        ],
        body: replaced,
        ..DEGRADED
    },
    Model {
        name: "degraded-lost-files",
        property: "an idle leader that has lost its files stops, but not before its transfer of the leadership has ended",
        threads: 3,
        goals: &["chunks of a snapshot", "hands over", "stopped"],
        body: lost_files,
        ..DEGRADED
    },
    Model {
        name: "degraded-repair",
        property: "a node with lost files saves a snapshot and restates its log at once, and keeps an entry that arrives meanwhile",
        threads: 3,
        goals: &["committed entries"],
        body: repair::during_writes,
        ..DEGRADED
    },
    Model {
        name: "degraded-repair-fails",
        property: "a failed repair does not stop its node, and another follows when the pause ends",
        threads: 3,
        goals: &["committed entries", "a frozen state"],
        body: repair::after_a_failure,
        ..DEGRADED
    },
    Model {
        name: "degraded-hung-write",
        property: "a write sets the timer of the leader thread, which reports the disk as hung unless the write ends first",
        threads: 3,
        goals: &["the next heartbeat", "hung", "not hung"],
        body: hung_write,
        ..DEGRADED
    },
    Model {
        name: "degraded-hung-files",
        property: "a leader whose files hang steps down if a callback blocks, and stays during a long iteration of short ones",
        threads: 2,
        goals: &["the next heartbeat", "stays", "steps down"],
        body: hung_files,
        ..DEGRADED
    },
    Model {
        name: "degraded-removal",
        property: "a removal waits until the remaining voters have written, and the confirmation wakes its caller",
        threads: 2,
        goals: &["a caller waits", "removed"],
        body: removal,
        ..DEGRADED
    },
];

/// A time late enough that a pending write counts as hung, and that the periodic check for lost
/// files is due.
const LATER: Time = Time::from_millis(2000);

fn replaced(world: &World) {
    let files = SnapshotFiles::default();
    let node = world.leader(with_files(&files).wire(Wire::Answered), 1);
    let outside = &mut Outside::claim("caller");
    save_snapshot(&node, outside);
    files.damage_up_to(1);
    // Node 3 reports an empty log. The leader's log is compacted, so it must send a snapshot.
    node.receive(outside, world.acknowledged(3, 1, 1, 0));

    world.thread_with(&node, "transfer", |_, node, outside| {
        let mut open = OpenSnapshots::default();
        for _ in ["damaged", "new"] {
            node.transfer_iteration(outside, &mut open)
                .expect("it runs");
        }
    });
    world.thread_with(&node, "apply", |_, node, outside| {
        for _ in ["apply", "freeze"] {
            node.apply_iteration(outside).expect("it runs");
        }
    });
    world.thread_with(&node, "snapshot", |_, node, outside| {
        node.snapshot_iteration(outside).expect("it runs");
    });
    world.finally_with(|world| assert!(world.chunks(1) > 0, "the new snapshot is sent"));
}

fn lost_files(world: &World) {
    let files = SnapshotFiles::default();
    let node = world.leader(with_files(&files).instant(), 1);
    files.damage_up_to(u64::MAX);
    world.node_thread(&node, "transfer");
    world.pass_time(&node, LATER);
    let ack = world.acknowledged(2, 1, 1, 1);
    world.elected(2, 2, 3);
    world.thread_with(&node, "receiver", |world, node, outside| {
        node.receive(outside, ack);
        if node.status(outside).transferring_to.is_some() {
            world.reached("hands over");
        }
        node.receive(outside, heartbeat(2, 1, 2));
        let end = node.await_leadership(outside, None, |_| false);
        let why = end.expect_err("only the end of the node ends this wait");
        assert!(why.to_string().contains("the files are lost"), "{why}");
        world.reached("stopped");
    });
}

fn hung_write(world: &World) {
    let node = world.follower(NodeSpec::new(1, 3).hard_state(1, None));
    let outside = &mut Outside::claim("receiver");
    node.receive(outside, world.append((2, 1, 1), at(0, 0), vec![noop(1)], 0));
    // Move past the election deadline, so that the only timer left for the leader thread is the one
    // that detects a hung write.
    node.monitor().tick(outside, Time::from_millis(500));
    world.thread_with(&node, "disk", |_, node, outside| {
        _ = node.disk_iteration(outside)
    });
    world.node_thread(&node, "leader");
    world.thread_with(&node, "time", |world, node, outside| {
        node.monitor().tick(outside, LATER);
        let status = node.status(outside);
        let hangs = status.disk.condition == DiskCondition::Hung;
        assert!(!hangs || status.durable_index == 0, "the write has ended");
        world.reached(if hangs { "hung" } else { "not hung" });
        node.stop(outside, Stopped::Shutdown);
    });
}

fn hung_files(world: &World) {
    let node = world.leader(with_files(&SnapshotFiles::default()), 1);
    let outside = &mut Outside::claim("caller");
    let blocks = world.choose([false, true]);
    // The apply thread counts as blocked if a single callback runs for over 1.3 s. The callbacks
    // here keep it busy from 2 s to 4 s on the clock. If `blocks` is set, one callback takes all
    // that time. Otherwise two callbacks take 1 s each, which is within the limit.
    for &(command, ends) in [("a", 3000), ("b", 4000)].iter().skip(blocks.into()) {
        let own = node.clone();
        let callback = Responder::call(move |outside: &Outside, _| {
            let outside = &mut outside.again();
            own.monitor().tick(outside, Time::from_millis(ends));
            if blocks {
                let end = own.await_leadership(outside, None, |now| now.leader.is_none());
                end.expect("it runs");
            }
        });
        let proposed = world.propose_then(&node, outside, command, callback);
        proposed.expect("it leads");
    }
    let last = node.status(outside).last_log.index;
    node.receive(outside, world.acknowledged(2, 1, 1, last));
    node.apply_iteration(outside).expect("it runs");
    node.monitor()
        .enter(outside, "take chunks of a snapshot", |section| {
            let now = section.now();
            section.take_accesses(now, true);
        });
    node.monitor().tick(outside, LATER);

    world.node_thread(&node, "leader");
    world.thread_with(&node, "apply", move |world, node, outside| {
        node.apply_iteration(outside).expect("it runs");
        let stays = node.status(outside).leader.is_some();
        assert!(stays || blocks, "a busy apply thread counts as blocked");
        world.reached(if stays { "stays" } else { "steps down" });
        node.stop(outside, Stopped::Shutdown);
    });
}

/// Node 3's reply to the first heartbeat. It reports that its log is durable up to `index`.
fn reply(world: &World, index: u64) -> Message {
    let mut message = world.acknowledged(3, 1, 1, index);
    if let Body::AppendReply { beat, .. } = &mut message.body {
        beat.sent = DEADLINE;
    }
    message
}

fn removal(world: &World) {
    let node = world.leader(NodeSpec::new(1, 3).instant(), 1);
    let outside = &mut Outside::claim("receiver");
    node.receive(outside, world.acknowledged(2, 1, 1, 1));
    // Node 3 has answered the heartbeat, but has not finished writing entry 1.
    node.receive(outside, reply(world, 0));
    world.receive(&node, "receiver", [reply(world, 1)]);
    world.thread_with(&node, "caller", |world, node, outside| {
        let change = Change::Remove(NodeId(2));
        let waited = node.await_change(outside, &change, DEADLINE);
        waited.expect("it runs");
        let written = node.status(outside).details.followers[&NodeId(3)].matched;
        assert_eq!(written, 1, "a voter that has not written counts");
        let begun = node.guarded_change(outside, &change, DEADLINE, Responder::call(|_, _| {}));
        begun.expect("both remaining voters write");
        world.reached("removed");
    });
}
