//! Read-only checks of a node's state and of incoming messages.
//!
//! | file | checks | who runs it |
//! |---|---|---|
//! | `invariants.rs` | the state after a critical section | every node |
//! | `steps.rs`, `lease_promises.rs` | each transition; leases | model checkers, the simulator |
//! | `validation.rs` | whether a correct node could have sent a message | a node, before `receive` |

macro_rules! require {
    ($holds:expr, $($sentence:tt)+) => {
        if !$holds {
            return Err($crate::checks::violation(format_args!($($sentence)+)));
        }
    };
}

pub(crate) mod invariants;
mod lease_promises;
pub(crate) mod steps;
pub(crate) mod validation;

/// Formats the message for a failed check. This is a separate, cold function to keep formatting out
/// of the checks, which run in every critical section.
#[cold]
fn violation(sentence: std::fmt::Arguments<'_>) -> String {
    sentence.to_string()
}
