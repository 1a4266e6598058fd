//! Crashes of a machine, and the votes and replies that it sent before.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use biglock::node::{Decided, Responder, SnapshotTaken};
use biglock::raft::Body;
use biglock::{Message, NodeId, Outside, Position, Stopped};

use super::GATED;
use super::callers::settled;
use crate::harness::Model;
use crate::models::votes::receive;
use crate::world::{NodeSpec, World, at, command, noop, request};

pub const MODELS: &[Model] = &[
    Model {
        name: "wider-entries-crash",
        property: "after a crash at any point, a follower's vote respects the entries that it acknowledged before",
        threads: 3,
        goals: &[
            "acknowledged nothing",
            "acknowledged one entry",
            "acknowledged all entries",
            "voted for the shorter log",
            "kept its vote",
        ],
        crashes: true,
        body: entries_crash,
        ..GATED
    },
    Model {
        name: "wider-votes-two-crashes",
        property: "a voter that crashes twice, at any points, gives only one vote per term, however often candidates repeat their requests",
        threads: 3,
        goals: &[
            "sent its vote before the first crash",
            "sent its vote between the crashes",
            "sent its vote after both crashes",
            "voted for the last candidate",
            "voted for an earlier candidate",
            "sent no vote",
        ],
        crashes: true,
        body: votes_two_crashes,
        ..GATED
    },
    Model {
        name: "wider-truncation-crash",
        property: "after a crash at any point, a follower still has the entries that it acknowledged to either of two leaders",
        threads: 4,
        goals: &[
            "acknowledged to the first leader",
            "acknowledged to the second leader",
            "acknowledged to both",
            "acknowledged to neither",
            "voted for the first leader's log",
            "kept its vote",
        ],
        crashes: true,
        body: truncation_crash,
        ..GATED
    },
    Model {
        name: "wider-commit-crash",
        property: "after a crash at any point, a leader still has what it reported as committed, and its vote respects that",
        threads: 4,
        goals: &[
            "reported before the crash",
            "not reported",
            "voted for the shorter log",
            "kept its vote",
        ],
        crashes: true,
        body: commit_crash,
        ..GATED
    },
    Model {
        name: "wider-snapshot-crash",
        property: "after a crash at any point, a reported snapshot still exists, and the following entries continue from it",
        threads: 4,
        goals: &[
            "reported no snapshot",
            "reported a snapshot of two entries",
            "reported a snapshot of five entries",
            "lacks what comes before",
            "goes on",
        ],
        crashes: true,
        body: snapshot_crash,
        ..GATED
    },
];

/// A vote request of a candidate whose log ends there.
fn vote_request(from: u64, term: u64, end: Position) -> Message {
    let mut vote = request(from, 1, term);
    if let Body::RequestVote { last, .. } = &mut vote.body {
        *last = end;
    }
    vote
}

/// Node 2 leads term 1 and sends two entries after its no-op. Node 3 has only the no-op, and
/// requests a vote after the crash.
fn entries_crash(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).hard_state(1, None));
    world.elected(2, 1, 3);
    let first = world.append((2, 1, 1), at(0, 0), vec![noop(1)], 0);
    let second = world.append(
        (2, 1, 1),
        at(1, 1),
        vec![command(1, "a"), command(1, "b")],
        0,
    );
    receive(world, &node, "receiver", [first, second]);
    let writes = node.clone();
    world.thread("disk", move |outside| writes.disk_loop(outside));
    let there = world.clone();
    world.thread("crash", move |outside| {
        there.crash(1);
        let told = there.told_up_to(1, 1);
        there.reached(match told {
            0 => "acknowledged nothing",
            1 => "acknowledged one entry",
            _ => "acknowledged all entries",
        });
        let again = there.restart(NodeSpec::new(1, 3));
        again.receive(outside, there.said(vote_request(3, 2, at(1, 1))));
        match there.vote_of(1, 2) {
            Some(_) => {
                assert!(told <= 1, "it acknowledged {told} entries to node 2");
                there.reached("voted for the shorter log");
            }
            None => there.reached("kept its vote"),
        }
        node.stop(outside, Stopped::Shutdown);
    });
}

/// Each request arrives twice, at the node that runs on the machine by then.
fn votes_two_crashes(world: &World) {
    world.node(NodeSpec::new(1, 5));
    for (name, candidate) in [("receiver 2", 2), ("receiver 3", 3)] {
        let there = world.clone();
        let asks = world.said(request(candidate, 1, 1));
        world.thread(name, move |outside| {
            for _ in 0..2 {
                there.deliver(outside, asks.clone());
            }
        });
    }
    let there = world.clone();
    world.thread("crash", move |outside| {
        let mut told = None;
        for when in [
            "sent its vote before the first crash",
            "sent its vote between the crashes",
        ] {
            there.crash(1);
            told = told.or(there.vote_of(1, 1).map(|_| when));
            there.restart(NodeSpec::new(1, 5));
        }
        there.reached(told.unwrap_or("sent its vote after both crashes"));
        there.deliver(outside, there.said(request(5, 1, 1)));
    });
    let there = world.clone();
    world.finally(move || {
        let disk = there.disk(1).hard_state.voted_for;
        let told = there.vote_of(1, 1);
        assert!(disk.is_some(), "the last request came after all crashes");
        assert!(
            told.is_none() || told == disk,
            "the sent vote is for {told:?}, and the stored one for {disk:?}"
        );
        there.reached(match told {
            Some(NodeId(5)) => "voted for the last candidate",
            Some(_) => "voted for an earlier candidate",
            None => "sent no vote",
        });
    });
}

