//! One or two calls race with a few events, in every interleaving.

use super::LINES;
use super::calls::CALLERS;
use super::calls::Call::{self, *};
use super::events::Event::{self, *};
use super::events::{LINKS, happen};
use super::roles::Role::{self, *};
use super::roles::{ROLES, start};
use crate::support::{Cluster, Link, Model};

const CALLS: &[&[Call]] = &[
    &[Propose],
    &[NextLine],
    &[NextLeader],
    &[AnyLeader],
    &[Stop],
    &[Propose, Propose],
    &[Propose, NextLine],
    &[Propose, Stop],
    &[NextLine, NextLine],
    &[NextLine, Stop],
    &[NextLeader, NextLeader],
    &[NextLeader, Stop],
    &[NextLine, Panic],
];

const ONE_CALL: &[&[Call]] = CALLS.split_at(5).0;

/// What the calls race with.
const STORIES: &[&[Event]] = &[
    &[],
    &[Line, Heartbeat],
    &[Election],
    &[HiddenElection, Line, Heartbeat],
    &[Timeout],
    &[Timeout, Heartbeat],
    &[Timeout, Candidacy],
];

/// The calls race with each other, and with the datagrams and the timeout of a story.
pub const RACES: Model = Model {
    property: "in each role, calls keep their promises while they race with messages and the timer",
    goals: &[
        "committed",
        "lost",
        "refused",
        "a line",
        "a leader",
        "node 1 wins",
        "the stop wakes a caller",
    ],
    size: 3,
    body: |cluster| {
        let (role, story) = (cluster.choose(ROLES), cluster.choose(STORIES));
        // The timer races with one call, where it has something to do.
        let has_timer = role == Candidate || story.contains(&Timeout);
        let calls = cluster.choose(if has_timer { ONE_CALL } else { CALLS });
        race(cluster, role, story, calls, has_timer);
    },
};

/// Only `cargo verify --all` runs this one.
pub const WIDER_RACES: Model = Model {
    property: "two calls keep their promises while they race with messages and with the timer",
    body: |cluster| {
        let (role, story) = (cluster.choose(ROLES), cluster.choose(STORIES));
        let calls = cluster.choose(CALLS);
        race(cluster, role, story, calls, true);
    },
    ..RACES
};

fn race(cluster: &mut Cluster, role: Role, story: &[Event], calls: &[Call], has_timer: bool) {
    if cluster.lacks_threads(Cluster::threads(has_timer).count() + calls.len()) {
        return;
    }
    let appends = role == Leader && calls.contains(&Propose);
    let link = cluster.choose(match (story.contains(&Timeout), calls.len()) {
        (false, _) if !appends => &[Link::Down], // it sends no request
        (true, 2) => &LINKS[1..],                // with replies, the search is too long
        _ => LINKS,
    });

    let node = start(cluster, role, has_timer);
    // The readers find the follower's committed line, or all wait for the next one.
    if role == Follower && calls.contains(&NextLine) && cluster.choose(&[false, true]) {
        node.next_line().expect("a line is committed");
    }
    happen(cluster, &node, Requests(link));
    for (position, &call) in calls.iter().enumerate() {
        let line = LINES[(position + 2) % 3];
        cluster.spawn(CALLERS[position], call.prepare(&node, line));
    }
    // The next leader may have the line, if that leaves before the story begins.
    if appends && !story.is_empty() && cluster.choose(&[false, true]) {
        cluster.settle();
    }
    story.iter().for_each(|&it| happen(cluster, &node, it));
    cluster.search(|| {});

    if has_timer {
        happen(cluster, &node, Timeout);
        cluster.settle();
    }
}
