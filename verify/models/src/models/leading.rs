//! Models of the leader thread's heartbeat loop, and of the ways in which a leader steps down.

use biglock::node::NodeThreads;
use biglock::raft::RoleKind;
use biglock::{NodeId, Outside, Time};

use crate::harness::{Model, Size, Topic};
use crate::world::{ASK_AGAIN, NEXT_DEADLINE, NodeSpec, Wire, World, heartbeat, request};

const LEADING: Model = Model::about(Topic::Elections, &["lock-4", "figure-3-append-only"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "leading-step-down",
        property: "after a higher term arrives, at any moment, the old leader sends no more heartbeats",
        rules: &["lock-5", "figure-3-append-only", "section-5-1"],
        threads: 3,
        goals: &[
            "the next heartbeat",
            "a leader steps down",
            "heartbeats were sent",
        ],
        body: step_down,
        ..LEADING
    },
    Model {
        name: "leading-check-quorum",
        property: "a leader without contact to a majority steps down, keeps its vote, and campaigns again",
        rules: &["figure-3-append-only", "pre-vote"],
        size: Size::Larger,
        threads: 4,
        goals: &[
            "the next heartbeat",
            "a leader steps down",
            "still leads",
            "campaigns again",
        ],
        body: check_quorum,
        ..LEADING
    },
    Model {
        name: "leading-calls-back",
        property: "a leader sends without holding the lock, so it can receive the replies",
        threads: 3,
        goals: &["the next heartbeat", "heartbeats were answered"],
        body: calls_back,
        ..LEADING
    },
];

fn two_iterations(_: &World, node: &NodeThreads, outside: &mut Outside) {
    let _ = (0..2).try_for_each(|_| node.leader_iteration(outside));
}

fn step_down(world: &World) {
    let node = world.leader(NodeSpec::new(1, 3), 1);
    let before = world.heartbeats(1);
    world.thread_with(&node, "leader", two_iterations);
    let arrives = world.choose([request(3, 1, 2), heartbeat(3, 1, 2)]);
    world.receive(&node, "receiver", [arrives]);
    world.pass_time_and_stop(&node, &[ASK_AGAIN, NEXT_DEADLINE]);
    world.finally_with(move |world| {
        if world.heartbeats(1) > before {
            world.reached("heartbeats were sent");
        }
    });
}

fn check_quorum(world: &World) {
    let node = world.leader(NodeSpec::new(1, 3).check_quorum(), 1);
    world.thread_with(&node, "leader", two_iterations);
    world.receive(&node, "receiver", [world.acknowledged(2, 1, 1, 0)]);
    world.pass_time_and_stop(&node, &[ASK_AGAIN, NEXT_DEADLINE, Time::from_millis(300)]);
    world.thread_with(&node, "election", |world, node, outside| {
        if let Ok(Some(ballot)) = node.election_iteration(outside, None) {
            assert_eq!(ballot.term().0, 2);
            world.reached("campaigns again");
        }
    });
    world.finally_with(move |world| {
        let (monitor, outside) = (node.monitor(), &mut Outside::claim("caller"));
        let status = node.status(outside);
        // Read the role directly, because the status of a stopped node does not show whether it
        // led.
        let role = monitor.enter(outside, "read the role", |state| state.raft.role().kind());
        if role == RoleKind::Leader {
            world.reached("still leads");
        } else if status.term.0 == 1 {
            let vote = status.voted_for;
            assert_eq!(vote, Some(NodeId(1)), "the vote of the term stays");
        }
    });
}

fn calls_back(world: &World) {
    let follower = world.node(NodeSpec::new(2, 3).wire(Wire::Direct));
    let node = world.leader(NodeSpec::new(1, 3).wire(Wire::Direct), 1);
    let before = world.answers(1);
    world.thread_with(&node, "leader", two_iterations);
    world.receive(&follower, "receiver", [heartbeat(1, 2, 1)]);
    world.pass_time_and_stop(&node, &[ASK_AGAIN, NEXT_DEADLINE]);
    world.finally_with(move |world| {
        if world.answers(1) > before + 1 {
            world.reached("heartbeats were answered");
        }
    });
}
