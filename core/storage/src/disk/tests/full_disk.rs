//! A full disk: snapshots and prepared files give way, and the log continues.

use std::io::{Read, Write};

use biglock_raft::{PartialSnapshot, SnapshotHead};

use super::*;
use crate::disk::space::old_files;
use crate::{MemoryStorage, WithSnapshotFiles};

fn head(length: usize) -> SnapshotHead {
    SnapshotHead {
        last: snapshot(1, 1, 0).last,
        time: Time::from_nanos(5),
        members: Members::voting([NODE]),
        length: length as u64,
    }
}

/// A snapshot of eight blocks, of which so many have arrived.
fn received(blocks: usize) -> PartialSnapshot {
    PartialSnapshot {
        term: Term(1),
        head: head(8 * BLOCK),
        received: (blocks * BLOCK) as u64,
    }
}

/// A second entry, for which the segment has to grow.
fn long_entry() -> Batch {
    vote(1).with_log(2, entries(1, 1, BLOCK))
}

fn last_index_after_a_crash(disk: &FakeDisk) -> u64 {
    let after = FakeDisk::new(disk.state().crashed(|_, _| false));
    let stored = open(&after).unwrap().load(&outside()).unwrap();
    stored.log.last().index
}

#[test]
fn large_commands_skip_preallocation_only_on_an_ample_disk_and_leave_space_for_votes() {
    for (space, zeros) in [
        (2 << 30, 4 << 10..=8 << 10),
        (500 << 20, 60 << 10..=1 << 20),
    ] {
        let (disk, mut storage) = lived(ONE, 2);
        disk.limit(Some(space));
        for _ in 0..2 {
            storage.write(&outside(), long_entry()).unwrap();
        }
        assert!(zeros.contains(&(storage.segment.length - storage.segment.end)));
        disk.limit(Some(0));
        (2..30).for_each(|term| storage.write(&outside(), vote(term)).unwrap());
        assert_eq!(last_index_after_a_crash(&disk), 2);
    }
}

#[test]
fn the_log_takes_the_space_of_a_snapshot_that_is_being_written() {
    let (disk, mut storage) = lived(ONE, 2);
    let (store, before) = (storage.snapshot_store().unwrap(), disk.names().unwrap());
    disk.limit(Some(4 * BLOCK + 1000));
    let mut state = |output: &mut dyn Write| {
        output.write_all(&vec![7; 4 * BLOCK])?;
        storage.write(&outside(), long_entry()).unwrap();
        let space = disk.space();
        let written = output.write_all(&vec![7; BLOCK]);
        assert_eq!(disk.space(), space, "a deleted file grows");
        written
    };
    let error = store.save(&head(0), &mut state).unwrap_err();
    assert!(error.is_refusal(), "{error}");
    assert_eq!(disk.names().unwrap(), before);
    assert_eq!(last_index_after_a_crash(&disk), 2);
    let saved = store.save(&head(0), &mut |output| output.write_all(b"fits"));
    assert_eq!(saved.unwrap(), 4);
}

#[test]
fn the_log_takes_the_space_of_a_snapshot_that_is_being_received() {
    let (disk, mut storage) = lived(ONE, 2);
    let (store, half) = (storage.snapshot_store().unwrap(), vec![7; 4 * BLOCK]);
    disk.limit(Some(4 * BLOCK + 1000));
    store.receive(&received(0), &half).unwrap();
    storage.write(&outside(), long_entry()).unwrap();
    assert_eq!(last_index_after_a_crash(&disk), 2);

    disk.limit(None);
    let error = store.receive(&received(4), &half).unwrap_err();
    assert!(error.is_refusal(), "{error}");
    for blocks in [0, 4] {
        store.receive(&received(blocks), &half).unwrap();
    }
    store.complete(&head(8 * BLOCK)).unwrap();
}

#[test]
fn a_deleted_snapshot_whose_copy_does_not_fit_is_refused() {
    let (disk, mut storage) = lived(ONE, 2);
    storage.shared.sizes.headroom = BLOCK as u64;
    let (store, before) = (storage.snapshot_store().unwrap(), disk.names().unwrap());
    let (data, space) = (vec![7; 8 * BLOCK], Some(15 * BLOCK));
    disk.limit(space);
    disk.delete_before_rename(0);
    let save = || store.save(&head(0), &mut |output| output.write_all(&data));
    let error = save().unwrap_err();
    assert!(error.is_refusal() && !disk.awaits_rename(), "{error}");
    assert_eq!((disk.names().unwrap(), disk.space()), (before, space));

    storage.write(&outside(), long_entry()).unwrap();
    assert_eq!(last_index_after_a_crash(&disk), 2);
    assert_eq!(save().unwrap(), data.len() as u64);
}

