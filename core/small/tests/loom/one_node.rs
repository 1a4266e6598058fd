//! Node 1 is whole, and the others are plain. Most of these searches include the shutdown.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use biglock_raft::{Body, Entry, Message, NodeId, Payload, ProposalRefused, Raft, Term};
use biglock_small::Error;

use crate::support::{Model, NODE_THREADS, SLEEPER};

/// Whether this asks one of these nodes for its vote. If the node begins with a pre-vote, one
/// answer to that is enough.
fn asks(message: &Message, voters: &[u64]) -> bool {
    match message.body {
        Body::RequestVote { .. } => voters.contains(&message.to.0),
        Body::PreVote { .. } => voters.first() == Some(&message.to.0),
        _ => false,
    }
}

/// One or both of the others answer. A rival has voted for itself, and refuses.
pub const ELECTION: Model = Model {
    property: "a candidate with a majority leads, whenever the replies arrive",
    goals: &["node 1 wins"],
    size: 3,
    body: |cluster| {
        let (voters, rival) = cluster.choose(&[
            (&[2][..], None),
            (&[2, 3], None),
            (&[2, 3], Some(2)),
            (&[2, 3], Some(3)),
        ]);
        if let Some(rival) = rival {
            cluster.network().campaign(rival, &[]);
        }
        cluster.network().pass_only(move |it| asks(it, voters));
        let node = cluster.start(1);
        node.time_out();

        cluster.search(|| {
            assert_eq!(node.next_leader(Term(0)), Ok((NodeId(1), Term(1))));
            node.stop();
        });
    },
};

/// Node 2 votes for node 1. Then node 3 wins term 2, while node 1 may still count.
pub const NEWER_TERM: Model = Model {
    property: "a candidate does not lead with the votes of a term that has passed",
    goals: &["node 1 wins", "a newer term voids a majority"],
    size: 3,
    body: |cluster| {
        cluster.network().pass_only(|it| asks(it, &[2]));
        cluster.network().after("RequestVote", |network| {
            network.campaign(3, &[2]); // too late for term 1
            network.time_out();
            network.campaign(3, &[1, 2]);
        });
        let node = cluster.start(1);
        node.time_out();

        cluster.search(|| {
            assert_eq!(node.next_leader(Term(1)), Ok((NodeId(3), Term(2))));
            node.stop();
        });
    },
};

/// The first request is lost. The client moves the clock.
pub const TIMEOUTS: Model = Model {
    property: "the timer repeats a lost request or campaigns again",
    goals: &["a repeated request", "a second campaign", "node 1 wins"],
    size: 3,
    body: |cluster| {
        let mut is_first = true;
        cluster
            .network()
            .pass_only(move |it| asks(it, &[2]) && !std::mem::take(&mut is_first));
        let node = cluster.start(1);
        let settings = node.settings();
        let pause = cluster.choose(&[settings.heartbeat, settings.election_timeout_max]);
        node.time_out();

        cluster.search(|| {
            node.wait_for("a campaign", |raft| raft.campaign_running().is_some());
            node.pass(pause);
            assert!(matches!(node.next_leader(Term(0)), Ok((NodeId(1), _))));
            node.stop();
        });
    },
};

/// The clock moves before or after the timer has fallen asleep.
pub const HEARTBEAT: Model = Model {
    property: "a leader's timer wakes for its heartbeats",
    goals: &["heartbeats"],
    size: 3,
    body: |cluster| {
        cluster.network().campaign(1, &[2, 3]);
        cluster.network().pass_only(|it| it.to == NodeId(2));
        let node = cluster.start(1);

        cluster.search(|| {
            node.pass(node.settings().heartbeat);
            node.wait_for("heartbeats", |raft| raft.heartbeat_due() > Some(node.now()));
            node.stop();
        });
    },
};

