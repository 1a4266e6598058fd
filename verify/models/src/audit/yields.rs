//! Checks that a yield in the set-up of a model hides no interleaving.
//!
//! Loom's own `yield_now` has a side effect: a thread that yields while no other thread can run
//! never wins the next race for a lock. The harness works around this side effect. Without the
//! workaround, the model in this file would miss one of its required outcomes.

use std::sync::Arc;

use biglock::lock::sync::{Mutex, spawn};

use super::RULES;
use crate::harness::{Model, Start, Topic};
use crate::world::World;

const YIELDER: &str = "the thread that has yielded is first";
const OTHER: &str = "the other thread is first";

/// A model that tests the harness itself: after a yield, either thread must be able to win a lock.
pub const LONE_YIELD: Model = Model {
    name: "checker-lone-yield",
    property: "a thread that has yielded while no other could run can still win the next lock",
    threads: 2,
    goals: &[YIELDER, OTHER],
    start: Start::Free,
    body: lone_yield,
    ..Model::about(Topic::Checker, RULES)
};

fn lone_yield(world: &World) {
    let first = Arc::new(Mutex::new(None));
    let (there, held) = (first.clone(), first.lock());
    let other = spawn("other", move || _ = there.lock().get_or_insert(OTHER));
    // The first yield lets the other thread run until it blocks on the lock. The second is the case
    // under test: a yield while no other thread can run.
    world.settle();
    world.settle();
    drop(held);
    world.explore();
    let winner = *first.lock().get_or_insert(YIELDER);
    assert!(other.expect("loom gives threads").join());
    world.reached(winner);
}
