//! `DiskStorage`: what it keeps, and what it refuses to open.

mod backup;
mod cleanup_job;
mod cluster;
mod contents;
mod contract;
mod creation;
mod damage;
mod deletion;
mod dense_indexes;
mod directory_fsync;
mod file_repair;
mod former_members;
mod full_disks;
mod identity;
mod lagging_registry;
mod log_reader;
mod marks;
mod obsolete_parts;
mod one_position;
mod replay;
mod running;
mod salvage;
mod scripted;
mod self_repair;
mod snapshot_files;
mod state_contract;
mod tolerated_mistakes;

use std::path::Path;

use biglock::Batch;
use biglock_doubles::data_dir::{assert_refused, log_and_snapshot, open, write};
use biglock_doubles::watchdog;
use tempfile::TempDir;

/// The log of a directory that was never compacted.
const FILE: &str = "log-000000000001.biglock";

fn dir() -> TempDir {
    // A storage has threads of its own.
    watchdog::set_limit(watchdog::LIMIT);
    tempfile::tempdir().unwrap()
}

/// Writes these batches to the storage of node 1.
fn fill(dir: &Path, batches: &[Batch]) {
    let mut storage = open(dir, 1);
    for batch in batches {
        write(&mut storage, batch);
    }
}

/// A directory with a snapshot up to entry 2, and the entries 3, 4 and 5.
fn filled() -> TempDir {
    let dir = dir();
    fill(dir.path(), &log_and_snapshot());
    dir
}

#[track_caller]
fn refused(dir: &Path, parts: &[&str]) {
    assert_refused(dir, FILE, parts);
}
