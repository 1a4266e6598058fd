//! Explores the interleavings that follow when blocked callers wake up.
//!
//! The callers start one at a time, and each runs until it blocks. The main thread then runs the
//! cluster, which adds no interleavings while all other threads are asleep. When a step of the main
//! thread wakes callers, the rest of that step races with them until each has finished or blocked
//! again.
//!
//! A scenario can wake its callers several times, but one search explores only one of these
//! wake-ups, and runs the earlier ones on a fixed schedule. The search is repeated for each
//! wake-up.
//!
//! To confirm that the wake-ups are searched, every call that can sleep has a reachability
//! assertion, such as `promote after a wait`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use biglock::lock::sync::{is_exploring, sleepers_woken};
use loom::thread::{self, Thread};

use super::race::Racer;
use crate::world::World;
use crate::{checker, places};

const LIMIT: &str = "the search runs from one wake-up until its callers have ended or sleep";

/// Counts the spawned threads, so that the main thread can wait until none of them can run.
#[derive(Clone, Default)]
struct Threads(Arc<Mutex<Counts>>);

#[derive(Default)]
struct Counts {
    started: u64,
    ended: u64,
    /// How many times a thread has gone to sleep, plus the initial value of the global wake-up
    /// counter `sleepers_woken()`. So `slept - sleepers_woken()` threads are asleep now.
    slept: u64,
    /// The main thread, while it is parked.
    main: Option<Thread>,
}

impl Counts {
    fn is_quiet(&self) -> bool {
        self.started + sleepers_woken() == self.ended + self.slept
    }
}

impl Threads {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the current thread has finished or is going to sleep; `count` increments the
    /// matching counter. Unparks the main thread if no other thread can run.
    fn rest(&self, count: fn(&mut Counts)) {
        let mut counts = self.counts();
        count(&mut counts);
        if counts.is_quiet() {
            counts.main.take().iter().for_each(Thread::unpark);
        }
    }

    /// Spawns `new`, if given, and parks the main thread until all others have finished or are
    /// asleep.
    fn run(&self, new: Option<Racer>) {
        if let Some((name, body)) = new {
            self.counts().started += 1;
            let threads = self.clone();
            checker::spawn(name, move || {
                body();
                threads.rest(|counts| counts.ended += 1);
            });
        }
        if !self.counts().is_quiet() {
            self.counts().main = Some(thread::current());
            thread::park();
        }
    }
}

/// Runs each of the `sleepers` until it blocks. The `late` thread starts only at the wake-up that
/// this search explores. Returns a hook that the main thread must call after each cluster step.
pub(super) fn begin(
    world: &World,
    sleepers: Vec<Racer>,
    mut late: Option<Racer>,
) -> Box<dyn FnMut() + Send> {
    let (world, threads) = (world.clone(), Threads::default());
    threads.counts().slept = sleepers_woken();
    let sleeper = threads.clone();
    places::on_sleep(move || sleeper.rest(|counts| counts.slept += 1));
    (sleepers.into_iter()).for_each(|racer| threads.run(Some(racer)));
    let (mut seen, mut is_over) = (None, false);
    let mut after_step = move || {
        if is_over || seen == Some(sleepers_woken()) {
            return;
        }
        if is_exploring() {
            threads.run(late.take());
            world.run.stop_early(LIMIT);
            world.run.end_race();
            is_over = true;
            return;
        }
        threads.run(None);
        seen = Some(sleepers_woken());
        let started = threads.counts().started;
        is_over = started == threads.counts().ended;
        if is_over {
            threads.run(late.take());
        } else if world.choose([true, false]) {
            world.explore();
        }
    };
    after_step();
    Box::new(after_step)
}
