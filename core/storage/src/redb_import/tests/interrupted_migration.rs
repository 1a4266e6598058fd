//! The move of an earlier version's database into the log, on a disk that fails.

use std::sync::Arc;

use biglock_doubles::sweep;

use crate::disk::files::Directory;
use crate::disk::log::write_numbers::WriteNumbers;
use crate::disk::tests::{
    FakeDisk, NODE, crashes, entries, life, open, outside, shared, states, vote,
};
use crate::redb_import::migration::{self, DATABASE, OldContents};
use crate::{DiskStorage, Storage, StorageError};

/// The contents of a database after this many writes of a storage's life.
fn contents(writes: usize) -> OldContents {
    let mut stored = states(life()).swap_remove(writes);
    // More than one record.
    if writes > 1 {
        let next = stored.log.last().index + 1;
        stored.apply(vote(4).with_log(next, entries(4, 3, 600_000)));
    }
    OldContents {
        writes: writes as u64,
        stored,
        dropped: None,
    }
}

/// Opens a directory whose database has the contents after this many writes.
fn open_old(disk: &FakeDisk, writes: usize) -> Result<DiskStorage, StorageError> {
    migration::run(&shared(disk.clone()), NODE, |_| Ok(contents(writes)))?;
    open(disk)
}

fn old_dir(writes: usize) -> FakeDisk {
    let disk = FakeDisk::default();
    disk.put(DATABASE, b"the database");
    if writes > 0 {
        let (mut numbers, _) = WriteNumbers::open(Arc::new(disk.clone())).unwrap();
        numbers.acknowledge(writes as u64).unwrap();
    }
    disk.take_tape();
    disk
}

#[test]
fn a_crash_during_the_move_leaves_all_contents() {
    let mut random = fastrand::Rng::with_seed(3);
    let histories: &[_] = if sweep::is_full() {
        &[0, 1, 4, 7, 10]
    } else {
        &[0, 7]
    };
    for &writes in histories {
        let disk = old_dir(writes);
        let mut storage = open_old(&disk, writes).unwrap();
        let expected = contents(writes).stored;
        assert_eq!(storage.load(&outside()).unwrap(), expected);
        assert_eq!(storage.is_new(), writes == 0);
        assert!(!disk.names().unwrap().contains(&DATABASE.to_owned()));
        drop(storage);
        let mut tape = disk.take_tape();
        tape.push(disk.state());
        assert!(tape.len() > 3);
        for (at, state) in tape.iter().enumerate() {
            for (name, state) in crashes::crashes(state, &mut random) {
                let name = format!("{writes} writes, sync {at}, {name}");
                let after = FakeDisk::new(state);
                let mut storage =
                    open_old(&after, writes).unwrap_or_else(|error| panic!("{name}: {error}"));
                assert!(storage.load(&outside()).unwrap() == expected, "{name}");
            }
        }
    }
}

#[test]
fn a_failed_sync_during_the_move_loses_nothing() {
    for syncs in 0.. {
        let disk = old_dir(7);
        disk.fail_after(Some(syncs));
        let done = open_old(&disk, 7).is_ok();
        disk.fail_after(None);
        let mut storage = open_old(&disk, 7).unwrap();
        let mut expected = contents(7).stored;
        assert_eq!(storage.load(&outside()).unwrap(), expected, "sync {syncs}");
        // What is acknowledged after that survives the next crash, too.
        storage.write(&outside(), vote(9)).unwrap();
        expected.apply(vote(9));
        let after = FakeDisk::new(disk.state().crashed(|_, _| false));
        let mut storage = open_old(&after, 7).unwrap();
        assert_eq!(storage.load(&outside()).unwrap(), expected, "sync {syncs}");
        if done {
            assert!(syncs > 3);
            return;
        }
    }
}

/// An earlier version may open the directory again after a crash interrupted the move. What it
/// writes then counts.
#[test]
fn further_writes_to_the_database_count() {
    let disk = old_dir(4);
    open_old(&disk, 4).unwrap();
    disk.put(DATABASE, b"the database");
    let mut storage = open_old(&disk, 7).unwrap();
    assert_eq!(storage.load(&outside()).unwrap(), contents(7).stored);
}

#[test]
fn a_database_that_cannot_be_read_is_not_changed() {
    let disk = old_dir(4);
    let before = disk.state();
    migration::run(&shared(disk.clone()), NODE, |_| {
        Err(StorageError::new("it is damaged"))
    })
    .unwrap_err();
    assert!(disk.state() == before);
}
