//! The steps of a thread in a critical section.

/// A step of a thread in a critical section, as an [`Observer`](super::Observer) receives it.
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
