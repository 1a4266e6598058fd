//! Another program changes the files of an open storage.

use super::super::lost_files;
use super::super::snapshot::format;
use super::*;

fn warns(storage: &DiskStorage) -> bool {
    lost_files::check(&storage.shared).unwrap();
    storage.shared.enter("test", |state| state.has_lost_files())
}

fn active_log(storage: &DiskStorage) -> String {
    segment::name(storage.segment.first)
}

fn empty_log(disk: &FakeDisk, storage: &DiskStorage) {
    disk.open(&active_log(storage)).unwrap().shorten(0).unwrap();
}

fn delete_snapshot(disk: &FakeDisk, storage: &DiskStorage) {
    let _ = disk.remove(&format::name(storage.state.now.snapshot, format::COMPLETE));
}

fn after_power_failure(disk: &FakeDisk) -> Option<Stored> {
    // Make the other program's changes durable too.
    for name in disk.names().unwrap() {
        disk.open(&name).unwrap().sync().unwrap();
    }
    disk.sync().unwrap();
    let disk = FakeDisk::new(disk.state().crashed(|_, _| false));
    open(&disk).ok()?.load(&outside()).ok()
}

#[test]
fn a_warning_lasts_as_long_as_a_restart_would_lose_data() {
    let (life, states) = (life(), states(life()));
    for segments in ALL_SEGMENTS {
        for harm in [empty_log, delete_snapshot] {
            // Leave at least the last snapshot to come.
            for before in 0..life.len() - 1 {
                let (disk, mut storage) = lived(segments, before);
                harm(&disk, &storage);
                for (writes, expected) in states.iter().enumerate().skip(before) {
                    let is_lost = after_power_failure(&disk).as_ref() != Some(expected);
                    assert_eq!(warns(&storage), is_lost, "{segments:?}, {before}, {writes}");
                    if let Some(mut batch) = life.get(writes).cloned() {
                        // Trailing entries keep a lost segment in the directory.
                        batch.keep_from = Some(1);
                        storage.write(&outside(), batch).unwrap();
                    }
                }
                assert!(!warns(&storage), "{segments:?}, {before}");
            }
        }
    }
}

#[test]
fn a_later_write_does_not_hide_that_the_log_was_overwritten() {
    for is_old_copy in [false, true] {
        let (disk, mut storage) = lived(ONE, 2);
        let name = active_log(&storage);
        let copy = disk.content(&name);
        storage.write(&outside(), vote(2)).unwrap();
        if is_old_copy {
            assert!(!warns(&storage));
            disk.open(&name).unwrap().write_at(0, &copy).unwrap();
        } else {
            empty_log(&disk, &storage);
        }
        storage.write(&outside(), vote(3)).unwrap();
        assert!(warns(&storage), "{is_old_copy}");
    }
}

#[test]
fn files_from_before_the_start_are_checked() {
    for harm in [empty_log, delete_snapshot] {
        let (disk, _) = lived(ONE, 8);
        let storage = open(&disk).unwrap();
        assert!(!warns(&storage));
        harm(&disk, &storage);
        assert!(warns(&storage));
    }
}

#[test]
fn a_lost_log_is_still_written_if_no_new_segment_fits() {
    let (disk, mut storage) = lived(ONE, 2);
    let name = active_log(&storage);
    disk.open(&name).unwrap().write_at(0, &[0; 100]).unwrap();
    assert!(warns(&storage));
    disk.limit(Some(0));
    storage.write(&outside(), vote(2)).unwrap();
    assert_eq!(active_log(&storage), name);
    assert!(warns(&storage));
    disk.limit(None);
    let batch = vote(2).with_snapshot(snapshot(1, 1, 10));
    storage.write(&outside(), batch).unwrap();
    assert!(!warns(&storage));
}

#[test]
fn compaction_and_a_full_disk_cause_no_warning() {
    for segments in ALL_SEGMENTS {
        for room in [None, Some(0), Some(5_000), Some(20_000), Some(3 * BLOCK)] {
            let (disk, mut storage) = lived(segments, 0);
            disk.limit(room);
            for batch in cycles() {
                let written = storage.write(&outside(), batch);
                assert!(written.is_ok() || room.is_some());
                assert!(!warns(&storage), "{segments:?}, {room:?}");
            }
        }
    }
}

#[test]
fn the_snapshot_that_a_wrapped_storage_loads_is_checked() {
    let (disk, mut log) = (FakeDisk::default(), crate::MemoryStorage::new());
    let taken = snapshot(1, 5, 10);
    let name = format::name(taken.last, format::COMPLETE);
    log.write(&outside(), vote(1).with_snapshot(taken)).unwrap();
    let (folder, sizes) = (Arc::new(disk.clone()), Sizes::default());
    let mut files = crate::WithSnapshotFiles::open_in(log, folder, sizes, Clock::manual()).unwrap();
    let (store, monitor) = (files.snapshot_store().unwrap(), files.monitor());
    files.load(&outside()).unwrap();
    let warns = || {
        store.check_files().unwrap();
        monitor.enter(&mut outside(), "test", |state| state.has_lost_files())
    };
    assert!(!warns());
    disk.remove(&name).unwrap();
    assert!(warns());
}
