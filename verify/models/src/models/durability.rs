//! Models that check durability: a node sends a message only once the state that the message
//! reveals is on disk, and a crash loses nothing that was acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use biglock::node::{Decided, Responder};
use biglock::{NodeId, Outside, Position, Stopped, WaitError};

use crate::harness::{Model, Size, Topic};
use crate::world::{DEADLINE, NodeSpec, World, at, command, noop, request, request_with_log};

const DURABLE: Model = Model::about(Topic::Commits, &["figure-2-durable"]);

const CRASHES: Model = Model {
    crashes: true,
    ..DURABLE
};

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
        body: vote_crash,
        ..CRASHES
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
        body: candidacy_crash,
        ..CRASHES
    },
    Model {
        name: "durable-order",
        property: "records reach the disk in the order of the critical sections that created them",
        rules: &["lock-5", "figure-2-durable"],
        threads: 3,
        goals: &["a write covers two changes", "three writes"],
        body: order,
        ..CRASHES
    },
    Model {
        name: "durable-failure",
        property: "a failed write stops the node: it sends nothing more, does not write again, and ends every wait",
        threads: 4,
        goals: &["a caller waits", "the disk failed"],
        body: failure,
        ..DURABLE
    },
];

pub const WIDER: &[Model] = &[
    Model {
        name: "wider-entries-crash",
        property: "after a crash at any point, a follower's vote respects the entries that it acknowledged before",
        rules: &["figure-3-election", "figure-2-durable"],
        threads: 3,
        goals: &[
            "acknowledged nothing",
            "acknowledged one entry",
            "acknowledged all entries",
            "voted for the shorter log",
            "kept its vote",
        ],
        body: entries_crash,
        ..CRASHES
    },
    Model {
        name: "wider-votes-two-crashes",
        property: "a voter that crashes twice, at any points, gives only one vote per term, however often candidates repeat their requests",
        rules: &["figure-3-election", "figure-2-durable"],
        threads: 3,
        size: Size::Larger,
        goals: &[
            "sent its vote before the first crash",
            "sent its vote between the crashes",
            "sent its vote after both crashes",
            "voted for the last candidate",
            "voted for an earlier candidate",
            "sent no vote",
        ],
        body: two_crashes,
        ..CRASHES
    },
    Model {
        name: "wider-truncation-crash",
        property: "after a crash at any point, a follower still has the entries that it acknowledged to either of two leaders",
        rules: &["figure-3-machine", "figure-2-durable"],
        size: Size::Larger,
        threads: 4,
        goals: &[
            "acknowledged to the first leader",
            "acknowledged to the second leader",
            "acknowledged to both",
            "acknowledged to neither",
            "voted for the first leader's log",
            "kept its vote",
        ],
        body: truncation_crash,
        ..CRASHES
    },
    Model {
        name: "wider-commit-crash",
        property: "after a crash at any point, a leader still has what it reported as committed, and its vote respects that",
        rules: &["figure-3-machine", "figure-2-durable"],
        size: Size::Larger,
        threads: 4,
        goals: &[
            "reported before the crash",
            "not reported",
            "voted for the shorter log",
            "kept its vote",
        ],
        body: commit_crash,
        ..CRASHES
    },
];

fn vote_crash(world: &World) {
    let node = world.node(NodeSpec::new(1, 3));
    world.receive(&node, "receiver 2", [request(2, 1, 1)]);
    world.receive(&node, "receiver 3", [request(3, 1, 1)]);
    world.thread_with(&node, "crash", |world, _, outside| {
        world.crash(1);
        world.reached(match world.vote_of(1, 1) {
            Some(_) => "sent its vote before the crash",
            None => "sent its vote after the crash",
        });
        let again = world.restart(NodeSpec::new(1, 3));
        again.receive(outside, world.assume_sent(request(3, 1, 1)));
        again.receive(outside, world.assume_sent(request(2, 1, 1)));
        match world.vote_of(1, 1).map(|id| id.0) {
            Some(2) => world.reached("voted for 2"),
            Some(3) => world.reached("voted for 3"),
            other => {
                panic!("after both requests came again, one candidate has the vote, not {other:?}")
            }
        }
    });
}

