//! Models of elections among several real nodes. The sending thread runs the receiver's handler, as
//! in a remote procedure call, so two nodes would deadlock if they sent while holding their locks.

use std::sync::Arc;

use biglock::node::NodeThreads;
use biglock::raft::Ballot;
use biglock::{Message, NodeId, Outside, Stopped};

use crate::harness::{Model, Size, Topic};
use crate::world::{DEADLINE, NodeSpec, Wire, World, finish_election, run_election};

const CLUSTER: Model = Model::about(Topic::Elections, &["figure-3-election"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "cluster-2-candidates-of-2",
        property: "two candidates that request each other's vote both get a reply",
        rules: &["lock-4", "figure-3-election"],
        threads: 2,
        goals: &["a leader", "a split vote"],
        body: two_of_two,
        ..CLUSTER
    },
    Model {
        name: "cluster-2-candidates-of-3",
        property: "of two candidates with requests in transit, exactly one gets the third node's vote and becomes leader",
        threads: 2,
        goals: &["votes", "a leader"],
        body: two_of_three,
        ..CLUSTER
    },
    Model {
        name: "cluster-3-candidates-of-3",
        property: "of three candidates in one term none becomes leader, and all learn that they cannot win",
        rules: &["figure-3-election", "section-5-2"],
        threads: 3,
        goals: &["a split vote"],
        body: three_of_three,
        ..CLUSTER
    },
    Model {
        name: "cluster-2-terms-of-3",
        property: "of two candidates in different terms the later one becomes leader, unless the earlier one led before and has a longer log",
        threads: 2,
        goals: &["a leader", "a leader of term 2", "a leader of term 1"],
        body: two_terms,
        ..CLUSTER
    },
    Model {
        name: "cluster-pre-candidate-of-3",
        property: "a node that requests pre-votes and one that requests votes never both lead the same term",
        rules: &["figure-3-election", "pre-vote"],
        threads: 2,
        goals: &["a leader"],
        body: pre_candidate,
        ..CLUSTER
    },
];

pub const WIDER: &[Model] = &[Model {
    name: "wider-candidates-of-5",
    property: "of two candidates in one term with three voters, exactly one becomes leader, and both learn the result",
    rules: &["figure-3-election", "section-5-2"],
    size: Size::Larger,
    threads: 2,
    goals: &["node 1 leads", "node 2 leads"],
    body: two_of_five,
    ..CLUSTER
}];

/// The names of the election threads of nodes 1 to 3.
const THREADS: [&str; 3] = ["election 1", "election 2", "election 3"];

fn spec(id: u64, nodes: u64) -> NodeSpec {
    NodeSpec::new(id, nodes).wire(Wire::Direct)
}

/// A node that has started a campaign. Its vote is durable, and its requests are in transit.
struct Candidate {
    node: Arc<NodeThreads>,
    thread: &'static str,
    ballot: Ballot,
    requests: Vec<Message>,
}

impl Candidate {
    fn new(world: &World, id: u64, spec: NodeSpec) -> Candidate {
        let (node, ballot) = world.candidate(spec);
        Candidate {
            node,
            thread: THREADS[id as usize - 1],
            ballot,
            requests: world.held(id),
        }
    }

    /// Adds a thread that delivers the vote requests, finishes the campaign, and then stops
    /// `rival`.
    fn contend(self, world: &World, rival: Option<Arc<NodeThreads>>) {
        world.thread_with(&self.node, self.thread, move |world, node, outside| {
            for request in self.requests {
                world.deliver(outside, request);
            }
            finish_election(node, outside, self.ballot);
            if let Some(rival) = rival {
                rival.stop(outside, Stopped::Shutdown);
            }
        });
    }
}

/// Builds a cluster of `nodes` nodes, of which the first `candidates` campaign in term 1. No
/// request or reply is lost.
fn contest(world: &World, candidates: u64, nodes: u64) {
    for id in 1..=candidates {
        Candidate::new(world, id, spec(id, nodes)).contend(world, None);
    }
    for id in candidates + 1..=nodes {
        world.node(spec(id, nodes));
    }
}

fn two_of_two(world: &World) {
    let nodes = [1, 2].map(|id| world.node(spec(id, 2)));
    for node in &nodes {
        node.monitor().tick(&mut Outside::claim("time"), DEADLINE);
    }
    for at in [0, 1] {
        let other = nodes[1 - at].clone();
        world.thread_with(&nodes[at], THREADS[at], move |_, node, outside| {
            run_election(node, outside);
            // If the other node granted its vote, its election thread now waits for a timeout that
            // never fires in this model. Stop that node, so that its thread can finish.
            other.stop(outside, Stopped::Shutdown);
        });
    }
    world.finally_with(|world| {
        if world.leader_of(1).is_none() {
            world.reached("a split vote");
        }
    });
}

fn two_of_three(world: &World) {
    contest(world, 2, 3);
    world.finally_with(|world| {
        assert!(world.leader_of(1).is_some(), "the third node votes for one");
    });
}

fn three_of_three(world: &World) {
    contest(world, 3, 3);
    world.finally_with(|world| {
        assert_eq!(world.leader_of(1), None, "each voted for itself");
        world.reached("a split vote");
    });
}

fn two_of_five(world: &World) {
    contest(world, 2, 5);
    world.finally_with(|world| match world.leader_of(1) {
        Some(NodeId(1)) => world.reached("node 1 leads"),
        Some(NodeId(2)) => world.reached("node 2 leads"),
        other => panic!("one of two has two of the three votes, not {other:?}"),
    });
}

fn two_terms(world: &World) {
    let mut first = Candidate::new(world, 1, spec(1, 3));
    // Also try dropping node 1's vote request to node 2. If the request arrives, the reply
    // immediately tells node 1 that term 2 has begun.
    if world.choose([true, false]) {
        first.requests.retain(|request| request.to == NodeId(3));
    }
    first.contend(world, None);
    // Node 2 knows term 1 already, and campaigns in term 2.
    Candidate::new(world, 2, spec(2, 3).hard_state(1, None)).contend(world, None);
    world.node(spec(3, 3));
    world.finally_with(|world| {
        let [first, second] = [1, 2].map(|term| world.leader_of(term).is_some());
        // Node 2 can lose term 2, but only if node 1 won term 1 and its no-op reached node 3 before
        // node 2's vote request did.
        let rule = "the later term has a leader if term 1 has none";
        assert!(first || second, "{rule}");
        if first {
            world.reached("a leader of term 1");
        }
        if second {
            world.reached("a leader of term 2");
        }
    });
}

fn pre_candidate(world: &World) {
    // Nodes 1 and 2 cannot reach each other. Only node 3 replies.
    world.cut(1, 2);
    let first = Candidate::new(world, 1, spec(1, 3).pre_vote());
    let second = Candidate::new(world, 2, spec(2, 3));
    world.node(spec(3, 3));
    // The loser would wait for a timeout that never fires, so each candidate stops its rival when
    // done.
    let (one, two) = (first.node.clone(), second.node.clone());
    first.contend(world, Some(two));
    second.contend(world, Some(one));
}
