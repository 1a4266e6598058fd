//! What exists only for the programs and the data of earlier releases.

pub(crate) mod encoding;
pub(crate) mod names;
mod node;
pub(crate) mod node_fields;
pub(crate) mod node_status;
mod raft;
pub(crate) mod redb;
pub mod rules;
#[cfg(feature = "redb")]
pub(crate) mod storage;
