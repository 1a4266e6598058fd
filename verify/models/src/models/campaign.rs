//! Models of the events that can happen between the critical sections of an election campaign.
//!
//! The models also cover two optimisations for fast failover. First, a candidate requests votes
//! while its own vote is still being written. Second, a follower probes its leader when a client
//! reports that the leader is unresponsive.

use std::sync::Arc;

use biglock::node::{NoLeader, NodeThreads};
use biglock::raft::{Ballot, Body, Refusal, RoleKind, VoteResult};
use biglock::{Outside, Stopped, Time};

use crate::harness::{Model, Size, Topic};
use crate::world::{
    ASK_AGAIN, DEADLINE, NEXT_DEADLINE, NodeSpec, Wire, World, finish_election, heartbeat, message,
    miss_heartbeat, noop, refusal, request, run_election,
};

const CAMPAIGN: Model = Model::about(Topic::Elections, &["figure-3-election", "section-5-2"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "campaign-higher-term",
        property: "a higher term that arrives at any moment ends a campaign, and each term has at most one leader",
        rules: &["lock-5", "figure-3-election", "section-5-1", "section-5-2"],
        threads: 3,
        goals: &[
            "the election deadline",
            "a leader",
            "campaign of term 1",
            "no campaign of term 1",
        ],
        body: higher_term,
        ..CAMPAIGN
    },
    Model {
        name: "campaign-deadline",
        property: "a deadline that passes at any moment of a campaign starts the next one, in a new term",
        rules: &["wake-up", "figure-3-election", "section-5-2"],
        threads: 3,
        goals: &["votes", "a leader", "asked again", "a second candidacy"],
        body: deadline,
        ..CAMPAIGN
    },
    Model {
        name: "campaign-rival",
        property: "a message from the leader of the same term ends a campaign",
        rules: &["lock-3", "figure-3-election", "section-5-2"],
        threads: 4,
        goals: &["votes", "the rival leads"],
        body: rival,
        ..CAMPAIGN
    },
    Model {
        name: "campaign-shrinking-deadline",
        property: "a thread does not sleep past a deadline that moves closer meanwhile",
        rules: &["wake-up", "figure-3-election", "section-5-2"],
        threads: 3,
        goals: &["the election deadline", "campaign of term 2"],
        body: shrinking_deadline,
        ..CAMPAIGN
    },
    Model {
        name: "campaign-ended-leader",
        property: "a node campaigns as soon as it learns that its leader has ended, and a heartbeat at any moment ends that",
        rules: &["figure-3-election", "section-5-2", "pre-vote"],
        threads: 3,
        goals: &[
            "the election deadline",
            "a pre-vote",
            "the leader was taken for ended, and runs",
        ],
        body: ended_leader,
        ..CAMPAIGN
    },
    Model {
        name: "campaign-all-at-once",
        property: "votes, a rival's request, a second campaign and the stop of the node break no property, in any order",
        rules: &["invariants", "figure-3-election", "section-5-2"],
        size: Size::Larger,
        threads: 4,
        goals: &[
            "votes",
            "the election deadline",
            "a leader",
            "a leader steps down",
            "a second candidacy",
        ],
        body: all_at_once,
        ..CAMPAIGN
    },
    Model {
        name: "campaign-one-sync",
        property: "the vote requests leave before the write of the own vote, and votes that arrive meanwhile count",
        threads: 2,
        goals: &["a leader", "a majority has voted before the write"],
        crashes: true,
        body: one_sync,
        ..CAMPAIGN
    },
    Model {
        name: "campaign-own-vote",
        property: "the votes of all other nodes do not elect a candidate while its own vote is being written",
        threads: 3,
        goals: &["a leader", "a majority has voted before the write"],
        body: own_vote,
        ..CAMPAIGN
    },
    Model {
        name: "campaign-check-leader",
        property: "a check that a client asks for is never lost: the caller starts it, or wakes the leader thread for it",
        threads: 3,
        goals: &["the next heartbeat", "the leader thread has checked"],
        body: check_leader,
        ..CAMPAIGN
    },
];

pub const WIDER: &[Model] = &[Model {
    name: "wider-campaign",
    property: "a candidate meets a rival, which then leads, while votes arrive, requests repeat, a new campaign starts, or the node stops",
    rules: &["figure-3-election"],
    size: Size::Larger,
    goals: &[
        "votes",
        "asked again",
        "a leader",
        "a leader steps down",
        "a second candidacy",
    ],
    body: rival_of_5,
    ..CAMPAIGN
}];

