//! Directories that the storage refuses to open, and what a crash may leave.

use std::fs;
use std::path::Path;

use biglock::{Batch, Stored};
use biglock_doubles::data_dir::{WRITES, entry, load, open, refusal, state, vote, write};

use crate::{FILE, dir, filled, refused};

#[test]
fn another_nodes_directory_is_refused_and_not_changed() {
    let dir = dir();
    vote(&mut open(dir.path(), 1), state(5, Some(1)));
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
fn a_directory_in_use_is_refused() {
    let dir = dir();
    let first = open(dir.path(), 1);
    let in_use = format!("{} is in use", dir.path().display());
    let error = refusal(dir.path(), 1);
    assert!(error.contains(&in_use), "{error}");
    // It looks as if a crash had left it. On Windows, no other file is locked.
    if cfg!(unix) {
        fs::remove_file(dir.path().join("lock")).unwrap();
        let error = refusal(dir.path(), 1);
        assert!(error.contains(&in_use), "{error}");
    }
    drop(first);
    open(dir.path(), 1);
}

#[test]
fn a_truncated_file_is_refused_and_not_changed() {
    let dir = filled();
    let file = dir.path().join(FILE);
    let whole = fs::read(&file).unwrap();
    let end = whole.iter().rposition(|byte| *byte != 0).unwrap();
    for length in [0, 1, 15, 16, 100, end / 2, end] {
        fs::write(&file, &whole[..length]).unwrap();
        refused(dir.path(), &["damaged", "new id"]);
    }
    fs::write(&file, &whole).unwrap();
    open(dir.path(), 1);
}

#[test]
fn a_missing_log_is_refused() {
    let dir = filled();
    let file = dir.path().join(FILE);
    fs::remove_file(&file).unwrap();
    let error = refusal(dir.path(), 1);
    assert!(error.contains("is missing"), "{error}");
    assert!(error.contains("new id"), "{error}");
    assert!(!file.exists());

    // The snapshot alone shows that the node is not new. It may be all that is left of the state.
    fs::remove_file(dir.path().join(WRITES)).unwrap();
    let snapshot = "snapshot-000000000002-1.biglock";
    let error = refusal(dir.path(), 1);
    for part in [FILE, "is missing", snapshot, "new id"] {
        assert!(error.contains(part), "{error}");
    }
    assert!(!file.exists() && dir.path().join(snapshot).exists());
}

#[test]
fn a_missing_or_damaged_snapshot_is_refused_and_not_changed() {
    let dir = filled();
    let name = "snapshot-000000000002-1.biglock";
    let file = dir.path().join(name);
    let whole = fs::read(&file).unwrap();
    fs::remove_file(&file).unwrap();
    let error = refusal(dir.path(), 1);
    for part in [name, "is missing", "new id"] {
        assert!(error.contains(part), "{error}");
    }
    for length in [0, 20, whole.len() - 1] {
        fs::write(&file, &whole[..length]).unwrap();
        let error = refusal(dir.path(), 1);
        for part in [name, "damaged", "new id"] {
            assert!(error.contains(part), "{error}");
        }
    }
    fs::write(&file, &whole).unwrap();
    open(dir.path(), 1);
}

#[test]
fn an_old_copy_is_refused_and_not_changed() {
    let dir = filled();
    let file = dir.path().join(FILE);
    let copy = fs::read(&file).unwrap();
    vote(&mut open(dir.path(), 1), state(3, Some(2)));
    fs::write(&file, copy).unwrap();
    refused(dir.path(), &["was acknowledged", "an old copy", "new id"]);
}

/// The log is kept, but counts like a copy.
#[test]
fn the_record_of_writes_may_be_missing_or_torn() {
    let dir = filled();
    let mut before = load(&mut open(dir.path(), 1));
    before.is_copy = true;
    let file = dir.path().join(WRITES);
    let whole = fs::read(&file).unwrap();
    for left in [&b""[..], b"x", &whole[..whole.len() - 1], &[0; 130]] {
        fs::write(&file, left).unwrap();
        assert_eq!(load(&mut open(dir.path(), 1)), before);
        // It is created again, with the same length and the same acknowledged number.
        let now = fs::read(&file).unwrap();
        assert_eq!((now.len(), &now[..9]), (whole.len(), &whole[..9]));
    }
    fs::remove_file(&file).unwrap();
    assert_eq!(load(&mut open(dir.path(), 1)), before);
}

#[test]
fn an_interrupted_write_is_reported() {
    let dir = filled();
    let mut storage = open(dir.path(), 1);
    let before = load(&mut storage);
    drop(storage);
    let log = fs::read(dir.path().join(FILE)).unwrap();
    let acknowledged = fs::read(dir.path().join(WRITES)).unwrap();
    let batch = Batch::new(state(7, None)).with_log(5, vec![entry(7, "5"), entry(7, "6")]);
    write(&mut open(dir.path(), 1), &batch);
    // The file during that write: begun, and not acknowledged yet.
    let mut begun = fs::read(dir.path().join(WRITES)).unwrap();
    let half = begun.len() / 2;
    begun[1..9].copy_from_slice(&acknowledged[1..9]);
    begun.copy_within(..half, half);

    fs::write(dir.path().join(WRITES), &begun).unwrap();
    fs::write(dir.path().join(FILE), &log).unwrap();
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

    // If the write was completed after all, it is kept.
    write(&mut open(dir.path(), 1), &batch);
    fs::write(dir.path().join(WRITES), &begun).unwrap();
    let mut storage = open(dir.path(), 1);
    assert_eq!(storage.dropped(), None);
    assert_eq!(load(&mut storage).log.last().index, 6);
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
fn a_later_format_is_refused_and_not_changed() {
    let dir = filled();
    let file = dir.path().join(FILE);
    let mut log = fs::read(&file).unwrap();
    log[11] = 9;
    fs::write(&file, &log).unwrap();
    refused(dir.path(), &["format 9", "use the version that wrote it"]);
}

#[test]
fn an_unfinished_log_is_created_again() {
    let dir = dir();
    fs::write(dir.path().join("biglock.writes"), "").unwrap();
    fs::write(dir.path().join("log.new"), [0; 5000]).unwrap();
    let mut storage = open(dir.path(), 1);
    assert_eq!(load(&mut storage), Stored::default());
    assert!(!dir.path().join("log.new").exists());
}

#[test]
fn a_path_that_cannot_be_a_directory_is_refused() {
    let dir = dir();
    let refusal = |path: &Path, id: u64| {
        biglock::DiskStorage::create(path, id)
            .unwrap_err()
            .to_string()
    };
    let file = dir.path().join("file");
    fs::write(&file, "").unwrap();
    let is_file = format!("{} exists and is not a directory (", file.display());
    for path in [&file, &file.join("below"), &file.join("far/below")] {
        let error = refusal(path, 1);
        let expected = format!("can't create the directory {}: {is_file}", path.display());
        assert!(error.contains(&expected), "{error}");
    }
    let error = refusal(Path::new(""), 1);
    assert!(
        error.contains("its path is empty (choose a path"),
        "{error}"
    );
}

/// The feature `redb` moves the contents of such a directory.
#[cfg(not(feature = "redb"))]
#[test]
fn the_directory_of_an_earlier_version_needs_a_feature() {
    let dir = dir();
    let database = dir.path().join("biglock.redb");
    fs::write(&database, "a database").unwrap();
    let error = refusal(dir.path(), 1);
    for part in ["biglock.redb", "earlier version", "feature `redb`"] {
        assert!(error.contains(part), "{error}");
    }
    assert_eq!(fs::read(&database).unwrap(), b"a database");
    assert!(!dir.path().join(FILE).exists());
}
