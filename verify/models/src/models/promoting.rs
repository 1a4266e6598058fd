//! A learner that becomes a voter, and the caller that waits for it.

use std::sync::Arc;

use biglock::node::{Completion, NodeThreads, Responder};
use biglock::raft::{Change, ChangeRefused, ProposalRefused};
use biglock::{NodeId, Outside, Stopped, Time};

use super::leading::leader;
use super::votes::receive;
use crate::harness::{GATED, Model};
use crate::world::{NodeSpec, World, heartbeat};

pub const MODELS: &[Model] = &[
    Model {
        name: "promoting-learner",
        property: "the reply of a learner that has caught up wakes the caller that promotes it, without help from another event",
        threads: 2,
        goals: &["a caller waits", "promoted"],
        body: promoting,
        ..GATED
    },
    Model {
        name: "promoting-given-up",
        property: "a caller that promotes a learner waits no longer than the leadership, its timeout, or the node lasts",
        threads: 4,
        goals: &[
            "a caller waits",
            "promoted",
            "given up",
            "deposed",
            "the node stopped",
        ],
        body: given_up,
        ..GATED
    },
];

/// The learner.
const FOUR: NodeId = NodeId(4);

/// Later than any caller waits.
const TOO_LATE: Time = Time::from_millis(2000);

/// Node 1 leads nodes 2 and 3. Node 4 is a learner without contact so far, and a caller promotes
/// it.
fn promoting_at(world: &World) -> Arc<NodeThreads> {
    let node = leader(world, NodeSpec::new(1, 3).instant(), 1);
    let mut outside = Outside::claim("caller");
    node.receive(&mut outside, world.acknowledged(2, 1, 1, 1));
    let (id, address) = (FOUR, String::new());
    let added = Change::AddLearner { id, address };
    let begun = node.change_members(&mut outside, &added, Responder::call(|_, _| {}));
    begun.expect("it leads, and has committed an entry of its term");
    node.receive(&mut outside, world.acknowledged(2, 1, 1, 2));

    let (there, promotes) = (world.clone(), node.clone());
    world.thread("caller", move |outside| {
        if promotes.await_learner(outside, FOUR).is_err() {
            return there.reached("the node stopped");
        }
        let promoted = Change::Promote(FOUR);
        let begun = promotes.change_members(outside, &promoted, Responder::call(|_, _| {}));
        there.reached(match begun {
            Ok(()) => "promoted",
            Err(ChangeRefused::CatchingUp { .. } | ChangeRefused::Silent) => "given up",
            Err(ChangeRefused::Proposal(ProposalRefused::NotLeader)) => "deposed",
            Err(why) => panic!("nothing else is in the way: {why}"),
        });
    });
    receive(world, &node, "learner", [world.acknowledged(4, 1, 1, 2)]);
    node
}

fn promoting(world: &World) {
    promoting_at(world);
}

fn given_up(world: &World) {
    let node = promoting_at(world);
    world.elected(3, 2, 2);
    receive(world, &node, "receiver", [heartbeat(3, 1, 2)]);
    world.thread("time", move |outside| {
        node.monitor().tick(outside, TOO_LATE);
        // The section of the leader thread, which ends the waits whose time is up.
        let work = node.monitor().enter(outside, "send heartbeats", |section| {
            section.upkeep(TOO_LATE);
            section.take_messages()
        });
        Completion::tell_all(work.told, outside);
        node.stop(outside, Stopped::Shutdown);
    });
}
