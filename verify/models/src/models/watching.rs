//! Models of threads that read a node's status or wait for a leader change, and of spurious
//! wake-ups.

use std::sync::Arc;

use biglock::lock::WaitState;
use biglock::node::{NodeState, NodeThreads, WaiterKind};
use biglock::raft::RoleKind;
use biglock::{NoLeader, NodeId, Outside, Status, Stopped, Term};

use crate::harness::{Model, Size, Topic};
use crate::world::{DEADLINE, NodeSpec, Wire, World, heartbeat, request};

const WATCHING: Model = Model::about(Topic::Lock, &["wait", "wake-up"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "watching-leadership",
        property: "callers that wait for a leader or for a term wake up, however often the leadership changes",
        rules: &["broadcast", "wake-up"],
        threads: 3,
        goals: &[
            "a caller waits",
            "saw the first leader",
            "saw the second leader",
        ],
        body: two_leaders,
        ..WATCHING
    },
    Model {
        name: "watching-on-the-lock",
        property: "threads that wait on one condition variable for different terms all wake up",
        rules: &["wake-up"],
        threads: 3,
        goals: &["term 1", "term 2"],
        body: on_the_lock,
        ..WATCHING
    },
    Model {
        name: "watching-own-election",
        property: "a waiting caller learns that its own node was elected",
        threads: 3,
        goals: &["a caller waits", "votes"],
        body: own_election,
        ..WATCHING
    },
    Model {
        name: "watching-status",
        property: "each status is consistent in term, vote, role and leader, and terms never decrease",
        rules: &["lock-2", "wake-up", "invariants"],
        threads: 4,
        goals: &[
            "saw a follower",
            "saw a candidate",
            "saw a leader",
            "saw a higher term",
        ],
        body: status,
        ..WATCHING
    },
    Model {
        name: "watching-spurious",
        property: "every wait tolerates spurious wake-ups",
        threads: 4,
        goals: &["the election deadline", "the next heartbeat", "the stop"],
        body: spurious,
        ..WATCHING
    },
    Model {
        name: "watching-spurious-votes",
        property: "a candidate continues to wait for its votes after a spurious wake-up",
        threads: 3,
        goals: &["votes", "a leader"],
        body: spurious_votes,
        ..WATCHING
    },
];

pub const WIDER: &[Model] = &[Model {
    name: "wider-leaderships",
    property: "callers that wait for a leader, for a term, or for their end wake up, through three leaderships",
    rules: &["broadcast"],
    size: Size::Larger,
    threads: 3,
    goals: &[
        "a caller waits",
        "saw leader 2",
        "saw leader 3",
        "saw leader 4",
    ],
    body: three_leaders,
    ..WATCHING
}];

fn two_leaders(world: &World) {
    let goals = &["saw the first leader", "saw the second leader"];
    await_leaders(world, &world.node(NodeSpec::new(1, 3)), goals);
}

fn three_leaders(world: &World) {
    let node = world.node(NodeSpec::new(1, 5));
    (1..=3).for_each(|term| world.elected(term + 1, term, 5));
    let goals = &["saw leader 2", "saw leader 3", "saw leader 4"];
    await_leaders(world, &node, goals);
}

/// Delivers heartbeats from successive leaders, one per entry of `goals`: node 2 in term 1, node 3
/// in term 2, and so on. One caller waits for any leader, and another waits for the last term.
fn await_leaders(world: &World, node: &Arc<NodeThreads>, goals: &'static [&'static str]) {
    let last = goals.len() as u64;
    let heartbeats = (1..=last).map(|term| heartbeat(term + 1, 1, term));
    world.receive(node, "receiver", heartbeats);
    world.thread_with(node, "caller a", move |world, node, outside| {
        let found = node.await_leadership(outside, None, |seen| seen.leader.is_some());
        if let Some(NodeId(leader)) = found.expect("the node is not stopped").leader {
            world.reached(goals[leader as usize - 2]);
        }
    });
    world.thread_with(node, "caller b", move |_, node, outside| {
        let found = node.await_leadership(outside, None, move |seen| seen.term >= Term(last));
        assert_eq!(
            found.expect("the node is not stopped").leader,
            Some(NodeId(last + 1)),
            "a thread that waits for term {last} wakes in it"
        );
    });
}

