//! A follower repairs the loss of its files with a snapshot.

use std::sync::Arc;

use biglock::node::{NodeThreads, OpenSnapshots};
use biglock::{Message, Outside, Time};
use biglock_spec::snapshot_files::SnapshotFiles;

use super::super::storing_snapshots::with_files;
use crate::world::{NodeSpec, World, at, command};

/// When the first check of the files is due.
const FIRST_CHECK: Time = Time::from_millis(1000);

/// When the pause ends that follows an attempt at the time of the first check.
const PAUSE_END: Time = Time::from_millis(11_000);

/// A follower with two committed entries, whose next check of the files is due and finds a loss.
fn with_lost_files(world: &World, spec: NodeSpec, files: &SnapshotFiles) -> Arc<NodeThreads> {
    let node = world.follower_with_command(spec);
    files.report_loss();
    node.monitor()
        .tick(&mut Outside::claim("time"), FIRST_CHECK);
    node
}

/// The leader's message with the committed entry at `index`.
fn entry(world: &World, index: u64, name: &'static str) -> Message {
    let entries = vec![command(1, name)];
    world.append((2, 1, 1), at(1, index - 1), entries, index)
}

/// The first two entries are applied, but still being written, when the loss is found.
pub(super) fn after_a_write(world: &World) {
    let files = SnapshotFiles::default();
    let node = with_lost_files(world, NodeSpec::new(1, 3).snapshot_files(&files), &files);
    let applied = node.apply_turn(&mut Outside::claim("apply"));
    applied.expect("it runs");
    let new = entry(world, 3, "b");
    world.thread_with(&node, "transfer", |_, node, outside| {
        let checked = node.transfer_turn(outside, &mut OpenSnapshots::default());
        checked.expect("it runs");
        node.receive(outside, new);
    });
    world.thread_with(&node, "disk", |world, node, outside| {
        while world.disk(1).log.last().index < 3 {
            node.disk_turn(outside).expect("it runs");
        }
    });
    world.thread_with(&node, "apply", |world, node, outside| {
        loop {
            node.apply_turn(outside).expect("it runs");
            let (is_frozen, applied, durable) = node.monitor().enter(outside, "inspect", |state| {
                let raft = &state.raft;
                (state.has_frozen(), raft.applied(), raft.durable_log())
            });
            if is_frozen {
                assert_eq!(applied, 3, "an entry from before the loss causes a repair");
                assert_eq!(durable, 3, "a repair begins before its entry is durable");
                return;
            }
            if applied == 3 && durable < 3 {
                world.reached("applied before it is durable");
            }
        }
    });
    world.finally(move || {
        let outside = &mut Outside::claim("snapshot");
        node.snapshot_turn(outside).expect("it runs");
        let status = node.status(outside);
        assert!(status.disk.damaged, "only a check gives the all-clear");
        assert_eq!(status.last_snapshot.index, 3);
    });
}

/// The first repair's snapshot cannot be opened. The next entry is applied at any time.
pub(super) fn after_a_failure(world: &World) {
    let files = SnapshotFiles::default();
    let node = with_lost_files(world, with_files(&files), &files);
    let (outside, mut open) = (&mut Outside::claim("caller"), OpenSnapshots::default());
    node.transfer_turn(outside, &mut open).expect("it runs");
    node.receive(outside, entry(world, 3, "b"));
    while !node
        .monitor()
        .enter(outside, "inspect", |state| state.has_frozen())
    {
        node.apply_turn(outside).expect("it runs");
    }
    files.damage_up_to(3);

    node.receive(outside, entry(world, 4, "c"));
    world.thread_with(&node, "snapshot", |world, node, outside| {
        node.snapshot_turn(outside).expect("it runs");
        let recorded = world.disk(1).snapshot;
        assert!(recorded.is_none(), "the log records a missing snapshot");
        node.monitor().tick(outside, PAUSE_END);
        let second = node.snapshot_turn(outside);
        second.expect("a failed repair does not stop the node");
    });
    world.thread_with(&node, "transfer", move |_, node, outside| {
        node.transfer_turn(outside, &mut open).expect("it runs");
    });
    world.thread_with(&node, "apply", |_, node, outside| {
        for _ in ["apply", "freeze"] {
            node.apply_turn(outside).expect("it runs");
        }
        let now = node.monitor().clock().now();
        assert_eq!(now, PAUSE_END, "a repair begins during the pause");
    });
    world.finally_with(|world| {
        let stored = world.disk(1).snapshot.expect("the second repair succeeds");
        assert_eq!(stored.last.index, 4);
    });
}
