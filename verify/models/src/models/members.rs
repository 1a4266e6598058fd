//! Models in which a leadership transfer or a learner's promotion races with other events.

use std::sync::Arc;

use biglock::node::{Completion, NodeThreads, Responder};
use biglock::raft::{Change, ChangeRefused, ProposalRefused, TransferRefused};
use biglock::{NodeId, Outside, ProposeError, Stopped, Time, TransferError};

use crate::harness::{Model, Size, Topic};
use crate::world::{ASK_AGAIN, NodeSpec, Wire, World, heartbeat};

const TRANSFER: Model = Model::about(Topic::Members, &["transfer"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "transferring",
        property: "the caller of a transfer gets its result, with concurrent proposals and any next leader",
        threads: 4,
        goals: &[
            "a caller waits",
            "handed over",
            "another leads",
            "the node stopped",
            "no proposal meanwhile",
            "a proposal",
        ],
        body: transfer_with_a_proposal,
        ..TRANSFER
    },
    Model {
        name: "transferring-given-up",
        property: "the leader gives up a failed transfer and accepts proposals again",
        rules: &["ends", "transfer"],
        threads: 3,
        goals: &["a caller waits", "given up", "too late", "the node stopped"],
        body: failed_transfer,
        ..TRANSFER
    },
    Model {
        name: "promoting-learner",
        property: "the reply of a learner that has caught up wakes the caller that promotes it, without help from another event",
        rules: &["section-6"],
        threads: 2,
        goals: &["a caller waits", "promoted"],
        body: |world| drop(promotion(world)),
        ..TRANSFER
    },
    Model {
        name: "promoting-given-up",
        property: "a caller that promotes a learner waits no longer than the leadership, its timeout, or the node lasts",
        rules: &["ends", "section-6"],
        threads: 4,
        goals: &[
            "a caller waits",
            "promoted",
            "given up",
            "deposed",
            "the node stopped",
        ],
        body: failed_promotion,
        ..TRANSFER
    },
];

pub const WIDER: &[Model] = &[Model {
    name: "wider-transfers",
    property: "two concurrent transfers to different nodes both get a result, and the leader accepts proposals again if both fail",
    size: Size::Larger,
    goals: &[
        "a caller waits",
        "handed over",
        "refused",
        "another leads",
        "given up",
        "the node stopped",
    ],
    body: two_transfers,
    ..TRANSFER
}];

/// Two points in time: when the leader first retries a leadership transfer, and when it abandons
/// the transfer.
const GIVE_UP: &[Time] = &[ASK_AGAIN, Time::from_millis(210)];

/// Adds a thread that asks `node` to transfer leadership to node `to`, and checks the result.
fn transfer(world: &World, node: &Arc<NodeThreads>, name: &'static str, to: NodeId) {
    world.thread_with(node, name, move |world, node, outside| {
        world.reached(match node.transfer(outside, to) {
            Ok(seen) => {
                assert_eq!(seen.leader, Some(to));
                "handed over"
            }
            Err(TransferError::Failed(seen)) if seen.leader == Some(NodeId(1)) => "given up",
            Err(TransferError::Failed(seen)) => {
                assert_ne!(seen.leader, Some(to));
                "another leads"
            }
            Err(TransferError::Stopped(_)) => "the node stopped",
            Err(_) => "refused",
        });
    });
}

/// A leadership transfer to node 2 races with a proposal. Node 2 is up to date, so it is told to
/// campaign immediately. The next election is won either by node 2 or by node 3.
fn transfer_with_a_proposal(world: &World) {
    let node = world.leader(NodeSpec::new(1, 3).wire(Wire::Answered).instant(), 1);
    let next = world.choose([2, 3]);
    world.elected(next, 2, 5 - next);
    transfer(world, &node, "caller", NodeId(2));
    world.thread_with(&node, "proposer", |world, node, outside| {
        match world.propose(node, outside, "a") {
            Ok(()) => world.reached("a proposal"),
            Err(ProposeError::Transferring) => world.reached("no proposal meanwhile"),
            Err(_) => {}
        }
    });
    world.receive(&node, "receiver", [heartbeat(next, 1, 2)]);
    world.pass_time_and_stop(&node, &[]);
    world.finally_with(World::assert_all_decided);
}

