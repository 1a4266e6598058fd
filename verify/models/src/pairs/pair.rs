//! Chooses two operations, and runs them concurrently on one node.

use std::sync::{Arc, Mutex};
use std::task::Wake;

use super::aftermath::{self, Before, Side};
use super::caller::Caller;
use super::calls::{CALLS, Call, Ends, Topic};
use super::events::{EVENTS, Event, Kind, Ready};
use super::race::{self, Racer};
use super::scene::{Effect, Scene};
use super::states::State;
use super::wake_ups;
use crate::places;
use crate::world::{Cluster, Task, World, block_on};

/// The events that the default run races against every call, in both its blocking and async form.
const ENDINGS: [&str; 2] = ["stop", "partition"];

/// Selects which pairs of operations a model runs from its starting state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    /// Races each main call (see `Operation::is_usual`) against the main calls and events. Every
    /// other call is raced only against itself, a stop and a partition.
    Calls,
    /// The remaining pairs that include a call.
    OtherCalls,
    /// Two events.
    Events,
    /// Runs the first operation and all the work that it triggers in the cluster. The second
    /// operation (a client's call, a timer or a fault) is tried at every point of that work.
    Progress,
    /// Like `Progress`, but the second operation is an operator's call, such as a membership
    /// change.
    Commands,
    /// Races two operations that use the disk: a node thread or a call against another call. Also
    /// races each such operation against a stop. Reads of the log and of snapshots stall until
    /// newer snapshots have replaced the files.
    StalledReads,
    /// Two callers sleep in the same call, and race when they wake up. Also runs a subset of the
    /// `Woken` pairs: an event against a basic blocking call (one without a `Topic`).
    WakeUps,
    /// Two different calls sleep, and race when they wake up. At least one is a multi-step call,
    /// which takes the lock again after its wait.
    Sleepers,
    /// Races a multi-step call (one that takes the lock again after its wait) against a message,
    /// timer, fault or call that begins just as it wakes up.
    Woken,
}

#[derive(Clone, Copy)]
enum Operation {
    /// The flag is true for the call's blocking form, and false for its async form.
    Call(&'static Call, bool),
    Event(&'static Event),
}

impl Operation {
    fn events() -> impl Iterator<Item = Operation> {
        EVENTS.iter().map(Operation::Event)
    }

    fn calls() -> impl Iterator<Item = Operation> {
        let forms = |call: &'static Call| {
            call.forms
                .iter()
                .map(move |form| Operation::Call(call, *form))
        };
        CALLS.iter().flat_map(forms)
    }

    fn name(self) -> &'static str {
        match self {
            Operation::Call(call, _) => call.name,
            Operation::Event(event) => event.name,
        }
    }

    fn effect(self) -> Effect {
        match self {
            Operation::Call(call, _) => call.effect,
            Operation::Event(event) => event.effect,
        }
    }

    /// Whether this is a *main* operation in `state`. `Part::Calls` races the main operations
    /// against each other.
    ///
    /// A main call uses whichever form (async or blocking) is cheaper to search. Its topic, if any,
    /// must be listed in `state`, and the node must lead if the call needs a leader.
    fn is_usual(self, state: &State) -> bool {
        match self {
            Operation::Call(call, blocks) => {
                let has_topic = call.topic.is_none_or(|topic| state.topics.contains(&topic));
                call.forms[0] == blocks && has_topic && (state.leads || !call.needs_leader)
            }
            Operation::Event(event) => {
                let is_wide = !state.leads || state.topics.contains(&Topic::Variants);
                is_wide || !matches!(event.kind, Kind::Sleep(_))
            }
        }
    }

    /// Whether the operation triggers work in the cluster without blocking its own thread. A
    /// joining node's `Introduction` is excluded, because it triggers too much work to search.
    fn begins_work(self) -> bool {
        match self {
            Operation::Call(call, blocks) => !blocks && call.ends != Ends::AtGoal,
            Operation::Event(event) => {
                event.name != "Introduction"
                    && matches!(event.kind, Kind::Message | Kind::Report | Kind::Act(_))
            }
        }
    }

