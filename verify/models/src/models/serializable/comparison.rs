//! Decides whether the serial orders explain a race, and says why if they do not.

use std::rc::Rc;

use super::cases::Case;
use super::inputs::Input;
use super::outcome::Outcome;
use super::peers::OWN;
use super::schedule::{Interruption, SIDES, Side};
use super::serial::{self, Order};
use super::subject::Subject;
use crate::world::World;

pub(super) const AT_IO: &str = "an input is interrupted during its I/O";
pub(super) const WITHIN_STEP: &str =
    "an input is interrupted between two critical sections without I/O";
pub(super) const ORDER_MATTERS: &str = "another serial order has a different outcome";

/// The number of differences from each serial order that a failure describes.
const DIFFERENCES_SHOWN: usize = 3;

/// Fails unless some serial order of the inputs has the outcome that the race left in `subject`.
/// Returns false if the race is exempt from that requirement.
pub(super) fn compare(
    world: &World,
    case: &Rc<Case>,
    subject: &Subject,
    interruption: Interruption,
) -> bool {
    let (goal, ahead) = match interruption {
        Interruption::AtIo if !case.is_atomic => return false,
        // A full disk rejects a whole batch if it contains a snapshot's data. The timing of the I/O
        // decides which other changes are in that batch, so no serial order has to match.
        Interruption::AtIo if subject.fakes.record().has_refused => return false,
        Interruption::AtIo => (AT_IO, None),
        Interruption::WithinStep => (WITHIN_STEP, subject.schedule.ahead()),
    };
    world.reached(goal);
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
        return true;
    }
    if may_delay_replication(case, subject) {
        // On a leader, such a delay decides which replies arrive in a sequence, and so everything
        // after them. Only the checks in `claims` apply there.
        let has_led = subject.locals().known.leadership.leader == Some(OWN);
        if has_led && matches!(case.inputs[1], Input::Sequence(_)) {
            return false;
        }
        if outcome.is_mixture_of(&Vec::from_iter(orders.iter().map(|order| &order.outcome))) {
            return true;
        }
    }
    let [a, b] = SIDES.map(|side| {
        if may_begin(side) {
            let differences = fewest_differences(&outcome, &orders, side);
            format!("Compared with {side} first: {differences}")
        } else {
            format!("{side} cannot be first, because the other input had already had an effect")
        }
    });
    panic!("no serial order explains this race. {case}. {a}. {b}");
}

/// Whether a step was interrupted after it recorded an entry or a match index. The race then gets a
/// weaker test.
///
/// Such a step may safely draw its conclusions later. For example, a leader could record a match
/// index in one critical section, and recompute its commit index in another. That is not
/// serializable, because a read in between gets the old commit index, but it only delays progress.
fn may_delay_replication(case: &Case, subject: &Subject) -> bool {
    let is_half_done = subject.schedule.record().is_half_done;
    let mut inputs = case.inputs.iter().zip(is_half_done);
    inputs.any(|(input, is_half_done)| is_half_done && input.replicates())
}

/// Describes how `outcome` differs from the closest of the orders that begin with `first`.
fn fewest_differences(outcome: &Outcome, orders: &[Order], first: Side) -> String {
    let orders = orders.iter().filter(|order| order.first == first);
    let all = orders.map(|order| outcome.differences(&order.outcome));
    let mut fewest = all.min_by_key(Vec::len).expect("either input can be first");
    fewest.truncate(DIFFERENCES_SHOWN);
    fewest.join("; ")
}
