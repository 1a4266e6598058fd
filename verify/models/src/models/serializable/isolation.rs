//! Checks what pre-vote and check-quorum are for.
//!
//! A node is cut off from all other voters, in each starting state and after each input. It must
//! stop leading, or it could keep the connected majority from electing a leader. And it must not
//! keep raising its term, or it would depose that leader when it returns.

use biglock::{NodeId, RoleKind};

use super::inputs::{self, Input, TIMEOUT};
use super::peers::{OWN, SECOND_LEARNER};
use super::states::{self, Setup};
use super::subject::Subject;
use crate::harness::{Model, Topic};
use crate::world::World;

pub(super) const ISOLATED_NODE: Model = Model {
    name: "isolated-node",
    property: "a node that hears from no voter stops leading, and raises its term at most once",
    goals: &[STEPS_DOWN, HEARS_NON_VOTER, RAISES_TERM],
    body: isolate,
    ..Model::about(Topic::Elections, &["pre-vote"]).sequential()
};

const STEPS_DOWN: &str = "a leader steps down";
const HEARS_NON_VOTER: &str = "a node without a vote still replies";
const RAISES_TERM: &str = "the node raises its term once";

/// The length of the isolation, in maximum election timeouts.
const TIMEOUTS: usize = 6;

fn isolate(world: &World) {
    let origin = world.choose(states::all()).with(Setup::Defaults);
    let subject = Subject::new(&origin);
    let singles = inputs::singles(&subject).into_iter();
    let input = world.choose(singles.chain(inputs::stories()));
    world.explore();
    subject.expect(std::slice::from_ref(&input));
    subject.give(&input);
    subject.end_inputs();

    let before = subject.node.status();
    for _ in 0..2 * TIMEOUTS {
        subject.give(&Input::Drain);
        let voters = subject.node.status().members;
        if voters.iter().eq([&OWN]) {
            return;
        }
        for peer in (2..=SECOND_LEARNER.0)
            .map(NodeId)
            .filter(|id| !voters.contains(id))
        {
            if subject.give(&Input::Replies(peer)) {
                world.reached(HEARS_NON_VOTER);
            }
        }
        subject.give(&Input::Wait(TIMEOUT / 2));
    }
    let after = subject.node.status();

    let situation = || format!("It was {origin}, and its last input was {input}");
    assert!(
        after.role != RoleKind::Leader,
        "node 1 keeps leading although it hears from no other voter. {}",
        situation()
    );
    if before.role == RoleKind::Leader {
        world.reached(STEPS_DOWN);
    }
    // A pre-vote that was already won, or a TimeoutNow, justifies one election.
    match after.term.0 - before.term.0 {
        0 => {}
        1 => world.reached(RAISES_TERM),
        more => panic!(
            "node 1 raises its term {more} times although it hears from no other voter. {}",
            situation()
        ),
    }
}
