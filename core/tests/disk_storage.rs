//! `DiskStorage`: what it keeps, and what it refuses to open.

#[path = "disk_storage/backup.rs"]
mod backup;
#[path = "disk_storage/cluster.rs"]
mod cluster;
#[path = "disk_storage/contents.rs"]
mod contents;
#[path = "disk_storage/contract.rs"]
mod contract;
#[path = "disk_storage/damage.rs"]
mod damage;
#[path = "disk_storage/harness.rs"]
mod harness;
#[path = "disk_storage/identity.rs"]
mod identity;
#[path = "disk_storage/log_reader.rs"]
mod log_reader;
#[path = "disk_storage/running.rs"]
mod running;
#[path = "disk_storage/salvage.rs"]
mod salvage;
#[path = "disk_storage/snapshot_files.rs"]
mod snapshot_files;
#[path = "disk_storage/state_contract.rs"]
mod state_contract;
#[path = "common/watchdog.rs"]
mod watchdog;

use std::path::Path;

use biglock::Batch;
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
    let mut storage = harness::open(folder, 1);
    for batch in batches {
        harness::write(&mut storage, batch);
    }
}
