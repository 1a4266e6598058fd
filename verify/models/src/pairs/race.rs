//! Runs two threads in every interleaving, until each has finished or gone to sleep.
//!
//! The harness cannot wait for both threads to finish, because a blocking call returns only if the
//! rest of the cluster runs. So the main thread parks during the race, and afterwards runs the
//! cluster on a fixed schedule.

use std::sync::{Arc, Mutex, PoisonError};

use biglock::lock::sync::locks_taken;
use loom::thread::{self, Thread, ThreadId};

use crate::harness::{BarrierLock, hold};
use crate::world::World;
use crate::{checker, places};

/// The name of a thread, and its code.
pub(crate) type Racer = (&'static str, Box<dyn FnOnce() + Send>);

pub(crate) const LIMIT: &str = "the search stops when each racing thread has ended or sleeps";

struct Race {
    /// The threads that have neither ended nor slept.
    running: Mutex<Vec<ThreadId>>,
    main: Thread,
    world: World,
}

impl Race {
    /// Records that the current thread has finished or is going to sleep. The last thread to do so
    /// ends the race.
    fn leave(&self) {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let own = thread::current().id();
        if running.extract_if(.., |id| *id == own).count() > 0 && running.is_empty() {
            self.world.run.stop_early(LIMIT);
            self.main.unpark();
        }
    }
}

/// Races two threads, each of which must begin by taking one of the `locks`. Returns when each has
/// finished or gone to sleep. The rest of the execution runs on a fixed schedule.
pub(crate) fn run(world: &World, locks: &[&dyn BarrierLock], racers: [Racer; 2]) {
    let race = Arc::new(Race {
        running: Mutex::default(),
        main: thread::current(),
        world: world.clone(),
    });
    let start = |(name, body): Racer| {
        let (race, taken) = (race.clone(), locks_taken());
        checker::spawn(name, move || {
            let running = race.running.lock();
            (running.unwrap_or_else(PoisonError::into_inner)).push(thread::current().id());
            body();
            race.leave();
        });
        checker::yield_now();
        assert!(
            locks_taken() == taken,
            "{name} takes another lock before a gate, and loom runs that in one order"
        );
    };
    let start_all = || {
        // First let any thread that was spawned during setup run up to its first lock.
        checker::yield_now();
        racers.into_iter().for_each(start);
    };
    hold(locks, Box::new(start_all));
    let sleeper = race.clone();
    places::on_sleep(move || sleeper.leave());
    world.explore();
    thread::park();
    // If one racing thread has woken the other, let the woken thread run before the main thread.
    checker::yield_now();
    world.run.end_race();
}