/// Node 1 campaigns, and can win with the vote of node 3. At any moment, a message with term 1 or 2
/// arrives from node 2. Nodes 1 and 3 run real code, whereas node 2 is scripted.
fn higher_term(world: &World) {
    let [node, _voter] = [1, 3].map(|id| world.node(NodeSpec::new(id, 3).wire(Wire::Direct)));
    let arrives = world.choose([
        request(2, 1, 1),
        request(2, 1, 2),
        heartbeat(2, 1, 2),
        refusal(2, 2, Refusal::StaleTerm),
    ]);
    world.receive(&node, "receiver", [arrives]);
    world.pass_time_and_stop(&node, &[DEADLINE]);
    world.thread_with(&node, "election", |world, node, outside| {
        let Ok(Some(ballot)) = node.election_iteration(outside, None) else {
            return world.reached("no campaign of term 1");
        };
        if ballot.term().0 == 1 {
            world.reached("campaign of term 1");
        }
        finish_election(node, outside, ballot);
    });
}

fn deadline(world: &World) {
    let (node, ballot) = world.candidate(NodeSpec::new(1, 3));
    world.receive(&node, "receiver", [world.vote(2, 1, 1)]);
    world.pass_time_and_stop(&node, &[ASK_AGAIN, NEXT_DEADLINE]);
    world.thread_with(&node, "election", |world, node, outside| {
        finish_election(node, outside, ballot);
        if world.leader_of(1).is_none()
            && let Ok(Some(second)) = node.election_iteration(outside, None)
        {
            assert_eq!(second.term().0, 2, "each candidacy has a term of its own");
            world.reached("a second candidacy");
            finish_election(node, outside, second);
        }
    });
}

fn rival(world: &World) {
    let (node, ballot) = world.candidate(NodeSpec::new(1, 3));
    // Node 2 was elected in term 1, by node 3.
    world.elected(2, 1, 3);
    let refused = |voter| refusal(voter, 1, Refusal::VotedForAnother);
    world.receive(&node, "receiver 2", [refused(2), heartbeat(2, 1, 1)]);
    world.receive(&node, "receiver 3", [refused(3)]);
    world.pass_time(&node, ASK_AGAIN);
    world.count_votes(&node, ballot);
    world.finally_with(move |world| {
        let status = node.status(&mut Outside::claim("caller"));
        assert_eq!(status.role, RoleKind::Follower);
        world.reached("the rival leads");
    });
}

/// The election thread sleeps until 500 ms, but a heartbeat moves its deadline to 100 ms. The clock
/// stops at 100 ms, so a thread that misses the change sleeps forever and fails the model.
fn shrinking_deadline(world: &World) {
    let node = world.follower(NodeSpec::new(1, 3).first_deadline(Time::from_millis(500)));
    let heartbeat = world.assume_sent(heartbeat(2, 1, 1));
    world.thread_with(&node, "receiver", |_, node, outside| {
        node.receive(outside, heartbeat);
        node.monitor().tick(outside, DEADLINE);
    });
    world.disturb(&node, 1);
    world.thread_with(&node, "election", |world, node, outside| {
        if let Ok(Some(ballot)) = node.election_iteration(outside, None) {
            assert_eq!(ballot.term().0, 2);
            world.reached("campaign of term 2");
        }
    });
}

/// Node 1 misses a heartbeat, and its failure detector reports that the leader, node 3, has exited.
/// The report moves the election deadline earlier. If the leader is in fact alive, another
/// heartbeat arrives. If the leader is dead, no message arrives, so an election thread that does
/// not notice the new deadline sleeps forever and fails the model.
fn ended_leader(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).pre_vote().checks_leader());
    world.elected(3, 1, 2);
    let outside = &mut Outside::claim("leader");
    node.receive(outside, world.assume_sent(heartbeat(3, 1, 1)));
    let check = miss_heartbeat(&node, outside, Time::from_millis(60));
    world.thread_with(&node, "process checks", move |_, node, outside| {
        node.process_ended(outside, check);
    });
    let runs = world.choose([false, true]);
    let heartbeat = world.assume_sent(heartbeat(3, 1, 1));
    world.thread_with(&node, "receiver", move |world, node, outside| {
        if !runs {
            return node.monitor().disturb(outside);
        }
        let before = node.status(outside).role;
        node.receive(outside, heartbeat);
        if before == RoleKind::PreCandidate {
            world.reached("the leader was taken for ended, and runs");
        }
        let term = node.status(outside).term;
        assert_eq!(term.0, 1, "a wrong answer changes no term");
        node.stop(outside, Stopped::Shutdown);
    });
    world.thread_with(&node, "election", |world, node, outside| {
        if let Ok(Some(ballot)) = node.election_iteration(outside, None) {
            assert!(ballot.is_pre_vote(), "the answer may be wrong");
            world.reached("a pre-vote");
        }
    });
}

