//! Models in which proposals race with disk writes, retries and the loss of leadership. Every
//! proposer must get a correct result, and none may wait forever.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use biglock::node::{NodeThreads, Reply, Responder};
use biglock::{Outside, Payload, SessionReply, SessionRequest, Stopped, Time};

use crate::harness::{Model, Size, Topic};
use crate::world::{NEXT_DEADLINE, NodeSpec, Wire, World, at, command, noop, request};

const RULES: &[&str] = &["ends", "figure-3-machine", "section-8-once"];
const PROPOSING: Model = Model::about(Topic::Commits, RULES);

pub const MODELS: &[Model] = &[
    Model {
        name: "proposing-deposed",
        property: "a proposer gets a correct result, even if a higher term arrives or the node stops",
        goals: &[
            "committed",
            "refused",
            "stopped while it waited",
            "a leader steps down",
        ],
        body: deposed,
        ..PROPOSING
    },
    Model {
        name: "proposing-replaced",
        property: "if the next leader replaces a proposal, its proposer learns that it is lost, and nothing else ends the wait",
        rules: &["lock-5", "figure-3-machine", "section-8-once"],
        threads: 3,
        goals: &["lost", "refused"],
        body: replaced,
        ..PROPOSING
    },
    Model {
        name: "proposing-kept",
        property: "if the next leader commits a proposal, its proposer gets the reply, although the node no longer leads",
        rules: &[
            "figure-3-completeness",
            "figure-3-machine",
            "section-8-once",
        ],
        threads: 3,
        goals: &["committed", "a leader steps down"],
        body: kept,
        ..PROPOSING
    },
    Model {
        name: "proposing-given-up",
        property: "a proposal without any further message ends as unknown after a timeout",
        threads: 3,
        goals: &[
            "unknown",
            "refused",
            "stopped while it waited",
            "a leader steps down",
        ],
        body: given_up,
        ..PROPOSING
    },
    Model {
        name: "proposing-own-disk",
        property: "a leader counts itself for an entry only when its own disk holds it",
        rules: &[
            "figure-3-append-only",
            "figure-3-completeness",
            "figure-3-machine",
            "figure-2-durable",
            "section-8-once",
        ],
        threads: 3,
        goals: &["committed", "something to write", "committed entries"],
        body: |world| own_disk(world, None, "a"),
        ..PROPOSING
    },
    Model {
        name: "sessions-repeated",
        property: "a request that two threads send with the same number runs once, and both get the reply",
        size: Size::Larger,
        threads: 3,
        goals: &["the second had the first one's reply", "committed entries"],
        body: repeated,
        ..Model::about(Topic::Sessions, &["section-8-once"])
    },
];

pub const WIDER: &[Model] = &[Model {
    name: "wider-two-writes",
    property: "if a follower has two proposals before the leader's disk has them, each is committed when the disk has it, in order",
    rules: &["figure-3-machine"],
    size: Size::Larger,
    threads: 3,
    goals: &["committed", "something to write", "committed entries"],
    body: |world| own_disk(world, Some("a"), "b"),
    ..PROPOSING
}];

/// Adds a thread that proposes `command` and waits for the result.
fn proposer(world: &World, node: &Arc<NodeThreads>, name: &'static str, command: &'static str) {
    world.thread_with(node, name, move |world, node, outside| {
        if world.propose_and_wait(node, outside, command).is_err() {
            world.reached("refused");
        }
    });
}

fn deposed(world: &World) {
    let node = world.leader(NodeSpec::new(1, 3).wire(Wire::Answered).instant(), 1);
    proposer(world, &node, "caller a", "a");
    world.thread_with(&node, "caller b", |world, node, outside| {
        // This thread does not wait: a callback gets the result.
        if world.propose(node, outside, "b").is_err() {
            world.reached("refused");
        }
    });
    world.receive(&node, "receiver", [request(3, 1, 2)]);
    world.pass_time_and_stop(&node, &[]);
    world.finally_with(World::assert_all_decided);
}

fn replaced(world: &World) {
    let node = world.leader(NodeSpec::new(1, 3).instant(), 1);
    // Commit the no-op of term 1. The next leader, node 3, keeps it but overwrites the proposals.
    let outside = &mut Outside::claim("receiver");
    node.receive(outside, world.acknowledged(2, 1, 1, 1));
    proposer(world, &node, "caller a", "a");
    proposer(world, &node, "caller b", "b");
    world.elected(3, 2, 2);
    let first = world.append((3, 1, 2), at(1, 1), vec![noop(2)], 1);
    let second = world.append((3, 1, 2), at(2, 2), vec![], 2);
    world.receive(&node, "receiver", [first, second]);
    world.finally_with(World::assert_all_decided);
}

