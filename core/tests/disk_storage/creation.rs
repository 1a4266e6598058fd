//! Creating a data directory, refusing an empty one, and recognising a copy.

use std::fs;
use std::path::Path;

use biglock::{Batch, DiskStorage, Members, NodeId};
use biglock_doubles::data_dir::{WRITES, load, open, refusal, state, write};

use crate::{FILE, dir, filled};

#[test]
fn a_directory_without_data_is_refused_and_stays_untouched() {
    let dir = dir();
    fs::create_dir(dir.path().join("lost+found")).unwrap();
    for path in [dir.path(), &dir.path().join("missing")] {
        let why = refusal(path, 1);
        let (volume, init) = (why.find("volume is mounted"), why.find("biglock init"));
        assert!(volume.is_some() && volume < init, "{why}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
    drop(DiskStorage::create(dir.path(), 1).unwrap());
    assert!(DiskStorage::open(dir.path(), 1).unwrap().is_new());
}

#[test]
fn a_directory_with_data_or_its_remains_is_not_created_again() {
    let dir = filled();
    let create = || DiskStorage::create(dir.path(), 1).unwrap_err().to_string();
    assert!(create().contains("already has a node's data"));
    assert_eq!(load(&mut open(dir.path(), 1)).log.last().index, 5);
    fs::remove_file(dir.path().join(FILE)).unwrap();
    assert!(create().contains("is missing, but"));
    assert!(refusal(dir.path(), 1).contains("is missing, but"));
}

#[cfg(target_os = "linux")]
fn copy_files(from: &Path, to: &Path) {
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::write(to.join(file.file_name()), fs::read(file.path()).unwrap()).unwrap();
    }
}

/// Waits until a new file gets a later birth time than the existing ones, because the file system's
/// clock is coarse. Returns false if the file system keeps no birth times.
#[cfg(target_os = "linux")]
fn pass_a_tick() -> bool {
    let birth = || {
        tempfile::tempfile()
            .unwrap()
            .metadata()
            .unwrap()
            .created()
            .ok()
    };
    let first = birth();
    first.is_some() && (0..1_000_000).any(|_| birth() > first)
}

fn is_copy(path: &Path) -> bool {
    load(&mut open(path, 1)).is_copy
}

#[cfg(target_os = "linux")]
#[test]
fn a_copy_is_recognised_until_a_batch_or_the_operator_confirms_it() {
    let (original, [confirmed, deleted]) = (filled(), [dir(), dir()]);
    if !pass_a_tick() {
        return;
    }
    for copy in [confirmed.path(), deleted.path()] {
        copy_files(original.path(), copy);
        write(&mut open(copy, 1), &Batch::new(state(3, None)));
        assert!(is_copy(copy) && is_copy(copy));
    }
    let mut batch = Batch::new(state(3, None));
    batch.confirms_copy = true;
    write(&mut open(confirmed.path(), 1), &batch);
    fs::remove_file(deleted.path().join("biglock.place")).unwrap();
    assert!(!is_copy(confirmed.path()) && !is_copy(deleted.path()));
}

#[cfg(target_os = "linux")]
#[test]
fn a_rename_is_no_copy_but_an_earlier_version_written_over_the_files_is() {
    let (original, saved, parent) = (filled(), dir(), dir());
    copy_files(original.path(), saved.path());
    if !pass_a_tick() {
        return;
    }
    let renamed = parent.path().join("renamed");
    fs::rename(original.path(), &renamed).unwrap();
    assert!(!is_copy(&renamed));
    copy_files(saved.path(), &renamed);
    assert!(is_copy(&renamed));
}

#[cfg(target_os = "linux")]
#[test]
fn a_copy_of_a_running_node_is_recognised_when_it_is_written_back_after_a_stop() {
    let (original, saved) = (filled(), dir());
    let mut storage = open(original.path(), 1);
    copy_files(original.path(), saved.path());
    if !pass_a_tick() {
        return;
    }
    write(&mut storage, &Batch::new(state(3, None)));
    drop(storage);
    copy_files(saved.path(), original.path());
    assert!(is_copy(original.path()) && is_copy(original.path()));
}

#[cfg(target_os = "linux")]
#[test]
fn copies_are_recognised_although_the_place_file_cannot_be_written() {
    let original = filled();
    if !pass_a_tick() {
        return;
    }
    for is_deleted in [false, true] {
        let (moved, copy) = (dir(), dir());
        copy_files(original.path(), moved.path());
        if is_deleted {
            fs::remove_file(moved.path().join("biglock.place")).unwrap();
        }
        let obstacle = moved.path().join("place.new");
        fs::create_dir(&obstacle).unwrap();
        let (mut storage, mut batch) = (open(moved.path(), 1), Batch::new(state(3, None)));
        assert_eq!(load(&mut storage).is_copy, !is_deleted);
        batch.confirms_copy = true;
        write(&mut storage, &batch);
        fs::remove_dir(&obstacle).unwrap();
        copy_files(moved.path(), copy.path());
        assert!(is_copy(copy.path()));
        // The stop makes up for the failed write.
        drop(storage);
        assert!(!is_copy(moved.path()));
    }
}

/// A directory that has been written to, and whose cluster has these voters.
fn of_cluster(voters: &[u64]) -> tempfile::TempDir {
    let dir = dir();
    let members = Members::voting(voters.iter().copied().map(NodeId));
    let batch = Batch::new(state(1, None)).with_founders(members);
    write(&mut DiskStorage::create(dir.path(), 1).unwrap(), &batch);
    dir
}

const LOSSES: [fn(&Path); 3] = [
    |file| fs::remove_file(file).unwrap(),
    |file| fs::write(file, "").unwrap(),
    |file| fs::write(file, [0xa5; 114]).unwrap(),
];

#[test]
fn a_log_without_its_write_numbers_is_in_doubt_until_a_batch_confirms_it() {
    for lose in LOSSES {
        let dir = of_cluster(&[1, 2, 3]);
        lose(&dir.path().join(WRITES));
        write(&mut open(dir.path(), 1), &Batch::new(state(2, None)));
        assert!(is_copy(dir.path()) && is_copy(dir.path()));
        let mut batch = Batch::new(state(2, None));
        batch.confirms_copy = true;
        write(&mut open(dir.path(), 1), &batch);
        assert!(!is_copy(dir.path()));
    }
}

#[test]
fn a_sole_voter_without_its_write_numbers_is_refused_until_the_operator_confirms() {
    for lose in LOSSES {
        let dir = of_cluster(&[1]);
        lose(&dir.path().join(WRITES));
        for _ in 0..2 {
            let why = DiskStorage::open(dir.path(), 1).unwrap_err().to_string();
            assert!(
                why.contains(WRITES) && why.contains("biglock.place"),
                "{why}"
            );
        }
        fs::remove_file(dir.path().join("biglock.place")).unwrap();
        assert!(!is_copy(dir.path()));
    }
}

#[test]
fn a_creation_that_was_killed_before_the_write_numbers_leaves_no_doubt() {
    let dir = dir();
    drop(DiskStorage::create(dir.path(), 1).unwrap());
    fs::write(dir.path().join(WRITES), "").unwrap();
    assert!(!is_copy(dir.path()));
}
