//! Combines each call that can wait with each failure that stops a node.
//!
//! The failure must stop the node, every pending call must return, and all callers must get the
//! same reason. The only exception is that a node may survive failed reads.
//!
//! The calls are checked once the node's threads have exited, before any further message or call.
//! If the failing thread forgot to deliver their results, a later message or call would deliver
//! them and hide the bug.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, OnceLock};
use std::task::Wake;

use biglock::{Inbox, NodeId, Outside, Stopped};

use super::aftermath::Side;
use super::calls::{CALLS, Call};
use super::scene::Scene;
use super::states::{self, State};
use super::{PAIRS, race};
use crate::checker;
use crate::harness::{Model, Topic};
use crate::models::lock::panic_in_section;
use crate::world::{Cluster, Failure, HEARTBEAT, THREADS, World, run_loop};

pub(super) const MODELS: &[Model] = &[
    Model {
        name: "calls-failures",
        property: "an error or a panic at any step of the storage, transport or state machine ends every waiting call",
        // Each goal names a step. It is reached when a failure injected at that step stops a node.
        goals: &[
            "sends",
            "writes to the disk",
            "applies a command",
            "ends a batch",
            "freezes the state",
            "writes the frozen state",
            "saves a snapshot",
            "opens a snapshot",
            "restores a snapshot",
            "stores a chunk",
            "completes a snapshot",
            "reads the log",
            "checks the files",
        ],
        body: failure_at_any_step,
        ..Model::about(Topic::Shutdown, &["ends"]).sequential()
    },
    Model {
        name: "calls-panics",
        property: "a panic in a critical section or a receiving thread ends every waiting call",
        goals: &[TOLD],
        body: panic_elsewhere,
        ..Model::about(Topic::Shutdown, &["ends"]).sequential()
    },
    Model {
        name: "pairs-failing-threads",
        property: "a call ends if it races with a thread whose work fails",
        goals: &[TOLD],
        body: race_with_failure,
        ..PAIRS
    },
];

const TOLD: &str = "the call returns the reason for the stop";

/// Together, these states reach every step that can fail.
const STATES: [&State; 9] = [
    &states::SOLE_VOTER,
    &states::STATE_ON_DISK,
    &states::SENDING,
    &states::READING_LOG,
    &states::CHECKING_LEADER,
    &states::CHECKING_FOLLOWER,
    &states::INSTALLING,
    &states::RESTORING,
    &states::CANDIDATE,
];

/// The maximum length of a run, in heartbeat intervals. A leader that has lost its files tries to
/// transfer leadership before it stops, and the run must outlast that transfer's timeout.
const HEARTBEATS: usize = 5;

/// One test case: a node with background work, and the calls that must return when the node fails.
struct Trial {
    cluster: Cluster,
    scene: Arc<Scene>,
    /// The chosen call, which has not begun yet.
    call: Side,
    /// A call of `wait_until_stopped`. It ensures that a caller is still waiting when the node
    /// fails, even if the chosen call has already returned.
    watcher: Side,
}

impl Trial {
    /// Chooses a call, and gives the node a command to commit and a snapshot to take.
    fn new(world: &World, state: &State) -> Trial {
        let can_wait = |call: &&Call| call.can_sleep && (state.leads || !call.needs_leader);
        let call = world.choose(CALLS.iter().filter(can_wait));
        let (mut cluster, scene) = state.set_up(world);
        world.run.forget();
        world.note("caller", call.name);
        // The clock moves in whole heartbeat intervals, so calls cannot expect exact timeouts.
        scene.record().has_timer = true;
        let watcher = CALLS.iter().find(|call| call.name == "wait_until_stopped");
        let watcher = watcher
            .expect("the table has every call")
            .side(&scene, true, |_, _| ());
        watcher.task.wake_by_ref();
        cluster.propose("background");
        drop(scene.member.node.snapshot_async().started());
        cluster.has_sleepers = call.always_blocks();
        cluster.refresh();
        let call = call.side(&scene, false, |_, _| ());
        Trial {
            cluster,
            scene,
            call,
            watcher,
        }
    }

