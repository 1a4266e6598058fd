//! Lists the public `Node` calls that the generated models run concurrently with other operations.

use std::pin::Pin;
use std::sync::Arc;

use super::aftermath::Side;
use super::caller::{Caller, Outcome};
use super::scene::{Effect, Scene};
use super::{commands, operators, reads};
use crate::world::Task;

type Make = for<'a> fn(&'a Caller) -> Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>;

/// A public call with one set of arguments.
pub(super) struct Call {
    pub(super) name: &'static str,
    /// The `Node` methods that this call exercises, both blocking and async.
    pub(super) methods: &'static [&'static str],
    /// Makes the call, and checks that its result is as documented.
    pub(super) make: Make,
    /// The forms of the call, as values of [`Caller::blocks`]: `false` is async and `true` is
    /// blocking. The form that is cheaper to search comes first.
    pub(super) forms: &'static [bool],
    pub(super) needs_leader: bool,
    pub(super) effect: Effect,
    pub(super) ends: Ends,
    pub(super) can_sleep: bool,
    /// The names of the goals (reachability assertions) that mean "this call was raced just after
    /// it woke up". The first is for the async form, the second for the blocking form.
    pub(super) after_wait: [&'static str; 2],
    /// Whether this is a multi-step call: one that takes the node's lock again after its wait.
    pub(super) has_steps: bool,
    /// If `None`, this is a *basic* call, which is raced against the other operations in every
    /// starting state. Otherwise, the default run does so only in the states that list this topic.
    pub(super) topic: Option<Topic>,
}

impl Call {
    /// Whether the call has no async form, and so needs a thread of its own.
    pub(super) fn always_blocks(&self) -> bool {
        self.forms[0]
    }

    /// Creates a task that makes the call when it is first woken, and passes the outcome to `then`.
    /// It uses the async form if there is one.
    pub(super) fn side(
        &'static self,
        scene: &Arc<Scene>,
        is_second: bool,
        then: impl FnOnce(&Caller, Outcome) + Send + 'static,
    ) -> Side {
        let scene = scene.clone();
        let task = Task::new(async move {
            let caller = Caller::new(&scene, is_second, self.always_blocks());
            then(&caller, (self.make)(&caller).await);
        });
        Side {
            name: self.name,
            task,
            ends: self.ends,
            effect: self.effect,
        }
    }
}

/// A group of calls that mostly reuse the code of another call, as `propose_all` reuses that of
/// `propose`. To save time, the default run races such calls against all other operations only in
/// starting states that list the group in `State::topics`.
///
/// On a leader, `Variants` also includes the events in which an idle node thread waits for work.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Topic {
    Sessions,
    Variants,
}

const SESSIONS: Option<Topic> = Some(Topic::Sessions);
const VARIANT: Option<Topic> = Some(Topic::Variants);

/// The conditions under which a call is required to return.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ends {
    /// The call must return despite any fault.
    Always,
    /// The call must return unless the node's disk is hung. It waits for data to become durable,
    /// and has no timeout.
    WithDisk,
    /// The call only observes the node, and may wait forever for a condition that never holds.
    AtGoal,
}

/// Builds the `Call` that runs the function `module::name` and covers the given `Node` methods.
/// Fields that are not listed are copied from `base`.
macro_rules! row {
    ($module:ident::$name:ident, $methods:expr, $base:expr $(, $field:ident: $value:expr)*) => {
        Call {
            name: stringify!($name),
            methods: &$methods,
            after_wait: [
                concat!(stringify!($name), " after a wait, async"),
                concat!(stringify!($name), " after a wait"),
            ],
            make: |caller| Box::pin($module::$name(caller)),
            $($field: $value,)*
            ..$base
        }
    };
}

/// The default fields for a call that works on any node, whether or not it leads.
const ANY: Call = Call {
    name: "",
    methods: &[],
    make: |caller| Box::pin(reads::reports(caller)),
    forms: &[false, true],
    needs_leader: false,
    effect: Effect::Nothing,
    ends: Ends::Always,
    can_sleep: true,
    after_wait: [""; 2],
    has_steps: false,
    topic: None,
};

const LED: Call = Call {
    needs_leader: true,
    ..ANY
};

const WAIT: Call = Call {
    ends: Ends::AtGoal,
    ..ANY
};

const CHANGE: Call = Call {
    effect: Effect::Members,
    has_steps: true,
    ..LED
};

const LEAVE: Call = Call {
    effect: Effect::Leadership,
    ..LED
};

const CHANGE_MEMBERS: [&str; 2] = ["change_members", "change_members_async"];

const REPORTS: [&str; 7] = [
    "status",
    "metrics",
    "is_leader",
    "leadership",
    "max_command_bytes",
    "threads",
    "internals",
];

#[rustfmt::skip]
pub(super) const CALLS: &[Call] = &[
    row!(commands::propose, ["propose"], LED),
    row!(commands::propose_then, ["propose_then"], LED, forms: &[false], topic: VARIANT),
    row!(commands::propose_all, ["propose_all"], LED, topic: VARIANT),
    row!(commands::propose_typed, ["propose_typed"], LED, topic: VARIANT),
    row!(commands::open_session, ["call"], LED, topic: SESSIONS),
    row!(commands::call_in_session, ["call"], LED, topic: SESSIONS),
    row!(commands::repeat_in_session, ["call"], LED, topic: SESSIONS),
    row!(commands::close_session, ["call"], LED, topic: SESSIONS),
    row!(reads::read_barrier, ["read_barrier", "read_barrier_async"], ANY),
    row!(reads::confirm_leadership, ["confirm_leadership", "confirm_leadership_async"], LED),
    row!(reads::snapshot, ["snapshot", "snapshot_async"], ANY, ends: Ends::WithDisk),
    row!(reads::backup, ["backup"], ANY, forms: &[true], ends: Ends::WithDisk, has_steps: true),
    row!(reads::wait_for_applied, ["wait_for_applied", "wait_for_applied_async"], WAIT),
    row!(reads::wait_for_leader, ["wait_for_leader", "wait_for_leader_async"], WAIT,
        topic: VARIANT),
    row!(reads::wait_for_change, ["wait_for_change", "wait_for_change_async"], WAIT),
    row!(reads::wait_until_stopped, ["wait_until_stopped", "wait_until_stopped_async"], WAIT,
        topic: VARIANT),
    row!(reads::reports, REPORTS, WAIT, topic: VARIANT, can_sleep: false),
    row!(operators::add_learner, CHANGE_MEMBERS, CHANGE, topic: VARIANT),
    row!(operators::promote, CHANGE_MEMBERS, CHANGE),
    row!(operators::demote, CHANGE_MEMBERS, CHANGE, topic: VARIANT),
    row!(operators::remove_peer, CHANGE_MEMBERS, CHANGE),
    row!(operators::remove_self, CHANGE_MEMBERS, CHANGE, effect: Effect::Leadership),
    row!(operators::force_removal, ["force_change_members", "force_change_members_async"], CHANGE,
        effect: Effect::Fault),
    row!(operators::move_member, ["move_member", "move_member_async"], CHANGE, topic: VARIANT),
    row!(operators::transfer, ["transfer_leadership", "transfer_leadership_async"], LEAVE),
    row!(operators::force_transfer,
        ["force_transfer_leadership", "force_transfer_leadership_async"], LEAVE),
    row!(operators::shutdown, ["shutdown"], LED, forms: &[true], effect: Effect::Fault,
        has_steps: true),
];
