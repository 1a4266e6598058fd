//! Larger versions of the other models: more nodes, more replies, more crash points. The small
//! models stay, because the smallest check that can find a bug should find it.

mod callers;
mod crashes;

use biglock::raft::{Body, Refusal, VoteResult};
use biglock::{Message, NodeId, Term};

use super::votes::{candidate, disturb, pass_time, pass_time_and_stop, receive, see_through};
use crate::harness::{GATED, Model};
use crate::world::{ASK_AGAIN, NEXT_DEADLINE, NodeSpec, Wire, World, heartbeat, message, request};

/// All of them.
pub fn all() -> impl Iterator<Item = &'static Model> {
    [MODELS, crashes::MODELS, callers::MODELS]
        .into_iter()
        .flatten()
}

const MODELS: &[Model] = &[
    Model {
        name: "wider-votes-5",
        property: "in a cluster of 5, a candidate becomes leader exactly if a majority grants its vote, with any replies, or none, from the others",
        goals: &["votes", "a leader", "not elected", "a higher term"],
        body: votes_5,
        ..GATED
    },
    Model {
        name: "wider-campaign",
        property: "a candidate meets a rival, which then leads, while votes arrive, requests repeat, a new campaign starts, or the node stops",
        goals: &[
            "votes",
            "asked again",
            "a leader",
            "a leader steps down",
            "a second candidacy",
        ],
        body: campaign,
        ..GATED
    },
    Model {
        name: "wider-candidates-of-5",
        property: "of two candidates in one term with three voters, exactly one becomes leader, and both learn the result",
        threads: 2,
        goals: &["node 1 leads", "node 2 leads"],
        body: candidates_of_5,
        ..GATED
    },
    Model {
        name: "wider-leaderships",
        property: "callers that wait for a leader, for a term, or for their end wake up, through three leaderships",
        threads: 3,
        goals: &[
            "a caller waits",
            "saw leader 2",
            "saw leader 3",
            "saw leader 4",
        ],
        body: leaderships,
        ..GATED
    },
];

fn votes_5(world: &World) {
    let (node, ballot) = candidate(world, NodeSpec::new(1, 5));
    let kinds = [2, 3, 4, 5].map(|_| world.choose(["granted", "refused", "lost", "higher term"]));
    let answer = |(voter, kind): (u64, &str)| {
        let refusal = |why, term| {
            let answer = VoteResult::Refused(why);
            message(voter, 1, term, Body::VoteReply { answer })
        };
        match kind {
            "granted" => Some(world.vote(voter, 1, 1)),
            "refused" => Some(refusal(Refusal::VotedForAnother, 1)),
            "higher term" => Some(refusal(Refusal::StaleTerm, 2)),
            _ => None,
        }
    };
    let answers: Vec<Option<Message>> = [2, 3, 4, 5].into_iter().zip(kinds).map(answer).collect();
    receive(
        world,
        &node,
        "receiver 2 3",
        answers[..2].iter().flatten().cloned(),
    );
    receive(
        world,
        &node,
        "receiver 4 5",
        answers[2..].iter().flatten().cloned(),
    );
    let many = |kind| kinds.iter().filter(|&&of| of == kind).count();
    let decided = many("granted") >= 2 || many("refused") >= 3 || many("higher term") > 0;
    if decided {
        disturb(world, &node, 1);
    } else {
        pass_time(world, &node, &[NEXT_DEADLINE]);
    }
    if many("higher term") > 0 {
        world.reached("a higher term");
    } else {
        let expected = many("granted") >= 2;
        let there = world.clone();
        world.finally(move || {
            if !expected {
                there.reached("not elected");
            }
            let leader = there.leader_of(1);
            assert_eq!(
                leader,
                expected.then_some(NodeId(1)),
                "the leader of term 1"
            );
        });
    }
    world.thread("election", move |outside| {
        see_through(&node, outside, ballot)
    });
}

/// Node 3 campaigns in term 2, and nodes 4 and 5 elect it.
fn campaign(world: &World) {
    let (node, ballot) = candidate(world, NodeSpec::new(1, 5));
    let votes = [2, 5].map(|voter| world.vote(voter, 1, 1));
    receive(world, &node, "receiver 2", votes);
    for voter in [4, 5] {
        world.elected(3, 2, voter);
    }
    let rival = [request(3, 1, 2), heartbeat(3, 1, 2)];
    receive(world, &node, "receiver 3", rival);
    pass_time_and_stop(world, &node, &[ASK_AGAIN, NEXT_DEADLINE]);
    let there = world.clone();
    world.thread("election", move |outside| {
        see_through(&node, outside, ballot);
        if let Ok(Some(second)) = node.election_turn(outside, None) {
            there.reached("a second candidacy");
            see_through(&node, outside, second);
        }
    });
}

/// Nodes 1 and 2 request votes in the same term, and each of the other three may give one. Each
/// candidate gets all replies, so each election is decided.
fn candidates_of_5(world: &World) {
    let names = ["election 1", "election 2"];
    let campaigns: Vec<_> = [1, 2]
        .into_iter()
        .map(|id| {
            let (node, ballot) = candidate(world, NodeSpec::new(id, 5).wire(Wire::Direct));
            (node, ballot, world.held(id))
        })
        .collect();
    for id in 3..=5 {
        world.node(NodeSpec::new(id, 5).wire(Wire::Direct));
    }
    for (name, (node, ballot, requests)) in names.into_iter().zip(campaigns) {
        let there = world.clone();
        world.thread(name, move |outside| {
            for request in requests {
                there.deliver(outside, request);
            }
            see_through(&node, outside, ballot);
        });
    }
    let there = world.clone();
    world.finally(move || match there.leader_of(1) {
        Some(NodeId(1)) => there.reached("node 1 leads"),
        Some(NodeId(2)) => there.reached("node 2 leads"),
        other => panic!("one of two has two of the three votes, not {other:?}"),
    });
}

/// Three leaders in three terms.
fn leaderships(world: &World) {
    let node = world.node(NodeSpec::new(1, 5));
    for (leader, term) in [(2, 1), (3, 2), (4, 3)] {
        world.elected(leader, term, 5);
    }
    let beats = [(2, 1), (3, 2), (4, 3)].map(|(leader, term)| heartbeat(leader, 1, term));
    receive(world, &node, "receiver", beats);
    let (there, waiter) = (world.clone(), node.clone());
    world.thread("caller a", move |outside| {
        let found = waiter.await_leadership(outside, None, |seen| seen.leader.is_some());
        there.reached(match found.expect("the node is not stopped").leader {
            Some(NodeId(2)) => "saw leader 2",
            Some(NodeId(3)) => "saw leader 3",
            _ => "saw leader 4",
        });
    });
    world.thread("caller b", move |outside| {
        let found = node.await_leadership(outside, None, |seen| seen.term >= Term(3));
        let leader = found.expect("the node is not stopped").leader;
        assert_eq!(
            leader,
            Some(NodeId(4)),
            "a thread that waits for term 3 wakes in it"
        );
    });
}
