//! Opens the data directory of a `DiskStorage`, and creates values to write to it.

use std::fs;
use std::path::Path;

use biglock::raft::Member;
use biglock::{
    Batch, DiskStorage, Entry, HardState, Members, NodeId, Outside, Payload, Position, Snapshot,
    Storage, Stored, Term, Time,
};

/// The file that holds the sequence numbers of the last started and last acknowledged log writes.
pub const WRITES: &str = "biglock.writes";

/// Opens `dir` as the data directory of node `id`, and creates it at the first call.
pub fn open(dir: &Path, id: u64) -> DiskStorage {
    crate::open_or_create(dir, id).unwrap()
}

/// Expects opening `dir` as node `id` to fail, and returns the error message.
pub fn refusal(dir: &Path, id: u64) -> String {
    DiskStorage::open(dir, id).unwrap_err().to_string()
}

/// Asserts that opening the directory fails, and leaves the file `log` unchanged. The error message
/// must contain that file's name and every string in `parts`.
#[track_caller]
pub fn assert_refused(dir: &Path, log: &str, parts: &[&str]) {
    let before = fs::read(dir.join(log)).unwrap();
    let error = refusal(dir, 1);
    for part in parts.iter().chain(&[log]) {
        assert!(error.contains(part), "{part:?} is not in {error:?}");
    }
    assert!(fs::read(dir.join(log)).unwrap() == before, "{error}");
}

/// A term and a vote.
pub fn state(term: u64, voted_for: Option<u64>) -> HardState {
    HardState {
        term: Term(term),
        voted_for: voted_for.map(NodeId),
    }
}

/// An entry with this command.
pub fn entry(term: u64, command: &str) -> Entry {
    Entry {
        term: Term(term),
        time: Time::from_nanos(100 + term),
        payload: Payload::Command(command.to_owned().into()),
    }
}

/// A snapshot of a cluster with two voters and a learner.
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

/// The contents of the storage.
pub fn load(storage: &mut DiskStorage) -> Stored {
    storage.load(&Outside::claim("test")).unwrap()
}

/// Writes a batch.
pub fn write(storage: &mut DiskStorage, batch: &Batch) {
    storage
        .write(&Outside::claim("test"), batch.clone())
        .unwrap();
}

/// Writes only a term and a vote.
pub fn vote(storage: &mut DiskStorage, hard_state: HardState) {
    write(storage, &Batch::new(hard_state));
}

/// Two batches that, written in order, leave a snapshot up to index 2 followed by entries 3 to 5.
pub fn log_and_snapshot() -> [Batch; 2] {
    let entries = ["one", "two", "three", "four", "five"].map(|command| entry(1, command));
    let vote = Batch::new(state(2, Some(1)));
    let log = vote.clone().with_log(1, entries.to_vec());
    [log, vote.with_snapshot(snapshot(1, 2, "onetwo"))]
}