    fn uses_disk(self) -> bool {
        match self {
            Operation::Call(call, blocks) => call.ends == Ends::WithDisk && call.forms[0] == blocks,
            Operation::Event(event) => {
                matches!(
                    event.kind,
                    Kind::Iteration("disk" | "apply" | "snapshot" | "transfer")
                )
            }
        }
    }

    fn is_event(self) -> bool {
        matches!(self, Operation::Event(_))
    }

    fn needs_leader(self) -> bool {
        matches!(self, Operation::Call(call, _) if call.needs_leader)
    }

    fn has_steps(self) -> bool {
        matches!(self, Operation::Call(call, _) if call.has_steps)
    }

    fn blocks(self) -> bool {
        matches!(self, Operation::Call(_, true))
    }

    fn can_sleep(self, state: &State) -> bool {
        let has_role = state.leads || !self.needs_leader();
        matches!(self, Operation::Call(call, _) if call.can_sleep && has_role)
    }

    fn is_iteration(self) -> bool {
        let is_iteration = |kind| matches!(kind, Kind::Iteration(_) | Kind::Sleep(_));
        matches!(self, Operation::Event(event) if is_iteration(event.kind))
    }

    fn is_act(self) -> bool {
        matches!(self, Operation::Event(event) if matches!(event.kind, Kind::Act(_)))
    }
}

impl Part {
    /// The candidates for the first operation of a pair. When an event is paired with a call, the
    /// event comes first. An event that cannot occur in this state is then discarded just once,
    /// instead of once for every call.
    fn firsts(self, state: &State) -> Vec<Operation> {
        let all = Operation::events().chain(Operation::calls());
        match self {
            Part::Calls | Part::OtherCalls => all.collect(),
            Part::Events => Operation::events().collect(),
            Part::StalledReads => all.filter(|op| op.uses_disk()).collect(),
            // In the three wake-up searches, the model's main thread does the work of all node
            // threads, so their loop iterations are not offered as racing operations.
            Part::WakeUps => {
                let suits = |op: &Operation| op.is_event() || op.can_sleep(state);
                all.filter(|op| suits(op) && !op.is_iteration()).collect()
            }
            Part::Sleepers => all.filter(|op| op.can_sleep(state)).collect(),
            Part::Woken => (all.filter(|op| op.is_usual(state) && !op.is_iteration())).collect(),
            Part::Progress | Part::Commands => {
                (all.filter(|op| op.is_usual(state) && op.begins_work())).collect()
            }
        }
    }

    /// The operations to race against `first`, chosen so that each unordered pair occurs once. The
    /// exception is two events that both need setup: they are set up in both orders.
    fn seconds(self, state: &State, first: Operation) -> Vec<Operation> {
        let is_before = |other: &Operation| match (first, *other) {
            (Operation::Call(a, x), Operation::Call(b, y)) => (a.name, x) != (b.name, y),
            (Operation::Event(a), Operation::Event(b)) => first.is_act() && a.name != b.name,
            _ => false,
        };
        let is_usual = |other: &Operation| first.is_usual(state) && other.is_usual(state);
        let is_basic = |other: &Operation| {
            is_usual(other)
                || !is_before(other) && !first.is_event()
                || ENDINGS.contains(&first.name())
        };
        // Do not pair two leader-only calls on a non-leader. With no event to change its role, the
        // node would refuse both immediately.
        let meets =
            |other: &Operation| state.leads || !(first.needs_leader() && other.needs_leader());
        let calls = Operation::calls().skip_while(is_before);
        match self {
            Part::Calls => calls.filter(is_basic).collect(),
            Part::OtherCalls => calls.filter(|op| !is_basic(op) && meets(op)).collect(),
            Part::Events => Operation::events().skip_while(is_before).collect(),
            Part::StalledReads => {
                let stop = Operation::events().filter(|op| op.name() == "stop");
                calls.filter(|op| op.uses_disk()).chain(stop).collect()
            }
            Part::WakeUps if first.is_event() => {
                let mut woken = Part::Woken.seconds(state, first);
                woken
                    .retain(|op| matches!(op, Operation::Call(call, true) if call.topic.is_none()));
                woken
            }
            Part::WakeUps => vec![first],
            Part::Sleepers => {
                let suits = |op: &Operation| op.can_sleep(state) && op.blocks() == first.blocks();
                let others = calls.skip(1).filter(suits);
                (others.filter(|op| first.has_steps() || op.has_steps())).collect()
            }
            Part::Woken => {
                let sleepers = Operation::calls().filter(|op| op.can_sleep(state));
                sleepers.filter(|op| op.has_steps()).collect()
            }
            Part::Progress | Part::Commands => {
                // Skip pairs of two multi-step calls, and blocking calls on a leader. Interleaving
                // them with a whole replication round would take too many executions. The other
                // `Part` variants cover these pairs.
                let is_long = |op: &Operation| {
                    let have_steps = first.has_steps() && op.has_steps();
                    if op.blocks() { state.leads } else { have_steps }
                };
                let is_command = |op: &Operation| !op.is_event() && op.effect() != Effect::Nothing;
                let acts = Operation::events().filter(|op| op.is_act());
                let all = acts.chain(Operation::calls().filter(|op| is_usual(op) && !is_long(op)));
                all.filter(|op| is_command(op) == (self == Part::Commands))
                    .collect()
            }
        }
    }
}

