//! The state that a lesson's threads share: data, one lock, one condition variable, and a clock.
//!
//! The clock advances only when a thread sleeps or advances it explicitly. The other threads can
//! run either before or after a sleep, so the search covers both fast and slow threads.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use biglock::Time;
use biglock::lock::{Guarded, Monitor, Outside, Section, WaitState};

/// The data that the threads of a lesson share.
pub trait State: Clone + PartialEq + Send + 'static {
    /// The data in a few words, for the diagram.
    fn show(&self) -> String;
}

/// One lock, one condition variable, and the guarded data. A thread that leaves a critical section
/// in which something changed wakes all waiting threads.
pub type Lock<S> = Arc<Monitor<Held<S>>>;

/// The guarded data, and the time.
pub struct Held<S> {
    data: S,
    time: Time,
    /// For each thread, a copy of the data as it was when that thread's last sleep ended.
    slept: BTreeMap<&'static str, S>,
}

impl<S: State> Held<S> {
    pub(super) fn new(data: S) -> Held<S> {
        Held {
            data,
            time: Time::ZERO,
            slept: BTreeMap::new(),
        }
    }

    pub(super) fn show(&self) -> String {
        match self.time {
            Time::ZERO => self.data.show(),
            time => format!("{time:?}: {}", self.data.show()),
        }
    }

    /// The time on the clock of this lock.
    pub fn time(&self) -> Time {
        self.time
    }

    /// Lets this much time pass.
    pub fn pass(&mut self, length: Duration) {
        self.time = self.time + length;
    }
}

/// Waits on the condition variable inside a critical section, rechecking a predicate after each
/// wake-up.
pub trait Wait<S> {
    /// Sleeps until `ready` returns true. `what` completes the phrase "the thread waits for ...".
    fn wait(&mut self, what: &'static str, ready: impl Fn(&S) -> bool);

    /// Sleeps until `ready` returns true or the clock reaches `by`.
    fn wait_until_time(&mut self, what: &'static str, by: Time, ready: impl Fn(&S) -> bool);
}

impl<S: State> Wait<S> for Section<'_, Held<S>> {
    fn wait(&mut self, what: &'static str, ready: impl Fn(&S) -> bool) {
        self.wait_until_time(what, Time::NEVER, ready);
    }

    fn wait_until_time(&mut self, what: &'static str, by: Time, ready: impl Fn(&S) -> bool) {
        self.wait_until((), what, |held, _| {
            if held.time >= by || ready(held) {
                WaitState::Ready(())
            } else {
                WaitState::NotBefore(None)
            }
        });
    }
}

/// Sleeping without the lock.
pub trait Sleep {
    /// Sleeps for `length`. A length of zero only yields to the other threads.
    ///
    /// A polling loop could repeat forever before another thread runs, which would make the search
    /// infinite. But polling unchanged data again reveals nothing new. So if the data has not
    /// changed since this thread's previous sleep, this sleep lasts until it does change. If it
    /// never changes, the loop would never end, and the search reports a deadlock.
    fn sleep(&self, outside: &mut Outside, length: Duration);
}

impl<S: State> Sleep for Monitor<Held<S>> {
    fn sleep(&self, outside: &mut Outside, length: Duration) {
        let thread = outside.thread();
        let name = match length {
            Duration::ZERO => "let others run",
            _ => "wake up",
        };
        self.enter(outside, name, |held| {
            let end = held.time + length;
            if let Some(seen) = held.slept.remove(thread) {
                held.wait("a change", |data| *data != seen);
            }
            let now = held.data.clone();
            held.slept.insert(thread, now);
            held.time = held.time.max(end);
        });
    }
}

impl<S> Deref for Held<S> {
    type Target = S;
    fn deref(&self) -> &S {
        &self.data
    }
}

impl<S> DerefMut for Held<S> {
    fn deref_mut(&mut self) -> &mut S {
        &mut self.data
    }
}

impl<S: State> Guarded for Held<S> {
    type Digest = (S, Time);
    type Audience = ();
    const AUDIENCES: &'static [()] = &[()];

    fn digest(&self) -> (S, Time) {
        (self.data.clone(), self.time)
    }

    fn check(&self, _: &(S, Time)) -> Result<(), String> {
        Ok(())
    }

    fn give_up(&mut self, _: &'static str) {}
}
