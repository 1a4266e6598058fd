//! Old files, which the next ones overwrite.

use std::fs;
use std::io::Read;

use biglock_raft::{PartialSnapshot, SnapshotHead};

use super::*;
use crate::disk::space::recycled_files::Kind;
use crate::disk::space::recycling::{free_part, keep, recycle};

/// Freeing files and allocating others delays the syncs of the log.
#[test]
fn a_busy_log_overwrites_its_old_files() {
    let disk = FakeDisk::default();
    let mut storage = open_with(&disk, OVERWRITTEN).unwrap();
    let mut created = vec![0];
    for batch in cycles() {
        let ends = batch.snapshot.is_some();
        storage.write(&outside(), batch).unwrap();
        if ends {
            created.push(disk.state().created());
        }
    }
    let new = created.windows(2).map(|pair| pair[1] - pair[0]);
    let new: Vec<usize> = new.collect();
    assert!(new[0] > 0 && new[3..] == [0, 0], "{new:?}");
}

/// To fill them with zeros first would take as much time of the disk as the log itself.
#[test]
fn an_old_segment_becomes_the_next_one_as_it_is() {
    let disk = FakeDisk::default();
    let mut storage = open_with(&disk, OVERWRITTEN).unwrap();
    let cycles = cycles();
    for batch in cycles.clone() {
        storage.write(&outside(), batch).unwrap();
    }
    let mut next = Vec::new();
    let mut file = disk.open(segment::SPARE).unwrap();
    file.read_to_end(&mut next).unwrap();
    assert!(next.starts_with(b"biglock-log"));

    // What an old segment left is no sign of a crash.
    storage.write(&outside(), vote(7)).unwrap();
    drop(storage);
    let mut storage = open(&disk).unwrap();
    assert_eq!(storage.dropped(), None);
    let mut expected = states(cycles).pop().unwrap();
    expected.apply(vote(7));
    assert!(storage.load(&outside()).unwrap() == expected);
}

/// The last segment of a node that was stopped or killed has room, also if what follows is not
/// empty.
#[test]
fn a_sound_folder_opens_on_a_full_disk() {
    for is_killed in [false, true] {
        let (disk, mut storage) = lived(OVERWRITTEN, 1);
        for batch in cycles() {
            storage.write(&outside(), batch).unwrap();
        }
        assert!(segment::was_used(storage.segment.salt));
        let killed = FakeDisk::new(disk.state());
        drop(storage);
        let disk = if is_killed { killed } else { disk };
        disk.limit(Some(0));
        let mut storage = open(&disk).unwrap();
        storage.write(&outside(), vote(8)).unwrap();
    }
}

#[test]
fn a_snapshot_that_is_read_is_not_overwritten() {
    let (_, mut storage) = lived(ONE, 2);
    let mut take = |index| {
        let next = vote(3).with_snapshot(snapshot(1, index, 2 * BLOCK));
        storage.write(&outside(), next).unwrap();
        storage.snapshots.open(snapshot(1, index, 0).last).unwrap()
    };
    let mut first = take(1);
    for index in 2..6 {
        drop(take(index));
    }
    let mut read = Vec::new();
    first.read_to_end(&mut read).unwrap();
    assert!(read == snapshot(1, 1, 2 * BLOCK).data);
}

/// A follower gets the latest snapshot while the next one is taken. That needs no third file.
#[test]
fn a_reader_of_the_latest_snapshot_keeps_no_other_one() {
    let (disk, mut storage) = lived(ONE, 2);
    let (mut reader, mut created) = (None, Vec::new());
    for index in 1..8 {
        let next = vote(3).with_snapshot(snapshot(1, index, 2 * BLOCK));
        storage.write(&outside(), next).unwrap();
        created.push(disk.state().created());
        reader = Some(storage.snapshots.open(snapshot(1, index, 0).last).unwrap());
    }
    drop(reader);
    assert_eq!(created[3..], [created[3]; 4]);
}

