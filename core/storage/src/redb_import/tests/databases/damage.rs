//! Databases that are refused, and what a crash may leave of them.

use std::fs;
use std::path::Path;

use biglock_doubles::data_dir::{WRITES, entry, load, open, refusal, snapshot, state};
use biglock_raft::{Batch, Stored};
use redb::Database;

use super::{FILE, dir, edit, filled, old, refused};
use crate::redb_import::tables::{LOG, SNAPSHOT};

#[test]
fn another_nodes_directory_is_refused_and_not_changed() {
    let dir = dir();
    let vote = Batch::new(state(5, Some(1)));
    old(dir.path(), 1).write(&vote).unwrap();
    let error = refusal(dir.path(), 2);
    for part in [
        FILE,
        "belongs to node 1",
        "this is node 2",
        "a directory of its own",
    ] {
        assert!(error.contains(part), "{part:?} is not in {error:?}");
    }
    let stored = load(&mut open(dir.path(), 1));
    assert_eq!(stored, Stored::new(state(5, Some(1))));
}

#[test]
fn a_log_with_a_gap_is_refused_and_not_changed() {
    for index in [3, 4, 5] {
        let dir = filled();
        edit(dir.path(), LOG, |table| {
            table.remove(index).unwrap();
        });
        let missing = format!("entry {index} is missing");
        refused(dir.path(), &[&missing, "entries 3 to 5", "new id"]);
    }
    let dir = filled();
    edit(dir.path(), LOG, |table| {
        table.retain(|_, _| false).unwrap();
    });
    refused(dir.path(), &["entry 3 is missing"]);
}

#[test]
fn an_unexpected_entry_is_refused_and_not_changed() {
    for index in [0, 2, 6, 1_000] {
        let dir = filled();
        edit(dir.path(), LOG, |table| {
            let value = table.remove(4).unwrap().unwrap().value().to_vec();
            table.insert(4, value.as_slice()).unwrap();
            table.insert(index, value.as_slice()).unwrap();
        });
        let entry = format!("has an entry {index}");
        refused(dir.path(), &[&entry, "entries 3 to 5", "new id"]);
    }
}

#[test]
fn a_malformed_record_is_refused_and_not_changed() {
    let claims_too_much = [&[0; 16][..], &[0, 0, 0, 1], &[0xff; 8], b"x"].concat();
    let of_the_future = [&[9; 16][..], &[0, 0, 0, 0]].concat();
    for (value, expected) in [
        (&b""[..], "truncated"),
        (b"nonsense", "truncated"),
        (&[0xee; 100], "malformed"),
        (&claims_too_much, "malformed"),
        (&of_the_future, "can't be"),
    ] {
        let dir = filled();
        edit(dir.path(), LOG, |table| {
            table.insert(4, value).unwrap();
        });
        refused(dir.path(), &["entry 4", expected, "new id"]);
    }
}

#[test]
fn an_incomplete_snapshot_is_refused_and_not_changed() {
    let large = |dir: &Path| {
        let batch = Batch::new(state(2, Some(1)));
        let batch = batch.with_snapshot(snapshot(1, 4, vec![5; 3_000_000]));
        old(dir, 1).write(&batch).unwrap();
    };
    for (block, expected) in [(0, "head"), (1, "chunk 1"), (2, "chunk 2"), (3, "3000000")] {
        let dir = filled();
        large(dir.path());
        edit(dir.path(), SNAPSHOT, |table| {
            table.remove(block).unwrap();
        });
        refused(dir.path(), &["snapshot", expected, "new id"]);
    }
    let dir = filled();
    edit(dir.path(), SNAPSHOT, |table| {
        table.retain(|_, _| false).unwrap();
    });
    refused(dir.path(), &["snapshot", "up to entry 2", "new id"]);
}

#[test]
fn a_truncated_file_is_refused_and_not_changed() {
    let dir = filled();
    let file = dir.path().join(FILE);
    let whole = fs::read(&file).unwrap();
    for length in [
        whole.len() - 1,
        whole.len() - 4096,
        whole.len() / 2,
        4096,
        400,
        319,
        1,
    ] {
        fs::write(&file, &whole[..length]).unwrap();
        refused(dir.path(), &["new id"]);
        if length < 320 {
            refused(dir.path(), &[&format!("it has only {length} bytes")]);
        }
    }
    fs::write(&file, &whole).unwrap();
    open(dir.path(), 1);
}