/// Two callers transfer leadership concurrently, one to node 2 and one to node 3. Either target may
/// win the next election, or both transfers time out.
fn two_transfers(world: &World) {
    let node = world.leader(NodeSpec::new(1, 3).wire(Wire::Answered).instant(), 1);
    transfer(world, &node, "caller a", NodeId(2));
    transfer(world, &node, "caller b", NodeId(3));
    world.node_thread(&node, "leader");
    let Some(next) = world.choose([Some(2), Some(3), None]) else {
        return world.pass_time_and_stop(&node, GIVE_UP);
    };
    world.elected(next, 2, 5 - next);
    let heartbeat = world.assume_sent(heartbeat(next, 1, 2));
    world.thread_with(&node, "receiver", |_, node, outside| {
        node.receive(outside, heartbeat);
        node.stop(outside, Stopped::Shutdown);
    });
}

fn failed_transfer(world: &World) {
    let node = world.leader(NodeSpec::new(1, 3).instant(), 1);
    world.thread_with(&node, "caller", |world, node, outside| {
        match node.transfer(outside, NodeId(2)) {
            Err(TransferError::Failed(seen)) => {
                assert_eq!(seen.leader, Some(NodeId(1)), "this node leads on");
                world.reached("given up");
                match world.propose(node, outside, "a") {
                    Ok(()) | Err(ProposeError::Stopped(_)) => {}
                    Err(why) => panic!("it leads on, and takes proposals again: {why}"),
                }
            }
            Err(TransferError::Refused(TransferRefused::Silent(_))) => world.reached("too late"),
            Err(TransferError::Stopped(_)) => world.reached("the node stopped"),
            other => panic!("no other node leads: {other:?}"),
        }
    });
    world.node_thread(&node, "leader");
    world.pass_time_and_stop(&node, GIVE_UP);
}

/// Creates a leader of three voters, and a caller that promotes the learner, node 4. The learner's
/// first acknowledgement arrives concurrently.
fn promotion(world: &World) -> Arc<NodeThreads> {
    let node = world.leader(NodeSpec::new(1, 3).instant(), 1);
    let outside = &mut Outside::claim("caller");
    node.receive(outside, world.acknowledged(2, 1, 1, 1));
    let (id, address) = (NodeId(4), String::new());
    let added = Change::AddLearner { id, address };
    let begun = node.change_members(outside, &added, Responder::call(|_, _| {}));
    begun.expect("it leads, and has committed an entry of its term");
    node.receive(outside, world.acknowledged(2, 1, 1, 2));

    world.thread_with(&node, "caller", move |world, node, outside| {
        if node.await_learner(outside, id).is_err() {
            return world.reached("the node stopped");
        }
        let begun = node.change_members(outside, &Change::Promote(id), Responder::call(|_, _| {}));
        world.reached(match begun {
            Ok(()) => "promoted",
            Err(ChangeRefused::CatchingUp { .. } | ChangeRefused::Silent) => "given up",
            Err(ChangeRefused::Proposal(ProposalRefused::NotLeader)) => "deposed",
            Err(why) => panic!("nothing else is in the way: {why}"),
        });
    });
    world.receive(&node, "learner", [world.acknowledged(4, 1, 1, 2)]);
    node
}

fn failed_promotion(world: &World) {
    /// A time by which every caller's timeout has expired.
    const TOO_LATE: Time = Time::from_millis(2000);
    let node = promotion(world);
    world.elected(3, 2, 2);
    world.receive(&node, "receiver", [heartbeat(3, 1, 2)]);
    world.thread_with(&node, "time", |_, node, outside| {
        node.monitor().tick(outside, TOO_LATE);
        // Run the leader thread's periodic `tick` here, to time out the waiting callers.
        let work = node.monitor().enter(outside, "send heartbeats", |section| {
            section.tick(TOO_LATE);
            section.take_messages()
        });
        Completion::respond_all(work.told, outside);
        node.stop(outside, Stopped::Shutdown);
    });
}