/// A slow backup keeps its snapshot open while later ones replace it.
#[test]
fn the_log_takes_the_space_of_a_replaced_snapshot_that_is_read() {
    for later in 1..4 {
        let (disk, mut storage) = lived(ONE, 2);
        let mut take = |index, length| {
            let next = vote(1).with_snapshot(snapshot(1, index, length));
            storage.write(&outside(), next).unwrap();
            storage.snapshots.open(snapshot(1, index, 0).last).unwrap()
        };
        let mut backup = take(1, 4 * BLOCK);
        let mut latest = (0..later).map(|at| take(2 + at, 10)).last().unwrap();
        disk.limit(Some(1000));
        // This frees only the old files that have no reader.
        let mut state = |output: &mut dyn Write| output.write_all(&vec![7; 2 * BLOCK]);
        storage.snapshots.save(&head(0), &mut state).unwrap_err();
        backup.read_exact(&mut [0]).unwrap();

        let entry = vote(1).with_log(later + 2, entries(1, 1, 2 * BLOCK));
        storage.write(&outside(), entry).unwrap();
        assert_eq!(last_index_after_a_crash(&disk), later + 2);
        let error = backup.read_to_end(&mut Vec::new()).unwrap_err();
        assert!(error.to_string().contains("needs the space"), "{error}");
        assert_eq!(latest.read_to_end(&mut Vec::new()).unwrap(), 10);
    }
}

/// The log reader or the file check may have opened a segment just before it became obsolete.
#[test]
fn the_log_takes_the_space_of_an_obsolete_segment_that_is_read() {
    for is_renamed in [false, true] {
        let (disk, mut storage) = lived(SHORT, 2);
        let long = vote(1).with_log(2, entries(1, 1, 2 * BLOCK));
        storage.write(&outside(), long).unwrap();
        let (name, covering) = (segment::name(1), snapshot(1, 2, 0));
        let _reader = disk.open(&name).unwrap();
        storage.snapshots.put(&covering).unwrap();
        let mut compacts = vote(1).with_snapshot(covering);
        compacts.snapshot_length = Some(0);
        // While the log has priority, the background jobs wait.
        let (priority, ..) = storage.shared.take_priority();
        storage.write(&outside(), compacts).unwrap();
        drop(priority);
        if is_renamed {
            old_files::retire(&storage.shared, vec![name.clone()]).unwrap();
        }
        disk.limit(Some(0));

        disk.take_tape();
        let entry = vote(1).with_log(3, entries(1, 1, BLOCK));
        storage.write(&outside(), entry).unwrap();
        assert_eq!(last_index_after_a_crash(&disk), 3);
        // A power failure that keeps only changes of data must not leave an empty segment.
        for state in disk.take_tape() {
            let after = FakeDisk::new(state.crashed(|change, _| !state.changes_name(change)));
            assert!(after.file(&name).is_none() || !after.content(&name).is_empty());
        }
    }
}

#[test]
fn a_received_snapshot_without_space_frees_what_it_has_taken() {
    let (disk, mut storage) = lived(ONE, 2);
    let (store, half) = (storage.snapshot_store().unwrap(), vec![7; 4 * BLOCK]);
    disk.limit(Some(6 * BLOCK));
    store.receive(&received(0), &half).unwrap();
    let error = store.receive(&received(4), &half).unwrap_err();
    assert!(
        error.is_refusal() && error.to_string().contains("directory"),
        "{error}"
    );
    assert_eq!(disk.space(), Some(6 * BLOCK));
}

/// The log could not name it, and cannot delete it.
#[test]
fn a_snapshot_that_would_leave_no_space_is_abandoned() {
    let (disk, mut storage) = lived(ONE, 2);
    let store = storage.snapshot_store().unwrap();
    let mut state = |output: &mut dyn Write| output.write_all(&vec![7; 2 * BLOCK]);
    disk.limit(Some(2 * BLOCK + 1000));
    assert!(store.save(&head(0), &mut state).unwrap_err().is_refusal());
    disk.limit(Some(4 * BLOCK + 1000));
    store.save(&head(0), &mut state).unwrap();
    storage.write(&outside(), long_entry()).unwrap();
}

