//! The former name of [`raft`](crate::raft).
#![deprecated(note = "renamed to `biglock::raft`")]

pub use crate::raft::*;
