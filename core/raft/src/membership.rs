//! The members of a cluster, and changes of them (section 6; dissertation, chapter 4).

pub(super) mod changes;
pub(super) mod members;
mod removal;
pub(super) mod state;