#[test]
fn a_missing_database_is_refused() {
    let dir = filled();
    let file = dir.path().join(FILE);
    fs::remove_file(&file).unwrap();
    let error = refusal(dir.path(), 1);
    assert!(error.contains("is missing"), "{error}");
    assert!(error.contains("new id"), "{error}");
    assert!(!file.exists());
}

#[test]
fn an_old_copy_is_refused_and_not_changed() {
    let dir = filled();
    let file = dir.path().join(FILE);
    let copy = fs::read(&file).unwrap();
    let vote = Batch::new(state(3, Some(2)));
    old(dir.path(), 1).write(&vote).unwrap();
    fs::write(&file, copy).unwrap();
    refused(dir.path(), &["was acknowledged", "an old copy", "new id"]);
}

/// The file only adds evidence, and a crash of the machine may leave any part of it.
#[test]
fn the_record_of_writes_may_be_missing_or_torn() {
    let expected = load(&mut open(filled().path(), 1));
    let whole = fs::read(filled().path().join(WRITES)).unwrap();
    for left in [&b""[..], b"x", &whole[..whole.len() - 1], &[0; 130]] {
        let dir = filled();
        fs::write(dir.path().join(WRITES), left).unwrap();
        assert_eq!(load(&mut open(dir.path(), 1)), expected);
    }
    let dir = filled();
    fs::remove_file(dir.path().join(WRITES)).unwrap();
    assert_eq!(load(&mut open(dir.path(), 1)), expected);
}

#[test]
fn an_interrupted_write_is_reported() {
    let before = load(&mut open(filled().path(), 1));
    let dir = filled();
    let database = fs::read(dir.path().join(FILE)).unwrap();
    let acknowledged = fs::read(dir.path().join(WRITES)).unwrap();
    let batch = Batch::new(state(7, None)).with_log(5, vec![entry(7, "5"), entry(7, "6")]);
    old(dir.path(), 1).write(&batch).unwrap();
    // The file during that write: begun, and not acknowledged yet.
    let mut begun = fs::read(dir.path().join(WRITES)).unwrap();
    let half = begun.len() / 2;
    begun[1..9].copy_from_slice(&acknowledged[1..9]);
    begun.copy_within(..half, half);
    fs::write(dir.path().join(WRITES), &begun).unwrap();

    // If the write was completed after all, it is kept.
    let mut storage = open(dir.path(), 1);
    assert_eq!(storage.dropped(), None);
    assert_eq!(load(&mut storage).log.last().index, 6);

    let dir = filled();
    fs::write(dir.path().join(WRITES), &begun).unwrap();
    fs::write(dir.path().join(FILE), &database).unwrap();
    let mut storage = open(dir.path(), 1);
    let dropped = storage.dropped().unwrap().to_owned();
    for part in [
        FILE,
        "write 3 (term 7, entries 5 to 6)",
        "term 2 and the log up to entry 5",
    ] {
        assert!(dropped.contains(part), "{part:?} is not in {dropped:?}");
    }
    assert_eq!(load(&mut storage), before);
    // Reported only once.
    drop(storage);
    assert_eq!(open(dir.path(), 1).dropped(), None);
}

#[test]
fn garbage_is_refused_and_not_changed() {
    let dir = dir();
    for garbage in [&b""[..], b"x", &[0; 4096], &[0x5a; 100_000]] {
        fs::write(dir.path().join(FILE), garbage).unwrap();
        refused(dir.path(), &["new id"]);
    }
}

#[test]
fn another_database_is_refused() {
    let dir = dir();
    drop(Database::create(dir.path().join(FILE)).unwrap());
    refused(dir.path(), &["not a Biglock database"]);
}

#[test]
fn an_unfinished_database_is_created_again() {
    let dir = dir();
    fs::write(dir.path().join("biglock.redb.new"), [0; 5000]).unwrap();
    let mut storage = open(dir.path(), 1);
    assert_eq!(load(&mut storage), Stored::default());
}
