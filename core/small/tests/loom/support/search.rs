//! Runs a model as a test: one search of loom for each combination of its choices, with a report.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use biglock_lock::sync;

use super::trace::Trace;
use super::{Checker, Event, Model, locked};

/// More thread switches than an execution has, unless a thread never sleeps. Loom then panics.
const MAX_BRANCHES: usize = 2_000;

/// An execution takes about a millisecond. One that takes this many seconds never ends.
const PATIENCE: u32 = 20;

/// No search has so many executions, unless an edit has added sections to the node.
const MANY_EXECUTIONS: u64 = 20_000;

static HAS_FAILED: AtomicBool = AtomicBool::new(false);

#[derive(Default)]
struct Search(Mutex<Progress>);

#[derive(Default)]
struct Progress {
    /// For each choice, in order: the chosen option and the number of options.
    choices: Vec<(usize, usize)>,
    choices_made: usize,
    scenarios: u64,
    executions: u64,
    goals: BTreeSet<&'static str>,
    limits: BTreeSet<&'static str>,
    trace: Trace,
}

impl Model {
    /// Searches every interleaving of every scenario.
    pub(crate) fn check(&'static self) {
        let search = Arc::new(Search::default());
        let result = search.run_patiently(self);
        let (property, progress) = (self.property, locked(&search.0));
        let (executions, scenarios) = (progress.executions, progress.scenarios);
        if let Err(why) = result {
            let trace = &progress.trace;
            let why = trace.explain(&why);
            fail(format!(
                "This must hold: {property}.\nExecution {executions}:\n\n{trace}\nBroken: {why}"
            ));
        }
        if let Some(goal) = self.goals.iter().find(|it| !progress.goals.contains(*it)) {
            fail(format!(
                "No execution reaches {goal:?}, so this is not tested: {property}."
            ));
        }
        println!("Holds: {property}.\nScenarios: {scenarios}. Executions: {executions}.");
        match progress.limits.first() {
            Some(limit) => println!("Limit: {limit}."),
            None => println!("The search includes the shutdown."),
        }
    }
}

impl Search {
    /// Loom cannot interrupt a thread that loops with the lock, so another thread runs the search.
    fn run_patiently(self: &Arc<Self>, model: &'static Model) -> Result<(), String> {
        let (search, (sender, result)) = (self.clone(), mpsc::channel());
        let run = move || sender.send(first_panic(|| search.run(model)));
        std::thread::Builder::new().spawn(run).expect("a thread");
        let (mut executions, mut seconds, mut stalled) = (0, 0, 0);
        while stalled < PATIENCE {
            match result.recv_timeout(Duration::from_secs(1)) {
                Err(RecvTimeoutError::Timeout) => seconds += 1,
                result => return result.expect("it catches each panic"),
            }
            let before = std::mem::replace(&mut executions, locked(&self.0).executions);
            stalled = if executions == before { stalled + 1 } else { 0 };
            if executions > MANY_EXECUTIONS && seconds % 10 == 0 {
                report_long_search(executions);
            }
        }
        Err("the last thread above loops for ever, or blocks where loom cannot see it".into())
    }

    fn run(self: &Arc<Self>, model: &'static Model) {
        // `Builder::new` reads the `LOOM_*` variables. None of them may shorten the search.
        let mut loom = loom::model::Builder::new();
        loom.preemption_bound = None;
        loom.max_permutations = None;
        loom.max_duration = None;
        loom.checkpoint_file = None;
        loom.max_branches = MAX_BRANCHES;
        loop {
            let search = self.clone();
            loom.check(move || search.execute(model));
            if !locked(&self.0).next_scenario() {
                return;
            }
        }
    }

    fn execute(self: &Arc<Self>, model: &'static Model) {
        locked(&self.0).next_execution();
        sync::begin_execution();
        // This wait reaches the same orders of locks as loom's `Condvar`, in fewer executions.
        sync::set_parking(true);
        sync::stop_exploring();
        let checker = self.clone();
        on_large_stack(move || model.execute(checker));
        let is_sound = !sync::has_unguarded_broadcast();
        assert!(is_sound, "the search needs each broadcast under the lock");
    }
}

impl Progress {
    fn next_execution(&mut self) {
        self.executions += 1;
        self.choices_made = 0;
        self.trace.clear();
    }

    /// Moves to the next combination of choices. Returns false after the last one.
    fn next_scenario(&mut self) -> bool {
        self.scenarios += 1;
        while let Some((option, options)) = self.choices.pop() {
            if option + 1 < options {
                self.choices.push((option + 1, options));
                return true;
            }
        }
        false
    }
}

impl Checker for Search {
    fn choose(&self, options: usize) -> usize {
        let progress = &mut *locked(&self.0);
        if progress.choices_made == progress.choices.len() {
            progress.choices.push((0, options));
        }
        progress.choices_made += 1;
        progress.choices[progress.choices_made - 1].0
    }

    fn reached(&self, goal: &'static str) {
        locked(&self.0).goals.insert(goal);
    }

    fn leaves_out(&self, limit: &'static str) {
        locked(&self.0).limits.insert(limit);
    }

    fn record(&self, thread: &'static str, event: Event<'_>) {
        locked(&self.0).trace.record(thread, event);
    }
}

/// The report of a failure appears only after the last test, so a long search gives way to it.
fn report_long_search(executions: u64) {
    if HAS_FAILED.load(Relaxed) {
        fail("This long search was abandoned, because another test has failed.".into());
    }
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    // Unlike `eprintln!`, this appears at once.
    let _ = writeln!(
        io::stderr(),
        "{test}: {executions} executions so far. Each further section multiplies them."
    );
}

/// Fails the test without a backtrace, which would show only this file.
fn fail(report: String) -> ! {
    HAS_FAILED.store(true, Relaxed);
    println!("{report}");
    panic::resume_unwind(Box::new(report))
}

/// Runs `body`, and returns its first panic instead of printing it. Further ones follow while loom
/// unwinds.
fn first_panic(body: impl FnOnce()) -> Result<(), String> {
    thread_local!(static PANICS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) });
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            PANICS.with_borrow_mut(|panics| match panics {
                Some(panics) => panics.push(info.to_string()),
                None => print(info),
            });
        }));
    });
    PANICS.set(Some(Vec::new()));
    let result = panic::catch_unwind(AssertUnwindSafe(body));
    let first = PANICS.take().into_iter().flatten().next();
    result.map_err(|_| first.unwrap_or_default())
}

/// Loom gives the main thread 32 kB, which is too little for a node, and has no setting for that.
fn on_large_stack(body: impl FnOnce() + Send + 'static) {
    const WORDS: usize = 0x8000;
    let mut inner = generator::Gn::<()>::new_opt(WORDS, body);
    inner.resume();
    while !inner.is_done() {
        #[allow(deprecated, reason = "passes on loom's switch to another thread")]
        generator::yield_with(());
        inner.resume();
    }
}
