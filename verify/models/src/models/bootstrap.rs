//! Models of the rules for empty and copied storages: a new cluster's first election, an election
//! that relies on a copy, and a forced promotion that waits for the learner's first entry.

use std::sync::Arc;

use biglock::node::{NoLeader, NodeThreads, Responder};
use biglock::raft::{Body, Change, ChangeRefused};
use biglock::{ChangeError, HardState, Node, NodeId, Outside, Stopped, Stored, Term};

use crate::checker;
use crate::harness::{Model, Topic};
use crate::world::{DEADLINE, NodeSpec, Wire, World, at, message, noop};

const BOOTSTRAP: Model = Model::about(Topic::Elections, &["figure-3-election", "section-5-2"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "bootstrap-first-election",
        property: "the first leader has the votes of all initial members, which have the same list and have heard of no entry before their vote",
        threads: 3,
        goals: &["a leader", "no leader", "a member has lost its data"],
        body: first_election,
        ..BOOTSTRAP
    },
    Model {
        name: "bootstrap-copy",
        property: "a majority that includes a copied storage elects a leader only if every voter agrees",
        threads: 2,
        goals: &["a leader", "no leader"],
        body: election_with_a_copy,
        ..BOOTSTRAP
    },
    Model {
        name: "bootstrap-forced-promotion",
        property: "a forced promotion waits for the learner's first entry, and ends when the node stops",
        topic: Topic::Members,
        rules: &["ends", "section-6"],
        threads: 2,
        goals: &["a caller waits", "promoted", "not promoted"],
        body: forced_promotion,
        ..BOOTSTRAP
    },
];

fn initial_member(world: &World, id: u64, members: u64) -> Arc<NodeThreads> {
    world.node(NodeSpec::new(id, members).guarded().wire(Wire::Direct))
}

/// Node 1 campaigns in a new cluster. Node 3 is ready, has a longer list, or is unreachable. At any
/// moment, node 1 or 2 hears from a node that already has an entry.
fn first_election(world: &World) {
    let (members, is_reachable) = world.choose([(3, true), (4, true), (3, false)]);
    let nodes =
        [(1, 3), (2, 3), (3, members)].map(|(id, members)| initial_member(world, id, members));
    if !is_reachable {
        world.cut(1, 3);
    }
    let (hearer, last) = (world.choose([1, 2]), at(1, 1));
    let request = message(4, hearer, 1, Body::PreVote { attempt: 0, last });
    let hearer = nodes[hearer as usize - 1].clone();
    world.receive(&hearer, "receiver", [request]);
    world.pass_time_and_stop(&nodes[0], &[DEADLINE]);
    world.campaign(&nodes[0]);
    world.finally_with(move |world| {
        let has_leader = world.leader_of(1).is_some();
        world.reached(if has_leader { "a leader" } else { "no leader" });
        let has_voted = |id| world.disk(id).hard_state.voted_for == Some(NodeId(1));
        assert!(
            !has_leader || (members == 3 && (1..=3).all(has_voted)),
            "a cluster is founded without the consent of all its initial members"
        );
        // All threads have finished. Whichever was last takes this lock, which `cargo verify audit`
        // would count as a different lock order if loom were still exploring.
        checker::stop_exploring();
        let status = hearer.status(&mut Outside::claim("caller"));
        if let Some(NoLeader::LostData { .. }) = status.no_leader {
            world.reached("a member has lost its data");
            assert!(
                status.term == Term(0) && !has_leader,
                "a member that has lost its data takes part in an election"
            );
        }
    });
}

/// Nodes 1 and 2 have the same log, and one of them is a copy. Node 3 has that log too, or a longer
/// one, and may be unreachable.
fn election_with_a_copy(world: &World) {
    let (copy, is_reachable) = (world.choose([1, 2]), world.choose([true, false]));
    let longest = world.choose([1, 2]);
    let nodes = [(1, 1), (2, 1), (3, longest)].map(|(id, entries)| {
        let mut stored = in_term_one(entries);
        stored.is_copy = id == copy;
        world.node(
            NodeSpec::new(id, 3)
                .pre_vote()
                .disk(stored)
                .wire(Wire::Direct),
        )
    });
    if !is_reachable {
        world.cut(1, 3);
    }
    world.pass_time_and_stop(&nodes[0], &[DEADLINE]);
    world.campaign(&nodes[0]);
    world.finally_with(move |world| {
        let has_leader = world.leader_of(2).is_some();
        world.reached(if has_leader { "a leader" } else { "no leader" });
        assert!(
            !has_leader || (is_reachable && longest == 1),
            "a copy elects a leader that another voter has not agreed to"
        );
    });
}

fn in_term_one(entries: usize) -> Stored {
    let (term, voted_for) = (Term(1), None);
    Stored::new(HardState { term, voted_for }).with_entries(vec![noop(1); entries])
}

/// A caller forces the promotion of node 4, whose first acknowledgement may or may not arrive
/// before the node stops.
fn forced_promotion(world: &World) {
    let spec = NodeSpec::new(1, 3).guarded().disk(in_term_one(1)).instant();
    let (node, outside) = (world.leader(spec, 2), &mut Outside::claim("caller"));
    node.receive(outside, world.acknowledged(2, 1, 2, 2));
    let (id, address) = (NodeId(4), String::new());
    let added = Change::AddLearner { id, address };
    let begun = node.change_members(outside, &added, Responder::call(|_, _| {}));
    begun.expect("it leads, and has committed an entry of its term");
    node.receive(outside, world.acknowledged(2, 1, 2, 3));

    let handle = Node::over(node.clone());
    world.thread("caller", move |_| {
        // No majority acknowledges the promotion, so the call ends only when the node stops.
        let why = handle.force_change_members(&Change::Promote(id));
        assert!(
            !matches!(
                why,
                Ok(()) | Err(ChangeError::Refused(ChangeRefused::NotReached(_)))
            ),
            "a forced promotion does not wait for its learner: {why:?}"
        );
    });
    let reply = world.choose([Some(world.acknowledged(4, 1, 2, 3)), None]);
    let has_entry = reply.is_some();
    world.thread_with(&node, "learner", move |_, node, outside| {
        reply.into_iter().for_each(|it| node.receive(outside, it));
        node.stop(outside, Stopped::Shutdown);
    });
    world.finally_with(move |world| {
        let status = node.status(&mut Outside::claim("caller"));
        let votes = status.members.contains(&id);
        world.reached(if votes { "promoted" } else { "not promoted" });
        assert!(has_entry || !votes, "a learner without any entry votes");
    });
}
