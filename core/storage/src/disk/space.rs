//! Frees disk space without delaying the syncs of the log.

pub(super) mod large_files;
pub(super) mod old_files;
pub(super) mod pace;
pub(super) mod shortage;