    /// Runs the chosen call until it waits.
    fn begin_call(&mut self) {
        let task = self.call.task.clone();
        if self.cluster.has_sleepers {
            checker::spawn("caller", move || task.wake());
        } else {
            task.wake();
        }
        self.cluster.refresh();
    }

    /// From now on, the search tries both success and failure at every fallible step. It stops
    /// branching after the first failure, so each failure is tried once. The returned `OnceLock`
    /// receives the name of the failed step and the kind of failure.
    fn choose_failure(&self) -> Arc<OnceLock<(&'static str, Failure)>> {
        let injected = Arc::new(OnceLock::new());
        let (scene, first) = (self.scene.clone(), injected.clone());
        let (task, blocks) = (self.call.task.clone(), self.cluster.has_sleepers);
        let fails = move |step, failure| {
            if let Some(&(_, earlier)) = first.get() {
                // A single failed read does not stop a leader, so let all later reads fail too.
                return earlier == Failure::Read && failure == Failure::Read;
            }
            let is_in_call = if blocks {
                loom::thread::current().name() == Some("caller")
            } else {
                task.is_blocked()
            };
            // Inject no panic inside the call itself. It would unwind the caller, whereas this
            // model tests callers that are left waiting.
            if failure == Failure::Panic && is_in_call || scene.world.choose([true, false]) {
                return false;
            }
            first.set((step, failure)).is_ok()
        };
        self.scene.member.host.fail_if(Box::new(fails));
        injected
    }

    /// Runs the cluster until the node stops, `is_done` holds or the time is up.
    fn run(&mut self, is_done: impl Fn() -> bool) {
        let host = &self.scene.member.host;
        for _ in 0..HEARTBEATS {
            if self
                .cluster
                .work_until(|_| host.view().stopped || is_done())
            {
                return;
            }
            self.cluster.tick(HEARTBEAT);
        }
    }

    /// Checks that the node has stopped and has told its callers why. Returns the reason.
    fn check(mut self) -> Stopped {
        let Scene { world, member, .. } = &*self.scene;
        member.host.fail_no_more();
        let (node, outside) = (member.node.internals(), &mut Outside::claim("operator"));
        let why = node
            .monitor()
            .enter(outside, "read the reason", |state| state.stopped().cloned());
        let why = why.expect("a node keeps running after a fatal failure");
        // The node's threads may still answer callers on their way out.
        for thread in THREADS {
            run_loop(node, &mut Outside::claim(thread), thread);
        }
        self.cluster.refresh();
        for Side { name, task, .. } in [&self.call, &self.watcher] {
            assert!(
                task.has_ended(),
                "the call {name} still waits although {why}"
            );
        }
        if member.id == 1 {
            world.assert_all_decided();
        }
        let told = std::mem::take(&mut self.scene.record().stop_reasons);
        if told.len() > 1 {
            world.reached(TOLD);
        }
        let at_shutdown = member.node.shutdown().err().unwrap_or(Stopped::Shutdown);
        for reason in told.into_iter().chain([at_shutdown.to_string()]) {
            assert_eq!(
                reason,
                why.to_string(),
                "a caller gets another reason for the stop"
            );
        }
        why
    }

    /// Runs `check`, and asserts that the node's stop reason matches the injected `failure`, unless
    /// a shutdown stopped the node first.
    fn check_after(self, failure: Failure) {
        let scene = self.scene.clone();
        match (failure, self.check()) {
            (_, Stopped::Shutdown) if scene.record().is_stopped => {}
            (Failure::Error | Failure::Read | Failure::LostFiles, Stopped::Storage(_))
            | (Failure::Error | Failure::Machine, Stopped::StateMachineFailed(_))
            | (Failure::Restore, Stopped::StateMachine(_))
            | (Failure::Panic, Stopped::Panicked { .. }) => {}
            (_, why) => panic!("after the failure {failure:?}, {why}"),
        }
    }

