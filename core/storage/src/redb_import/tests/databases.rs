//! Databases as earlier releases left them: what is read of them, and what is refused.

mod crashes;
mod damage;
mod formats;
mod migration;
mod overlay;
mod writer;

use std::path::Path;

use biglock_doubles::data_dir::{assert_refused, log_and_snapshot};
use biglock_raft::NodeId;
use redb::{Database, ReadableDatabase, TableDefinition};
use tempfile::TempDir;

use self::writer::OldStorage;
use crate::redb_import::migration::DATABASE;
use crate::redb_import::tables::STATE;

/// The file that has the log.
const FILE: &str = DATABASE;

fn dir() -> TempDir {
    tempfile::tempdir().unwrap()
}

/// A database with a snapshot up to entry 2, and the entries 3, 4 and 5.
fn filled() -> TempDir {
    let dir = dir();
    let mut storage = old(dir.path(), 1);
    for batch in log_and_snapshot() {
        storage.write(&batch).unwrap();
    }
    dir
}

#[track_caller]
fn refused(dir: &Path, parts: &[&str]) {
    assert_refused(dir, FILE, parts);
}

/// The storage of an earlier release.
fn old(dir: &Path, id: u64) -> OldStorage {
    OldStorage::open(dir, NodeId(id))
}

/// Changes a table while the storage is closed.
fn edit<K: redb::Key>(
    dir: &Path,
    table: TableDefinition<'_, K, &'static [u8]>,
    change: impl FnOnce(&mut redb::Table<'_, K, &'static [u8]>),
) {
    let database = Database::create(dir.join(FILE)).unwrap();
    let transaction = database.begin_write().unwrap();
    change(&mut transaction.open_table(table).unwrap());
    transaction.commit().unwrap();
}

fn put_state(dir: &Path, value: &[u8]) {
    edit(dir, STATE, |table| {
        table.insert((), value).unwrap();
    });
}

fn get_state(dir: &Path) -> Vec<u8> {
    let database = Database::open(dir.join(FILE)).unwrap();
    let table = database.begin_read().unwrap().open_table(STATE).unwrap();
    table.get_owned(()).unwrap().unwrap().value().to_vec()
}
