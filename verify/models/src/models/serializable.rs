//! Requires that every race on a node has the outcome of some serial order.
//!
//! That is what one big lock promises. A thread may release the lock and take it again, but only if
//! nobody can tell. These models therefore need no knowledge of any particular mistake.
//!
//! Two threads give one node an *input* each: a message, a call, one iteration (*turn*) of a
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
//! | `outcome` | what is compared, and what is not |
//! | `claims` | what must hold at every moment of a race |
//! | `isolation` | a separate property, checked with the same states and inputs |
//!
//! The serial orders run the same code as the race, so the comparison cannot find a mistake that
//! also happens on one thread. The specification is not attached to these nodes.

mod calls;
mod cases;
mod claims;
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

use std::rc::Rc;

use self::cases::Case;
use self::inputs::Input;
use self::outcome::Outcome;
use self::schedule::{Interruption, SIDES, Side};
use self::states::{Origin, State};
use self::subject::Subject;
use crate::harness::{Model, Size, Start, Topic, unrecorded};
use crate::world::World;

const AT_IO: &str = "an input is interrupted during its I/O";
const WITHIN_STEP: &str = "an input is interrupted between two critical sections without I/O";
const ORDER_MATTERS: &str = "another serial order has a different outcome";

/// The number of differences from each serial order that a failure describes.
const DIFFERENCES_SHOWN: usize = 3;

const SERIALIZABLE: Model = Model {
    threads: 2,
    start: Start::Free,
    goals: &[AT_IO, WITHIN_STEP, ORDER_MATTERS],
    ..Model::about(Topic::Lock, &["lock-2", "lock-3", "lock-5"])
};

/// Defines two models for each group of starting states. The first runs each state with the setups
/// that the state lists, and the `wider-` model runs it with all others.
#[rustfmt::skip]
macro_rules! models {
    ($($name:literal, $states:ident, $text:literal;)*) => {&[
        $(Model {
            name: concat!("serializable-", $name),
            property: concat!("each race has the outcome of some serial order on ", $text),
            body: |world| check(world, states::$states.iter().flat_map(State::listed)),
            ..SERIALIZABLE
        },)*
        messages::TABLE_IS_USED,
        isolation::ISOLATED_NODE,
        $(Model {
            name: concat!("wider-settings-", $name),
            property: concat!("with other settings, each race is serializable on ", $text),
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
        unrecorded(|| compare(world, case, &subject, interruption));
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

/// Fails unless some serial order of the inputs has the outcome that the race left in `subject`.
fn compare(world: &World, case: &Rc<Case>, subject: &Subject, interruption: Interruption) {
    let ahead = match interruption {
        Interruption::AtIo if !case.is_atomic => return,
        // What a full disk refuses depends on which changes share a batch with a snapshot.
        Interruption::AtIo if subject.fakes.record().has_refused => return,
        Interruption::AtIo => {
            world.reached(AT_IO);
            None
        }
        Interruption::WithinStep => {
            world.reached(WITHIN_STEP);
            subject.schedule.ahead()
        }
    };
    let outcome = Outcome::of(subject, interruption);
    let orders = serial::orders(case, interruption);
    if orders.iter().any(|order| !order.outcome.explains(&outcome)) {
        world.reached(ORDER_MATTERS);
    }
    // Once an input has sent a message or answered a caller, the other input could be a consequence
    // of that, and so must not take effect first.
    let may_begin = |side: Side| ahead.is_none_or(|ahead| side == ahead);
    let mut allowed = orders.iter().filter(|order| may_begin(order.first));
    if allowed.any(|order| order.outcome.explains(&outcome)) {
        return;
    }
    if is_replication_half_done(case, subject) {
        let serial = Vec::from_iter(orders.iter().map(|order| &order.outcome));
        // A leader's timing decides which replies it gets in a sequence, and so everything after
        // them. Only the checks in `claims` apply there.
        let is_open = subject.locals().known.leadership.leader == Some(peers::OWN)
            && matches!(case.inputs[1], Input::Sequence(_));
        if is_open || outcome.is_mixture_of(&serial) {
            return;
        }
    }
    let reasons = SIDES.map(|side| {
        if !may_begin(side) {
            return format!("{side} cannot be first, because the other input had visible effects before {side} began");
        }
        let own = orders.iter().filter(|order| order.first == side);
        let closest = own.map(|order| outcome.differences(&order.outcome)).min_by_key(Vec::len);
        let mut differences = closest.expect("either input can be the first");
        differences.truncate(DIFFERENCES_SHOWN);
        format!("Compared with {side} first: {}", differences.join("; "))
    });
    panic!(
        "no serial order explains this race. {case}. {}",
        reasons.join(". ")
    );
}

/// Whether the race interrupted a step that had already recorded an entry or an acknowledgement.
///
/// Such a step may safely draw its conclusions later. For example, a leader could record a match
/// index in one critical section, and recompute its commit index in another. That is not
/// serializable, because a read in between gets the old commit index, but it only delays progress.
fn is_replication_half_done(case: &Case, subject: &Subject) -> bool {
    let mut inputs = case
        .inputs
        .iter()
        .zip(subject.schedule.record().is_half_done);
    inputs.any(|(input, is_half_done)| is_half_done && input.replicates())
}
