//! The models of `core/small/small_raft.rs`. They are not in `biglock-models`, so that an edit of
//! that file compiles little.
//!
//! Node 1 of three runs the real loops of its timer and its receiver, until a client stops it. The
//! other two nodes are plain `Raft` values behind its fake socket. The specification judges all.

mod cluster;
mod socket;
mod watch;

use biglock::lock::WaitState;
use biglock::raft::{Body, ProposalRefused, Raft};
use biglock::{Message, NodeId, Outside, Payload, Term, Time};
use biglock_models::harness::{Model, Topic};
use biglock_models::world::World;
use biglock_small::{Error, SmallNode};

use self::cluster::{Cluster, ELECTION_TIMEOUT, HEARTBEAT};

const SMALL: Model = Model {
    threads: 3,
    ..Model::about(Topic::SmallRaft, &["wake-up", "lock-4", "section-5-2"])
};

pub(crate) const MODELS: &[Model] = &[
    Model {
        name: "small-raft-election",
        property: "a candidate with a majority leads, whenever the replies arrive",
        goals: &["votes", "a leader", "node 1 wins"],
        body: election,
        ..SMALL
    },
    Model {
        name: "small-raft-newer-term",
        property: "a candidate does not lead with the votes of a term that has passed",
        rules: &["lock-5", "figure-3-election"],
        goals: &["votes", "node 1 wins", "a newer term voids a majority"],
        body: newer_term,
        ..SMALL
    },
    Model {
        name: "small-raft-timeouts",
        property: "the timer repeats a lost request or campaigns again",
        goals: &["votes", "node 1 wins"],
        body: timeouts,
        ..SMALL
    },
    Model {
        name: "small-raft-heartbeat",
        property: "a leader's timer wakes for its heartbeats",
        goals: &["the timeout", "heartbeats"],
        body: heartbeat,
        ..SMALL
    },
    Model {
        name: "small-raft-commit",
        property: "a line that a majority has is committed, and its client wakes",
        rules: &["wake-up", "section-5-3"],
        goals: &["the commit"],
        body: commit,
        ..SMALL
    },
    Model {
        name: "small-raft-lost-line",
        property: "a client learns that the next leader has dropped its line",
        rules: &["lock-5", "figure-3-machine"],
        goals: &["the commit", "lost", "refused"],
        body: lost_line,
        ..SMALL
    },
    Model {
        name: "small-raft-stop",
        property: "a stop at any moment ends both threads and every call",
        rules: &["ends", "wake-up"],
        threads: 4,
        goals: &["the timeout", "votes", "a leader", "the commit", "a line"],
        body: stop,
        ..SMALL
    },
];

fn election(world: &World) {
    let mut cluster = Cluster::new(world);
    // A rival has voted for itself, and refuses.
    let (voters, rival) = world.choose([
        (&[2][..], None),
        (&[2, 3], None),
        (&[2, 3], Some(2)),
        (&[2, 3], Some(3)),
    ]);
    if let Some(rival) = rival {
        cluster.campaign(rival, &[]);
    }
    cluster.has_timed_out = true;
    let node = cluster.start(world, move |message| {
        asks(message) && voters.contains(&message.to.0)
    });
    world.thread("client", move |outside| {
        let leader = node.next_leader(outside, Term(0));
        assert_eq!(leader, Ok((NodeId(1), Term(1))), "node 1 wins term 1");
        node.stop(outside);
    });
}

/// Node 2 votes for node 1. Then node 3 wins term 2, while node 1 may still count.
fn newer_term(world: &World) {
    let mut cluster = Cluster::new(world);
    cluster.campaign(3, &[]);
    cluster.then = Some(|others| others.campaign(3, &[1, 2]));
    cluster.has_timed_out = true;
    let node = cluster.start(world, |message| asks(message) && message.to == NodeId(2));
    world.thread("client", move |outside| {
        let leader = node.next_leader(outside, Term(1));
        assert_eq!(leader, Ok((NodeId(3), Term(2))), "node 1 follows node 3");
        node.stop(outside);
    });
}

