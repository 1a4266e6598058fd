//! Runs small generated programs under loom, with the same lock primitives as the models.
//!
//! A deadlock ends loom's search with a panic, which would hide the program's other final states. A
//! program that can deadlock is therefore searched twice. The first search runs it unchanged, and
//! loom must report the deadlock. In the second, the main thread acts as a **reaper**. It yields
//! until every other thread has had a chance to run, and if none took a step, they are deadlocked.
//! The reaper then records their state, stops exploring, releases their locks and wakes them, so
//! that they can exit.
//!
//! The harness starts a model's threads together, by holding their locks while it spawns them.
//! Programs that allow this **start barrier** are also searched with it, to check that it loses no
//! final state. As in a model, threads use Biglock's replacement for loom's `Condvar`, and fall
//! back to loom's after a broadcast without the mutex. In `checker-agrees`, each program that has a
//! condition variable is also searched with loom's `Condvar` from the start.
//!
//! A program with several mutexes is searched once more with all lock acquisitions treated as
//! dependent. Unless a thread holds two mutexes at once, an **observer** must then see every
//! reachable state in which no mutex is held.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::{BufRead, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex as Plain};

use biglock::lock::sync::{Condvar, Mutex, MutexGuard, explore, spawn, stop_exploring};

use super::brute_force::{self, Explored, observation};
use super::program::{Op, Outcome, Program};
use super::{Barrier, CHECKS, Check, UNORDERED, Verdict};
use crate::checker;
use crate::harness::waits::{self, Wait};
use crate::harness::{conflicts, exhaust, locked};
use crate::in_process::panic_message;

/// How many times the main thread yields without seeing progress before it concludes that the other
/// threads are deadlocked. There are at most four of them, and each needs at most three scheduling
/// steps to make progress (in a wait: sleep, wake, and reacquire the mutex).
const MAX_IDLE_YIELDS: usize = 16;

thread_local! {
    /// The guard of each mutex that is currently held. Loom runs all threads on one OS thread, so
    /// the main thread can drop these guards to free deadlocked threads.
    static HELD: RefCell<Vec<Option<MutexGuard<'static, u8>>>> = const { RefCell::new(Vec::new()) };
}

/// The current search, for the panic hook.
static NOW: Plain<Option<Searched>> = Plain::new(None);

#[derive(Clone)]
struct Searched {
    program: Arc<Program>,
    expected: Arc<Explored>,
    /// Whether this search is expected to end with loom reporting a deadlock.
    to_the_deadlock: bool,
    orders_all_locks: bool,
    /// The values of all mutexes, recorded at each point at which no mutex was held.
    observed: Arc<Plain<BTreeSet<String>>>,
    /// Whether a broadcast without the mutex made the harness rerun a search with loom's `Condvar`.
    fell_back: Arc<AtomicBool>,
    executions: Arc<AtomicU64>,
    outcomes: Arc<Plain<BTreeSet<Outcome>>>,
    progress: Arc<Plain<Progress>>,
}

/// The state of one execution. Loom does not see it.
#[derive(Default)]
struct Progress {
    values: Vec<u8>,
    seen: Vec<Vec<u8>>,
    /// The index of each thread's current operation, or `None` once the thread has finished.
    at: Vec<Option<u8>>,
    steps: u64,
}

impl Progress {
    fn outcome(&self) -> Outcome {
        Outcome {
            values: self.values.clone(),
            seen: self.seen.clone(),
            stuck: self.at.clone(),
        }
    }
}

/// Reads programs from standard input, one per line, and replies to each with a verdict.
pub fn work(check: &Check) {
    std::panic::set_hook(Box::new(|info| {
        let message = panic_message(info.payload());
        send(&broke(message));
        // Unwinding would block on locks that are never released.
        std::process::abort();
    }));
    for line in std::io::stdin().lock().lines().map_while(Result::ok) {
        match serde_json::from_str(&line) {
            Ok(program) => send(&judge(Arc::new(program), check)),
            Err(e) => {
                eprintln!("this is no program: {e}");
                return;
            }
        }
    }
}

fn send(verdict: &Verdict) {
    let line = serde_json::to_string(verdict).unwrap_or_else(|e| e.to_string());
    let mut out = std::io::stdout().lock();
    // The parent process may be gone.
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}