fn kept(world: &World) {
    let node = world.leader(NodeSpec::new(1, 3).instant(), 1);
    let outside = &mut Outside::claim("receiver");
    node.receive(outside, world.acknowledged(2, 1, 1, 1));
    // Propose two commands before the threads start. The next leader, node 3, has both. The caller
    // of "a" blocks for its result, whereas "b" uses a callback.
    let (caller, awaited) = Responder::promise();
    let proposed = world.propose_then(&node, outside, "a", caller);
    assert!(proposed.is_ok() && world.propose(&node, outside, "b").is_ok());
    world.thread_with(&node, "caller", |world, node, outside| {
        node.monitor().disturb(outside);
        let result = awaited.wait(outside).expect("every proposal is decided");
        assert!(result.is_ok(), "the next leader committed it: {result:?}");
        world.decided("a", &result);
    });
    world.elected(3, 2, 2);
    let entries = vec![command(1, "a"), command(1, "b"), noop(2)];
    let first = world.append((3, 1, 2), at(1, 1), entries, 2);
    let second = world.append((3, 1, 2), at(2, 4), vec![], 4);
    world.receive(&node, "receiver", [first.clone(), second]);
    world.receive(&node, "receiver'", [first]);
    world.finally_with(World::assert_all_decided);
}

/// The leader hears from no follower, so it steps down. Later, its pending proposal times out.
fn given_up(world: &World) {
    let node = world.leader(NodeSpec::new(1, 3).check_quorum().instant(), 1);
    proposer(world, &node, "caller", "a");
    world.node_thread(&node, "leader");
    world.pass_time_and_stop(&node, &[NEXT_DEADLINE, Time::from_millis(1300)]);
    world.finally_with(World::assert_all_decided);
}

/// Races a proposer with the leader's disk and apply threads. The proposer submits `earlier`, if
/// given, and then `command`, but waits only for the result of `command`.
fn own_disk(world: &World, earlier: Option<&'static str>, command: &'static str) {
    let node = world.settled_leader();
    let ack = world.acknowledged(2, 1, 1, 2 + u64::from(earlier.is_some()));
    world.thread_with(&node, "caller", move |world, node, outside| {
        if let Some(earlier) = earlier {
            assert!(world.propose(node, outside, earlier).is_ok());
        }
        let (caller, awaited) = Responder::promise();
        let proposed = world.propose_then(node, outside, command, caller);
        assert!(proposed.is_ok(), "nothing ends the leadership");
        // The follower's acknowledgement may arrive before the leader's own write has finished.
        node.receive(outside, ack);
        let result = awaited.wait(outside).expect("every proposal is decided");
        assert!(result.is_ok(), "a majority has it: {result:?}");
        world.decided(command, &result);
        node.stop(outside, Stopped::Shutdown);
    });
    world.node_thread(&node, "disk");
    world.node_thread(&node, "apply");
    world.finally_with(World::assert_all_decided);
}

fn repeated(world: &World) {
    let node = world.leader(NodeSpec::new(1, 1).instant_disk(), 1);
    let (outside, patience) = (&mut Outside::claim("caller"), Duration::from_secs(60));
    let open = Payload::Session(SessionRequest::Open { patience }.into());
    let (caller, awaited) = Responder::promise();
    assert!(node.propose(outside, [(open, caller)]).1.is_ok());
    // Apply the no-op at index 1, and the entry that opens the session at index 2.
    while node.status(outside).applied_index < 2 {
        node.apply_iteration(outside).expect("it runs");
    }
    let session = match awaited.wait(outside) {
        Some(Ok(Reply::Session(SessionReply::Opened { session }))) => session,
        other => panic!("a session is opened, not {other:?}"),
    };
    let done = Arc::new(AtomicUsize::new(0));
    for name in ["caller a", "caller b"] {
        let done = done.clone();
        world.thread_with(&node, name, move |world, node, outside| {
            let call = SessionRequest::Call {
                session,
                sequence: 1,
                seen: 1,
                command: "add one".into(),
            };
            let (caller, awaited) = Responder::promise();
            let (_, proposed) = node.propose(outside, [(Payload::Session(call.into()), caller)]);
            assert!(proposed.is_ok(), "nothing ends the leadership");
            let expected = SessionReply::Done("add one".into());
            match awaited.wait(outside) {
                Some(Ok(Reply::Session(reply))) => assert_eq!(reply, expected),
                other => panic!("both have the reply, not {other:?}"),
            }
            if done.fetch_add(1, Ordering::Relaxed) == 1 {
                world.reached("the second had the first one's reply");
                assert_eq!(world.ran(1, "add one"), 1, "it is run once");
                node.stop(outside, Stopped::Shutdown);
            }
        });
    }
    world.node_thread(&node, "apply");
}