/// The first vote request is lost. The client moves the clock.
fn timeouts(world: &World) {
    let (pause, term) = world.choose([(HEARTBEAT, Term(1)), (ELECTION_TIMEOUT, Term(2))]);
    let mut is_first = true;
    let mut cluster = Cluster::new(world);
    cluster.has_timed_out = true;
    let node = cluster.start(world, move |message| {
        asks(message) && message.to == NodeId(2) && !std::mem::take(&mut is_first)
    });
    world.thread("client", move |outside| {
        expect(&node, outside, "a campaign", |raft| raft.term() > Term(0));
        node.monitor
            .tick(outside, node.monitor.clock().now() + pause);
        let leader = node.next_leader(outside, Term(0));
        assert_eq!(leader, Ok((NodeId(1), term)), "node 1 wins {term}");
        node.stop(outside);
    });
}

fn heartbeat(world: &World) {
    let mut cluster = Cluster::new(world);
    cluster.campaign(1, &[2, 3]);
    let node = cluster.start(world, |message| message.to == NodeId(2));
    world.thread("client", move |outside| {
        let now = Time::ZERO + HEARTBEAT;
        node.monitor.tick(outside, now);
        let has_sent = move |raft: &Raft| raft.heartbeat_due() > Some(now);
        expect(&node, outside, "heartbeats", has_sent);
        node.stop(outside);
    });
}

fn commit(world: &World) {
    let mut cluster = Cluster::new(world);
    cluster.campaign(1, &[2, 3]);
    let node = cluster.start(world, |message| message.to == NodeId(2));
    world.thread("client", move |outside| {
        assert_eq!(node.propose(outside, "x"), Ok(()), "the line is committed");
        assert_eq!(node.next_line(outside).as_deref(), Ok("x"));
        node.stop(outside);
    });
}

/// Node 1 still leads term 1, and its entries are lost. Node 3 has committed an entry of term 2.
fn lost_line(world: &World) {
    let mut cluster = Cluster::new(world);
    cluster.campaign(1, &[2, 3]);
    // With an entry before it, the line gets an index that the next leader does not reach.
    if world.choose([false, true]) {
        let entry = cluster.step(1, &[], |raft, at| raft.propose(at, Payload::Noop));
        entry.expect("node 1 leads");
    }
    cluster.uses_socket = true;
    cluster.campaign(3, &[1, 2]);
    cluster
        .inbox
        .pop_front()
        .expect("the vote request, which is lost");
    cluster.then = Some(|others| others.step(3, &[1], Raft::heartbeat));
    let node = cluster.start(world, |message| message.term == Term(2));
    let there = world.clone();
    world.thread("client", move |outside| {
        match node.propose(outside, "x") {
            Err(Error::Lost) => there.reached("lost"),
            Err(Error::Refused(ProposalRefused::NotLeader)) => there.reached("refused"),
            Ok(()) => panic!("propose reports a commit, but no majority has the line"),
            Err(why) => panic!("propose fails without a cause: {why:?}"),
        }
        node.stop(outside);
    });
}

/// No message arrives, so only the stop ends a wait.
fn stop(world: &World) {
    let mut cluster = Cluster::new(world);
    let call = world.choose(["next_line", "next_leader", "propose"]);
    match call {
        "next_line" => {}
        "next_leader" => cluster.has_timed_out = true,
        _ => cluster.campaign(1, &[2, 3]),
    }
    let node = cluster.start(world, |_| false);
    let same = node.clone();
    world.thread("client", move |outside| {
        let result = match call {
            "next_line" => node.next_line(outside).map(drop),
            "next_leader" => node.next_leader(outside, Term(0)).map(drop),
            _ => node.propose(outside, "x"),
        };
        assert_eq!(result, Err(Error::Stopped), "only the stop ends {call}");
    });
    world.thread("operator", move |outside| same.stop(outside));
}

fn asks(message: &Message) -> bool {
    matches!(message.body, Body::RequestVote { .. })
}

/// Waits until node 1 has this property. If it never has, the execution ends in a deadlock.
fn expect(
    node: &SmallNode,
    outside: &mut Outside,
    what: &'static str,
    has: impl Fn(&Raft) -> bool,
) {
    node.monitor.enter(outside, "watch", |state| {
        state.wait_until((), what, |state, _| {
            WaitState::ready_if(has(&state.raft), None)
        });
    });
}