fn judge(program: Arc<Program>, check: &Check) -> Verdict {
    let (expected, observable) = brute_force::explore_and_observe(&program, check.rules);
    let expected = Arc::new(expected);
    let can_stick = expected.can_stick();
    let mut searched = Searched {
        program,
        expected,
        to_the_deadlock: false,
        orders_all_locks: false,
        observed: Arc::default(),
        fell_back: Arc::default(),
        executions: Arc::default(),
        outcomes: Arc::default(),
        progress: Arc::default(),
    };
    let mut verdict = Verdict::default();
    let mut ways = vec![Way::Free];
    if searched.program.fits_barrier() {
        ways.push(Way::AtBarrier(check.gate));
    }
    let mut waits = vec![Wait::WithoutRepeats];
    if check.name == CHECKS[0].name && !searched.program.condvars.is_empty() {
        waits.push(Wait::LoomsCondvar);
    }
    let both = |wait| ways.iter().map(move |&way| (way, wait));
    let mut searches = Vec::from_iter(waits.into_iter().flat_map(both).map(|how| (how, false)));
    // If the program has several mutexes, add a search that compares intermediate states as well as
    // final ones. The deliberately broken checks skip this search, except for `UNORDERED`, whose
    // fault shows only in intermediate states.
    if searched.program.mutexes > 1 && (check.finds.is_none() || check.name == UNORDERED) {
        searches.push(((ways[ways.len() - 1], Wait::WithoutRepeats), true));
    }
    for ((way, wait), observes) in searches {
        searched.orders_all_locks = observes && check.name != UNORDERED;
        let is_complete = search(&searched, check.bound, (way, wait), can_stick);
        verdict = searched.verdict();
        verdict.difference = if is_complete {
            differ(&locked(&searched.outcomes), &searched.expected.outcomes)
        } else {
            Some("loom did not complete its search".into())
        };
        if observes && verdict.difference.is_none() && !nests(&searched.program) {
            verdict.has.push("states that span several mutexes".into());
            verdict.difference = differ(&locked(&searched.observed), &observable);
        }
        if verdict.difference.is_some() {
            break;
        }
    }
    if can_stick && verdict.difference.is_none() {
        searched.to_the_deadlock = true;
        let how = (Way::Free, Wait::WithoutRepeats);
        search(&searched, check.bound, how, false);
        // Loom reports a deadlock by panicking, which aborts this process. So if `search` returns,
        // loom has missed the deadlock.
        verdict = searched.verdict();
        verdict.difference =
            Some("a deadlock is found by brute force alone: loom reports none".into());
    }
    verdict
}

/// Builds the verdict after loom has panicked with `message`. The panic counts as a disagreement
/// with the brute-force search, unless it reports an expected deadlock in a state that the
/// brute-force search also found.
fn broke(message: &str) -> Verdict {
    let Some(searched) = locked(&NOW).take() else {
        return Verdict {
            difference: Some(message.into()),
            ..Verdict::default()
        };
    };
    let mut verdict = searched.verdict();
    verdict.gone = true;
    let end = locked(&searched.progress).outcome();
    let known = &searched.expected.outcomes;
    let outcomes = locked(&searched.outcomes);
    let unknown = outcomes
        .iter()
        .chain([&end])
        .find(|end| !known.contains(end));
    verdict.difference = if !message.starts_with("deadlock") {
        Some(format!("loom panics: {message}"))
    } else if let Some(end) = unknown {
        Some(format!("under loom alone: {end}"))
    } else if !searched.to_the_deadlock {
        Some(format!("a deadlock, under loom alone: {end}"))
    } else {
        None
    };
    verdict
}

fn differ<T: Ord + Display>(loom: &BTreeSet<T>, brute: &BTreeSet<T>) -> Option<String> {
    let list = |ends: Vec<&T>, where_: &str| {
        let shown = ends
            .iter()
            .take(5)
            .map(|end| format!("{where_} alone: {end}\n"));
        let more = match ends.len() {
            0..=5 => String::new(),
            many => format!("and {} more\n", many - 5),
        };
        shown.collect::<String>() + &more
    };
    let text = list(brute.difference(loom).collect(), "by brute force")
        + &list(loom.difference(brute).collect(), "under loom");
    (!text.is_empty()).then(|| text.trim_end().into())
}

/// Whether any thread locks a mutex while holding another. Loom does not switch threads between two
/// unlocks, so for such a program only the final states can be compared with the brute-force
/// search.
fn nests(program: &Program) -> bool {
    program.threads.iter().any(|thread| {
        let locks = (thread.iter()).filter(|op| matches!(op, Op::Lock(_) | Op::Unlock(_)));
        locks.step_by(2).any(|op| matches!(op, Op::Unlock(_)))
    })
}

