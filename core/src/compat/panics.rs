//! The cause of a [`Stopped::Panicked`]. Programs match on its only field, so it cannot get another.
//! Instead, each reason with a cause has its own copy of the thread's name, whose address is a key.

use std::sync::{Mutex, PoisonError};

use crate::Stopped;

/// One entry for each node of this process that its state machine has stopped.
static CAUSES: Mutex<Vec<(&'static str, String)>> = Mutex::new(Vec::new());

/// A reason whose text has this cause.
pub(crate) fn panicked(thread: &str, cause: String) -> Stopped {
    let thread: &'static str = String::from(thread).leak();
    let mut causes = CAUSES.lock().unwrap_or_else(PoisonError::into_inner);
    causes.push((thread, cause));
    Stopped::Panicked { thread }
}

/// The end of the text of the reason with this field.
pub(crate) fn cause(thread: &str) -> String {
    let causes = CAUSES.lock().unwrap_or_else(PoisonError::into_inner);
    let found = causes.iter().find(|(key, _)| std::ptr::eq(*key, thread));
    found.map_or("outside the lock", |(_, cause)| cause).into()
}