/// Node 2 completes the majority.
pub const COMMIT: Model = Model {
    property: "a line that a majority has is committed, and its client wakes",
    goals: &["committed"],
    size: 3,
    body: |cluster| {
        cluster.network().campaign(1, &[2, 3]);
        cluster.network().pass_only(|it| it.to == NodeId(2));
        let node = cluster.start(1);

        cluster.search(|| {
            assert_eq!(node.propose("x"), Ok(()));
            assert_eq!(node.next_line(), Ok("x".into()));
            node.stop();
        });
    },
};

/// Node 1 still leads term 1, and its entries are lost. Node 3 has committed an entry of term 2.
pub const LOST_LINE: Model = Model {
    property: "a client learns that the next leader has dropped its line",
    goals: &["lost", "refused"],
    size: 3,
    body: |cluster| {
        cluster.network().campaign(1, &[2, 3]);
        // With an entry before it, the line gets an index that the next leader does not reach.
        if cluster.choose(&[false, true]) {
            let noop = |raft: &mut Raft, at| raft.propose(at, Payload::Noop);
            cluster.network().step(1, &[], noop).expect("node 1 leads");
        }
        cluster.network().pass_only(|it| it.term == Term(2));
        let node = cluster.start(1);
        cluster.network().time_out();
        cluster.network().campaign(3, &[1, 2]);
        cluster.network().lose_datagram(1); // the vote request
        cluster.network().after("AppendReply", |network| {
            network.step(3, &[1], Raft::heartbeat);
        });

        cluster.search(|| {
            assert!(node.propose("x").is_err());
            node.stop();
        });
    },
};

/// No message arrives, so only the stop ends a wait.
pub const STOP: Model = Model {
    property: "a stop at any moment ends both threads and every call",
    goals: &["the stop wakes a caller"],
    size: 3,
    body: |cluster| {
        if cluster.lacks_threads(NODE_THREADS + 1) {
            return;
        }
        let call = cluster.choose(&["next_line", "next_leader", "propose"]);
        if call == "propose" {
            cluster.network().campaign(1, &[2, 3]);
        }
        cluster.network().pass_only(|_| false);
        let node = cluster.start(1);
        if call == "next_leader" {
            node.time_out();
        }
        let same = node.clone();
        cluster.spawn("operator", move || same.stop());

        cluster.search(|| {
            let result = match call {
                "next_line" => node.next_line().map(drop),
                "next_leader" => node.next_leader(Term(0)).map(drop),
                _ => node.propose("x"),
            };
            assert_eq!(result, Err(Error::Stopped));
        });
    },
};

/// No datagram ever arrives.
pub const ALONE: Model = Model {
    property: "the only member of a cluster elects itself, and commits",
    goals: &["node 1 wins", "committed"],
    size: 1,
    body: |cluster| {
        let node = cluster.start(1);
        node.time_out();

        cluster.search(|| {
            assert_eq!(node.next_leader(Term(0)), Ok((NodeId(1), Term(1))));
            assert_eq!(node.propose("x"), Ok(()));
            assert_eq!(node.next_line(), Ok("x".into()));
            node.stop();
        });
    },
};

/// The line leaves in a datagram if node 1 leads, and otherwise arrives in one.
pub const LONG_LINE: Model = Model {
    property: "the longest line is committed, and a longer one is refused",
    goals: &["too long", "a line"],
    size: 3,
    body: |cluster| {
        let leader = cluster.choose(&[1, 3]);
        cluster.network().campaign(leader, &[1, 2, 3]);
        let line = "x".repeat(cluster.network().raft(1).max_command());
        cluster.network().pass_only(|it| it.to == NodeId(3));
        let node = cluster.start(1);
        if leader == 3 {
            cluster.network().propose(3, &[1, 2], &line);
            cluster.network().step(3, &[1], Raft::heartbeat);
        }

        cluster.search(|| {
            if leader == 1 {
                let refused = node.propose(&format!("{line}x"));
                assert!(matches!(
                    refused,
                    Err(Error::Refused(ProposalRefused::TooLarge { .. }))
                ));
                assert_eq!(node.propose(&line), Ok(()));
            }
            assert!(node.next_line() == Ok(line));
            node.stop();
        });
    },
};

