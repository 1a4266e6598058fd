//! Runs one model: every interleaving of its threads, without a bound, and with proof that the
//! search was completed.
//!
//! `docs/contributing.md` describes how to write a model. The design:
//! - **The start barrier.** The main thread holds the lock of every node while it spawns the
//!   model's threads. Each thread runs to its first lock and stops there. Then exploring begins,
//!   and the main thread is gone. This avoids executions that differ only in the order of spawning
//!   and joining. It is sound only if the first visible step of each thread is to request one of
//!   these locks, because what the thread does before runs in one order only. The harness checks
//!   this.
//! - **Choices.** Some things do not depend on the threads, for example whether a reply grants or
//!   refuses a vote. The model chooses them before the threads start, and every combination of
//!   choices is a search of its own.
//! - **Completion.** Loom returns from an interrupted search as if it had passed. The harness
//!   therefore requires loom's event "Completed in N iterations", and N must equal the number of
//!   executions that it counted itself.
//! - **Each order once.** Threads use the facade's wait without repeats. If a model broadcasts
//!   without the mutex, the harness discards that search and repeats it on loom's `Condvar`.
//! - **No bound.** The harness sets every field of loom's builder that limits a search, so no
//!   environment variable can. A model that stops its search early states where. A user's check
//!   also gets bounded searches, which can only fail it: see `stages` and `finer`.

pub(crate) mod background;
pub(crate) mod causes;
pub(crate) mod conflicts;
mod exhaust;
pub(crate) mod finer;
pub(crate) mod mode;
mod operations;
pub(crate) mod patience;
pub(crate) mod repetition;
pub(crate) mod stages;
pub(crate) mod timers;
pub(crate) mod waits;

use biglock::NodeId;
use biglock::lock::Outside;
use biglock::lock::sync::locks_taken;
use biglock::node::NodeThreads;
use biglock_verify_report::goal_diagrams::Drawn;
use biglock_verify_report::report::{ModelRow, many};

#[doc(hidden)]
pub use biglock_verify_report::report::{Size, Topic};
pub(crate) use exhaust::Combinations;
pub use exhaust::{Found, check, check_until, exhaust};

#[doc(hidden)]
pub use crate::compat::{GATE, GATED, Gate};

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use self::background::Background;
use self::conflicts::Conflict;
use self::repetition::Action;
use crate::history::Event;
use crate::world::{Machine, World};
use crate::{checker, lock_order};

/// The main thread's name while it holds the start barrier.
pub const BARRIER: &str = "gate";

/// A model: what runs, what must hold, and which goals must be reached.
pub struct Model {
    /// Its name.
    pub name: &'static str,
    /// The property that it checks, as a sentence.
    pub property: &'static str,
    /// Its row in the summary of a run.
    pub topic: Topic,
    /// The rules that it checks: their ids in `verify/data/rules.json`.
    pub rules: &'static [&'static str],
    /// Which runs include it.
    pub size: Size,
    /// How many threads run at once.
    pub threads: usize,
    /// What at least one execution must reach. Without that, the model proves nothing.
    pub goals: &'static [&'static str],
    /// How the threads start.
    pub start: Start,
    /// Whether a crash may come between a write and a message. This makes disk and network visible
    /// to the checker.
    pub crashes: bool,
    /// Builds the nodes and registers the threads.
    pub body: fn(&World),
}

/// How a model's threads start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Held at the start barrier. The registered threads run, and none is joined.
    Gated,
    /// The body spawns and joins the threads itself, as a program would. For models of start and
    /// shutdown. It must call [`World::explore`] first.
    Free,
}

/// A lock that the main thread holds while it spawns the threads.
pub trait BarrierLock: Send + Sync {
    /// Runs `inside` with the lock held.
    fn hold(&self, inside: Box<dyn FnOnce() + '_>);
}

impl BarrierLock for NodeThreads {
    fn hold(&self, inside: Box<dyn FnOnce() + '_>) {
        let mut outside = Outside::claim(BARRIER);
        self.monitor().enter(&mut outside, BARRIER, |_| inside());
    }
}

type Body = Box<dyn FnOnce(&mut Outside) + Send>;
type Check = Box<dyn FnOnce() + Send>;
type Notes = Arc<Mutex<Vec<Event>>>;
type EventHook = Box<dyn Fn(Event) -> Event + Send + Sync>;

/// A goal that every complete execution reaches.
pub const END: &str = "every thread ends";

/// Ends a search with the first execution that reaches a goal and breaks no property.
pub struct Until {
    /// The goal.
    pub goal: String,
    /// Receives the number of that execution and its events.
    pub then: fn(u64, Vec<Event>, &str),
}

/// State that outlives one execution.
#[derive(Default)]
struct Search {
    until: Option<Until>,
    executions: AtomicU64,
    goals: Mutex<Goals>,
    /// What was not searched, each with the number of executions that it concerns.
    limits: Mutex<Goals>,
    choices: Mutex<Choices>,
}

/// How often each goal was reached.
pub type Goals = BTreeMap<&'static str, u64>;

impl Model {
    /// The defaults of most models: four threads, held at the start barrier, without crashes.
    pub const DEFAULT: Model = Model {
        name: "",
        property: "",
        topic: Topic::Other,
        rules: &[],
        size: Size::Default,
        threads: 4,
        goals: &[],
        start: Start::Gated,
        crashes: false,
        body: |_| (),
    };

