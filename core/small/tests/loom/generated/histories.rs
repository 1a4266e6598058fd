//! Every sequence of three events, each on a single thread schedule.

use biglock_raft::Term;

use super::LINES;
use super::events::Event::{self, *};
use super::events::{LINKS, happen, happen_in_turn};
use super::roles::Role::Leader;
use super::roles::{ROLES, start};
use crate::support::{Link, MAX_THREADS, Model, NODE_THREADS};

const EVENTS: &[Event] = &[
    Timeout,
    Pause,
    Heartbeat,
    Line,
    Election,
    HiddenElection,
    Candidacy,
    Noise,
    Requests(Link::Up),
];

/// Each sequence of three events, with a client that reads and one that writes in each term.
pub const HISTORIES: Model = Model {
    property: "after any three events, a node acts on time, and its clients get the right results",
    goals: &[
        "committed",
        "lost",
        "refused",
        "a line",
        "heartbeats",
        "a repeated request",
    ],
    size: 3,
    body: |cluster| {
        if cluster.lacks_threads(NODE_THREADS + 1) {
            return;
        }
        // If there is room for only one client, each gets histories of its own.
        let (reads, writes) = match MAX_THREADS - NODE_THREADS {
            1 => cluster.choose(&[(false, true), (true, false)]),
            _ => (true, true),
        };
        let role = cluster.choose(ROLES);
        let link = cluster.choose(if role == Leader { LINKS } else { &LINKS[..2] });
        let events = [(); 3].map(|()| cluster.choose(EVENTS));

        let node = start(cluster, role, true);
        happen(cluster, &node, Requests(link));
        let (reader, writer) = (node.clone(), node.clone());
        if reads {
            cluster.spawn("reader", move || while reader.next_line().is_ok() {});
        }
        if writes {
            cluster.spawn("writer", move || {
                let mut old = Term(0);
                while let Ok((_, term)) = writer.next_leader(old) {
                    let _ = writer.propose(LINES[term.0 as usize % 3]);
                    old = term;
                }
            });
        }
        cluster.settle();
        happen_in_turn(cluster, &node, &events);
        happen_in_turn(cluster, &node, &[Heartbeat, Timeout, Silence]);
    },
};
