//! The move of a whole directory.

use std::fs;

use biglock_doubles::data_dir::{load, open, snapshot, write};
use biglock_raft::{Members, Stored};

use super::crashes::life;
use super::{FILE, filled, old, refused};

use crate::disk::log::write_numbers;
use crate::disk::tests::{NODE, entries, vote};

#[test]
fn everything_in_the_database_moves() {
    let dir = tempfile::tempdir().unwrap();
    let mut storage = old(dir.path(), 1);
    let mut expected = Stored::default();
    let mut batches = life();
    batches[0] = vote(1).with_founders(Members::voting([NODE]));
    for batch in batches.into_iter().take(7) {
        storage.write(&batch).unwrap();
        expected.apply(batch);
    }
    drop(storage);
    let mut storage = open(dir.path(), 1);
    assert_eq!(load(&mut storage), expected);
    assert!(!dir.path().join(FILE).exists());
    for number in 7..20 {
        let next = expected.log.last().index + 1;
        let mut batch = vote(number).with_log(next, entries(number, 2, 10));
        if number % 5 == 0 {
            batch = batch.with_snapshot(snapshot(number, next - 1, "the state"));
        }
        write(&mut storage, &batch);
        expected.apply(batch);
        drop(storage);
        storage = open(dir.path(), 1);
        assert_eq!(load(&mut storage), expected, "after write {number}");
    }
}

#[test]
fn a_database_counts_as_existing_data() {
    let dir = tempfile::tempdir().unwrap();
    drop(old(dir.path(), 1));
    crate::DiskStorage::open(dir.path(), 1).unwrap();
    assert!(!dir.path().join(FILE).exists());
}

/// If the directory fsync after the deletion failed, a power failure can bring the database back.
#[test]
fn a_database_that_reappears_does_not_block_the_newer_log() {
    let dir = filled();
    let path = dir.path().join(FILE);
    let database = fs::read(&path).unwrap();
    let mut storage = open(dir.path(), 1);
    write(&mut storage, &vote(9).with_log(6, entries(9, 2, 10)));
    let expected = load(&mut storage);
    drop(storage);

    fs::write(&path, database).unwrap();
    assert_eq!(load(&mut open(dir.path(), 1)), expected);
    assert!(!path.exists());
}

/// The migrated log has a write with the same number as the lost one, but not its vote.
#[test]
fn an_interrupted_migration_does_not_hide_a_lost_write_of_the_database() {
    let dir = filled();
    let [path, numbers] = [FILE, write_numbers::FILE].map(|name| dir.path().join(name));
    let [database, last] = [&path, &numbers].map(|file| fs::read(file).unwrap());
    drop(open(dir.path(), 1));
    fs::write(&path, &database).unwrap();
    fs::write(&numbers, last).unwrap();

    old(dir.path(), 1).write(&vote(9)).unwrap();
    fs::write(&path, database).unwrap();
    refused(dir.path(), &["was acknowledged"]);
}

#[test]
fn a_new_node_stays_new() {
    let dir = tempfile::tempdir().unwrap();
    drop(old(dir.path(), 1));
    assert!(open(dir.path(), 1).is_new());
    assert!(open(dir.path(), 1).is_new());
    assert!(!open(filled().path(), 1).is_new());
}