/// After a restart, a transfer goes on after the blocks that are sound. Those of an old snapshot
/// are sound, too.
#[test]
fn no_old_block_counts_as_received() {
    let (disk, mut storage) = lived(ONE, 2);
    for index in 1..3 {
        let next = vote(3).with_snapshot(snapshot(1, index, 3 * BLOCK));
        storage.write(&outside(), next).unwrap();
    }
    let so_far = PartialSnapshot {
        term: Term(3),
        head: SnapshotHead {
            last: snapshot(3, 99, 0).last,
            time: Time::from_nanos(5),
            // As long as before, so that the blocks have the same places.
            members: snapshot(3, 99, 0).members,
            length: 3 * BLOCK as u64,
        },
        received: 0,
    };
    let store = storage.snapshot_store().unwrap();
    store.receive(&so_far, &[7; BLOCK]).unwrap();
    drop((store, storage));
    let mut storage = open(&disk).unwrap();
    let partial = storage.snapshot_store().unwrap().partial().unwrap();
    assert_eq!(partial.received, BLOCK as u64);
}

/// Programs for backups create hard links instead of copies.
#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn a_file_with_a_hard_link_is_not_overwritten() {
    let (temporary, shared) = real();
    let folder = &shared.folder;
    for (kind, name) in [
        (Kind::Segment, "log-1.biglock"),
        (Kind::Snapshot, "snapshot-1-1.biglock"),
    ] {
        fs::write(folder.path(name), "content").unwrap();
        let link = temporary.path().join(name);
        fs::hard_link(folder.path(name), &link).unwrap();
        retire(&shared, name);
        assert!(recycle(&shared, kind, "new").is_none());
        assert_eq!(folder.names().unwrap(), [""; 0]);
        assert_eq!(fs::read(link).unwrap(), b"content");
    }
}

#[test]
fn old_files_are_freed_when_the_log_is_idle() {
    let (_temporary, shared) = real();
    let folder = &shared.folder;
    const MIB: u64 = 1 << 20;
    for (name, length) in [
        ("log-1.biglock", 8 * MIB),
        ("log-9.biglock", 17 * MIB),
        ("snapshot-1-1.biglock", 70 * MIB),
        ("snapshot-9-1.biglock", 70 * MIB),
    ] {
        let file = fs::File::create(folder.path(name)).unwrap();
        file.set_len(length).unwrap();
        retire(&shared, name);
    }
    // One of them is too long, and one snapshot is enough.
    let mut names = folder.names().unwrap();
    names.sort();
    assert_eq!(names, ["log-1.old", "snapshot-9-1.old"]);
    let length = || {
        let names = folder.names().unwrap().into_iter();
        names.map(|name| folder.path(&name).metadata().unwrap().len() / MIB)
    };

    // It would write as much in a second.
    log_written(&shared, 100 * MIB as usize);
    background::run(&shared, false);
    assert_eq!(length().sum::<u64>(), 78);

    let mut left = Vec::new();
    while let Some(old) = shared.enter("be idle", |state| state.recycled.take_unneeded(0.0)) {
        free_part(&shared, old).unwrap();
        left.push(length().sum::<u64>());
    }
    assert!(
        left.is_sorted_by(|a, b| a > b) && left.len() == 4,
        "{left:?}"
    );
    assert_eq!(left.last(), Some(&0));
}

#[test]
fn no_old_file_stays_without_an_open_storage() {
    let (disk, storage) = lived(OVERWRITTEN, life().len());
    let old = |disk: &FakeDisk| {
        let names = disk.names().unwrap();
        names.iter().filter(|name| name.ends_with(".old")).count()
    };
    assert!(old(&disk) > 1);
    // A process that is killed leaves them.
    let killed = FakeDisk::new(disk.state());
    let after = open(&killed).unwrap();
    assert_eq!(old(&killed), 0);
    drop((storage, after));
    assert_eq!(old(&disk), 0);
}

fn retire(shared: &Shared, name: &str) {
    for surplus in keep(shared, vec![name.into()]).unwrap() {
        large_files::remove(shared, &surplus).unwrap();
    }
}

fn real() -> (tempfile::TempDir, Shared) {
    let temporary = tempfile::tempdir().unwrap();
    let folder = RealFolder::make(&temporary.path().join("data")).unwrap();
    (temporary, shared(folder))
}

/// Programs for backups create hard links instead of copies.
#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn a_hard_link_to_a_deleted_file_keeps_its_content() {
    let (temporary, shared) = real();
    let (file, link) = (shared.folder.path("log"), temporary.path().join("copy"));
    let content = vec![7; 3 * shared.sizes.freed as usize];
    fs::write(&file, &content).unwrap();
    fs::hard_link(&file, &link).unwrap();
    large_files::remove(&shared, "log").unwrap();
    assert!(!file.exists() && fs::read(link).unwrap() == content);
}
