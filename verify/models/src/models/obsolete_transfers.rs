//! Models in which a leader or a follower releases what it holds for an interrupted snapshot
//! transfer, while messages of that transfer still arrive.

use biglock::node::{OpenSnapshots, Responder};
use biglock::raft::{Body, HeartbeatRound};
use biglock::{Message, NodeId, Outside, SnapshotStore, Time};
use biglock_spec::snapshot_files::SnapshotFiles;

use super::storing_snapshots::{save_snapshot, with_files};
use crate::harness::{Model, Topic};
use crate::world::{TIMEOUT, World, at, command, noop};

const FILES: Model = Model::about(Topic::Snapshots, &["section-7"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "files-obsolete-part",
        property: "a follower discards a partial snapshot that its own covers, and only after the chunks that were still queued",
        threads: 2,
        goals: &["discarded at once", "discarded at the next check"],
        body: obsolete_part,
        ..FILES
    },
    Model {
        name: "files-silent-follower",
        property: "a leader either resumes a transfer to a long-silent follower, or starts over with its newer snapshot, which it must if the follower has lost its part",
        threads: 2,
        goals: &["resumed", "started over", "started over after a loss"],
        body: silent_follower,
        ..FILES
    },
];

/// Cuts the InstallSnapshot message `whole` down to a chunk that holds only the byte at `offset`.
fn one_byte(world: &World, whole: &Message, offset: usize) -> Message {
    let mut message = whole.clone();
    if let Body::InstallSnapshot { chunk, .. } = &mut message.body {
        chunk.head.take_if(|_| offset > 0);
        (chunk.offset, chunk.bytes) = (offset as u64, chunk.bytes.slice(offset..=offset));
    }
    world.assume_sent(message)
}

/// A follower's own snapshot makes a partly received snapshot obsolete while another chunk arrives.
/// The fake snapshot store panics if that chunk is written after the partial file was discarded.
fn obsolete_part(world: &World) {
    let (files, mut open) = (SnapshotFiles::default(), OpenSnapshots::default());
    let node = world.follower(with_files(&files));
    let outside = &mut Outside::claim("receiver");
    let whole = world.snapshot((2, 1, 1), at(1, 1), &[]);
    node.receive(outside, one_byte(world, &whole, 0));
    node.transfer_iteration(outside, &mut open)
        .expect("it runs");
    node.monitor().tick(outside, Time::from_millis(1000));

    let late_chunk = one_byte(world, &whole, 1);
    let entries = world.append((2, 1, 1), at(0, 0), vec![noop(1), command(1, "a")], 2);
    let (caller, has_saved) = biglock::lock::promise();
    world.thread_with(&node, "receiver", move |_, node, outside| {
        node.receive(outside, late_chunk);
        node.receive(outside, entries);
        save_snapshot(node, outside);
        caller.fulfill(outside, ());
    });
    world.thread_with(&node, "transfer", move |world, node, outside| {
        node.transfer_iteration(outside, &mut open)
            .expect("it runs");
        world.reached(match files.partial() {
            None => "discarded at once",
            Some(_) => "discarded at the next check",
        });
        has_saved.wait(outside);
        node.monitor().tick(outside, Time::from_millis(2000));
        node.transfer_iteration(outside, &mut open)
            .expect("it runs");
        assert!(
            files.partial().is_none(),
            "an obsolete part stays on the disk"
        );
        assert!(
            node.status(outside).leader.is_some(),
            "the node has stopped"
        );
    });
}

/// The heartbeat that gives up on a silent follower races with the follower's reply to a loss
/// check. That reply either acknowledges more, or reports that the follower has lost its part.
fn silent_follower(world: &World) {
    let has_lost_part = world.choose([false, true]);
    let node = world.leader(with_files(&SnapshotFiles::default()), 1);
    let (outside, mut open) = (&mut Outside::claim("caller"), OpenSnapshots::default());
    let (old, new) = (at(1, 1), at(1, 2));
    let reply = |received, beat| {
        let mut message = world.acknowledged(3, 1, 1, 0);
        message.body = Body::SnapshotReply {
            last: old,
            received,
            beat,
        };
        world.assume_sent(message)
    };
    node.receive(outside, world.acknowledged(2, 1, 1, old.index));
    save_snapshot(&node, outside);
    // Node 3 has an empty log, and acknowledges one byte of the old snapshot.
    node.receive(outside, world.acknowledged(3, 1, 1, 0));
    node.transfer_iteration(outside, &mut open)
        .expect("it runs");
    node.receive(outside, reply(1, HeartbeatRound::default()));
    let proposed = world.propose_then(&node, outside, "a", Responder::promise().0);
    proposed.expect("it leads");
    node.receive(outside, world.acknowledged(2, 1, 1, new.index));
    save_snapshot(&node, outside);
    // The second heartbeat without progress sends a loss check.
    for timeouts in [5, 10] {
        let now = Time::ZERO + TIMEOUT * timeouts;
        node.monitor().tick(outside, now);
        node.leader_iteration(outside).expect("it runs");
    }
    let mut raft = (node.monitor()).enter(outside, "inspect", |state| state.raft.clone());
    let queued = raft.take_chunks_to_send().pop().map(|it| it.message.body);
    let Some(Body::InstallSnapshot { beat: check, .. }) = queued else {
        panic!("the leader sends no loss check");
    };
    node.monitor().tick(outside, Time::ZERO + TIMEOUT * 300);

    let late_reply = reply(if has_lost_part { 0 } else { 2 }, check);
    world.thread_with(&node, "leader", |_, node, outside| {
        node.leader_iteration(outside).expect("it runs");
    });
    world.thread_with(&node, "receiver", move |world, node, outside| {
        node.receive(outside, late_reply);
        node.transfer_iteration(outside, &mut open)
            .expect("it runs");
        let monitor = node.monitor();
        let sent = monitor.enter(outside, "inspect", |state| state.raft.snapshots_sent());
        let progress = node.status(outside).details.followers[&NodeId(3)].snapshot;
        match (sent[0], progress.map(|progress| progress.received)) {
            (last, Some(2)) if last == old => world.reached("resumed"),
            (last, Some(0)) if last == new && has_lost_part => {
                world.reached("started over after a loss");
            }
            (last, Some(0)) if last == old => panic!("the leader restarts an obsolete snapshot"),
            (last, Some(0)) if last == new => world.reached("started over"),
            other => panic!("the leader mixes up two transfers: {other:?}"),
        }
    });
}
