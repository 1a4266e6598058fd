//! The file `biglock.marks`: what it costs, and that losing it stops no node. Also the marks in a
//! user's own storage.

use std::fs;
use std::path::Path;

use biglock::raft::{ClusterId, Marks};
use biglock::{
    Batch, Clock, Config, DiskStorage, LocalNetwork, NodeId, Position, StartError, Term,
};
use biglock_doubles::data_dir::{WRITES, load, open, write};
use biglock_doubles::manual_time::{settle, tick};
use biglock_doubles::watchdog::start_node;
use biglock_doubles::{HookedStorage, SharedStorage};

use crate::{FILE, dir, filled};

const MARKS: &str = "biglock.marks";

const SAMPLE: Marks = Marks {
    commit: Position {
        term: Term(1),
        index: 2,
    },
    heard: 3,
    common: 4,
    voters: 5,
    predecessor: Some(ClusterId(6)),
    contradicted_by: Some(NodeId(7)),
};

fn write_marks(path: &Path, marks: Marks) {
    let mut storage = open(path, 1);
    let mut batch = Batch::new(load(&mut storage).hard_state);
    batch.marks = Some(Box::new(marks));
    write(&mut storage, &batch);
}

fn marks_in(path: &Path) -> Marks {
    load(&mut open(path, 1)).marks().expect("it keeps marks")
}

#[test]
fn marks_alone_survive_a_restart_without_a_log_record() {
    let dir = filled();
    let log = || [FILE, WRITES].map(|name| fs::read(dir.path().join(name)).unwrap());
    let before = log();
    // The second marks are shorter than the first.
    let shorter = Marks {
        heard: 9,
        ..Marks::default()
    };
    for marks in [SAMPLE, shorter] {
        write_marks(dir.path(), marks);
        assert_eq!(marks_in(dir.path()), marks);
    }
    assert!(log() == before);
}

#[test]
fn a_damaged_file_counts_as_empty_and_is_rewritten() {
    let dir = filled();
    write_marks(dir.path(), SAMPLE);
    let path = dir.path().join(MARKS);
    let intact = fs::read(&path).unwrap();
    for at in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped[..], &intact[..at]] {
            fs::write(&path, damaged).unwrap();
            assert_eq!(marks_in(dir.path()), Marks::default(), "byte {at}");
        }
    }
    write_marks(dir.path(), SAMPLE);
    assert_eq!(marks_in(dir.path()), SAMPLE);
}

/// Windows denies the permission to open a directory, and the storage refuses to start after that.
#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn a_file_that_cannot_be_written_fails_no_batch() {
    let dir = filled();
    let path = dir.path().join(MARKS);
    fs::create_dir(&path).unwrap();
    write_marks(dir.path(), SAMPLE);
    assert_eq!(marks_in(dir.path()), Marks::default());
    #[cfg(target_os = "linux")]
    {
        // Every write to this device reports a full disk.
        fs::remove_dir(&path).unwrap();
        std::os::unix::fs::symlink("/dev/full", &path).unwrap();
        write_marks(dir.path(), SAMPLE);
    }
}

#[cfg(unix)]
#[test]
fn a_deleted_file_is_written_again() {
    let dir = filled();
    let mut storage = open(dir.path(), 1);
    let mut batch = Batch::new(load(&mut storage).hard_state);
    batch.marks = Some(Box::new(SAMPLE));
    write(&mut storage, &batch);
    fs::remove_file(dir.path().join(MARKS)).unwrap();
    write(&mut storage, &batch);
    drop(storage);
    assert_eq!(marks_in(dir.path()), SAMPLE);
}

#[test]
fn a_new_directory_drops_the_marks_of_a_former_node() {
    let (former, new) = (filled(), dir());
    write_marks(former.path(), SAMPLE);
    fs::copy(former.path().join(MARKS), new.path().join(MARKS)).unwrap();
    assert!(DiskStorage::create(new.path(), 1).is_err());
    drop(DiskStorage::open_unfinished(new.path(), 1.into()).unwrap());
    assert_eq!(marks_in(new.path()), Marks::default());
}

#[test]
fn a_storage_that_applies_its_batches_keeps_marks_without_asking_for_them() {
    let contents = SharedStorage::default();
    let start = || {
        let (mut config, loaded) = (Config::new(1, [1]), contents.stored().clone());
        config.clock = Clock::manual();
        let storage = HookedStorage::basic(contents.clone());
        let storage = storage.on_load(move |_, _| Ok(loaded.clone()));
        start_node(config, storage, LocalNetwork::new().transport(1), ())
    };
    let node = start().unwrap();
    for time in [900, 1000, 1100] {
        tick(&node, time);
        settle(&node);
    }
    node.shutdown().unwrap();
    assert!(contents.stored().marks().unwrap().commit.index > 0);
    contents.stored().set_marks(Some(SAMPLE));
    assert!(matches!(start(), Err(StartError::Contradicted { .. })));
}