fn candidacy_crash(world: &World) {
    let node = world.node(NodeSpec::new(1, 3));
    node.monitor().tick(&mut Outside::claim("time"), DEADLINE);
    world.thread_with(&node, "election", |_, node, outside| {
        // This iteration of the election loop sends the vote requests. No node replies.
        let _ = node.election_iteration(outside, None);
    });
    world.thread_with(&node, "crash", |world, _, outside| {
        world.crash(1);
        let again = world.restart(NodeSpec::new(1, 3));
        again.receive(outside, world.assume_sent(request(3, 1, 1)));
        world.reached(match world.vote_of(1, 1) {
            Some(NodeId(3)) => "the vote was given to 3",
            Some(NodeId(1)) => "its requests had been sent",
            // The node's vote for itself was durable, but it crashed before it sent any request.
            _ => "its requests were never sent",
        });
    });
}

fn order(world: &World) {
    let node = world.node(NodeSpec::new(1, 5));
    world.receive(&node, "receiver 2", [request(2, 1, 1)]);
    world.receive(&node, "receiver 3", [request(3, 1, 2)]);
    world.receive(&node, "receiver 4", [request(4, 1, 3)]);
    world.finally_with(|world| {
        // `World` already checks that no write replaces newer state with older state. Also check
        // that the newest term has reached the disk.
        let term = world.disk(1).hard_state.term;
        assert_eq!(term.0, 3, "the latest term is durable");
        world.reached(match world.writes(1) {
            3 => "three writes",
            _ => "a write covers two changes",
        });
    });
}

fn failure(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).failing());
    node.monitor().tick(&mut Outside::claim("time"), DEADLINE);
    world.receive(&node, "receiver", [request(2, 1, 1)]);
    world.receive(&node, "receiver'", [request(3, 1, 1)]);
    world.thread_with(&node, "caller", |world, node, outside| {
        match node.await_leadership(outside, None, |seen| seen.term.0 == 9) {
            Err(WaitError::Stopped(Stopped::Storage(_))) => world.reached("the disk failed"),
            other => panic!("the wait ends because the disk failed, not with {other:?}"),
        }
    });
    world.campaign(&node);
}

/// Restarts node 1. Returns whether it then votes for a candidate whose log ends at `last`.
fn votes_after_restart(
    world: &World,
    outside: &mut Outside,
    (candidate, term): (u64, u64),
    last: Position,
) -> bool {
    let again = world.restart(NodeSpec::new(1, 3));
    let request = request_with_log(candidate, term, last);
    again.receive(outside, world.assume_sent(request));
    let votes = world.vote_of(1, term).is_some();
    if !votes {
        world.reached("kept its vote");
    }
    votes
}

/// Node 2 leads term 1, and sends its no-op and two commands to node 1, which crashes at any point.
/// After the restart, node 3, which has only the no-op, requests node 1's vote.
fn entries_crash(world: &World) {
    let node = world.follower(NodeSpec::new(1, 3).hard_state(1, None));
    let commands = vec![command(1, "a"), command(1, "b")];
    let first = world.append((2, 1, 1), at(0, 0), vec![noop(1)], 0);
    let second = world.append((2, 1, 1), at(1, 1), commands, 0);
    world.receive(&node, "receiver", [first, second]);
    world.node_thread(&node, "disk");
    world.thread_with(&node, "crash", |world, node, outside| {
        world.crash(1);
        let acked = world.acked_index(1, 1);
        world.reached(match acked {
            0 => "acknowledged nothing",
            1 => "acknowledged one entry",
            _ => "acknowledged all entries",
        });
        if votes_after_restart(world, outside, (3, 2), at(1, 1)) {
            assert!(acked <= 1, "it acknowledged {acked} entries to node 2");
            world.reached("voted for the shorter log");
        }
        node.stop(outside, Stopped::Shutdown);
    });
}