impl Searched {
    fn verdict(&self) -> Verdict {
        Verdict {
            executions: self.executions.load(Ordering::Relaxed),
            interleavings: u64::try_from(self.expected.interleavings).unwrap_or(u64::MAX),
            has: self.has().into_iter().map(String::from).collect(),
            difference: None,
            gone: false,
        }
    }

    /// Which of the features in [`super::GOALS`] the program has.
    fn has(&self) -> BTreeSet<&'static str> {
        let program = &self.program;
        let waits = |op: &Op| matches!(op, Op::Wait(_) | Op::WaitIf(..) | Op::WaitWhile(..));
        let mut has = BTreeSet::new();
        for end in &self.expected.outcomes {
            let at = |(t, at): (usize, &Option<u8>)| {
                at.and_then(|at| program.threads[t].get(usize::from(at)))
            };
            let stuck: Vec<&Op> = end.stuck.iter().enumerate().filter_map(at).collect();
            if stuck.iter().any(|op| waits(op)) {
                has.insert("a lost wake-up");
            } else if stuck.iter().any(|op| matches!(op, Op::Lock(_))) {
                has.insert("a deadlock by the order of locks");
            }
        }
        let ends = self.expected.outcomes.iter();
        let stuck = ends.filter(|end| end.is_stuck()).count();
        if stuck > 0 && stuck < self.expected.outcomes.len() {
            has.insert("a deadlock in some executions and none in others");
        }
        if stuck < self.expected.outcomes.len() && program.threads.iter().flatten().any(waits) {
            has.insert("a wait that ends");
        }
        let fell_back = self.fell_back.load(Ordering::Relaxed);
        if fell_back {
            has.insert("a search that is repeated on loom's Condvar");
        }
        if program.fits_barrier() {
            has.insert("a gate");
        }
        let mut used = (BTreeSet::new(), BTreeSet::new());
        for thread in &program.threads {
            let mut held: Vec<u8> = Vec::new();
            let before = used.1.clone();
            for op in thread {
                match *op {
                    Op::Lock(m) => {
                        held.push(m);
                        used.0.insert(m);
                    }
                    Op::Unlock(m) => held.retain(|&other| other != m),
                    Op::Wait(c) | Op::WaitIf(c, _) | Op::WaitWhile(c, _) => {
                        used.1.insert(c);
                        if before.contains(&c) {
                            has.insert("two who wait on one condvar");
                        }
                    }
                    Op::Broadcast(c) if !held.contains(&program.condvars[usize::from(c)]) => {
                        has.insert("a broadcast without the lock");
                    }
                    Op::Join(_) => {
                        has.insert("a join");
                    }
                    _ => {}
                }
            }
        }
        if used.0.len() > 1 {
            has.insert("several mutexes");
            if !fell_back && has.contains("a wait that ends") {
                has.insert("several mutexes and a wait without repeats");
            }
        }
        if used.1.len() > 1 {
            has.insert("several condvars");
        }
        has
    }
}

/// How a program starts.
#[derive(Clone, Copy)]
enum Way {
    /// The first thread spawns the others, and loom explores interleavings from the very start.
    Free,
    /// As in a model, loom starts exploring only after all threads have been spawned.
    AtBarrier(Barrier),
}

/// Searches one program with the condition variable that `wait` selects, falling back to loom's
/// `Condvar` as the harness does. Returns true if loom reports a complete search, and its iteration
/// count matches the number of executions that ran.
fn search(
    searched: &Searched,
    bound: Option<usize>,
    (way, wait): (Way, Wait),
    reaps: bool,
) -> bool {
    let once = || {
        let before = searched.executions.load(Ordering::Relaxed);
        locked(&searched.outcomes).clear();
        *locked(&searched.observed) =
            [observation(&vec![0; searched.program.mutexes.into()])].into();
        let completed = complete(searched, bound, way, reaps);
        completed == Some(searched.executions.load(Ordering::Relaxed) - before)
    };
    waits::soundly(wait, once, || {
        searched.fell_back.store(true, Ordering::Relaxed);
    })
}

