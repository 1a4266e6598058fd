//! Runs two inputs in each serial order, every time on a new node.
//!
//! If a race interrupted the inputs only at their I/O, there are two orders: A then B, and B then
//! A. If it interrupted a step, the comparison is more detailed, so it must allow for the timing of
//! I/O. The orders are then all sequences of the inputs' whole steps.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use generator::Gn;
use loom::thread;

use super::cases::Case;
use super::inputs::Input;
use super::outcome::Outcome;
use super::schedule::{Interruption, SIDES, Side};
use crate::harness::mode;

pub(super) struct Order {
    /// The input that takes the first step.
    pub(super) first: Side,
    pub(super) outcome: Outcome,
}

type Known = BTreeMap<Interruption, Rc<[Order]>>;

/// The serial orders of `case`. They are computed once for all its executions.
pub(super) fn orders(case: &Rc<Case>, interruption: Interruption) -> Rc<[Order]> {
    thread_local! {
        static LATEST: RefCell<Option<(Rc<Case>, Known)>> = const { RefCell::new(None) };
    }
    LATEST.with_borrow_mut(|latest| {
        latest.take_if(|(other, _)| !Rc::ptr_eq(other, case));
        let (_, known) = latest.get_or_insert_with(|| (case.clone(), Known::new()));
        let orders = known.entry(interruption);
        Rc::clone(orders.or_insert_with(|| run_all(case, interruption).into()))
    })
}

/// Searches depth-first. Each input is a coroutine, so that it can pause between two steps without
/// using one of loom's few threads.
fn run_all(case: &Case, interruption: Interruption) -> Vec<Order> {
    let (mut orders, mut prefixes) = (Vec::new(), vec![Vec::new()]);
    while let Some(mut order) = prefixes.pop() {
        let subject = case.subject();
        let mut coroutines = case.inputs.clone().map(|input| {
            let subject = subject.clone();
            Gn::<()>::new_opt(mode::stack(), move || {
                subject.give(&input);
            })
        });
        for step in 0.. {
            if step == order.len() {
                let is_open = |side: &Side| !coroutines[*side as usize].is_done();
                let mut open = SIDES.into_iter().filter(is_open);
                let Some(next) = open.next() else { break };
                prefixes.extend(open.map(|other| [&order[..], &[other]].concat()));
                order.push(next);
            }
            let side = order[step];
            let is_sequence = matches!(case.inputs[side as usize], Input::Sequence(_));
            let has_steps = interruption == Interruption::WithinStep && !is_sequence;
            let mut record = subject.schedule.record();
            record.threads = SIDES.map(|it| (it == side).then(|| thread::current().id()));
            record.between_steps = has_steps.then_some(pause);
            drop(record);
            coroutines[side as usize].resume();
        }
        subject.end_inputs();
        orders.push(Order {
            first: order[0],
            outcome: Outcome::of(&subject, interruption),
        });
    }
    orders
}

fn pause() {
    #[allow(deprecated, reason = "the node's code cannot pass a scope along")]
    generator::yield_with(());
}
