//! What each thread of a monitor is doing, to diagnose a program that hangs.

use std::fmt;

/// The activity of a thread at the time of the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Activity {
    /// It waits for the lock, for the section of this name.
    WantsLock(&'static str),
    /// It holds the lock, in the section of this name.
    Inside(&'static str),
    /// It sleeps on a condition variable until this has happened.
    WaitsFor(&'static str),
    /// It left the section of this name, and does without the lock what that section requested.
    OutsideAfter(&'static str),
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Activity::WantsLock(section) => write!(f, "wants the lock, to {section}"),
            Activity::Inside(section) => write!(f, "holds the lock, to {section}"),
            Activity::WaitsFor(what) => write!(f, "waits for {what}"),
            Activity::OutsideAfter(section) => {
                write!(f, "is outside the lock, after it was there to {section}")
            }
        }
    }
}

/// A thread of a node, and its activity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ThreadActivity {
    /// The thread's name.
    pub thread: &'static str,
    /// Its activity.
    pub activity: Activity,
}