/// Runs one search. Returns the number of executions that loom reports as completed.
fn complete(searched: &Searched, bound: Option<usize>, way: Way, reaps: bool) -> Option<u64> {
    let searched = searched.clone();
    *locked(&NOW) = Some(searched.clone());
    exhaust(bound, move || {
        searched.executions.fetch_add(1, Ordering::Relaxed);
        waits::begin_execution();
        conflicts::order_all_locks(searched.orders_all_locks);
        let run = Arc::new(Run::new(&searched));
        match (way, reaps) {
            (Way::Free, false) => run.begin(0),
            (Way::Free, true) => {
                let there = run.clone();
                spawn("first", move || there.begin(0)).expect("loom gives threads");
                run.reap_when_stuck();
            }
            (Way::AtBarrier(barrier), _) => {
                run.pass_barrier(barrier);
                if reaps {
                    run.reap_when_stuck();
                }
            }
        }
    })
}

/// One execution.
struct Run {
    program: Arc<Program>,
    /// The mutexes are leaked to make their guards `'static`, so that the main thread can drop the
    /// guards of deadlocked threads. This costs a few hundred bytes per execution.
    mutexes: Vec<&'static Mutex<u8>>,
    condvars: Vec<&'static Condvar>,
    progress: Arc<Plain<Progress>>,
    outcomes: Arc<Plain<BTreeSet<Outcome>>>,
    observed: Arc<Plain<BTreeSet<String>>>,
    unended: AtomicUsize,
    running: AtomicUsize,
    is_reaped: AtomicBool,
}

impl Run {
    fn new(searched: &Searched) -> Run {
        let program = searched.program.clone();
        let threads = program.threads.len();
        *locked(&searched.progress) = Progress {
            values: vec![0; program.mutexes.into()],
            seen: vec![Vec::new(); threads],
            at: vec![Some(0); threads],
            steps: 0,
        };
        HELD.set((0..program.mutexes).map(|_| None).collect());
        Run {
            mutexes: (0..program.mutexes)
                .map(|_| &*Box::leak(Box::new(Mutex::new(0))))
                .collect(),
            condvars: (0..program.condvars.len())
                .map(|_| &*Box::leak(Box::new(Condvar::new())))
                .collect(),
            progress: searched.progress.clone(),
            outcomes: searched.outcomes.clone(),
            observed: searched.observed.clone(),
            unended: AtomicUsize::new(threads),
            running: AtomicUsize::new(1),
            is_reaped: AtomicBool::new(false),
            program,
        }
    }

    /// Runs thread `t` from its start to its end.
    fn begin(self: &Arc<Run>, t: usize) {
        if self.steps(t).is_some() {
            self.end(t);
        }
        locked(&self.progress).steps += 1;
        self.running.fetch_sub(1, Ordering::Relaxed);
    }

    /// Marks thread `t` as finished. The last thread to finish records the final state.
    fn end(&self, t: usize) {
        let mut progress = locked(&self.progress);
        progress.at[t] = None;
        if self.unended.fetch_sub(1, Ordering::Relaxed) == 1 {
            locked(&self.outcomes).insert(progress.outcome());
        }
    }

    /// Runs the operations of thread `t`. Returns `None` if the thread was deadlocked and the main
    /// thread has told it to exit.
    fn steps(self: &Arc<Run>, t: usize) -> Option<()> {
        let mut children = BTreeMap::new();
        let mut read = 0;
        for (at, &op) in self.program.threads[t].iter().enumerate() {
            locked(&self.progress).at[t] = Some(at as u8);
            match op {
                Op::Lock(m) => {
                    let guard = self.mutexes[usize::from(m)].lock();
                    self.alive()?;
                    hold(m, guard);
                }
                Op::Unlock(m) => drop(self.observe_and_take(m)),
                Op::Read(m) => {
                    read = self.with(m, |value| *value);
                    locked(&self.progress).seen[t].push(read);
                }
                Op::Write(m, new) => self.with(m, |value| *value = new),
                Op::Add(m) => self.with(m, |value| *value += 1),
                Op::Put(m) => self.with(m, |value| *value = read + 1),
                Op::Wait(c) => self.wait(c)?,
                Op::WaitIf(c, value) => {
                    if self.guarded_by(c) == value {
                        self.wait(c)?;
                    }
                }
                Op::WaitWhile(c, value) => {
                    while self.guarded_by(c) == value {
                        self.wait(c)?;
                    }
                }
                Op::Broadcast(c) => self.condvars[usize::from(c)].notify_all(),
                Op::Spawn(child) => {
                    let there = self.clone();
                    self.running.fetch_add(1, Ordering::Relaxed);
                    let body = move || there.begin(child.into());
                    children.insert(child, spawn("child", body).expect("loom gives threads"));
                }
                Op::Join(child) => {
                    let child = children.remove(&child).expect("it was spawned here");
                    assert!(child.join(), "no thread panics");
                }
            }
            self.alive()?;
            locked(&self.progress).steps += 1;
        }
        Some(())
    }

