//! Fields of `Config` and `Status` that have two names. Rust has no alias for a field, so both
//! fields exist.

use std::fmt;

use crate::raft::Position;

/// The value of the name that was assigned; if both were, that of the new name.
pub(super) fn either<T: PartialEq>(new: T, former: T, original: T) -> T {
    if new == original { former } else { new }
}

/// The values of the renamed fields when a status was created. They show which of the two names was
/// assigned since.
#[derive(Clone, Copy)]
pub(crate) struct Original {
    pub(super) last: Position,
    pub(super) commit: u64,
    pub(super) applied: u64,
    pub(super) snapshot: Position,
    pub(super) durable_log: u64,
}

/// Keeps the values out of the debug format of a status.
impl fmt::Debug for Original {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}
