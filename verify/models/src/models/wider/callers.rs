//! Several concurrent calls to a node, and events between them.

use std::sync::Arc;

use biglock::node::{NodeThreads, Responder};
use biglock::{
    Node, NodeId, Outside, ProposeError, ReadError, Stopped, Time, TransferError, Undecided,
};

use super::GATED;
use crate::harness::{Model, Start};
use crate::models::leading::leader;
use crate::models::votes::{pass_time_and_stop, receive};
use crate::world::{ASK_AGAIN, NodeSpec, Wire, World, at, command, heartbeat, noop};

pub const MODELS: &[Model] = &[
    Model {
        name: "wider-two-writes",
        property: "if a follower has two proposals before the leader's disk has them, each is committed when the disk has it, in order",
        threads: 3,
        goals: &["committed", "something to write", "committed entries"],
        body: two_writes,
        ..GATED
    },
    Model {
        name: "wider-asked",
        property: "two callers that wait for different results both learn of the shutdown",
        goals: &[
            "proposal",
            "read",
            "snapshot",
            "transfer",
            "something to write",
        ],
        body: asked,
        ..GATED
    },
    Model {
        name: "wider-asked-small",
        property: "two callers that wait for the same snapshot both learn of the shutdown",
        threads: 3,
        goals: &["snapshot"],
        body: asked_for_a_snapshot,
        ..GATED
    },
    Model {
        name: "wider-transfers",
        property: "two concurrent transfers to different nodes both get a result, and the leader accepts proposals again if both fail",
        goals: &[
            "a caller waits",
            "handed over",
            "refused",
            "another leads",
            "given up",
            "the node stopped",
        ],
        body: transfers,
        ..GATED
    },
    Model {
        name: "wider-installing",
        property: "a caller gets its snapshot while entries are applied and a leader's snapshot arrives, and each entry is applied once, in order",
        goals: &[
            "committed entries",
            "of some entries",
            "of all entries",
            "another was installed",
        ],
        body: installing,
        ..GATED
    },
    Model {
        name: "wider-shutdown-asked",
        property: "shutdown of a leader with an open proposal or read joins all threads, and the caller learns of it",
        threads: 5,
        goals: &[
            "stopped while it waited",
            "a read ended",
            "something to write",
        ],
        start: Start::Free,
        body: shutdown_asked,
        ..GATED
    },
];

/// The leader of term 1. Its no-op is written, committed and applied.
pub(super) fn settled(world: &World) -> Arc<NodeThreads> {
    let node = leader(world, NodeSpec::new(1, 3), 1);
    let mut outside = Outside::claim("disk");
    node.disk_turn(&mut outside).expect("it runs");
    node.receive(&mut outside, world.acknowledged(2, 1, 1, 1));
    node.apply_turn(&mut outside).expect("it runs");
    node
}

fn disk_and_apply(world: &World, node: Arc<NodeThreads>) {
    let writes = node.clone();
    world.thread("disk", move |outside| writes.disk_loop(outside));
    world.thread("apply", move |outside| node.apply_loop(outside));
}

fn two_writes(world: &World) {
    let node = settled(world);
    let (there, proposes) = (world.clone(), node.clone());
    let has = world.acknowledged(2, 1, 1, 3);
    world.thread("caller", move |outside| {
        assert!(there.propose(&proposes, outside, "a").is_ok());
        let (who, awaited) = Responder::promise();
        assert!(there.propose_then(&proposes, outside, "b", who).is_ok());
        proposes.receive(outside, has);
        let what = awaited.wait(outside).expect("every proposal is decided");
        assert!(what.is_ok(), "a majority has it: {what:?}");
        there.decided("b", &what);
        proposes.stop(outside, Stopped::Shutdown);
    });
    disk_and_apply(world, node);
    let there = world.clone();
    world.finally(move || there.all_told());
}

/// Waits for a result on a node that is stopped meanwhile. Returns whether the caller learned of
/// the stop.
fn ask(
    there: &World,
    node: &NodeThreads,
    outside: &mut Outside,
    what: &'static str,
    command: &'static str,
) -> bool {
    match what {
        "proposal" => {
            let (who, awaited) = Responder::promise();
            match there.propose_then(node, outside, command, who) {
                Err(ProposeError::Stopped(_)) => false,
                Err(ProposeError::Transferring) => false,
                Err(other) => panic!("it leads until it stops: {other}"),
                Ok(()) => {
                    let what = awaited.wait(outside).expect("every proposal is decided");
                    there.decided(command, &what);
                    matches!(what, Err(Undecided::Stopped(_)))
                }
            }
        }
        "read" => matches!(there.read(node, outside), Err(ReadError::Stopped(_))),
        "snapshot" => {
            let (who, awaited) = Responder::promise();
            let asked = node.snapshot(outside, who).is_ok();
            asked
                && awaited
                    .wait(outside)
                    .expect("every waiting caller gets a result")
                    .is_err()
        }
        _ => matches!(
            node.transfer(outside, NodeId(2)),
            Err(TransferError::Stopped(_))
        ),
    }
}

