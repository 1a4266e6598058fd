//! What exists only for the programs and the data of earlier releases.

pub(crate) mod names;
mod raft;
