//! Writes folders as earlier versions did, and changes their files.

use std::fs;
use std::path::Path;

use redb::{Database, ReadableDatabase, TableDefinition};
use tempfile::TempDir;

use super::super::records::writer::OldStorage;
use crate::raft::{
    Batch, Entry, HardState, Member, Members, NodeId, Payload, Position, Snapshot, Stored, Term,
};
use crate::{DiskStorage, Outside, Storage, Time};

pub const FILE: &str = "biglock.redb";
pub const WRITES: &str = "biglock.writes";
pub const STATE: TableDefinition<'_, (), &[u8]> = TableDefinition::new("hard_state");
pub const SNAPSHOT: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("snapshot");
pub const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");

pub fn folder() -> TempDir {
    tempfile::tempdir().unwrap()
}

/// The storage of an earlier version.
pub fn old(folder: &Path, id: u64) -> OldStorage {
    OldStorage::open(folder, NodeId(id))
}

/// Moves the contents of the folder into the current format.
pub fn open(folder: &Path, id: u64) -> DiskStorage {
    DiskStorage::open(folder, id).unwrap()
}

pub fn refusal(folder: &Path, id: u64) -> String {
    DiskStorage::open(folder, id).unwrap_err().to_string()
}

/// Checks that opening the folder fails with this error, and changes nothing.
#[track_caller]
pub fn refused(folder: &Path, parts: &[&str]) {
    let before = fs::read(folder.join(FILE)).unwrap();
    let error = refusal(folder, 1);
    for part in parts.iter().chain(&[FILE]) {
        assert!(error.contains(part), "{part:?} is not in {error:?}");
    }
    assert!(fs::read(folder.join(FILE)).unwrap() == before, "{error}");
}

pub fn state(term: u64, voted_for: Option<u64>) -> HardState {
    HardState {
        term: Term(term),
        voted_for: voted_for.map(NodeId),
    }
}

pub fn entry(term: u64, command: &str) -> Entry {
    Entry {
        term: Term(term),
        time: Time::from_nanos(100 + term),
        payload: Payload::Command(command.to_owned().into()),
    }
}

pub fn snapshot(term: u64, index: u64, data: impl Into<Vec<u8>>) -> Snapshot {
    let address = "127.0.0.1:7000".to_owned();
    let learner = Member {
        voter: false,
        address,
    };
    Snapshot {
        last: Position {
            term: Term(term),
            index,
        },
        time: Time::from_nanos(99),
        members: Members::voting([NodeId(1), NodeId(2)])
            .iter()
            .map(|(id, member)| (id, member.clone()))
            .chain([(NodeId(3), learner)])
            .collect(),
        data: data.into().into(),
    }
}

pub fn load(storage: &mut DiskStorage) -> Stored {
    storage.load(&Outside::claim("test")).unwrap()
}

/// A folder with a snapshot up to entry 2, and the entries 3, 4 and 5.
pub fn filled() -> TempDir {
    let folder = folder();
    let mut storage = old(folder.path(), 1);
    let entries = ["one", "two", "three", "four", "five"].map(|command| entry(1, command));
    let hard_state = state(2, Some(1));
    storage
        .write(&Batch::new(hard_state).with_log(1, entries.to_vec()))
        .unwrap();
    storage
        .write(&Batch::new(hard_state).with_snapshot(snapshot(1, 2, "onetwo")))
        .unwrap();
    folder
}

/// Changes a table while the storage is closed.
pub fn edit<K: redb::Key>(
    folder: &Path,
    table: TableDefinition<'_, K, &'static [u8]>,
    change: impl FnOnce(&mut redb::Table<'_, K, &'static [u8]>),
) {
    let database = Database::create(folder.join(FILE)).unwrap();
    let transaction = database.begin_write().unwrap();
    change(&mut transaction.open_table(table).unwrap());
    transaction.commit().unwrap();
}

pub fn put_state(folder: &Path, value: &[u8]) {
    edit(folder, STATE, |table| {
        table.insert((), value).unwrap();
    });
}

pub fn get_state(folder: &Path) -> Vec<u8> {
    let database = Database::open(folder.join(FILE)).unwrap();
    let table = database.begin_read().unwrap().open_table(STATE).unwrap();
    table.get(()).unwrap().unwrap().value().to_vec()
}
