//! Two concurrent proposals, of which a follower receives none, the first or both. Later leaders
//! then commit or replace each line, so the two calls can have different results.

use biglock_raft::{Body, NodeId};

use super::LINES;
use super::calls::{CALLERS, Call};
use super::events::Event::{self, *};
use super::events::{happen, happen_in_turn};
use super::roles::{Role, start};
use crate::support::{Cluster, Link, Model, NODE_THREADS, Node};

/// What can happen while the calls wait.
const EPISODES: &[&[Event]] = &[
    // The follower's acknowledgements arrive.
    &[LateMessages(2)],
    // The follower becomes leader, but node 1 does not yet learn what it has committed.
    &[Election],
    // The follower leads a term without node 1.
    &[HiddenElection, HiddenLine],
    // Node 1 steps down if it still leads, and campaigns again.
    &[ElectionTimeout, Vacancy(Link::Up)],
];

const EPISODES_WITHOUT_TIMER: &[&[Event]] = EPISODES.split_at(3).0;

/// Each scenario searches only one phase of the calls, because the numbers of executions of several
/// phases would multiply.
pub const PROPOSALS: Model = Model {
    property: "each of two proposals gets its own result, however far they were replicated",
    goals: &[],
    size: 3,
    body: |cluster| {
        let scenarios = [race_at_start, race_at_end, race_across_terms];
        let scenario = cluster.choose(&scenarios);
        if let Some(node) = scenario(cluster) {
            happen_in_turn(cluster, &node, &[Heartbeat, Election, Heartbeat]);
        }
    },
};

/// The calls race to append their lines. Any two episodes follow.
fn race_at_start(cluster: &mut Cluster) -> Option<Node> {
    let events = [cluster.choose(EPISODES), cluster.choose(EPISODES)].concat();
    let node = start_both_calls(cluster, events.iter().any(|event| event.moves_clock()))?;
    cluster.search(|| {});

    happen(cluster, &node, Requests(Link::Down));
    happen_in_turn(cluster, &node, &events);
    Some(node)
}

/// The waiting calls race with the messages that decide their results.
fn race_at_end(cluster: &mut Cluster) -> Option<Node> {
    let events = cluster.choose(EPISODES_WITHOUT_TIMER);
    let node = start_both_calls(cluster, false)?;
    cluster.settle();

    for event in [&[Requests(Link::Down)], events, &[Heartbeat]].concat() {
        happen(cluster, &node, event);
    }
    cluster.search(|| {});
    Some(node)
}

/// The first call still waits when node 1 leads again, and the second call begins. If the log was
/// truncated in between, the second line's index is below, equal to or above that of the first.
fn race_across_terms(cluster: &mut Cluster) -> Option<Node> {
    if cluster.lacks_threads(NODE_THREADS + 2) {
        return None;
    }
    let role = Role::LeaderAhead(cluster.choose(&[0, 1, 2, 3]));
    let end_of_leadership = cluster.choose(&[ElectionTimeout, Election]);
    let node = start(cluster, role, true);
    happen(cluster, &node, Requests(Link::Down));
    cluster.spawn(CALLERS[0], Call::Propose.prepare(&node, LINES[0]));
    cluster.settle();
    happen_in_turn(cluster, &node, &[end_of_leadership, Vacancy(Link::OneWay)]);

    cluster.spawn(CALLERS[1], Call::Propose.prepare(&node, LINES[0]));
    happen(cluster, &node, LateMessages(1));
    cluster.search(|| {});

    happen_in_turn(cluster, &node, &[Requests(Link::Up), Timeout]);
    Some(node)
}

/// Starts a leader, and two calls that propose the same text. `None` if loom lacks the threads.
fn start_both_calls(cluster: &mut Cluster, has_timer: bool) -> Option<Node> {
    if cluster.lacks_threads(Cluster::threads(has_timer).count() + 2) {
        return None;
    }
    let node = start(cluster, Role::Leader, has_timer);
    replicate_in_part(cluster, node.view().last.index);
    for name in &CALLERS[..2] {
        cluster.spawn(name, Call::Propose.prepare(&node, LINES[0]));
    }
    Some(node)
}

/// Chooses how many entries after index `last` reach node 3. Its replies do not arrive for now.
fn replicate_in_part(cluster: &Cluster, last: u64) {
    let (count, note) = cluster.choose(&[
        (0, "no new line reaches a follower"),
        (
            1,
            "only the first new line reaches node 3, whose reply is delayed",
        ),
        (2, "both new lines reach node 3, whose replies are delayed"),
    ]);
    cluster.note(note);
    cluster.network().route(move |it| match &it.body {
        Body::AppendEntries { prev, .. } if it.to == NodeId(3) && prev.index < last + count => {
            Link::OneWay
        }
        _ => Link::Down,
    });
}
