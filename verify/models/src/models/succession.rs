//! The shortcuts of a failover: vote requests beside the write, an election that the receiver
//! starts, and a check of the leader on request.

use std::sync::Arc;

use biglock::node::{NoLeader, NodeThreads};
use biglock::raft::{Body, RoleKind, VoteResult};
use biglock::{Outside, Stopped, Time};

use super::votes::{candidate, disturb, pass_time_and_stop, receive, see_through};
use crate::harness::{GATED, Model};
use crate::world::{DEADLINE, NEXT_DEADLINE, NodeSpec, World, heartbeat, message, noop};

pub const MODELS: &[Model] = &[
    Model {
        name: "campaign-one-sync",
        property: "the vote requests leave before the write of the own vote, and votes that arrive meanwhile count",
        threads: 2,
        goals: &["a leader", "a majority has voted before the write"],
        crashes: true,
        body: one_sync,
        ..GATED
    },
    Model {
        name: "campaign-own-vote",
        property: "the votes of all other nodes do not elect a candidate while another thread writes its own vote",
        threads: 3,
        goals: &["a leader", "a majority has voted before the write"],
        body: own_vote,
        ..GATED
    },
    Model {
        name: "campaign-won-pre-vote",
        property: "the election thread counts the votes of an election that the receiver has started, whenever the deadline passes",
        threads: 3,
        goals: &["a leader", "the receiver has started the election"],
        body: won_pre_vote,
        ..GATED
    },
    Model {
        name: "campaign-check-leader",
        property: "a check that a client asks for is never lost: the caller starts it, or wakes the leader thread for it",
        threads: 3,
        goals: &["the next heartbeat", "the leader thread has checked"],
        body: check_leader,
        ..GATED
    },
];

fn one_sync(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).ordered().stored(1, vec![noop(1)]));
    node.monitor().tick(&mut Outside::claim("time"), DEADLINE);
    receive_both_votes(world, &node, "receiver");
    world.thread("election", move |outside| {
        if let Ok(Some(ballot)) = node.election_turn(outside, None) {
            see_through(&node, outside, ballot);
        }
    });
}

/// The receiver of a won pre-vote writes the vote, so the election thread can count meanwhile.
fn own_vote(world: &World) {
    let spec = NodeSpec::new(1, 3).pre_vote().ordered();
    let (node, ballot) = candidate(world, spec.stored(1, vec![noop(1)]));
    let (attempt, answer) = (world.attempt_of(1), VoteResult::Granted);
    let yes = message(2, 1, 1, Body::PreVoteReply { attempt, answer });
    receive(world, &node, "receiver", [yes]);
    receive_both_votes(world, &node, "other receiver");
    world.thread("election", move |outside| {
        see_through(&node, outside, ballot);
    });
}

/// A thread that receives the votes of term 2. It stops the node if that is no candidate yet.
fn receive_both_votes(world: &World, node: &Arc<NodeThreads>, name: &'static str) {
    let (node, there) = (node.clone(), world.clone());
    world.thread(name, move |outside| {
        if node.status(outside).role != RoleKind::Candidate {
            return drop(node.stop(outside, Stopped::Shutdown));
        }
        let votes = [2, 3].map(|voter| there.vote(voter, 2, 1));
        node.receive_all(outside, votes.into());
        let writes = node.status(outside).no_leader == Some(NoLeader::VoteNotDurable);
        if writes && there.vote_of(1, 2).is_some() {
            there.reached("a majority has voted before the write");
        }
    });
}

/// A candidate that has its votes before the deadline wins. If the election thread lost the ballot,
/// the node would stay a candidate.
fn won_pre_vote(world: &World) {
    let (node, ballot) = candidate(world, NodeSpec::new(1, 3).pre_vote().ordered().instant());
    let (attempt, answer) = (world.attempt_of(1), VoteResult::Granted);
    let yes = message(2, 1, 0, Body::PreVoteReply { attempt, answer });
    let is_late = world.choose([false, true]);
    let (voter, there) = (node.clone(), world.clone());
    world.thread("receiver", move |outside| {
        voter.receive(outside, yes);
        if voter.status(outside).role == RoleKind::Candidate {
            there.reached("the receiver has started the election");
            voter.receive(outside, there.vote(2, 1, 1));
        }
    });
    if is_late {
        pass_time_and_stop(world, &node, &[NEXT_DEADLINE]);
    } else {
        disturb(world, &node, 1);
        let there = world.clone();
        world.finally(move || assert!(there.leader_of(1).is_some(), "the votes are counted"));
    }
    world.thread("election", move |outside| {
        see_through(&node, outside, ballot);
    });
}

/// Node 3 leads. Two clients miss it, the second one too soon for another question. No heartbeat is
/// missing yet, so a leader thread that misses the new time sleeps for ever.
fn check_leader(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).pre_vote().checks_leader());
    world.elected(3, 1, 2);
    let mut outside = Outside::claim("leader");
    let at = Time::from_millis;
    let mut beat = |round: u64| {
        let mut message = heartbeat(3, 1, 1);
        if let Body::AppendEntries { beat, .. } = &mut message.body {
            beat.round = round;
        }
        node.receive(&mut outside, world.said(message));
        node.monitor().tick(&mut outside, at(20 + 40 * (round - 1)));
        match round {
            // The question that tests the answers.
            1 => node.leader_turn(&mut outside).expect("it runs"),
            _ => node.check_leader(&mut outside),
        }
    };
    beat(1);
    beat(2);
    let client = node.clone();
    world.thread("receiver", move |outside| {
        client.check_leader(outside);
        client.monitor().tick(outside, at(70));
    });
    disturb(world, &node, 1);
    let there = world.clone();
    world.thread("leader", move |outside| {
        node.leader_turn(outside).expect("it runs");
        there.reached("the leader thread has checked");
    });
}