/// Runs one execution: chooses a pair from `part`, races it from `state`, and checks the cluster.
pub(super) fn run(world: &World, state: &'static State, part: Part) {
    let first = world.choose(part.firsts(state));
    let (mut cluster, scene) = state.set_up(world);
    let seconds = part.seconds(state, first);
    let first_ready = prepare(first, &mut cluster, &scene).filter(|_| !seconds.is_empty());
    let Some(first_ready) = first_ready else {
        return end_without_a_pair(cluster, &scene);
    };
    let (second, time) = (world.choose(seconds), scene.member.now());
    let second_ready = match &first_ready {
        // A message event that is paired with itself delivers the same message twice.
        Some(Ready::Message(_)) if first.name() == second.name() => first_ready.clone(),
        _ => match prepare(second, &mut cluster, &scene) {
            Some(ready) => ready,
            None => return end_without_a_pair(cluster, &scene),
        },
    };
    let has_stood_still =
        matches!(first_ready, Some(Ready::Iteration(_))) && time < scene.member.now();
    let loses = |op: &Operation| matches!(op, Operation::Event(event) if event.needs_losses());
    let losses = [first, second].into_iter().filter(loses).count() + scene.record().isolated.len();
    // The setup itself counts as a fault if it held back a node thread while time passed, or if it
    // dropped enough messages that the leader may have lost contact with a majority.
    let effect = if has_stood_still || losses > 1 {
        Effect::Fault
    } else {
        state.effect
    };
    scene.record().may_lose_term = effect >= Effect::Leadership;
    if part == Part::StalledReads {
        // Stall several reads, so that a reader that retries finds its file replaced again.
        scene.member.host.stall_reads(3);
    }
    world.run.forget();

    let is_late = part == Part::Woken || first.is_event();
    let races_wake_ups = matches!(part, Part::WakeUps | Part::Sleepers | Part::Woken);
    let setting = |other: Operation| Setting {
        scene: scene.clone(),
        leads: state.leads,
        races_wake_ups,
        effect: effect.max(other.effect()),
    };
    let (first, mut first_racer) = side(first, first_ready, false, setting(second));
    let (second, second_racer) = side(second, second_ready, true, setting(first.1));
    let (sides, before) = ([first.0, second.0], Before::of(&cluster));
    if races_wake_ups {
        let mut sleepers = vec![first_racer, second_racer];
        let late = is_late.then(|| sleepers.remove(0));
        cluster.before_sleepers = Some(wake_ups::begin(world, sleepers, late));
        return aftermath::check(cluster, (&scene, state), &sides, &before);
    }
    let shared = Arc::new(Mutex::new(Some(cluster)));
    if matches!(part, Part::Progress | Part::Commands) {
        let (begin, shared) = (first_racer.1, shared.clone());
        first_racer.1 = Box::new(move || {
            begin();
            let mut cluster = take(&shared);
            cluster.follow_clock(state.node);
            cluster.settle();
            *shared.lock().expect("no thread panics") = Some(cluster);
        });
    }
    race::run(
        world,
        &[scene.member.node.internals()],
        [first_racer, second_racer],
    );
    aftermath::check(take(&shared), (&scene, state), &sides, &before);
}

