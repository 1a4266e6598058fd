//! A campaign, and what may happen between its critical sections.

use biglock::raft::{Body, Refusal, RoleKind, StepContext, VoteResult};
use biglock::{Outside, Stopped, Time};

use super::votes::{candidate, disturb, pass_time, pass_time_and_stop, receive, see_through};
use crate::harness::{GATED, Model};
use crate::world::{
    ASK_AGAIN, DEADLINE, NEXT_DEADLINE, NodeSpec, Wire, World, heartbeat, message, request,
};

pub const MODELS: &[Model] = &[
    Model {
        name: "campaign-higher-term",
        property: "a higher term that arrives at any moment ends a campaign, and each term has at most one leader",
        threads: 3,
        goals: &[
            "the election deadline",
            "a leader",
            "campaign of term 1",
            "no campaign of term 1",
        ],
        body: higher_term,
        ..GATED
    },
    Model {
        name: "campaign-deadline",
        property: "a deadline that passes at any moment of a campaign starts the next one, in a new term",
        threads: 3,
        goals: &["votes", "a leader", "asked again", "a second candidacy"],
        body: deadline,
        ..GATED
    },
    Model {
        name: "campaign-rival",
        property: "a message from the leader of the same term ends a campaign",
        threads: 4,
        goals: &["votes", "the rival leads"],
        body: rival,
        ..GATED
    },
    Model {
        name: "campaign-shrinking-deadline",
        property: "a thread does not sleep past a deadline that moves closer meanwhile",
        threads: 3,
        goals: &["the election deadline", "campaign of term 2"],
        body: shrinking_deadline,
        ..GATED
    },
    Model {
        name: "campaign-ended-leader",
        property: "a node campaigns as soon as it learns that its leader has ended, and a heartbeat at any moment ends that",
        threads: 3,
        goals: &[
            "the election deadline",
            "a pre-vote",
            "the leader was taken for ended, and runs",
        ],
        body: ended_leader,
        ..GATED
    },
    Model {
        name: "campaign-all-at-once",
        property: "votes, a rival's request, a second campaign and the stop of the node break no property, in any order",
        threads: 4,
        goals: &[
            "votes",
            "the election deadline",
            "a leader",
            "a leader steps down",
            "a second candidacy",
        ],
        body: all_at_once,
        ..GATED
    },
];

/// Nodes 1 and 3 are real, and the vote of node 3 makes a majority. Node 2 is ahead by one or two
/// terms.
fn higher_term(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).wire(Wire::Direct));
    let _voter = world.node(NodeSpec::new(3, 3).wire(Wire::Direct));
    let answer = VoteResult::Refused(Refusal::StaleTerm);
    let arrives = world.choose([
        request(2, 1, 1),
        request(2, 1, 2),
        heartbeat(2, 1, 2),
        message(2, 1, 2, Body::VoteReply { answer }),
    ]);
    receive(world, &node, "receiver", [arrives]);
    pass_time_and_stop(world, &node, &[DEADLINE]);
    let there = world.clone();
    world.thread("election", move |outside| {
        let ballot = node.election_turn(outside, None);
        if let Ok(Some(ballot)) = ballot {
            there.reached(match ballot.term().0 {
                1 => "campaign of term 1",
                _ => "campaign of a later term",
            });
            see_through(&node, outside, ballot);
        } else {
            there.reached("no campaign of term 1");
        }
    });
}

fn deadline(world: &World) {
    let (node, ballot) = candidate(world, NodeSpec::new(1, 3));
    receive(world, &node, "receiver", [world.vote(2, 1, 1)]);
    pass_time_and_stop(world, &node, &[ASK_AGAIN, NEXT_DEADLINE]);
    let there = world.clone();
    world.thread("election", move |outside| {
        see_through(&node, outside, ballot);
        if there.leader_of(1).is_none()
            && let Ok(Some(second)) = node.election_turn(outside, None)
        {
            assert_eq!(second.term().0, 2, "each candidacy has a term of its own");
            there.reached("a second candidacy");
            see_through(&node, outside, second);
        }
    });
}

