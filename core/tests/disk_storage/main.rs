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
use biglock_doubles::data_folder::{assert_refused, log_and_snapshot, open, write};
use biglock_doubles::watchdog;
use tempfile::TempDir;

/// The log of a folder that was never compacted.
const FILE: &str = "log-000000000001.biglock";

fn folder() -> TempDir {
    // A storage has threads of its own.
    watchdog::set_limit(watchdog::LIMIT);
    tempfile::tempdir().unwrap()
}

/// Writes these batches to the storage of node 1.
fn fill(folder: &Path, batches: &[Batch]) {
    let mut storage = open(folder, 1);
    for batch in batches {
        write(&mut storage, batch);
    }
}

/// A folder with a snapshot up to entry 2, and the entries 3, 4 and 5.
fn filled() -> TempDir {
    let folder = folder();
    fill(folder.path(), &log_and_snapshot());
    folder
}

#[track_caller]
fn refused(folder: &Path, parts: &[&str]) {
    assert_refused(folder, FILE, parts);
}
