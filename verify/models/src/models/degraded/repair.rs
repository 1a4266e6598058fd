//! A follower repairs the loss of its files with a snapshot, and a write that restates its log.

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

/// A follower with two applied entries, whose next check of the files is due.
fn before_a_check(world: &World, spec: NodeSpec) -> Arc<NodeThreads> {
    let node = world.follower_with_command(spec);
    let applied = node.apply_iteration(&mut Outside::claim("apply"));
    applied.expect("it runs");
    node.monitor()
        .tick(&mut Outside::claim("time"), FIRST_CHECK);
    node
}

/// The leader's message with the committed entry at `index`.
fn entry(world: &World, index: u64, name: &'static str) -> Message {
    let entries = vec![command(1, name)];
    world.append((2, 1, 1), at(1, index - 1), entries, index)
}

/// Runs the apply thread until it has frozen the state.
fn freeze(node: &NodeThreads, outside: &mut Outside) {
    while !(node.monitor()).enter(outside, "inspect", |state| state.has_frozen()) {
        node.apply_iteration(outside).expect("it runs");
    }
}

/// The first two entries are still being written when the loss is found, and a third one arrives.
pub(super) fn during_writes(world: &World) {
    let files = SnapshotFiles::default();
    let node = before_a_check(world, NodeSpec::new(1, 3).snapshot_files(&files));
    files.report_loss(true);
    let new = entry(world, 3, "b");
    world.thread_with(&node, "transfer", |_, node, outside| {
        let checked = node.transfer_iteration(outside, &mut OpenSnapshots::default());
        checked.expect("it runs");
        node.receive(outside, new);
    });
    world.thread_with(&node, "apply", |_, node, outside| {
        freeze(node, outside);
        node.snapshot_iteration(outside).expect("it runs");
    });
    world.thread_with(&node, "disk", |world, node, outside| {
        while world.disk(1).snapshot.is_none() || world.disk(1).log.last().index < 3 {
            node.disk_iteration(outside).expect("it runs");
        }
    });
    world.finally_with(move |world| {
        let status = node.status(&mut Outside::claim("caller"));
        assert!(status.disk.damaged, "only a check gives the all-clear");
        let stored = world.disk(1).snapshot.expect("the snapshot is recorded");
        assert_eq!(status.last_snapshot, stored.last);
    });
}

/// The first repair's snapshot cannot be opened. The next entry is applied at any time.
pub(super) fn after_a_failure(world: &World) {
    let files = SnapshotFiles::default();
    let node = before_a_check(world, with_files(&files));
    files.report_loss(false);
    let (outside, mut open) = (&mut Outside::claim("caller"), OpenSnapshots::default());
    node.transfer_iteration(outside, &mut open)
        .expect("it runs");
    freeze(&node, outside);
    files.damage_up_to(2);

    node.receive(outside, entry(world, 3, "b"));
    world.thread_with(&node, "snapshot", move |world, node, outside| {
        node.snapshot_iteration(outside).expect("it runs");
        let recorded = world.disk(1).snapshot;
        assert!(recorded.is_none(), "the log records a missing snapshot");
        files.damage_up_to(0);
        node.monitor().tick(outside, PAUSE_END);
        let second = node.snapshot_iteration(outside);
        second.expect("a failed repair does not stop the node");
    });
    world.thread_with(&node, "transfer", move |_, node, outside| {
        node.transfer_iteration(outside, &mut open)
            .expect("it runs");
    });
    world.thread_with(&node, "apply", |_, node, outside| {
        // In either order.
        for _ in ["apply", "freeze"] {
            node.apply_iteration(outside).expect("it runs");
        }
        let now = node.monitor().clock().now();
        assert_eq!(now, PAUSE_END, "a repair begins during the pause");
    });
    world.finally_with(|world| {
        assert!(world.disk(1).snapshot.is_some(), "the second repair fails");
    });
}