fn take(shared: &Mutex<Option<Cluster>>) -> Cluster {
    let cluster = shared.lock().expect("no thread panics").take();
    cluster.expect("a thread of a node has lost its work to another thread")
}

/// Sets up `operation`. Returns `None` if it cannot occur in this state, and `Some(None)` for a
/// call, which needs no setup.
fn prepare(operation: Operation, cluster: &mut Cluster, scene: &Scene) -> Option<Option<Ready>> {
    match operation {
        Operation::Call(..) => Some(None),
        Operation::Event(event) => event.prepare(cluster, scene).map(Some),
    }
}

fn end_without_a_pair(mut cluster: Cluster, scene: &Scene) {
    scene.member.host.end_hang();
    cluster.has_sleepers = true;
    cluster.refresh();
}

/// The circumstances in which one operation runs. They determine whether a call may fail.
struct Setting {
    scene: Arc<Scene>,
    leads: bool,
    races_wake_ups: bool,
    /// How much disruption this operation must tolerate: the greater of the `Effect` of the
    /// starting state and that of the other operation.
    effect: Effect,
}

impl Setting {
    fn excuses_failure_of(&self, call: &Call) -> bool {
        let least = match (call.needs_leader, call.effect) {
            (true, _) if !self.leads => Effect::Nothing,
            (true, Effect::Nothing) => Effect::Leadership,
            (true, _) => Effect::Members,
            (false, _) => Effect::Fault,
        };
        self.effect >= least
    }
}

/// Creates the task for one operation. Returns the `Side` that the later checks inspect, and the
/// thread body that starts the task.
fn side(
    operation: Operation,
    ready: Option<Ready>,
    is_second: bool,
    setting: Setting,
) -> ((Side, Operation), Racer) {
    let (name, effect, scene) = (operation.name(), operation.effect(), setting.scene.clone());
    let (thread, ends, task) = match operation {
        Operation::Call(call, blocks) => {
            let made = make(call, is_second, blocks, setting);
            ("caller", call.ends, Task::new(made))
        }
        Operation::Event(event) => {
            scene.record().may_lose_term |= effect >= Effect::Leadership;
            let ready = ready.expect("an event is prepared");
            let happen = async move { ready.happen(&setting.scene) };
            // An event need not finish, because an idle node thread may sleep until shutdown.
            (event.thread(), Ends::AtGoal, Task::new(happen))
        }
    };
    scene.world.note(thread, name);
    scene.world.reached(name);
    let started = task.clone();
    let side = Side {
        name,
        task,
        ends,
        effect,
    };
    (
        (side, operation),
        (thread, Box::new(move || started.wake())),
    )
}

/// Makes a call, and asserts that it succeeds unless the starting state or the other operation
/// justifies a failure.
async fn make(call: &'static Call, is_second: bool, blocks: bool, setting: Setting) {
    let caller = Caller::new(&setting.scene, is_second, blocks);
    let outcome = if setting.races_wake_ups {
        let outcome = block_on((call.make)(&caller));
        for woke in places::wake_ups() {
            assert!(
                call.has_steps || !woke.has_step,
                "the call {} locks the node after a wait: set `has_steps` in its row",
                call.name
            );
            if woke.is_raced && woke.has_step == call.has_steps {
                (setting.scene.world).reached(call.after_wait[usize::from(blocks)]);
            }
        }
        outcome
    } else {
        (call.make)(&caller).await
    };
    let moves = call.effect == Effect::Leadership && outcome.is_ok();
    setting.scene.record().may_lose_term |= moves || call.effect == Effect::Fault;
    match outcome {
        Ok(()) => setting.scene.world.reached("a call succeeds"),
        Err(why) => {
            assert!(
                setting.excuses_failure_of(call) || caller.is_removed(),
                "the call {} fails without a reason: {why}",
                call.name
            );
            setting.scene.world.reached("a call fails");
        }
    }
}
