//! Checks what pre-vote and check-quorum are for.
//!
//! A node is cut off from all other voters, in each starting state and after each event. It must
//! stop leading, or it could keep the connected majority from electing a leader. And it must not
//! keep raising its term, or it would depose that leader when it returns.

use biglock::RoleKind;

use super::events::{EVENTS, Kind};
use super::states::{CANDIDATE, DEPOSED, FOLLOWER, LEADER, LEASE, NEW_LEADER, ORPHAN};
use crate::harness::{Model, Topic};
use crate::world::World;

pub(super) const MODEL: Model = Model {
    name: "isolated-node",
    property: "a node that hears from no voter stops leading, and raises its term at most once",
    goals: &[STEPS_DOWN, HEARS_LEARNER, RAISES_TERM],
    body: isolate,
    ..Model::about(Topic::Elections, &["pre-vote"]).sequential()
};

const STEPS_DOWN: &str = "a leader steps down";
const HEARS_LEARNER: &str = "a learner still replies";
const RAISES_TERM: &str = "the node raises its term once";

/// The length of the isolation, in election timeouts.
const TIMEOUTS: usize = 6;

fn isolate(world: &World) {
    let state = world.choose([
        &LEADER,
        &NEW_LEADER,
        &LEASE,
        &DEPOSED,
        &FOLLOWER,
        &CANDIDATE,
        &ORPHAN,
    ]);
    let events = EVENTS.iter();
    let event = world.choose(events.filter(|it| !matches!(it.kind, Kind::Sleep(_) | Kind::Act(_))));
    let (mut cluster, scene) = state.set_up(world);
    let Some(ready) = event.prepare(&mut cluster, &scene) else {
        return;
    };
    world.run.forget();
    world.explore();
    ready.happen(&scene);

    let host = &scene.member.host;
    let learners = Vec::from_iter(scene.learner..=cluster.members.len() as u64);
    cluster.connect_only(state.node, &learners);
    if !learners.is_empty() {
        world.reached(HEARS_LEARNER);
    }
    let before = host.view();
    cluster.settle();
    (0..2 * TIMEOUTS).for_each(|_| cluster.pass(host.election_timeout() / 2));
    let after = host.view();

    assert!(
        after.role != RoleKind::Leader,
        "a node keeps leading although it hears from no other voter"
    );
    if before.role == RoleKind::Leader {
        world.reached(STEPS_DOWN);
    }
    // A pre-vote that was already won, or a TimeoutNow, justifies one election.
    match after.hard_state.term.0 - before.hard_state.term.0 {
        0 => {}
        1 => world.reached(RAISES_TERM),
        more => panic!("a node raises its term {more} times although it hears from no other voter"),
    }
}
