//! What clients need beyond proposals (section 8; dissertation, chapter 6): reads and sessions.

pub(super) mod read;
pub(super) mod session;
