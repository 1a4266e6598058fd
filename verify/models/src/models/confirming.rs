//! A node confirms its leadership, while another one is elected.

use std::sync::Arc;

use biglock::raft::Body;
use biglock::{ConfirmError, Node, Term};

use super::leading::leader;
use super::votes::pass_time_and_stop;
use crate::harness::{GATED, Model};
use crate::world::{NodeSpec, Wire, World, at, message, noop};

pub const MODELS: &[Model] = &[Model {
    name: "confirming-term-change",
    property: "a superseded leader gets no fencing token, also if the next leader answers its read",
    threads: 3,
    goals: &[
        "confirmed",
        "not the leader",
        "deposed during the call",
        "the node stopped",
    ],
    body: term_change,
    ..GATED
}];

/// Node 3 is elected in term 2 by node 2. Node 1 learns of it later, and gets a read index from it.
fn term_change(world: &World) {
    let threads = leader(world, NodeSpec::new(1, 3).wire(Wire::Answered).instant(), 1);
    let (there, receiver) = (world.clone(), threads.clone());
    world.thread("the other side", move |outside| {
        receiver.monitor().disturb(outside);
        there.elected(3, 2, 2);
        there.note("the other side", "node 3 leads term 2");
        let news = there.append((3, 1, 2), at(1, 1), vec![noop(2)], 1);
        let (read, index) = (0, Some(1));
        let answer = there.said(message(3, 1, 2, Body::ReadIndexReply { read, index }));
        receiver.receive(outside, news);
        receiver.receive(outside, answer);
    });
    let node = Arc::new(Node::over(threads.clone()));
    let (there, caller) = (world.clone(), node.clone());
    world.thread("caller", move |outside| {
        caller.internals().monitor().disturb(outside);
        let is_superseded = there.leader_of(2).is_some();
        there.reached(match caller.confirm_leadership() {
            Ok(token) => {
                assert!(!is_superseded, "a superseded leader is confirmed");
                assert_eq!(token, Term(1), "the token is the term that the node led");
                "confirmed"
            }
            Err(ConfirmError::NotLeader { .. }) => "not the leader",
            Err(ConfirmError::Unconfirmed) => "deposed during the call",
            Err(ConfirmError::Stopped(_)) => "the node stopped",
            Err(why) => panic!("a single call is refused: {why}"),
        });
    });
    pass_time_and_stop(world, &threads, &[]);
    world.finally(move || drop(node));
}
