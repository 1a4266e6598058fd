//! Checks of the state and of messages. They change nothing.
//!
//! | file | checks | who runs it |
//! |---|---|---|
//! | `invariants.rs` | the state after a critical section | every node |
//! | `steps.rs`, `promises.rs` | each step, also those of a lease | model checkers, the simulator |
//! | `validation.rs` | whether a correct node can have sent a message | a node, before `receive` |

macro_rules! require {
    ($holds:expr, $($sentence:tt)+) => {
        if !$holds {
            return Err($crate::checks::violation(format_args!($($sentence)+)));
        }
    };
}

pub(crate) mod invariants;
mod promises;
pub(crate) mod steps;
pub(crate) mod validation;

/// The text of an error. Apart from the checks, which every section runs.
#[cold]
fn violation(sentence: std::fmt::Arguments<'_>) -> String {
    sentence.to_string()
}
