//! A follower with a busy disk while leaders change.

use std::sync::Arc;

use biglock::node::NodeThreads;
use biglock::{Outside, Stopped};

use super::votes::receive;
use crate::harness::{GATED, Model};
use crate::world::{NodeSpec, World, at, command, noop};

pub const MODELS: &[Model] = &[
    Model {
        name: "replicating-truncation",
        property: "a finished write of a replaced entry does not make the new entry durable",
        threads: 4,
        goals: &[
            "something to write",
            "one write for both",
            "a write for each",
        ],
        body: truncation,
        ..GATED
    },
    Model {
        name: "replicating-restored",
        property: "an entry that is removed and restored during its write is durable only after the second write",
        threads: 4,
        goals: &["something to write", "a write for each"],
        body: restored,
        ..GATED
    },
    Model {
        name: "replicating-to-the-disk-thread",
        property: "entries and votes share the disk: a write that finds it busy follows later, and none is lost",
        threads: 4,
        goals: &["something to write", "both are durable"],
        body: shared_disk,
        ..GATED
    },
];

/// The disk thread.
fn disk(world: &World, node: &Arc<NodeThreads>) {
    let node = node.clone();
    world.thread("disk", move |outside| node.disk_loop(outside));
}

/// The leader of term 1 sends two entries. The leader of term 3 sends a different second entry.
fn truncation(world: &World) {
    // The thread that learns of a new term writes it immediately. So the term is durable, and the
    // entries wait for the disk thread.
    let node = world.node(NodeSpec::new(1, 3).hard_state(1, None));
    world.elected(2, 1, 3);
    world.elected(3, 3, 2);
    let first = world.append((2, 1, 1), at(0, 0), vec![noop(1), command(1, "a")], 0);
    let second = world.append((3, 1, 3), at(1, 1), vec![noop(3)], 0);
    node.receive(&mut Outside::claim("receiver"), first);
    // The node knows the term, and writes it, before the entry arrives.
    let heartbeat = world.append((3, 1, 3), at(1, 1), Vec::new(), 0);
    receive(world, &node, "receiver", [heartbeat, second]);
    disk(world, &node);
    let (stops, there) = (node.clone(), world.clone());
    world.thread("time", move |outside| {
        stops.monitor().disturb(outside);
        there.reached(match there.writes(1) {
            0 => "nothing was written",
            1 => "one write for both",
            _ => "a write for each",
        });
        stops.stop(outside, Stopped::Shutdown);
    });
    receive(world, &node, "waker", []);
}

/// The leaders of terms 1, 2 and 3. The second one removes an entry, and the third one, which got
/// it from the first, restores it.
fn restored(world: &World) {
    let node = world.node(NodeSpec::new(1, 5).hard_state(1, None));
    for (leader, term) in [(2, 1), (3, 2), (4, 3)] {
        world.elected(leader, term, 5);
        world.elected(leader, term, if leader == 2 { 3 } else { 2 });
    }
    let a = || command(1, "a");
    let first = world.append((2, 1, 1), at(0, 0), vec![noop(1), a()], 0);
    let second = world.append((3, 1, 2), at(1, 1), vec![noop(2)], 0);
    let third = world.append((4, 1, 3), at(1, 1), vec![a()], 0);
    node.receive(&mut Outside::claim("receiver"), first);
    receive(world, &node, "receiver 3", [second]);
    receive(world, &node, "receiver 4", [third]);
    disk(world, &node);
    let there = world.clone();
    world.thread("time", move |outside| {
        node.monitor().disturb(outside);
        if there.writes(1) > 2 {
            there.reached("a write for each");
        }
        node.stop(outside, Stopped::Shutdown);
    });
}

/// The disk thread writes entries. The thread that gives a vote writes the vote.
fn shared_disk(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).hard_state(1, None));
    world.elected(2, 1, 3);
    let entries = world.append((2, 1, 1), at(0, 0), vec![noop(1)], 0);
    receive(world, &node, "receiver 2", [entries]);
    let mut vote = crate::world::request(3, 1, 2);
    if let biglock::raft::Body::RequestVote { last, .. } = &mut vote.body {
        *last = at(1, 9);
    }
    receive(world, &node, "receiver 3", [vote]);
    disk(world, &node);
    let there = world.clone();
    world.thread("time", move |outside| {
        node.monitor().disturb(outside);
        let disk = there.disk(1);
        if disk.hard_state.voted_for.is_some() && disk.log.last().index > 0 {
            there.reached("both are durable");
        }
        node.stop(outside, Stopped::Shutdown);
    });
}