/// Node 1 has missed more lines than fit into a message.
pub const BACKLOG: Model = Model {
    property: "a follower catches up, with as many lines as a message can hold",
    goals: &["the node commits"],
    size: 3,
    body: |cluster| {
        cluster.network().campaign(3, &[1, 2]);
        let lines = cluster.network().raft(3).settings().max_payload / Entry::OVERHEAD + 1;
        (0..lines).for_each(|_| cluster.network().propose(3, &[2], ""));
        let node = cluster.start(1);
        cluster.network().step(3, &[1], Raft::heartbeat);
        cluster.settle();
        assert_eq!(node.view().commit, cluster.network().raft(3).commit());

        cluster.search(|| node.stop());
    },
};

/// Each heartbeat arrives just in time. The last one races with the timer.
pub const FOLLOWER: Model = Model {
    property: "each heartbeat postpones a follower's campaign, by a random time",
    goals: &["a campaign"],
    size: 3,
    body: |cluster| {
        cluster.network().campaign(3, &[1, 2]);
        cluster
            .network()
            .pass_only(|it| matches!(it.body, Body::AppendReply { .. }));
        let node = cluster.start(1);
        let mut timeouts = Vec::new();
        for _ in 0..12 {
            cluster.network().step(3, &[1], Raft::heartbeat);
            cluster.settle();
            timeouts.push(node.view().next_action().since(node.now()));
            node.almost_time_out();
            cluster.settle();
        }
        timeouts.sort();
        let spread = timeouts[11] - timeouts[0];
        let needed = node.settings().election_timeout_min / 20;
        assert!(
            spread > needed,
            "timeouts that differ by {spread:?} split the votes (5.2)"
        );

        cluster.network().step(3, &[1], Raft::heartbeat);
        // This also ends the sleep of a timer that polls.
        node.pass(2 * node.settings().election_timeout_max);
        cluster.search(|| node.stop());
    },
};

/// The timeout may pass at any moment, also between a request and its reply.
pub const LATE_REPLY: Model = Model {
    property: "a reply keeps its term, even if the node campaigns before the reply leaves",
    goals: &["a campaign"],
    size: 3,
    body: |cluster| {
        let has_leader = cluster.choose(&[false, true]);
        if has_leader {
            cluster.network().campaign(3, &[1, 2]);
        }
        cluster.network().pass_only(|_| false);
        let node = cluster.start(1);
        cluster.settle();
        if has_leader {
            cluster.network().propose(3, &[1], "x");
        } else {
            cluster.network().campaign(3, &[1]);
        }

        cluster.search(|| {
            node.pass(2 * node.settings().election_timeout_max);
            node.stop();
        });
    },
};

/// A thread sleeps in a loop, as the ticker of the labs does.
pub const SLEEP: Model = Model {
    property: "a sleep ends when its time has passed or the node stops, and not before",
    goals: &[],
    size: 3,
    body: |cluster| {
        if cluster.lacks_threads(NODE_THREADS + 1) {
            return;
        }
        let node = cluster.start_without_timer(1);
        let (duration, sleeps) = (node.settings().heartbeat / 3, Arc::new(AtomicU32::new(0)));
        let (same, counter) = (node.clone(), sleeps.clone());
        cluster.spawn(SLEEPER, move || {
            while same.sleep(duration).is_ok() {
                counter.fetch_add(1, Relaxed);
            }
        });
        cluster.settle();
        node.pass(duration);
        cluster.settle();
        assert_eq!(sleeps.load(Relaxed), 1, "one sleep has ended by now");

        cluster.search(|| {
            node.disturb();
            node.pass(duration);
            node.stop();
        });
    },
};
