//! Databases as earlier releases left them: what is read of them, and what is refused.

mod crashes;
mod damage;
mod formats;
#[allow(dead_code, reason = "the tests of the current format use the rest")]
#[path = "../../../../../tests/disk_storage/harness.rs"]
mod harness;
mod migration;
mod overlay;
mod writer;

use std::path::Path;

use biglock_raft::{Batch, NodeId};
use redb::{Database, ReadableDatabase, TableDefinition};
use tempfile::TempDir;

use self::writer::OldStorage;
use crate::compat::redb::migration::DATABASE;
use crate::compat::redb::tables::STATE;

/// The file that has the log.
const FILE: &str = DATABASE;

fn folder() -> TempDir {
    tempfile::tempdir().unwrap()
}

/// Writes these batches to the database of node 1.
fn fill(folder: &Path, batches: &[Batch]) {
    let mut storage = old(folder, 1);
    for batch in batches {
        storage.write(batch).unwrap();
    }
}

/// The storage of an earlier release.
fn old(folder: &Path, id: u64) -> OldStorage {
    OldStorage::open(folder, NodeId(id))
}

/// Changes a table while the storage is closed.
fn edit<K: redb::Key>(
    folder: &Path,
    table: TableDefinition<'_, K, &'static [u8]>,
    change: impl FnOnce(&mut redb::Table<'_, K, &'static [u8]>),
) {
    let database = Database::create(folder.join(FILE)).unwrap();
    let transaction = database.begin_write().unwrap();
    change(&mut transaction.open_table(table).unwrap());
    transaction.commit().unwrap();
}

fn put_state(folder: &Path, value: &[u8]) {
    edit(folder, STATE, |table| {
        table.insert((), value).unwrap();
    });
}

fn get_state(folder: &Path) -> Vec<u8> {
    let database = Database::open(folder.join(FILE)).unwrap();
    let table = database.begin_read().unwrap().open_table(STATE).unwrap();
    table.get(()).unwrap().unwrap().value().to_vec()
}
