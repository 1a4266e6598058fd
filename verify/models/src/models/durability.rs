//! No message leaves before its content is durable.

use biglock::{Outside, Stopped, WaitError};

use super::votes::{receive, see_through};
use crate::harness::{GATED, Model};
use crate::world::{DEADLINE, NodeSpec, World, request};

pub const MODELS: &[Model] = &[
    Model {
        name: "durable-vote-crash",
        property: "no vote is sent before it is durable, and after a crash at any point none is given twice",
        threads: 3,
        goals: &[
            "sent its vote before the crash",
            "sent its vote after the crash",
            "voted for 2",
            "voted for 3",
        ],
        crashes: true,
        body: crash,
        ..GATED
    },
    Model {
        name: "durable-candidacy-crash",
        property: "a candidacy is durable before its requests are sent, and after a crash at any point its vote is not given again",
        threads: 2,
        goals: &[
            "the vote was given to 3",
            "its requests had been sent",
            "its requests were never sent",
        ],
        crashes: true,
        body: candidacy_crash,
        ..GATED
    },
    Model {
        name: "durable-order",
        property: "records reach the disk in the order of the critical sections that created them",
        threads: 3,
        goals: &["a write covers two changes", "three writes"],
        crashes: true,
        body: order,
        ..GATED
    },
    Model {
        name: "durable-failure",
        property: "a failed write stops the node: it sends nothing more, does not write again, and ends every wait",
        threads: 4,
        goals: &["a caller waits", "the disk failed"],
        body: failure,
        ..GATED
    },
];

fn crash(world: &World) {
    let node = world.node(NodeSpec::new(1, 3));
    receive(world, &node, "receiver 2", [request(2, 1, 1)]);
    receive(world, &node, "receiver 3", [request(3, 1, 1)]);
    let there = world.clone();
    world.thread("crash", move |outside| {
        there.crash(1);
        let before = there.vote_of(1, 1);
        there.reached(match before {
            Some(_) => "sent its vote before the crash",
            None => "sent no vote before the crash",
        });
        let again = there.restart(NodeSpec::new(1, 3));
        again.receive(outside, there.said(request(3, 1, 1)));
        again.receive(outside, there.said(request(2, 1, 1)));
        if before.is_none() {
            there.reached("sent its vote after the crash");
        }
        match there.vote_of(1, 1).map(|id| id.0) {
            Some(2) => there.reached("voted for 2"),
            Some(3) => there.reached("voted for 3"),
            other => {
                panic!("after both requests came again, one candidate has the vote, not {other:?}")
            }
        }
    });
}

fn candidacy_crash(world: &World) {
    let node = world.node(NodeSpec::new(1, 3));
    node.monitor().tick(&mut Outside::claim("time"), DEADLINE);
    world.thread("election", move |outside| {
        // This turn sends the requests. No node replies.
        let _ = node.election_turn(outside, None);
    });
    let there = world.clone();
    world.thread("crash", move |outside| {
        there.crash(1);
        let again = there.restart(NodeSpec::new(1, 3));
        again.receive(outside, there.said(request(3, 1, 1)));
        match there.vote_of(1, 1).map(|id| id.0) {
            Some(3) => there.reached("the vote was given to 3"),
            Some(1) => there.reached("its requests had been sent"),
            // Its vote for itself was durable, but no message had left.
            _ => there.reached("its requests were never sent"),
        }
    });
}

fn order(world: &World) {
    let node = world.node(NodeSpec::new(1, 5));
    receive(world, &node, "receiver 2", [request(2, 1, 1)]);
    receive(world, &node, "receiver 3", [request(3, 1, 2)]);
    receive(world, &node, "receiver 4", [request(4, 1, 3)]);
    let there = world.clone();
    world.finally(move || {
        // The world checks that the disk never goes back. This checks that it has the latest
        // record.
        assert_eq!(
            there.disk(1).hard_state.term.0,
            3,
            "the latest term is durable"
        );
        there.reached(match there.writes(1) {
            3 => "three writes",
            _ => "a write covers two changes",
        });
    });
}

fn failure(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).failing());
    node.monitor().tick(&mut Outside::claim("time"), DEADLINE);
    receive(world, &node, "receiver", [request(2, 1, 1)]);
    receive(world, &node, "receiver'", [request(3, 1, 1)]);
    let (there, waiter) = (world.clone(), node.clone());
    world.thread("caller", move |outside| {
        let end = waiter.await_leadership(outside, None, |seen| seen.term.0 == 9);
        match end {
            Err(WaitError::Stopped(Stopped::Storage(_))) => there.reached("the disk failed"),
            other => panic!("the wait ends because the disk failed, not with {other:?}"),
        }
    });
    world.thread("election", move |outside| {
        if let Ok(Some(ballot)) = node.election_turn(outside, None) {
            see_through(&node, outside, ballot);
        }
    });
}
