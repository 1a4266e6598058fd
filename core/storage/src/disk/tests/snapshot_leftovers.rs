//! The snapshot files that a killed process leaves behind, followed by a power failure.

use std::io::{self, Read};

use biglock_raft::{PartialSnapshot, SnapshotHead};

use super::*;

const LAST: Position = Position {
    term: Term(1),
    index: 7,
};

fn head(length: usize) -> SnapshotHead {
    SnapshotHead {
        last: LAST,
        time: Time::ZERO,
        members: Members::voting([NODE]),
        length: length as u64,
    }
}

fn small_sizes() -> Sizes {
    Sizes {
        chunk: 10,
        freed: 100,
        ..Sizes::default()
    }
}

fn store_of(disk: &FakeDisk) -> Arc<dyn SnapshotStore> {
    let shared = Shared::new(Arc::new(disk.clone()), small_sizes(), Clock::manual());
    crate::disk::snapshot::store::Snapshots::store(&shared)
}

/// Receives `data`, or the rest of it if the directory has a part.
fn transfer(disk: &FakeDisk, data: &[u8]) -> Result<(), StorageError> {
    let store = store_of(disk);
    let so_far = store.partial().unwrap_or(PartialSnapshot {
        term: LAST.term,
        head: head(data.len()),
        received: 0,
    });
    store.receive(&so_far, &data[so_far.received as usize..])?;
    store.complete(&so_far.head)
}

fn read(disk: &FakeDisk) -> io::Result<Vec<u8>> {
    let (file, mut data) = (store_of(disk).open(LAST), Vec::new());
    file.map_err(io::Error::other)?.read_to_end(&mut data)?;
    Ok(data)
}

#[test]
fn a_transfer_that_resumes_after_a_failed_fsync_is_durable() {
    let data = Vec::from_iter(1..=245);
    for syncs in 0..8 {
        let disk = FakeDisk::default();
        disk.fail_after(Some(syncs));
        for killed in disk.states_during(|| drop(transfer(&disk, &data).unwrap_err())) {
            let disk = FakeDisk::new(killed);
            transfer(&disk, &data).unwrap();
            let disk = FakeDisk::new(disk.state().crashed(|_, _| false));
            assert_eq!(read(&disk).unwrap(), data, "fsync {syncs} has failed");
        }
    }
}

#[test]
fn a_snapshot_that_a_start_has_deleted_does_not_return_truncated() {
    let (disk, data) = (FakeDisk::default(), vec![1; 500]);
    let start =
        || DiskStorage::open_in(Arc::new(disk.clone()), NODE, small_sizes(), Clock::manual());
    start().unwrap().write(&outside(), vote(1)).unwrap();
    transfer(&disk, &data).unwrap();
    let is_there = |disk: &FakeDisk| {
        disk.names()
            .unwrap()
            .iter()
            .any(|name| name.starts_with("snapshot-"))
    };
    for state in disk.states_during(|| drop(start().unwrap())) {
        let disk = FakeDisk::new(state.crashed(|_, _| false));
        assert!(!is_there(&disk) || read(&disk).unwrap() == data);
    }
    assert!(!is_there(&disk), "no record refers to the snapshot");
}