/// Waits directly on the node's monitor until `is_ready` holds, as an application may do.
fn wait_on_the_lock(
    node: &NodeThreads,
    outside: &mut Outside,
    what: &'static str,
    is_ready: impl Fn(&NodeState) -> bool + Copy + Send + Sync + 'static,
) {
    node.monitor().enter(outside, "look who leads", |section| {
        section.wait_checked(WaiterKind::Callers, what, move |state, _| {
            if is_ready(state) {
                WaitState::Ready(())
            } else {
                WaitState::NotBefore(None)
            }
        });
    });
}

fn on_the_lock(world: &World) {
    let node = world.node(NodeSpec::new(1, 3));
    world.receive(&node, "receiver", [heartbeat(2, 1, 1), heartbeat(3, 1, 2)]);
    for (thread, what, term) in [("caller a", "term 1", 1), ("caller b", "term 2", 2)] {
        let has_term = move |state: &NodeState| state.leadership().term >= Term(term);
        world.thread_with(&node, thread, move |_, node, outside| {
            wait_on_the_lock(node, outside, what, has_term);
        });
    }
}

fn own_election(world: &World) {
    let (node, ballot) = world.candidate(NodeSpec::new(1, 3));
    world.receive(&node, "receiver", [world.vote(2, 1, 1)]);
    world.thread_with(&node, "caller", |_, node, outside| {
        let found = node.await_leadership(outside, None, |seen| seen.leader == Some(NodeId(1)));
        assert_eq!(found.expect("the node is not stopped").term, Term(1));
    });
    world.count_votes(&node, ballot);
}

fn status(world: &World) {
    let [node, _voter] = [1, 2].map(|id| world.node(NodeSpec::new(id, 3).wire(Wire::Direct)));
    node.monitor().tick(&mut Outside::claim("time"), DEADLINE);
    world.thread_with(&node, "caller", |world, node, outside| {
        let first = consistent(world, node.status(outside));
        let second = consistent(world, node.status(outside));
        assert!(first.term <= second.term, "terms never go back");
    });
    world.receive(&node, "receiver", [request(3, 1, 2)]);
    // Stop node 1. If it has voted for node 3, its election thread would otherwise wait for a
    // timeout that never fires.
    world.pass_time_and_stop(&node, &[]);
    world.campaign(&node);
}

/// Asserts that the role, vote and leader in `status` agree, and records which role was seen.
fn consistent(world: &World, status: Status) -> Status {
    let me = Some(status.id);
    world.reached(match status.role {
        RoleKind::Follower => "saw a follower",
        RoleKind::PreCandidate => "saw a pre-candidate",
        RoleKind::Candidate => "saw a candidate",
        RoleKind::Leader => "saw a leader",
    });
    if status.term.0 > 1 {
        world.reached("saw a higher term");
    }
    if let Some(NoLeader::Stopped { .. }) = status.no_leader {
        // A stopped node reports no leader whatever its role was, so the checks below do not apply.
        return status;
    }
    match status.role {
        RoleKind::Candidate => assert_eq!(status.voted_for, me, "a candidate votes for itself"),
        RoleKind::Leader => assert_eq!(status.leader, me, "a leader knows that it leads"),
        RoleKind::Follower => assert_ne!(status.leader, me, "a follower does not lead"),
        RoleKind::PreCandidate => {}
    }
    assert_eq!(
        status.leader.is_none(),
        status.no_leader.is_some(),
        "there is a leader, or a reason why not"
    );
    status
}

fn spurious(world: &World) {
    let node = world.node(NodeSpec::new(1, 3));
    world.thread_with(&node, "caller", |_, node, outside| {
        wait_on_the_lock(node, outside, "the stop", |state| state.stopped().is_some());
    });
    world.thread_with(&node, "leader", |_, node, outside| {
        let iteration = node.leader_iteration(outside);
        assert!(iteration.is_err(), "there is no leader, so nothing is sent");
    });
    world.thread_with(&node, "waker", |_, node, outside| {
        node.monitor().disturb(outside);
        node.stop(outside, Stopped::Shutdown);
    });
    world.thread_with(&node, "election", |_, node, outside| {
        let iteration = node.election_iteration(outside, None);
        assert!(iteration.is_err(), "the deadline never passes");
    });
}

fn spurious_votes(world: &World) {
    let (node, ballot) = world.candidate(NodeSpec::new(1, 3));
    world.receive(&node, "receiver", [world.vote(2, 1, 1)]);
    world.disturb(&node, 3);
    world.count_votes(&node, ballot);
    world.finally_with(|world| assert_eq!(world.leader_of(1), Some(NodeId(1)), "the vote came"));
}
