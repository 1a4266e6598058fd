//! Several real nodes. The sending thread runs the receiver's handler, as in a remote procedure
//! call. A thread that holds its lock during the call can therefore deadlock with another one.

use std::sync::Arc;

use biglock::node::NodeThreads;
use biglock::raft::Ballot;
use biglock::{Message, NodeId, Outside, Stopped};

use super::votes::{candidate, see_through};
use crate::harness::{GATED, Model};
use crate::world::{DEADLINE, NodeSpec, Wire, World};

pub const MODELS: &[Model] = &[
    Model {
        name: "cluster-2-candidates-of-2",
        property: "two candidates that request each other's vote both get a reply",
        threads: 2,
        goals: &["a leader", "a split vote"],
        body: two_of_two,
        ..GATED
    },
    Model {
        name: "cluster-2-candidates-of-3",
        property: "of two candidates with requests in transit, exactly one gets the third node's vote and becomes leader",
        threads: 2,
        goals: &["votes", "a leader"],
        body: two_of_three,
        ..GATED
    },
    Model {
        name: "cluster-3-candidates-of-3",
        property: "of three candidates in one term none becomes leader, and all learn that they cannot win",
        threads: 3,
        goals: &["a split vote"],
        body: three_of_three,
        ..GATED
    },
    Model {
        name: "cluster-2-terms-of-3",
        property: "of two candidates in different terms the later one becomes leader, unless the earlier one led before and has a longer log",
        threads: 2,
        goals: &["a leader", "a leader of term 2", "a leader of term 1"],
        body: two_terms,
        ..GATED
    },
    Model {
        name: "cluster-pre-candidate-of-3",
        property: "a node that requests pre-votes and one that requests votes never both lead the same term",
        threads: 2,
        goals: &["a leader"],
        body: pre_candidate,
        ..GATED
    },
];

/// A node that has started a campaign. Its vote is durable, and its requests are in transit.
fn campaigned(world: &World, spec: NodeSpec, id: u64) -> (Arc<NodeThreads>, Ballot, Vec<Message>) {
    let (node, ballot) = candidate(world, spec.wire(Wire::Direct));
    (node, ballot, world.held(id))
}

/// A thread that delivers the messages in transit and finishes the campaign.
fn contend(
    world: &World,
    name: &'static str,
    (node, ballot, requests): (Arc<NodeThreads>, Ballot, Vec<Message>),
) {
    let there = world.clone();
    world.thread(name, move |outside| {
        for request in requests {
            there.deliver(outside, request);
        }
        see_through(&node, outside, ballot);
    });
}

fn two_of_two(world: &World) {
    let nodes = [1, 2].map(|id| world.node(NodeSpec::new(id, 2).wire(Wire::Direct)));
    for node in &nodes {
        node.monitor().tick(&mut Outside::claim("time"), DEADLINE);
    }
    for (at, name) in [(0, "election 1"), (1, "election 2")] {
        let (node, other) = (nodes[at].clone(), nodes[1 - at].clone());
        world.thread(name, move |outside| {
            if let Ok(Some(ballot)) = node.election_turn(outside, None) {
                see_through(&node, outside, ballot);
            }
            // A node that gave its vote waits for a deadline that never comes. The first thread to
            // finish ends this wait.
            other.stop(outside, Stopped::Shutdown);
        });
    }
    let there = world.clone();
    world.finally(move || {
        if there.leader_of(1).is_none() {
            there.reached("a split vote");
        }
    });
}

fn two_of_three(world: &World) {
    let first = campaigned(world, NodeSpec::new(1, 3), 1);
    let second = campaigned(world, NodeSpec::new(2, 3), 2);
    let _voter = world.node(NodeSpec::new(3, 3).wire(Wire::Direct));
    contend(world, "election 1", first);
    contend(world, "election 2", second);
    let there = world.clone();
    world.finally(move || assert!(there.leader_of(1).is_some(), "the third node votes for one"));
}

fn three_of_three(world: &World) {
    for (id, name) in [(1, "election 1"), (2, "election 2"), (3, "election 3")] {
        let campaign = campaigned(world, NodeSpec::new(id, 3), id);
        contend(world, name, campaign);
    }
    let there = world.clone();
    world.finally(move || {
        assert_eq!(there.leader_of(1), None, "each voted for itself");
        there.reached("a split vote");
    });
}

fn two_terms(world: &World) {
    let mut first = campaigned(world, NodeSpec::new(1, 3), 1);
    // Its request to the rival, which would inform it immediately, may be lost.
    if world.choose([true, false]) {
        first.2.retain(|request| request.to == NodeId(3));
    }
    // Node 2 knows term 1 already, and campaigns in term 2.
    let second = campaigned(world, NodeSpec::new(2, 3).hard_state(1, None), 2);
    let _voter = world.node(NodeSpec::new(3, 3).wire(Wire::Direct));
    contend(world, "election 1", first);
    contend(world, "election 2", second);
    let there = world.clone();
    world.finally(move || {
        let (first, second) = (there.leader_of(1), there.leader_of(2));
        if first.is_some() {
            there.reached("a leader of term 1");
        }
        match second {
            Some(_) => there.reached("a leader of term 2"),
            // The no-op of its term arrived before the request of the next term.
            None => assert!(
                first.is_some(),
                "the later term has a leader if term 1 has none"
            ),
        }
    });
}

fn pre_candidate(world: &World) {
    // Nodes 1 and 2 cannot reach each other. Only node 3 replies.
    world.cut(1, 2);
    let first = campaigned(world, NodeSpec::new(1, 3).pre_vote(), 1);
    let second = campaigned(world, NodeSpec::new(2, 3), 2);
    let _voter = world.node(NodeSpec::new(3, 3).wire(Wire::Direct));
    let nodes = [first.0.clone(), second.0.clone()];
    let names = ["election 1", "election 2"];
    for ((node, ballot, requests), (at, name)) in [first, second]
        .into_iter()
        .zip(names.into_iter().enumerate())
    {
        let (there, other) = (world.clone(), nodes[1 - at].clone());
        world.thread(name, move |outside| {
            for request in requests {
                there.deliver(outside, request);
            }
            see_through(&node, outside, ballot);
            // The losing node waits for a deadline that never comes.
            other.stop(outside, Stopped::Shutdown);
        });
    }
}