fn rival(world: &World) {
    let (node, ballot) = candidate(world, NodeSpec::new(1, 3));
    // Node 2 was elected in term 1, by node 3.
    world.elected(2, 1, 3);
    let answer = VoteResult::Refused(Refusal::VotedForAnother);
    let refused = |voter| message(voter, 1, 1, Body::VoteReply { answer });
    receive(world, &node, "receiver 2", [refused(2), heartbeat(2, 1, 1)]);
    receive(world, &node, "receiver 3", [refused(3)]);
    pass_time(world, &node, &[ASK_AGAIN]);
    let there = world.clone();
    let last = node.clone();
    world.finally(move || {
        let status = last.status(&mut biglock::Outside::claim("caller"));
        assert_eq!(status.role, biglock::raft::RoleKind::Follower);
        there.reached("the rival leads");
    });
    world.thread("election", move |outside| {
        see_through(&node, outside, ballot)
    });
}

/// The thread sleeps until 500 ms. Then a heartbeat sets a new deadline of 100 ms. Nothing happens
/// after that moment, so a thread that misses the deadline sleeps for ever.
fn shrinking_deadline(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).first_deadline(Time::from_millis(500)));
    world.elected(2, 1, 3);
    let hears = node.clone();
    let heartbeat = world.said(heartbeat(2, 1, 1));
    world.thread("receiver", move |outside| {
        hears.receive(outside, heartbeat);
        hears.monitor().tick(outside, DEADLINE);
    });
    disturb(world, &node, 1);
    let there = world.clone();
    world.thread("election", move |outside| {
        if let Ok(Some(ballot)) = node.election_turn(outside, None) {
            assert_eq!(ballot.term().0, 2);
            there.reached("campaign of term 2");
        }
    });
}

/// Node 3 leads, and node 1 misses a heartbeat. Either node 3 has ended, and nothing else happens,
/// so a thread that misses the new deadline sleeps for ever. Or the answer is wrong.
fn ended_leader(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).pre_vote().checks_leader());
    world.elected(3, 1, 2);
    let mut outside = Outside::claim("leader");
    node.receive(&mut outside, world.said(heartbeat(3, 1, 1)));
    let now = Time::from_millis(60);
    node.monitor().tick(&mut outside, now);
    let check = { node.monitor() }.enter(&mut outside, "send heartbeats", |section| {
        section.raft.check_process(StepContext { now, random: 0 })
    });
    let check = check.expect("a heartbeat is missing");
    let told = node.clone();
    world.thread("process checks", move |outside| {
        told.process_ended(outside, check);
    });
    let runs = world.choose([false, true]);
    let heartbeat = world.said(heartbeat(3, 1, 1));
    let (hears, there) = (node.clone(), world.clone());
    world.thread("receiver", move |outside| {
        if !runs {
            return hears.monitor().disturb(outside);
        }
        let before = hears.status(outside).role;
        hears.receive(outside, heartbeat);
        if before == RoleKind::PreCandidate {
            there.reached("the leader was taken for ended, and runs");
        }
        let term = hears.status(outside).term;
        assert_eq!(term.0, 1, "a wrong answer changes no term");
        hears.stop(outside, Stopped::Shutdown);
    });
    let there = world.clone();
    world.thread("election", move |outside| {
        if let Ok(Some(ballot)) = node.election_turn(outside, None) {
            assert!(ballot.is_pre_vote(), "the answer may be wrong");
            there.reached("a pre-vote");
        }
    });
}

fn all_at_once(world: &World) {
    let (node, ballot) = candidate(world, NodeSpec::new(1, 3));
    let arrives = world.choose([request(3, 1, 2), heartbeat(3, 1, 2)]);
    let vote = world.vote(2, 1, 1);
    receive(world, &node, "receiver 2", [vote.clone(), vote]);
    receive(world, &node, "receiver 3", [arrives]);
    pass_time_and_stop(world, &node, &[NEXT_DEADLINE]);
    let there = world.clone();
    world.thread("election", move |outside| {
        see_through(&node, outside, ballot);
        if let Ok(Some(second)) = node.election_turn(outside, None) {
            there.reached("a second candidacy");
            see_through(&node, outside, second);
        }
    });
}