/// The leader of term 1 sends two entries. The leader of term 3 sends a different second entry.
/// After the crash node 2, which has the entries of the first leader, requests a vote.
fn truncation_crash(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).hard_state(1, None));
    world.elected(2, 1, 3);
    world.elected(3, 3, 2);
    let first = world.append((2, 1, 1), at(0, 0), vec![noop(1), command(1, "a")], 0);
    let second = world.append((3, 1, 3), at(1, 1), vec![noop(3)], 0);
    receive(world, &node, "receiver 2", [first]);
    receive(world, &node, "receiver 3", [second]);
    let writes = node.clone();
    world.thread("disk", move |outside| writes.disk_loop(outside));
    let there = world.clone();
    world.thread("crash", move |outside| {
        there.crash(1);
        let told = [1, 3].map(|term| there.told_up_to(1, term) > 1);
        there.reached(match told {
            [true, false] => "acknowledged to the first leader",
            [false, true] => "acknowledged to the second leader",
            [true, true] => "acknowledged to both",
            [false, false] => "acknowledged to neither",
        });
        let again = there.restart(NodeSpec::new(1, 3));
        again.receive(outside, there.said(vote_request(2, 4, at(1, 2))));
        match there.vote_of(1, 4) {
            Some(_) => {
                assert!(!told[1], "it acknowledged the entry of term 3 to node 3");
                there.reached("voted for the first leader's log");
            }
            None => there.reached("kept its vote"),
        }
        node.stop(outside, Stopped::Shutdown);
    });
}

/// Node 2 has the entry immediately. Node 3 never gets it, and requests a vote after the crash.
fn commit_crash(world: &World) {
    let node = settled(world);
    let told = Arc::new(AtomicBool::new(false));
    let (there, proposes, tells) = (world.clone(), node.clone(), told.clone());
    let second = world.acknowledged(2, 1, 1, 2);
    world.thread("caller", move |outside| {
        let who = Responder::call(move |_, what: Decided| {
            tells.store(what.is_ok(), Ordering::Relaxed);
        });
        let proposed = there.propose_then(&proposes, outside, "a", who);
        if proposed.is_ok() {
            proposes.receive(outside, second);
        }
    });
    let [writes, applies] = [node.clone(), node.clone()];
    world.thread("disk", move |outside| writes.disk_loop(outside));
    world.thread("apply", move |outside| applies.apply_loop(outside));
    let there = world.clone();
    world.thread("crash", move |outside| {
        there.crash(1);
        let told = told.load(Ordering::Relaxed);
        there.reached(if told {
            "reported before the crash"
        } else {
            "not reported"
        });
        let again = there.restart(NodeSpec::new(1, 3));
        again.receive(outside, there.said(vote_request(3, 2, at(1, 1))));
        match there.vote_of(1, 2) {
            Some(_) => {
                assert!(!told, "it reported the entry as committed");
                there.reached("voted for the shorter log");
            }
            None => there.reached("kept its vote"),
        }
        node.stop(outside, Stopped::Shutdown);
    });
}

/// A follower has two entries. A snapshot of these, or one up to entry 5, arrives, and a caller
/// requests a snapshot. After the crash, the entries after the leader's snapshot arrive.
fn snapshot_crash(world: &World) {
    let node = world.node(NodeSpec::new(1, 3).instant_disk());
    world.elected(2, 1, 3);
    let entries = world.append((2, 1, 1), at(0, 0), vec![noop(1), command(1, "a")], 2);
    let theirs = world.choose([2, 5]);
    let state: &[_] = match theirs {
        2 => &[(2, "a")],
        _ => &[(2, "a"), (4, "b")],
    };
    let snapshot = world.snapshot((2, 1, 1), at(1, theirs), state);
    node.receive(&mut Outside::claim("receiver"), entries);
    receive(world, &node, "receiver", [snapshot]);
    let told = Arc::new(AtomicU64::new(0));
    let (wants, tells) = (node.clone(), told.clone());
    world.thread("caller", move |outside| {
        let who = Responder::call(move |_, taken: SnapshotTaken| {
            tells.store(taken.map_or(0, |last| last.index), Ordering::Relaxed);
        });
        // The request may come after the stop. Then the callback is never called.
        let _ = wants.snapshot(outside, who);
    });
    let applies = node.clone();
    world.thread("apply", move |outside| applies.apply_loop(outside));
    let next = theirs + 1;
    let more = world.append((2, 1, 1), at(1, theirs), vec![command(1, "c")], next);
    let there = world.clone();
    world.thread("crash", move |outside| {
        let held = there.crash(1).snapshot.map_or(0, |held| held.last.index);
        let told = told.load(Ordering::Relaxed);
        there.reached(match told {
            0 => "reported no snapshot",
            2 => "reported a snapshot of two entries",
            _ => "reported a snapshot of five entries",
        });
        assert!(
            held >= told,
            "a snapshot up to entry {told} is reported, and the disk has one up to {held}"
        );
        let again = there.restart(NodeSpec::new(1, 3).instant_disk());
        again.receive(outside, more);
        let status = again.status(outside);
        if status.commit_index < next {
            assert!(held < theirs, "what follows its snapshot joins on");
            there.reached("lacks what comes before");
        } else {
            while again.status(outside).applied_index < next {
                again.apply_turn(outside).expect("nothing ends it");
            }
            there.reached("goes on");
        }
        node.stop(outside, Stopped::Shutdown);
    });
}
