//! Scenarios from short lists: the role of node 1, its calls, its link, and what happens around it.
//! They assert nothing themselves. The properties in `support/properties/` judge them.

use std::time::Duration;

use biglock_base::codec;
use biglock_raft::{Body, Message, NodeId, Position, Raft, Term};

use self::Call::*;
use self::Event::*;
use self::Role::*;
use crate::support::{Cluster, Link, Model, NODE_THREADS, Network, Node, ROOM};

/// How node 1 begins.
#[derive(Clone, Copy, PartialEq)]
enum Role {
    /// It follows node 3. Of its two lines, it knows that the first is committed.
    Follower,
    /// Its first vote requests were lost.
    Candidate,
    /// All nodes have its first entry.
    Leader,
}

#[derive(Clone, Copy, PartialEq)]
enum Call {
    Propose,
    NextLine,
    /// Asks for a leader after the present one.
    NextLeader,
    /// Asks for any leader.
    AnyLeader,
    Stop,
    /// A section panics.
    Panic,
}

#[derive(Clone, Copy, PartialEq)]
enum Event {
    /// The time of node 1's next action comes.
    Timeout,
    /// That time almost comes, and the threads wake without a reason.
    Pause,
    /// A plain leader, if there is one, sends heartbeats.
    Heartbeat,
    /// It commits a line. Node 1 learns of that commit with the next message.
    Line,
    /// A plain node wins the next term, if its log allows that.
    Election,
    /// The same, but node 1 hears nothing of it.
    HiddenElection,
    /// Only node 1 hears the campaign of a plain node.
    Candidacy,
    /// Datagrams arrive that no correct node sends.
    Noise,
    /// What becomes of the requests that node 1 sends from now on.
    Requests(Link),
    /// An hour passes without a message, so that the timeout of any call expires.
    Silence,
}

const ROLES: &[Role] = &[Follower, Candidate, Leader];

const LINKS: &[Link] = &[Link::Up, Link::Down, Link::OneWay];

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

/// A node must not trim a line, take an empty one for none, or know its own by the text.
const LINES: [&str; 3] = [" a\n", "", "ü"];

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
    if cluster.lacks_room(Cluster::threads(has_timer).count() + calls.len()) {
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
        spawn_call(cluster, &node, position, call);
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
        if cluster.lacks_room(NODE_THREADS + 1) {
            return;
        }
        // If there is room for only one client, each gets histories of its own.
        let (reads, writes) = match ROOM - NODE_THREADS {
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
        for event in events.into_iter().chain([Heartbeat, Timeout, Silence]) {
            happen(cluster, &node, event);
            cluster.settle();
        }
    },
};

/// Starts node 1, and lets its threads fall asleep.
fn start(cluster: &mut Cluster, role: Role, has_timer: bool) -> Node {
    match role {
        Follower => {
            cluster.note("node 1 follows node 3, with entries up to 3, committed up to 2");
            cluster.network().campaign(3, &[1, 2]);
            cluster.network().propose(3, &[1, 2], LINES[2]);
            cluster.network().propose(3, &[1, 2], LINES[0]);
        }
        Candidate => cluster.note("the first vote requests of node 1 are lost"),
        Leader => {
            cluster.note("node 1 leads term 1, and has committed entry 1");
            cluster.network().campaign(1, &[2, 3]);
        }
    }
    let node = if has_timer {
        cluster.start(1)
    } else {
        cluster.start_without_timer(1)
    };
    if role == Candidate {
        let is_pre_vote = |it: &Message| matches!(it.body, Body::PreVote { .. });
        cluster.network().pass_only(is_pre_vote);
        node.time_out();
    }
    cluster.settle();
    node
}

fn spawn_call(cluster: &Cluster, node: &Node, position: usize, call: Call) {
    let (node, view) = (node.clone(), node.view());
    let old = view.leader.map_or(Term(0), |_| view.term);
    cluster.spawn(["caller", "caller 2"][position], move || match call {
        Propose => drop(node.propose(LINES[(position + 2) % 3])),
        NextLine => drop(node.next_line()),
        NextLeader => drop(node.next_leader(old)),
        AnyLeader => drop(node.next_leader(Term(0))),
        Stop => node.stop(),
        // Only the datagram of `stop` wakes the receiver.
        Panic => {
            node.give_up();
            node.stop();
        }
    });
}

fn happen(cluster: &Cluster, node: &Node, event: Event) {
    cluster.note(event.text());
    match event {
        Timeout => node.time_out(),
        Pause => {
            node.almost_time_out();
            node.disturb();
        }
        Heartbeat | Line => lead(&mut cluster.network(), event),
        Election => campaign(&mut cluster.network(), &[1, 2, 3]),
        HiddenElection => campaign(&mut cluster.network(), &[2, 3]),
        Candidacy => campaign(&mut cluster.network(), &[1]),
        Noise => send_noise(&mut cluster.network()),
        Silence => {
            cluster.network().pass_only(|_| false);
            node.pass(Duration::from_secs(3600));
        }
        // Node 3 completes a majority, so node 2 would only add executions.
        Requests(link) => cluster.network().route(move |it| match it.body {
            Body::PreVoteReply { .. } | Body::VoteReply { .. } | Body::AppendReply { .. } => {
                Link::Up
            }
            _ if it.to == NodeId(3) => link,
            _ => Link::Down,
        }),
    }
}

fn leads(network: &Network, id: u64) -> bool {
    network.raft(id).role().leading().is_some()
}

fn lead(network: &mut Network, event: Event) {
    match [2, 3].into_iter().find(|&id| leads(network, id)) {
        Some(id) if event == Line => {
            let index = network.raft(id).log().last().index + 1;
            network.propose(id, &[1, 2, 3], LINES[index as usize % 3]);
        }
        Some(id) => network.step(id, &[1, 2, 3], Raft::heartbeat),
        None => {}
    }
}

fn campaign(network: &mut Network, reached: &[u64]) {
    network.time_out();
    // A leader that has heard nothing for so long steps down, unless its settings forbid that.
    network.step(3, &[], Raft::heartbeat);
    network.campaign(if leads(network, 3) { 2 } else { 3 }, reached);
}

fn send_noise(network: &mut Network) {
    let (from, to, term) = (NodeId(2), NodeId(1), Term(9));
    // No candidate has an entry of the term that it begins.
    let (last, handed_over) = (Position { term, index: 9 }, true);
    let body = Body::RequestVote { last, handed_over };
    let impossible = codec::encode(&Message {
        from,
        to,
        term,
        body,
    });
    for datagram in [&[], &impossible[..3], &impossible] {
        network.put(to, datagram.into());
    }
}

impl Event {
    fn text(self) -> &'static str {
        match self {
            Timeout => "the next action of node 1 is due",
            Pause => "the next action of node 1 is almost due",
            Heartbeat => "if another node leads, it sends heartbeats",
            Line => "if another node leads, it commits a line",
            Election => "another node campaigns",
            HiddenElection => "another node campaigns, and node 1 hears nothing",
            Candidacy => "another node campaigns, and reaches only node 1",
            Silence => "an hour passes, and all messages are lost",
            Noise => "three bad datagrams arrive",
            Requests(Link::Up) => "the requests of node 1 reach node 3",
            Requests(Link::OneWay) => "the requests of node 1 reach node 3, whose replies are lost",
            Requests(Link::Down) => "the requests of node 1 are lost",
        }
    }
}
