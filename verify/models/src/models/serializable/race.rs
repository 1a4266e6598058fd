//! Runs two inputs on two threads, in every interleaving.
//!
//! An iteration of a background thread may sleep, wake up and sleep again. The race therefore ends
//! when neither thread can run, rather than when both have finished.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use biglock::lock::Step;
use biglock::lock::sync::without_switch;
use loom::thread::{self, Thread};

use super::inputs::Input;
use super::schedule::{SIDES, Side};
use super::subject::Subject;
use crate::checker;
use crate::harness::{Run, hold};
use crate::history::Event;
use crate::pairs::race::LIMIT;
use crate::world::World;

pub(super) struct Race {
    run: Arc<Run>,
    main: Thread,
    /// The number of threads that are neither asleep nor finished.
    runnable: AtomicUsize,
}

impl Race {
    pub(super) fn observe(&self, step: Step) {
        match step {
            Step::Waits(_) => self.rest(),
            Step::Wakes(_) => drop(self.runnable.fetch_add(1, Relaxed)),
            _ => {}
        }
    }

    fn rest(&self) {
        if self.runnable.fetch_sub(1, Relaxed) == 1 {
            self.run.stop_early(LIMIT);
            self.main.unpark();
        }
    }

    pub(super) fn draw(&self, side: Side, mut event: Event) {
        // `Node` gives all its callers one name, but each needs its own column.
        if side == Side::B && event.thread() == "caller" {
            *event.thread_mut() = "caller B";
        }
        self.run.record(event);
    }
}

/// Races `inputs`. When this returns, the rest of the execution runs on a fixed schedule.
pub(super) fn run(world: &World, subject: &Arc<Subject>, inputs: &[Input; 2]) {
    subject.schedule.record().race = Some(Arc::new(Race {
        run: world.run.clone(),
        main: thread::current(),
        runnable: AtomicUsize::new(inputs.len()),
    }));
    let start = |side: Side| {
        let (subject, input) = (subject.clone(), inputs[side as usize].clone());
        checker::spawn(["input A", "input B"][side as usize], move || {
            subject.schedule.record().threads[side as usize] = Some(thread::current().id());
            match input {
                Input::Iteration(thread) => subject.run_once(thread),
                Input::Sequence(_) => {
                    // Take the lock once, so that loom chooses when the sequence begins.
                    subject.look(|_| ());
                    without_switch(|| subject.give(&input));
                }
                _ => drop(subject.give(&input)),
            }
            let race = subject.schedule.record().race.clone();
            race.inspect(|race| race.rest());
        });
        // Let the new thread run until it blocks on the node's lock.
        checker::yield_now();
    };
    let start_both = || SIDES.into_iter().for_each(start);
    hold(&[subject.node.internals()], Box::new(start_both));
    world.explore();
    thread::park();
    world.run.end_race();
    subject.end_inputs();
}
