//! Requires that every race on a node has the outcome of some serial order.
//!
//! That is what one big lock promises. A thread may release the lock and take it again, but only if
//! nobody can tell. These models therefore need no knowledge of any particular mistake.
//!
//! Two threads give one node an *input* each: a message, a call, one iteration of a
//! background thread, or a sequence of those. If one input interrupts the other, the outcome is
//! compared with that of identical nodes which get the same inputs one at a time.
//!
//! | module | content |
//! |---|---|
//! | `states` | the starting states and the settings |
//! | `inputs`, `messages`, `calls` | the inputs |
//! | `peers`, `contradictions` | what the other nodes reply, and what correct nodes never say |
//! | `cases` | which pairs of inputs race |
//! | `subject`, `fakes`, `schedule` | the node, its surroundings, and the observer of its lock |
//! | `race`, `serial` | run a pair under loom, and in each serial order |
//! | `outcome`, `comparison` | what is compared, and which differences are allowed |
//! | `claims` | what must hold at every moment of a race |
//! | `isolation` | a separate property, checked with the same states and inputs |
//!
//! The serial orders run the same code as the race, so the comparison cannot find a mistake that
//! also happens on one thread. The specification is not attached to these nodes.
//!
//! Some interrupted races are exempt from the comparison, and only `claims` checks them. The goal
//! `COMPARED` and the limit `NOT_COMPARED` count both kinds for the result table.

mod calls;
mod cases;
mod claims;
mod comparison;
mod contradictions;
mod fakes;
mod inputs;
mod isolation;
mod messages;
mod outcome;
mod peers;
mod race;
mod schedule;
mod serial;
mod states;
mod subject;

use biglock_verify_report::report::{COMPARED, NOT_COMPARED};

use self::cases::Case;
use self::comparison::{AT_IO, ORDER_MATTERS, WITHIN_STEP, compare};
use self::states::{Origin, State};
use self::subject::Subject;
use crate::harness::{Model, Size, Start, Topic, unrecorded};
use crate::world::World;

const SERIALIZABLE: Model = Model {
    threads: 2,
    start: Start::Free,
    goals: &[AT_IO, WITHIN_STEP, ORDER_MATTERS, COMPARED],
    ..Model::about(Topic::Lock, &["lock-2", "lock-3", "lock-5"])
};

/// Defines two models for each group of starting states. The first runs each state with the setups
/// that the state lists, and the `wider-` model runs it with all others.
#[rustfmt::skip]
macro_rules! models {
    ($($name:literal, $states:ident, $text:literal;)*) => {&[
        $(Model {
            name: concat!("serializable-", $name),
            property: concat!("each compared race has the outcome of some serial order on ", $text),
            body: |world| check(world, states::$states.iter().flat_map(State::listed)),
            ..SERIALIZABLE
        },)*
        messages::TABLE_IS_USED,
        isolation::ISOLATED_NODE,
        $(Model {
            name: concat!("wider-settings-", $name),
            property: concat!("with other settings, each compared race is serializable on ",
                $text),
            size: Size::Larger,
            body: |world| check(world, states::$states.iter().flat_map(State::unlisted)),
            ..SERIALIZABLE
        },)*
    ]};
}

pub const MODELS: &[Model] = models! {
    "voter", VOTER, "a follower that loses its leader";
    "candidate", CANDIDATE, "a node in a pre-vote or an election";
    "follower", FOLLOWER, "a follower with new entries or reads";
    "leader", LEADER, "a leader with entries or reads in flight";
    "members", MEMBERS, "a leader that changes the members or hands over";
    "snapshots", SNAPSHOTS, "a node that takes, sends or receives a snapshot";
};

fn check(world: &World, origins: impl Iterator<Item = Origin>) {
    let cases = cases::from(world.choose(origins));
    let case = &cases[world.run.choose(cases.len())];
    let subject = unrecorded(|| case.subject());
    race::run(world, &subject, &case.inputs);
    check_claims(case, &subject);
    let interruption = subject.schedule.interruption();
    if let Some(interruption) = interruption {
        if unrecorded(|| compare(world, case, &subject, interruption)) {
            world.reached(COMPARED);
        } else {
            world.run.record_limit(NOT_COMPARED);
        }
        check_claims(case, &subject);
    }
    subject.stop();
}

fn check_claims(case: &Case, subject: &Subject) {
    let false_claim = subject.fakes.record().false_claim.take();
    if let Some(claim) = false_claim {
        panic!("node 1 {claim}. {case}");
    }
}