/// Adds an election thread that finishes the campaign of `ballot`, and then runs another campaign.
fn campaign_twice(world: &World, node: &Arc<NodeThreads>, ballot: Ballot) {
    world.thread_with(node, "election", |world, node, outside| {
        finish_election(node, outside, ballot);
        if run_election(node, outside) {
            world.reached("a second candidacy");
        }
    });
}

fn all_at_once(world: &World) {
    let (node, ballot) = world.candidate(NodeSpec::new(1, 3));
    let arrives = world.choose([request(3, 1, 2), heartbeat(3, 1, 2)]);
    let vote = world.vote(2, 1, 1);
    world.receive(&node, "receiver 2", [vote.clone(), vote]);
    world.receive(&node, "receiver 3", [arrives]);
    world.pass_time_and_stop(&node, &[NEXT_DEADLINE]);
    campaign_twice(world, &node, ballot);
}

/// While node 1 collects votes for term 1, nodes 4 and 5 elect its rival, node 3, in term 2.
fn rival_of_5(world: &World) {
    let (node, ballot) = world.candidate(NodeSpec::new(1, 5));
    let votes = [2, 5].map(|voter| world.vote(voter, 1, 1));
    world.receive(&node, "receiver 2", votes);
    world.elected(3, 2, 4);
    world.elected(3, 2, 5);
    world.receive(&node, "receiver 3", [request(3, 1, 2), heartbeat(3, 1, 2)]);
    world.pass_time_and_stop(&node, &[ASK_AGAIN, NEXT_DEADLINE]);
    campaign_twice(world, &node, ballot);
}

fn one_sync(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).ordered().stored(1, vec![noop(1)]));
    node.monitor().tick(&mut Outside::claim("time"), DEADLINE);
    world.thread_with(&node, "receiver", receive_both_votes);
    world.campaign(&node);
}

/// A candidate must not win before its own vote is on disk, even if the other votes arrive first.
/// If the disk thread is busy with a log entry, the candidate leaves its vote for the disk thread
/// to write. This model races that write against the election thread, which counts the votes.
fn own_vote(world: &World) {
    let spec = NodeSpec::new(1, 3).pre_vote().ordered();
    let node = world.follower_with_command(spec.hard_state(1, None));
    let outside = &mut Outside::claim("election");
    node.monitor().tick(outside, DEADLINE);
    let ballot = node.election_iteration(outside, None).expect("it runs");
    let (attempt, answer) = (world.attempt_of(1), VoteResult::Granted);
    let granted = Body::PreVoteReply { attempt, answer };
    node.receive(outside, message(2, 1, 1, granted));
    world.node_thread(&node, "disk");
    world.thread_with(&node, "receiver", receive_both_votes);
    world.thread_with(&node, "election", |_, node, outside| {
        finish_election(node, outside, ballot.expect("it campaigns"));
        node.stop(outside, Stopped::Shutdown);
    });
}

/// Delivers the votes of nodes 2 and 3 for term 2. If the node is not a candidate yet, stops it
/// instead.
fn receive_both_votes(world: &World, node: &NodeThreads, outside: &mut Outside) {
    if node.status(outside).role != RoleKind::Candidate {
        return drop(node.stop(outside, Stopped::Shutdown));
    }
    let votes = [2, 3].map(|voter| world.vote(voter, 2, 1));
    node.receive_all(outside, votes.into());
    let writes = node.status(outside).no_leader == Some(NoLeader::VoteNotDurable);
    if writes && world.vote_of(1, 2).is_some() {
        world.reached("a majority has voted before the write");
    }
}

/// Two clients tell follower 1 that its leader, node 3, is not responding. Each report makes the
/// follower probe whether the leader is alive. Probes are rate-limited, so the second probe is left
/// to the follower's timer thread (named `leader`). No other timer is due, so if that thread does
/// not notice the probe's deadline, it sleeps forever and fails the model.
fn check_leader(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).pre_vote().checks_leader());
    world.elected(3, 1, 2);
    let outside = &mut Outside::claim("leader");
    for (round, millis) in [(1, 20), (2, 60)] {
        let mut message = heartbeat(3, 1, 1);
        if let Body::AppendEntries { beat, .. } = &mut message.body {
            beat.round = round;
        }
        node.receive(outside, world.assume_sent(message));
        node.monitor().tick(outside, Time::from_millis(millis));
        match round {
            // After the first heartbeat, the follower probes the live leader once, to confirm that
            // its failure detector works.
            1 => node.leader_iteration(outside).expect("it runs"),
            _ => node.check_leader(outside),
        }
    }
    world.thread_with(&node, "receiver", |_, node, outside| {
        node.check_leader(outside);
        node.monitor().tick(outside, Time::from_millis(70));
    });
    world.disturb(&node, 1);
    world.thread_with(&node, "leader", |world, node, outside| {
        node.leader_iteration(outside).expect("it runs");
        world.reached("the leader thread has checked");
    });
}
