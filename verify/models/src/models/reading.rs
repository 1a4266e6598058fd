//! Models in which linearizable reads and fencing token requests race with the loss of leadership.

use std::sync::Arc;

use biglock::node::NodeThreads;
use biglock::raft::Body;
use biglock::{ConfirmError, Node, Outside, Term};

use crate::harness::{Model, Size, Topic};
use crate::world::{NodeSpec, Wire, World, at, command, heartbeat, message, noop};

const READING: Model = Model::about(Topic::Commits, &["section-8-reads"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "reading-term-change",
        property: "a superseded leader serves no read: a read sees everything that was committed before it began",
        rules: &["lock-5", "section-8-reads"],
        threads: 3,
        goals: &["served before the next leader", "not served"],
        body: term_change,
        ..READING
    },
    Model {
        name: "reading-first-entry",
        property: "a read waits until the leader has committed an entry of its own term",
        threads: 3,
        goals: &["served", "not served"],
        body: first_entry,
        ..READING
    },
    Model {
        name: "confirming-term-change",
        property: "a superseded leader gets no fencing token, also if the next leader answers its read",
        rules: &["fencing"],
        threads: 3,
        goals: &[
            "confirmed",
            "not the leader",
            "deposed during the call",
            "the node stopped",
        ],
        body: confirmation,
        ..READING
    },
];

pub const WIDER: &[Model] = &[Model {
    name: "reads-deep",
    property: "reads after and during a proposal see every committed entry, also if another leader follows",
    size: Size::Deep,
    goals: &[
        "committed",
        "read its own",
        "served before the next leader",
        "not served",
    ],
    body: with_a_proposal,
    ..READING
}];

/// Creates node 1 as the leader of term 1. At any moment, another thread makes node 3 the leader of
/// term 2 without telling node 1, and calls `then`.
fn superseded_leader(
    world: &World,
    then: fn(&World, &NodeThreads, &mut Outside),
) -> Arc<NodeThreads> {
    let node = world.leader(NodeSpec::new(1, 3).wire(Wire::Answered).instant(), 1);
    world.thread_with(&node, "the other side", move |world, node, outside| {
        node.monitor().disturb(outside);
        world.elected(3, 2, 2);
        then(world, node, outside);
    });
    node
}

/// Makes a linearizable read on node 1. It must fail if term 2 had a leader before the read began.
fn read(world: &World, node: &NodeThreads, outside: &mut Outside) {
    node.monitor().disturb(outside);
    let is_superseded = world.leader_of(2).is_some();
    match world.read(node, outside) {
        Ok(()) if is_superseded => panic!("a leader of an earlier term served a read"),
        Ok(()) => world.reached("served before the next leader"),
        Err(_) => world.reached("not served"),
    }
}

/// A read on node 1 races with the election of node 3, which commits its no-op before node 1 hears
/// of the new term.
fn term_change(world: &World) {
    let node = superseded_leader(world, |world, node, outside| {
        world.committed_elsewhere(2);
        world.note("the other side", "node 3 leads term 2, and commits entry 2");
        node.receive(outside, world.append((3, 1, 2), at(1, 1), vec![noop(2)], 2));
    });
    world.thread_with(&node, "caller", read);
    // If node 1 has become a follower, it asks node 3 for a read index and never gets a reply. Stop
    // the node, so that the read returns.
    world.pass_time_and_stop(&node, &[]);
}

/// While the leader is replaced, one caller reads, and another proposes a command and then reads.
fn with_a_proposal(world: &World) {
    let node = superseded_leader(world, |world, node, outside| {
        node.receive(outside, world.assume_sent(heartbeat(3, 1, 2)));
    });
    world.thread_with(&node, "caller a", read);
    world.thread_with(&node, "caller b", |world, node, outside| {
        let is_committed = matches!(world.propose_and_wait(node, outside, "a"), Ok(Ok(_)));
        if is_committed && world.read(node, outside).is_ok() {
            world.reached("read its own");
        }
    });
    world.pass_time_and_stop(&node, &[]);
}

/// `confirm_leadership` on node 1 races with the election of node 3. Node 3 then sends node 1 a
/// read index, which would serve an ordinary read but must not confirm node 1's leadership.
fn confirmation(world: &World) {
    let threads = superseded_leader(world, |world, node, outside| {
        world.note("the other side", "node 3 leads term 2");
        let entries = world.append((3, 1, 2), at(1, 1), vec![noop(2)], 1);
        let (read, index) = (0, Some(1));
        let answer = world.assume_sent(message(3, 1, 2, Body::ReadIndexReply { read, index }));
        node.receive(outside, entries);
        node.receive(outside, answer);
    });
    let node = Arc::new(Node::over(threads.clone()));
    let caller = node.clone();
    world.thread_with(&threads, "caller", move |world, threads, outside| {
        threads.monitor().disturb(outside);
        let is_superseded = world.leader_of(2).is_some();
        world.reached(match caller.confirm_leadership() {
            Ok(token) => {
                assert!(!is_superseded, "a superseded leader is confirmed");
                assert_eq!(token, Term(1), "the token is the term that the node led");
                "confirmed"
            }
            Err(ConfirmError::NotLeader { .. }) => "not the leader",
            Err(ConfirmError::Unconfirmed) => "deposed during the call",
            Err(ConfirmError::Stopped(_)) => "the node stopped",
            Err(why) => panic!("a single call is refused: {why}"),
        });
    });
    world.pass_time_and_stop(&threads, &[]);
    world.finally(move || drop(node));
}

/// Node 2 committed an entry in term 1. Node 1 also has that entry, and now leads term 2. Until
/// node 1 commits its own no-op, it cannot know that the older entry is committed.
fn first_entry(world: &World) {
    world.elected(2, 1, 3);
    world.committed_elsewhere(1);
    let disk = NodeSpec::new(1, 3).stored(1, vec![command(1, "a")]);
    // Cut the link during the election, so that the no-op is still uncommitted when the threads
    // start.
    world.cut(1, 2);
    let node = world.leader(disk.wire(Wire::Answered).instant(), 2);
    world.mend();
    world.thread_with(&node, "caller", |world, node, outside| {
        let is_served = world.read(node, outside).is_ok();
        world.reached(if is_served { "served" } else { "not served" });
    });
    world.receive(&node, "receiver", [world.acknowledged(2, 1, 2, 2)]);
    world.pass_time_and_stop(&node, &[]);
}