    fn alive(&self) -> Option<()> {
        (!self.is_reaped.load(Ordering::Relaxed)).then_some(())
    }

    fn wait(&self, condvar: u8) -> Option<()> {
        let mutex = self.program.condvars[usize::from(condvar)];
        let mut guard = self.observe_and_take(mutex);
        self.condvars[usize::from(condvar)].wait(&mut guard, None);
        self.alive()?;
        hold(mutex, guard);
        locked(&self.progress).steps += 1;
        Some(())
    }

    /// Takes the guard of `mutex` out of `HELD`, so that the caller can release it. If no other
    /// mutex is held, records the current values as a state that an invariant could observe.
    fn observe_and_take(&self, mutex: u8) -> MutexGuard<'static, u8> {
        let guard = HELD.with_borrow_mut(|held| held[usize::from(mutex)].take());
        if HELD.with_borrow(|held| held.iter().all(Option::is_none)) {
            locked(&self.observed).insert(observation(&locked(&self.progress).values));
        }
        guard.expect("it is held")
    }

    fn guarded_by(&self, condvar: u8) -> u8 {
        self.with(self.program.condvars[usize::from(condvar)], |value| *value)
    }

    /// Runs `work` on the value guarded by `mutex`, which the current thread must hold.
    fn with<R>(&self, mutex: u8, work: impl FnOnce(&mut u8) -> R) -> R {
        HELD.with_borrow_mut(|held| {
            let value = held[usize::from(mutex)].as_mut().expect("it is held");
            let result = work(value);
            locked(&self.progress).values[usize::from(mutex)] = **value;
            result
        })
    }

    /// Spawns the program's threads the way the harness spawns a model's. This function stands in
    /// for thread 0, so that thread must consist only of spawns. With `Barrier::Held`, all mutexes
    /// stay locked until every new thread has blocked.
    fn pass_barrier(self: &Arc<Run>, barrier: Barrier) {
        stop_exploring();
        let held: Vec<_> = match barrier {
            Barrier::Held => self.mutexes.iter().map(|mutex| mutex.lock()).collect(),
            Barrier::Open => Vec::new(),
        };
        for t in 1..self.program.threads.len() {
            let there = self.clone();
            self.running.fetch_add(1, Ordering::Relaxed);
            spawn("child", move || there.begin(t)).expect("loom gives threads");
        }
        // Thread 0 consists only of the spawns above, so it has finished.
        self.end(0);
        self.running.fetch_sub(1, Ordering::Relaxed);
        checker::yield_now();
        drop(held);
        explore();
    }

    /// Runs on the main thread, and yields until all other threads have exited. If they stop making
    /// progress, records the deadlock as a final state and makes them exit.
    fn reap_when_stuck(&self) {
        let (mut idle, mut known) = (0, 0);
        while self.running.load(Ordering::Relaxed) > 0 {
            checker::yield_now();
            let steps = locked(&self.progress).steps;
            idle = if steps == known { idle + 1 } else { 0 };
            known = steps;
            if idle == MAX_IDLE_YIELDS {
                self.reap();
                idle = 0;
            }
        }
    }

    fn reap(&self) {
        assert!(self.alive().is_some(), "the threads are reaped only once");
        let end = locked(&self.progress).outcome();
        locked(&self.outcomes).insert(end);
        stop_exploring();
        self.is_reaped.store(true, Ordering::Relaxed);
        let held =
            HELD.with_borrow_mut(|held| held.iter_mut().map(Option::take).collect::<Vec<_>>());
        drop(held);
        // Hold the mutex during each broadcast. A broadcast without it would make the harness rerun
        // the search with loom's `Condvar`.
        for (condvar, &mutex) in self.condvars.iter().zip(&self.program.condvars) {
            let _guard = self.mutexes[usize::from(mutex)].lock();
            condvar.notify_all();
        }
    }
}

fn hold(mutex: u8, guard: MutexGuard<'static, u8>) {
    HELD.with_borrow_mut(|held| held[usize::from(mutex)] = Some(guard));
}
