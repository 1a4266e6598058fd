//! What exists only for the programs and the data of earlier releases.

pub(crate) mod redb;
#[cfg(feature = "redb")]
pub(crate) mod redb_storage;