/// Node 1 crashes and restarts twice, while two candidates each send their vote request twice. A
/// request goes to whichever instance of node 1 is running when it arrives.
fn two_crashes(world: &World) {
    world.node(NodeSpec::new(1, 5));
    for (name, candidate) in [("receiver 2", 2), ("receiver 3", 3)] {
        let (there, request) = (world.clone(), world.assume_sent(request(candidate, 1, 1)));
        world.thread(name, move |outside| {
            (0..2).for_each(|_| there.deliver(outside, request.clone()));
        });
    }
    let there = world.clone();
    world.thread("crash", move |outside| {
        let mut sent = None;
        for when in [
            "sent its vote before the first crash",
            "sent its vote between the crashes",
        ] {
            there.crash(1);
            sent = sent.or(there.vote_of(1, 1).map(|_| when));
            there.restart(NodeSpec::new(1, 5));
        }
        there.reached(sent.unwrap_or("sent its vote after both crashes"));
        there.deliver(outside, there.assume_sent(request(5, 1, 1)));
    });
    world.finally_with(|world| {
        let (sent, stored) = (world.vote_of(1, 1), world.disk(1).hard_state.voted_for);
        assert!(stored.is_some(), "the last request came after all crashes");
        assert!(
            sent.is_none() || sent == stored,
            "the sent vote is for {sent:?}, and the stored one for {stored:?}"
        );
        world.reached(match sent {
            Some(NodeId(5)) => "voted for the last candidate",
            Some(_) => "voted for an earlier candidate",
            None => "sent no vote",
        });
    });
}

/// Node 1 gets two entries from the leader of term 1, and a conflicting second entry from the
/// leader of term 3. It crashes at any point. After the restart, node 2 requests its vote with the
/// log from term 1.
fn truncation_crash(world: &World) {
    let node = world.follower(NodeSpec::new(1, 3).hard_state(1, None));
    world.elected(3, 3, 2);
    let first = world.append((2, 1, 1), at(0, 0), vec![noop(1), command(1, "a")], 0);
    let second = world.append((3, 1, 3), at(1, 1), vec![noop(3)], 0);
    world.receive(&node, "receiver 2", [first]);
    world.receive(&node, "receiver 3", [second]);
    world.node_thread(&node, "disk");
    world.thread_with(&node, "crash", |world, node, outside| {
        world.crash(1);
        let acked = [1, 3].map(|term| world.acked_index(1, term) > 1);
        world.reached(match acked {
            [true, false] => "acknowledged to the first leader",
            [false, true] => "acknowledged to the second leader",
            [true, true] => "acknowledged to both",
            [false, false] => "acknowledged to neither",
        });
        if votes_after_restart(world, outside, (2, 4), at(1, 2)) {
            assert!(!acked[1], "it acknowledged the entry of term 3 to node 3");
            world.reached("voted for the first leader's log");
        }
        node.stop(outside, Stopped::Shutdown);
    });
}

/// The leader crashes at any point while it commits an entry, which node 2 acknowledges
/// immediately. Node 3 never gets the entry, and requests the former leader's vote after the
/// restart.
fn commit_crash(world: &World) {
    let node = world.settled_leader();
    let is_reported = Arc::new(AtomicBool::new(false));
    let (report, ack) = (is_reported.clone(), world.acknowledged(2, 1, 1, 2));
    world.thread_with(&node, "caller", |world, node, outside| {
        let caller = Responder::call(move |_, result: Decided| {
            report.store(result.is_ok(), Ordering::Relaxed);
        });
        if world.propose_then(node, outside, "a", caller).is_ok() {
            node.receive(outside, ack);
        }
    });
    world.node_thread(&node, "disk");
    world.node_thread(&node, "apply");
    world.thread_with(&node, "crash", move |world, node, outside| {
        world.crash(1);
        let is_reported = is_reported.load(Ordering::Relaxed);
        world.reached(if is_reported {
            "reported before the crash"
        } else {
            "not reported"
        });
        if votes_after_restart(world, outside, (3, 2), at(1, 1)) {
            assert!(!is_reported, "it reported the entry as committed");
            world.reached("voted for the shorter log");
        }
        node.stop(outside, Stopped::Shutdown);
    });
}
