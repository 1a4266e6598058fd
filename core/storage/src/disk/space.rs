//! Reuses and frees disk space without delaying the syncs of the log.

pub(super) mod large_files;
pub(super) mod pace;
pub(super) mod recycled_files;
pub(super) mod recycling;
pub(super) mod shortage;