fn two_callers(world: &World, node: &Arc<NodeThreads>, first: &'static str, second: &'static str) {
    for (name, what, command) in [("caller a", first, "a"), ("caller b", second, "b")] {
        let (there, asks) = (world.clone(), node.clone());
        world.thread(name, move |outside| {
            if ask(&there, &asks, outside, what, command) {
                there.reached(what);
            }
        });
    }
}

fn asked_for_a_snapshot(world: &World) {
    let node = settled(world);
    two_callers(world, &node, "snapshot", "snapshot");
    pass_time_and_stop(world, &node, &[]);
}

fn asked(world: &World) {
    const ALL: [&str; 4] = ["proposal", "read", "snapshot", "transfer"];
    let first = world.choose(0..4usize);
    let second = world.choose(first..4usize);
    let node = settled(world);
    two_callers(world, &node, ALL[first], ALL[second]);
    let writes = node.clone();
    world.thread("disk", move |outside| writes.disk_loop(outside));
    pass_time_and_stop(world, &node, &[]);
    let there = world.clone();
    world.finally(move || there.all_told());
}

const GIVE_UP: &[Time] = &[ASK_AGAIN, Time::from_millis(210)];

/// One caller transfers the leadership to node 2, another one to node 3. One of these nodes elects
/// the other, or none is elected.
fn transfers(world: &World) {
    let node = leader(world, NodeSpec::new(1, 3).wire(Wire::Answered).instant(), 1);
    let next = world.choose([Some(2), Some(3), None]);
    for (name, to) in [("caller a", 2), ("caller b", 3)] {
        let (there, hands) = (world.clone(), node.clone());
        world.thread(name, move |outside| {
            let end = hands.transfer(outside, NodeId(to));
            there.reached(match end {
                Ok(seen) => {
                    assert_eq!(seen.leader, Some(NodeId(to)));
                    "handed over"
                }
                Err(TransferError::Failed(seen)) if seen.leader == Some(NodeId(1)) => "given up",
                Err(TransferError::Failed(seen)) => {
                    assert_ne!(seen.leader, Some(NodeId(to)));
                    "another leads"
                }
                Err(TransferError::Stopped(_)) => "the node stopped",
                Err(_) => "refused",
            });
        });
    }
    let leads = node.clone();
    world.thread("leader", move |outside| leads.leader_loop(outside));
    if let Some(next) = next {
        world.elected(next, 2, 5 - next);
        let (hears, news) = (node.clone(), world.said(heartbeat(next, 1, 2)));
        world.thread("receiver", move |outside| {
            hears.receive(outside, news);
            hears.stop(outside, Stopped::Shutdown);
        });
    } else {
        pass_time_and_stop(world, &node, GIVE_UP);
    }
}

/// The leader's snapshot covers as many entries as the log, or more.
fn installing(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).instant_disk());
    world.elected(2, 1, 3);
    let entries = world.append(
        (2, 1, 1),
        at(0, 0),
        vec![noop(1), command(1, "a"), command(1, "b")],
        3,
    );
    let theirs = world.choose([3, 5]);
    let state: &[_] = match theirs {
        3 => &[(2, "a"), (3, "b")],
        _ => &[(2, "a"), (3, "b"), (4, "c")],
    };
    let snapshot = world.snapshot((2, 1, 1), at(1, theirs), state);
    receive(world, &node, "receiver", [entries]);
    receive(world, &node, "receiver'", [snapshot]);
    let (there, wants) = (world.clone(), node.clone());
    world.thread("caller", move |outside| {
        let (who, awaited) = Responder::promise();
        wants.snapshot(outside, who).expect("nothing ends it");
        let taken = awaited
            .wait(outside)
            .expect("every waiting caller gets a result");
        let taken = taken.expect("nothing ends it").index;
        there.reached(match taken {
            5 => "another was installed",
            3 => "of all entries",
            _ => "of some entries",
        });
        wants.stop(outside, Stopped::Shutdown);
    });
    world.thread("apply", move |outside| node.apply_loop(outside));
}

/// All threads of a leader, and a caller that sends a request and then shuts down the node.
fn shutdown_asked(world: &World) {
    let engine = settled(world);
    let node = Node::run(engine.clone()).expect("the model gives threads");
    let proposes = world.choose([true, false]);
    world.settle();
    world.explore();
    let mut outside = Outside::claim("caller");
    let (who, reply) = Responder::promise();
    let (reads, read) = Responder::promise();
    let asked = if proposes {
        world.propose_then(&engine, &mut outside, "a", who).is_ok()
    } else {
        engine.read(&mut outside, reads).is_ok()
    };
    assert!(asked, "it leads");
    assert!(node.shutdown().is_ok());
    world.closed(1);
    if proposes {
        let what = reply.wait(&outside).expect("every proposal is decided");
        world.decided("a", &what);
    } else {
        let end = read.wait(&outside).expect("every read is answered");
        assert!(end.is_err(), "no node confirmed its leadership");
        world.reached("a read ended");
    }
}
