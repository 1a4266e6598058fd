//! Leader election (5.2, 5.4.1), with pre-vote (dissertation, 9.6) and leadership transfer (3.10).

pub(super) mod candidate;
pub(super) mod state;
mod succession;
pub(super) mod transfer;
mod voter;