#[test]
fn a_write_whose_snapshot_has_no_space_changes_nothing() {
    let (disk, mut storage) = lived(ONE, 2);
    disk.limit(Some(2 * BLOCK));
    let both = long_entry().with_snapshot(snapshot(1, 1, 3 * BLOCK));
    assert!(storage.write(&outside(), both).unwrap_err().is_refusal());
    assert_eq!(last_index_after_a_crash(&disk), 1);
    storage.write(&outside(), long_entry()).unwrap();
    assert_eq!(last_index_after_a_crash(&disk), 2);
}

#[test]
fn the_log_fails_only_when_no_other_file_can_give_way() {
    for segments in ALL_SEGMENTS {
        let (disk, mut storage) = lived(segments, 1);
        for batch in cycles() {
            storage.write(&outside(), batch).unwrap();
        }
        disk.limit(Some(2_000));
        let mut last = storage.state.now.last;
        let error = loop {
            match storage.write(&outside(), vote(9).with_log(last + 1, entries(9, 1, 3_000))) {
                Ok(()) => last += 1,
                Err(error) => break error,
            }
        };
        assert!(!error.is_refusal(), "{error}");
        let names = disk.names().unwrap();
        assert!(
            names.iter().all(|name| name.contains("biglock")),
            "{names:?}"
        );
        assert!(
            disk.space() < Some(3_200),
            "{segments:?}: {:?}",
            disk.space()
        );
        assert_eq!(last_index_after_a_crash(&disk), last);
    }
}

#[test]
fn a_sync_of_the_log_that_finds_no_space_is_not_repeated() {
    for segments in ALL_SEGMENTS {
        let (disk, mut storage) = lived(segments, 2);
        disk.limit(Some(4 * BLOCK));
        disk.fail_after(Some(0));
        disk.take_tape();
        let error = storage.write(&outside(), long_entry()).unwrap_err();
        assert!(!error.is_refusal(), "{error}");
        assert_eq!(disk.take_tape().len(), 1, "{segments:?}");
        disk.fail_after(None);
        storage.write(&outside(), vote(2)).unwrap_err();
    }
}

#[test]
fn a_directory_opens_although_a_snapshot_has_filled_its_disk() {
    // The start replaces a segment that has no write.
    let (disk, mut storage) = lived(ONE, 0);
    let store = storage.snapshot_store().unwrap();
    store.receive(&received(0), &vec![7; 4 * BLOCK]).unwrap();
    let killed = FakeDisk::new(disk.state());
    killed.limit(Some(0));
    open(&killed).unwrap().write(&outside(), vote(1)).unwrap();
}

/// The log of a user, which needs a free block on this disk.
struct Beside(FakeDisk, MemoryStorage);

impl Storage for Beside {
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError> {
        self.1.load(outside)
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        if self.0.space() < Some(BLOCK) {
            Err(StorageError::no_room("the disk is full"))
        } else {
            self.1.write(outside, batch)
        }
    }
}

#[test]
fn snapshot_files_give_way_to_another_log() {
    let disk = FakeDisk::default();
    let (log, dir) = (Beside(disk.clone(), MemoryStorage::new()), disk.clone());
    let files = WithSnapshotFiles::open_in(log, Arc::new(dir), Sizes::default(), Clock::manual());
    let mut files = files.unwrap();
    let store = files.snapshot_store().unwrap();
    disk.limit(Some(4 * BLOCK + 1000));
    store.receive(&received(0), &vec![7; 4 * BLOCK]).unwrap();
    files.write(&outside(), vote(1)).unwrap();
    assert_eq!(disk.space(), Some(4 * BLOCK + 1000));
}

/// The log has preallocated space, but each update of the identity needs a new file.
#[test]
fn a_registry_that_does_not_fit_is_an_error_of_the_identity_file() {
    let disk = FakeDisk::default();
    let mut storage = open(&disk).unwrap();
    storage.identity(&outside()).unwrap();
    storage.write(&outside(), vote(1)).unwrap();
    disk.limit(Some(0));
    storage.write(&outside(), vote(1)).unwrap();
    let error = storage.write(&outside(), lost_files::registration(1));
    let error = error.unwrap_err().to_string();
    assert!(error.contains("identity.biglock: "), "{error}");
    assert!(error.contains("the disk has space"), "{error}");
}