    /// What the models of one file share: a topic, the most common rules, and the defaults.
    pub const fn about(topic: Topic, rules: &'static [&'static str]) -> Model {
        Model {
            topic,
            rules,
            ..Model::DEFAULT
        }
    }

    /// With one thread that enumerates inputs or faults, and calls [`World::explore`] itself.
    pub const fn sequential(mut self) -> Model {
        (self.threads, self.start) = (1, Start::Free);
        self
    }

    /// The row of this model before it has run.
    pub fn row(&self, level: &str) -> ModelRow {
        let sizes = many(self.threads as u64, "thread");
        ModelRow::new(self.name, level, self.property, sizes)
    }

    /// What `--draw` can draw: executions that reach a declared goal, and complete ones.
    pub fn drawn(&self) -> Drawn {
        Drawn {
            name: self.name,
            property: self.property,
            goals: self.goals.iter().copied().chain([END]).collect(),
        }
    }

    /// The goals for the row: all declared ones, including those that were not reached. If the
    /// model declares none, all that were reached.
    pub fn goal_counts(&self, reached: &Goals) -> BTreeMap<String, u64> {
        let times = |goal: &&'static str| reached.get(goal).copied().unwrap_or(0);
        let goals: Vec<&'static str> = match self.goals {
            [] => reached.keys().copied().collect(),
            goals => goals.to_vec(),
        };
        goals
            .iter()
            .map(|goal| (goal.to_string(), times(goal)))
            .collect()
    }
}

