//! The directories of earlier releases.

#[cfg(feature = "redb")]
mod databases;
mod interrupted_migration;
