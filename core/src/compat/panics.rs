//! The cause of a [`Stopped::Panicked`]. Programs match on its only field, so it cannot get another.
//! Instead, each reason with a cause has its own copy of the thread's name, whose address is a key.

use std::sync::{Mutex, PoisonError};

use crate::Stopped;

/// No code runs when a reason is dropped, and a process may start a failing node again and again.
/// So only the latest causes stay, with this many characters each. The panic hook has printed all.
const MAX_CAUSES: usize = 256;
const MAX_LENGTH: usize = 4096;

/// One entry for each node of this process that its state machine has stopped lately.
static CAUSES: Mutex<Vec<(&'static str, String)>> = Mutex::new(Vec::new());

/// A reason whose text has this cause.
pub(crate) fn panicked(thread: &str, cause: String) -> Stopped {
    let thread: &'static str = String::from(thread).leak();
    let mut causes = CAUSES.lock().unwrap_or_else(PoisonError::into_inner);
    if causes.len() == MAX_CAUSES {
        causes.remove(0);
    }
    causes.push((thread, cause.chars().take(MAX_LENGTH).collect()));
    Stopped::Panicked { thread }
}

/// The end of the text of the reason with this field.
pub(crate) fn cause(thread: &str) -> String {
    let causes = CAUSES.lock().unwrap_or_else(PoisonError::into_inner);
    let found = causes.iter().find(|(key, _)| std::ptr::eq(*key, thread));
    found.map_or("outside the lock", |(_, cause)| cause).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_and_the_length_of_the_causes_are_limited() {
        let first = panicked("apply", "é".repeat(2 * MAX_LENGTH));
        assert_eq!(first.to_string().matches('é').count(), MAX_LENGTH);
        for _ in 0..MAX_CAUSES {
            assert!(
                panicked("apply", "later".into())
                    .to_string()
                    .ends_with("later")
            );
        }
        assert!(first.to_string().ends_with("outside the lock"));
    }
}
