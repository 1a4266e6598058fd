//! Observes the steps of threads in critical sections, for models and traces.

use std::any::Any;

/// Observes critical sections, for models and traces. The monitor calls it with the lock held, so
/// it must only take notes.
pub trait Observer<S>: Send + Sync {
    /// `thread` made a `step` in `section`. `state` is the state at that step, or `None` for
    /// [`Step::Wants`] and [`Step::Wakes`].
    fn observe(&self, thread: &'static str, section: &'static str, step: Step, state: Option<&S>);

    /// `thread` handles this input in its current section. Only checked builds call it.
    fn handles(&self, _thread: &'static str, _input: &dyn Any) {}
}

/// A step of a thread in a critical section, as an [`Observer`] receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// The thread requests the lock. The state is not available: another thread may hold the lock.
    Wants,
    /// The thread has the lock.
    Entered,
    /// The thread releases the lock and sleeps until this has happened.
    Waits(&'static str),
    /// The thread woke up and holds the lock again.
    Woke,
    /// The thread broadcasts, which wakes the thread of this name. Reported once for each sleeping
    /// thread, before the broadcasting thread leaves or sleeps itself.
    Wakes(&'static str),
    /// The thread leaves the section; true if it broadcast.
    Left(bool),
}
