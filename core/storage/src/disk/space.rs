//! Reuses and frees disk space without delaying the syncs of the log.

pub(super) mod pace;
pub(super) mod recycled_files;
pub(super) mod recycling;
pub(super) mod removal;
pub(super) mod shortage;
pub(super) mod zeros;