/// The state of one execution. It is not visible to the checker.
pub struct Run {
    search: Arc<Search>,
    crashes: bool,
    events: Notes,
    hook: OnceLock<EventHook>,
    /// Only in a user's check with a node.
    pub(crate) background: OnceLock<Background>,
    nodes: Mutex<BTreeMap<NodeId, Arc<NodeThreads>>>,
    machines: Mutex<BTreeMap<NodeId, Machine>>,
    conflicts: Mutex<BTreeMap<(&'static str, NodeId), Arc<Conflict>>>,
    locks: Mutex<Vec<Arc<dyn BarrierLock>>>,
    threads: Mutex<Vec<(&'static str, Body)>>,
    check: Mutex<Option<Check>>,
    choices_made: AtomicUsize,
    arrived: AtomicUsize,
    unfinished: AtomicUsize,
    open: AtomicBool,
    barrier_is_gone: AtomicBool,
    has_ended: AtomicBool,
    /// The addresses of the monitors that the shipped source has created itself.
    inner_monitors: Mutex<Vec<usize>>,
    /// Whether this execution has reached the goal that ends the search.
    is_wanted: AtomicBool,
}

/// Every combination of choices, one after the other.
#[derive(Default)]
struct Choices {
    /// For each choice, in order: the chosen option and the number of options.
    digits: Vec<(usize, usize)>,
    /// The number of combinations before the current one.
    passed: u64,
}

impl Choices {
    fn choose(&mut self, which: usize, options: usize) -> usize {
        if which == self.digits.len() {
            self.digits.push((0, options));
        }
        let (digit, of) = self.digits[which];
        assert_eq!(
            of, options,
            "executions differ in the number of options of a choice"
        );
        digit
    }

    /// Moves to the next combination. False after the last one.
    fn advance(&mut self) -> bool {
        while let Some((digit, of)) = self.digits.pop() {
            if digit + 1 < of {
                self.digits.push((digit + 1, of));
                self.passed += 1;
                return true;
            }
        }
        false
    }
}

/// The current search and the recorded events of its execution, for the report of a failure.
static CURRENT: Mutex<Option<(Arc<Search>, Notes)>> = Mutex::new(None);

/// The current execution: its number, its events so far, and the goals reached so far.
pub fn current() -> Option<(u64, Vec<Event>, Goals)> {
    let (search, notes) = locked(&CURRENT).clone()?;
    let executions = search.executions.load(Ordering::Relaxed);
    let goals = locked(&search.goals).clone();
    let events = locked(&notes).clone();
    Some((executions, events, goals))
}

/// What the current search has left out, each with the number of executions that it concerns.
pub(crate) fn limits() -> Goals {
    let current = locked(&CURRENT).clone();
    current.map_or_else(Goals::new, |(search, _)| locked(&search.limits).clone())
}

/// One execution.
fn execute(model: &'static Model, search: &Arc<Search>) {
    let run = Arc::new(Run {
        search: search.clone(),
        crashes: model.crashes,
        events: Arc::new(Mutex::new(Vec::with_capacity(128))),
        hook: OnceLock::new(),
        background: OnceLock::new(),
        nodes: Mutex::default(),
        machines: Mutex::default(),
        conflicts: Mutex::default(),
        locks: Mutex::default(),
        threads: Mutex::default(),
        check: Mutex::default(),
        choices_made: AtomicUsize::new(0),
        arrived: AtomicUsize::new(0),
        unfinished: AtomicUsize::new(0),
        open: AtomicBool::new(false),
        barrier_is_gone: AtomicBool::new(false),
        has_ended: AtomicBool::new(false),
        inner_monitors: Mutex::default(),
        is_wanted: AtomicBool::new(false),
    });
    *locked(&CURRENT) = Some((search.clone(), run.events.clone()));
    operations::begin(&run);
    checker::stop_exploring();
    let world = World::new(run.clone());
    (model.body)(&world);
    match model.start {
        Start::Free => run.finish(),
        Start::Gated => {
            let threads = std::mem::take(&mut *locked(&run.threads));
            let (declared, has) = (model.threads, threads.len());
            assert!(
                declared == has,
                "it declares {declared} threads but has {has}, including those of a node"
            );
            // The last thread to end runs the final check.
            assert!(has > 0, "it has no thread, so nothing is checked");
            let (monitors, nodes) = (locked(&run.locks).clone(), locked(&run.nodes).clone());
            let mut locks = Vec::from_iter(monitors.iter().map(Arc::as_ref));
            locks.extend(nodes.values().map(|node| &**node as &dyn BarrierLock));
            let machines: Vec<Machine> = locked(&run.machines).values().cloned().collect();
            let held: Vec<_> = machines.iter().map(Machine::lock).collect();
            let start = || finer::hold_reads(&run, || release(&run, threads));
            hold(&locks, Box::new(start));
            drop(held);
            run.barrier_is_gone.store(true, Ordering::Relaxed);
            checker::explore();
        }
    }
    if let Some(background) = run.background.get() {
        background.serve(&run);
    }
}

/// Acquires one lock after the other, and runs `inside` with all of them held.
pub(crate) fn hold(locks: &[&dyn BarrierLock], inside: Box<dyn FnOnce() + '_>) {
    match locks.split_first() {
        None => inside(),
        Some((lock, rest)) => lock.hold(Box::new(|| hold(rest, inside))),
    }
}

/// Spawns the threads and lets each run to its first lock.
fn release(run: &Arc<Run>, threads: Vec<(&'static str, Body)>) {
    run.unfinished.store(threads.len(), Ordering::Relaxed);
    run.open();
    for (name, body) in threads {
        let before = (run.arrived.load(Ordering::Relaxed), locks_taken());
        let there = run.clone();
        checker::spawn(name, move || {
            body(&mut Outside::claim(name));
            if there.unfinished.fetch_sub(1, Ordering::Relaxed) == 1 {
                there.finish();
            } else if let Some(background) = there.background.get() {
                background.wake_if_needed(&there);
            }
        });
        // The thread runs until it waits.
        checker::yield_now();
        let (arrived, taken) = (run.arrived.load(Ordering::Relaxed), locks_taken());
        assert!(
            taken == before.1,
            "{name} acquires another lock before the first node or monitor of the model. What a thread does \
             before that runs in one order only: start with a node or a monitor of the model"
        );
        assert!(
            arrived == before.0 + 1,
            "{name} does not start by using a node or a monitor of the model: each thread must"
        );
    }
}

impl Run {
    /// Records that a goal was reached.
    pub fn reached(&self, goal: &'static str) {
        repetition::record(Action::Reaches(goal));
        *locked(&self.search.goals).entry(goal).or_default() += 1;
        if self
            .search
            .until
            .as_ref()
            .is_some_and(|until| until.goal == goal)
        {
            self.is_wanted.store(true, Ordering::Relaxed);
        }
    }

    /// The rest of this execution runs in one order. `limit` tells the reader of the verdict where
    /// the search stops.
    pub(crate) fn stop_early(&self, limit: &'static str) {
        self.record_limit(limit);
        checker::stop_exploring();
    }

    /// Records what the search leaves out in this execution.
    #[doc(hidden)]
    pub fn record_limit(&self, limit: &'static str) {
        *locked(&self.search.limits).entry(limit).or_default() += 1;
    }

    /// The conflict that stands for this data of a node.
    pub(crate) fn conflict(&self, data: (&'static str, NodeId)) -> Arc<Conflict> {
        locked(&self.conflicts).entry(data).or_default().clone()
    }

    /// Chooses one of `options`.
    pub fn choose(&self, options: usize) -> usize {
        let which = self.choices_made.fetch_add(1, Ordering::Relaxed);
        locked(&self.search.choices).choose(which, options)
    }

    /// The number of the current combination of choices. The first one has the number 0.
    pub(crate) fn combination(&self) -> u64 {
        locked(&self.search.choices).passed
    }

    /// The rest of this execution is its final check, and does not count for the coverage.
    pub(crate) fn end_race(&self) {
        lock_order::begin_final_check();
        self.has_ended.store(true, Ordering::Relaxed);
    }

    /// Registers a node, so that messages reach it and the start barrier holds its lock.
    pub fn register(&self, id: NodeId, engine: Arc<NodeThreads>) {
        locked(&self.nodes).insert(id, engine);
    }

    /// Registers a lock that belongs to no node. The start barrier holds it, too.
    pub fn register_lock(&self, lock: Arc<dyn BarrierLock>) {
        locked(&self.locks).push(lock);
    }

    /// The number of registered locks that belong to no node.
    pub fn monitors(&self) -> usize {
        locked(&self.locks).len()
    }

    /// The node with this id.
    pub fn engine(&self, id: NodeId) -> Option<Arc<NodeThreads>> {
        locked(&self.nodes).get(&id).cloned()
    }

    /// The machine of a node.
    pub fn machine(&self, id: NodeId) -> Machine {
        let new = || Machine(self.crashes.then(|| Arc::new(checker::Mutex::new(()))));
        locked(&self.machines).entry(id).or_insert_with(new).clone()
    }

    /// The same, but ignores what happens before the threads start.
    pub fn reached_by_threads(&self, goal: &'static str) {
        if self.has_started() {
            self.reached(goal);
        }
    }

    /// From now on, the model's threads run.
    pub fn open(&self) {
        self.open.store(true, Ordering::Relaxed);
    }

    /// From now on, the fakes and the waits reach no goals.
    pub(crate) fn close(&self) {
        self.open.store(false, Ordering::Relaxed);
    }

    /// Whether the model's threads have started.
    pub fn has_started(&self) -> bool {
        self.open.load(Ordering::Relaxed)
    }

    /// Whether this is the main thread while it holds the start barrier. Threads of a user's
    /// program can have any name.
    pub fn is_barrier(&self, thread: &str) -> bool {
        thread == BARRIER && !self.barrier_is_gone.load(Ordering::Relaxed)
    }

    /// Registers a thread.
    pub fn thread(&self, name: &'static str, body: Body) {
        locked(&self.threads).push((name, body));
    }

    /// Registers the final check.
    pub fn finally(&self, check: Check) {
        *locked(&self.check) = Some(check);
    }

    /// A thread requests a lock.
    pub fn arrived(&self) {
        self.arrived.fetch_add(1, Ordering::Relaxed);
    }

    /// Records an event.
    pub fn record(&self, event: Event) {
        let event = match self.hook.get() {
            Some(hook) => hook(event),
            None => event,
        };
        if let Some(background) = self.background.get() {
            background.on_event(self, &event);
        }
        locked(&self.events).push(event);
    }

    /// From now on, each event first passes through this function.
    pub fn listen(&self, hook: impl Fn(Event) -> Event + Send + Sync + 'static) {
        // Each execution has one.
        let _ = self.hook.set(Box::new(hook));
    }

    /// Drops all events so far, so that the diagram starts here.
    pub fn forget(&self) {
        locked(&self.events).clear();
    }

    /// After the last thread: runs the final check and releases the nodes, which hold references to
    /// the world that holds them.
    fn finish(&self) {
        let background = self.background.get();
        background.inspect(|background| background.await_idle());
        self.end_race();
        let check = locked(&self.check).take();
        if let Some(check) = check {
            check();
        }
        if let Some(Until { goal, then }) = &self.search.until
            && (goal == END || self.is_wanted.load(Ordering::Relaxed))
        {
            let executions = self.search.executions.load(Ordering::Relaxed);
            let events = locked(&self.events).clone();
            then(executions, events, goal);
        }
        let nodes = std::mem::take(&mut *locked(&self.nodes));
        let machines = std::mem::take(&mut *locked(&self.machines));
        let locks = std::mem::take(&mut *locked(&self.locks));
        drop((nodes, machines, locks));
        background.inspect(|background| background.end());
    }
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
