//! Opens storages, and changes their files behind their back.
//!
//! The tests of `compat/redb` compile this file, too. The parent module chooses the format: it
//! names the `FILE` of the log, and can create a `folder` and `fill` it.

use std::fs;
use std::path::Path;

use biglock::raft::Member;
use biglock::{
    Batch, DiskStorage, Entry, HardState, Members, NodeId, Outside, Payload, Position, Snapshot,
    Storage, Stored, Term, Time,
};
use tempfile::TempDir;

pub(super) use super::{FILE, folder};

pub const WRITES: &str = "biglock.writes";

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

pub fn write(storage: &mut DiskStorage, batch: &Batch) {
    storage
        .write(&Outside::claim("test"), batch.clone())
        .unwrap();
}

pub fn vote(storage: &mut DiskStorage, hard_state: HardState) {
    write(storage, &Batch::new(hard_state));
}

/// A folder with a snapshot up to entry 2, and the entries 3, 4 and 5.
pub fn filled() -> TempDir {
    let folder = folder();
    let entries = ["one", "two", "three", "four", "five"].map(|command| entry(1, command));
    let vote = Batch::new(state(2, Some(1)));
    let log = vote.clone().with_log(1, entries.to_vec());
    let snapshot = vote.with_snapshot(snapshot(1, 2, "onetwo"));
    super::fill(folder.path(), &[log, snapshot]);
    folder
}