    /// Ends a run in which no failure has stopped the node.
    fn shut_down(self) {
        self.scene.member.host.fail_no_more();
        self.scene.record().is_stopped = true;
        let result = self.scene.member.node.shutdown();
        result.expect("a node stops without a failure");
        self.check();
    }
}

/// Injects an error or a panic at one step while a call is pending. This model runs on a fixed
/// schedule, because loom cannot switch threads during a panic.
fn failure_at_any_step(world: &World) {
    let state = world.choose(STATES);
    let mut trial = Trial::new(world, state);
    let (member, task) = (trial.scene.member.clone(), trial.call.task.clone());
    if state.is_check_due() && world.choose([false, true]) {
        // A leader that has lost its files tries to transfer leadership. Isolate it, so that the
        // transfer fails and the node has to stop after a timeout.
        trial.scene.isolate(member.id);
    }
    trial.begin_call();
    let injected = trial.choose_failure();
    let _injected_panic = catch_unwind(AssertUnwindSafe(|| {
        if state.is_check_due() {
            member.run_once("transfer");
            trial.cluster.refresh();
        }
        trial.run(|| task.has_ended() && injected.get().is_none());
    }));
    match injected.get() {
        Some(&(step, failure)) if failure != Failure::Read || member.host.view().stopped => {
            trial.check_after(failure);
            world.reached(step);
        }
        _ => trial.shut_down(),
    }
}

fn panic_elsewhere(world: &World) {
    let state = world.choose([&states::LEADER, &states::LAGGING, &states::CANDIDATE]);
    let mut trial = Trial::new(world, state);
    let node = world
        .run
        .engine(NodeId(state.node))
        .expect("the node has started");
    trial.begin_call();
    trial.scene.record().has_panicked = true;
    let holds_lock = world.choose([true, false]);
    if holds_lock {
        panic_in_section(node.monitor(), &mut Outside::claim("receiver"), |_| ());
    } else {
        let _injected_panic = catch_unwind(AssertUnwindSafe(|| {
            let _inbox = Inbox::new(node);
            // Unlike `panic!`, this skips the panic hook, which would end the search.
            resume_unwind(Box::new("on purpose"))
        }));
    }
    trial.check();
}

fn race_with_failure(world: &World) {
    let (state, thread, failure) = world.choose([
        (&states::LEADER, "disk", Failure::Error),
        (&states::LEADER, "apply", Failure::Machine),
        (&states::LEADER, "snapshot", Failure::Error),
        (&states::LEADER, "snapshot", Failure::Machine),
        (&states::CHECKING_LEADER, "transfer", Failure::LostFiles),
        (&states::CHECKING_FOLLOWER, "transfer", Failure::LostFiles),
        (&states::INSTALLING, "transfer", Failure::Error),
        (&states::RESTORING, "apply", Failure::Read),
    ]);
    let mut trial = Trial::new(world, state);
    let (member, task) = (trial.scene.member.clone(), trial.call.task.clone());
    member.reserve(thread);
    let has_work = |cluster: &Cluster| state.is_check_due() || cluster.has_work(member.id, thread);
    let is_ready = trial.cluster.work_until(has_work) || trial.cluster.pass_until(has_work);
    assert!(is_ready, "the {thread} thread gets no work");
    member.host.fail_after(0, failure);
    let node = member.node.clone();
    let racers: [race::Racer; 2] = [
        (thread, Box::new(move || member.run_once(thread))),
        ("caller", Box::new(move || task.wake())),
    ];
    race::run(world, &[node.internals()], racers);
    trial.cluster.refresh();
    trial.run(|| false);
    trial.check_after(failure);
}
