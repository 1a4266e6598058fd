//! A disk that fails while the machine goes on.

use std::io::{BufWriter, Write};

use biglock_raft::SnapshotHead;

use super::*;

/// After a failed sync the cache returns data that the disk does not have. A storage that is opened
/// again must not acknowledge it: the next crash of the machine would remove it.
#[test]
fn after_a_failed_sync_only_what_is_on_the_disk_counts() {
    let states = states(life());
    let (mut absent, mut complete) = (0, 0);
    for segments in ALL_SEGMENTS {
        for (number, batch) in life().into_iter().enumerate() {
            for syncs in 0.. {
                let name = format!("{segments:?}: write {}, sync {syncs}", number + 1);
                let (disk, mut storage) = lived(segments, number);
                disk.fail_after(Some(syncs));
                let Err(error) = storage.write(&outside(), batch.clone()) else {
                    assert!(syncs > 0, "{name}: it is not durable");
                    break;
                };
                let error = error.to_string();
                assert!(error.contains("the disk is gone"), "{error}");
                let dir = format!("directory{}", std::path::MAIN_SEPARATOR);
                assert!(error.contains(&dir), "{error}");
                // A disk that works again may have lost something.
                disk.fail_after(None);
                storage.write(&outside(), vote(9)).unwrap_err();
                drop(storage);

                // The disk also fails when the node starts again, until it does not.
                let mut found = None;
                for syncs in 0.. {
                    disk.fail_after(Some(syncs));
                    if let Ok(mut storage) = open_with(&disk, segments) {
                        found = Some(storage.load(&outside()).unwrap());
                        break;
                    }
                }
                disk.fail_after(None);
                let found = found.unwrap();
                match &found {
                    found if *found == states[number] => absent += 1,
                    found if *found == states[number + 1] => complete += 1,
                    _ => panic!("{name}: {found:?}"),
                }
                let after = FakeDisk::new(disk.state().crashed(|_, _| false));
                let mut storage = open(&after).unwrap_or_else(|error| panic!("{name}: {error}"));
                assert_eq!(storage.load(&outside()).unwrap(), found, "{name}");

                // The same with further writes before the crash.
                let mut storage = open_with(&disk, segments).unwrap();
                let mut expected = found;
                for term in 9..12 {
                    let next = expected.log.last().index + 1;
                    let batch = vote(term).with_log(next, entries(term, 1, 5));
                    storage.write(&outside(), batch.clone()).unwrap();
                    expected.apply(batch);
                }
                let after = FakeDisk::new(disk.state().crashed(|_, _| false));
                let mut storage = open(&after).unwrap_or_else(|error| panic!("{name}: {error}"));
                assert_eq!(storage.load(&outside()).unwrap(), expected, "{name}");
            }
        }
    }
    assert!(absent > 10 && complete > 10, "{absent} {complete}");
}

#[test]
fn a_new_node_whose_disk_fails_is_created_again() {
    for syncs in 0.. {
        let disk = FakeDisk::default();
        disk.fail_after(Some(syncs));
        let done = open(&disk).is_ok();
        disk.fail_after(None);
        let mut storage = open(&disk).unwrap();
        assert!(storage.is_new());
        storage.write(&outside(), vote(1)).unwrap();
        let after = FakeDisk::new(disk.state().crashed(|_, _| false));
        assert!(!open(&after).unwrap().is_new(), "sync {syncs}");
        if done {
            assert!(syncs > 0);
            return;
        }
    }
}

#[test]
fn a_full_disk_is_an_error_and_what_was_acknowledged_is_there() {
    for segments in ALL_SEGMENTS {
        for space in (0..40_000).step_by(1_013) {
            let disk = FakeDisk::default();
            let mut storage = open_with(&disk, segments).unwrap();
            disk.limit(Some(space));
            let mut acknowledged = Stored::default();
            let (error, last) = loop {
                let next = acknowledged.log.last().index + 1;
                let mut batch = vote(1).with_log(next, entries(1, 3, 300));
                if next % 4 == 0 {
                    // Longer than the file that it overwrites.
                    let size = 100 * next as usize;
                    batch = batch.with_snapshot(snapshot(1, next - 1, size));
                }
                match storage.write(&outside(), batch.clone()) {
                    Ok(()) => acknowledged.apply(batch),
                    Err(error) => break (error.to_string(), batch),
                }
            };
            assert!(error.contains("the disk has space"), "{error}");
            drop(storage);
            disk.limit(None);
            let mut storage = open(&disk).unwrap();
            let found = storage.load(&outside()).unwrap();
            // The record may be complete, although there was no space behind it.
            let absent = found == acknowledged;
            acknowledged.apply(last);
            assert!(absent || found == acknowledged, "{segments:?}: {space}");
        }
    }
}

/// A buffer that is dropped after an error writes its contents once more.
#[test]
fn a_snapshot_without_space_is_an_error_and_leaves_no_file() {
    let head = SnapshotHead {
        last: snapshot(1, 1, 0).last,
        time: Time::from_nanos(5),
        members: Members::voting([NODE]),
        length: 0,
    };
    for ignored in [false, true] {
        let (disk, mut storage) = lived(ONE, 2);
        let before = disk.names().unwrap();
        disk.limit(Some(BLOCK * 3 / 2));
        let mut state = |output: &mut dyn Write| {
            let mut output = BufWriter::with_capacity(BLOCK, output);
            let written = (0..4_000).try_for_each(|_| output.write_all(&[7; 100]));
            if ignored { Ok(()) } else { written }
        };
        let store = storage.snapshot_store().unwrap();
        let error = store.save(&head, &mut state).unwrap_err().to_string();
        assert!(error.contains("the disk has space"), "{error}");
        assert_eq!(disk.names().unwrap(), before);
    }
}

/// A sync of the log waits for what the snapshot thread has written and not synced.
#[test]
fn a_large_snapshot_never_leaves_much_to_write() {
    let (disk, mut storage) = lived(ONE, 2);
    disk.take_tape();
    let head = SnapshotHead {
        last: snapshot(1, 1, 0).last,
        time: Time::from_nanos(5),
        members: Members::voting([NODE]),
        length: 0,
    };
    const MIB: usize = 1 << 20;
    let mut state = |output: &mut dyn Write| output.write_all(&vec![7; 12 * MIB]);
    let store = storage.snapshot_store().unwrap();
    store.save(&head, &mut state).unwrap();
    let unsynced = disk.take_tape().into_iter().map(|at| at.unsynced_bytes());
    let most = unsynced.max().unwrap();
    assert!((MIB / 4..MIB / 2).contains(&most), "{most} bytes");
}

/// A sync of the log waits while the file system frees a file.
#[test]
fn a_large_file_is_deleted_in_parts() {
    const MIB: usize = 1 << 20;
    let (disk, mut storage) = lived(ONE, 2);
    let large = vote(3).with_snapshot(snapshot(1, 1, 14 * MIB));
    storage.write(&outside(), large).unwrap();
    let last = snapshot(1, 1, 0).last;
    let image = disk.state();
    let freed = |is_read: bool| {
        let disk = FakeDisk::new(image.clone());
        let storage = open(&disk).unwrap();
        let reader = is_read.then(|| storage.snapshots.open(last).unwrap());
        disk.take_tape();
        large_files::remove(&storage.shared, "snapshot-000000000001-1.biglock").unwrap();
        drop(reader);
        disk.sync().unwrap();
        let bytes: Vec<usize> = disk.take_tape().iter().map(|at| at.bytes()).collect();
        let parts = bytes.windows(2).map(|pair| pair[0] - pair[1]);
        parts.collect::<Vec<usize>>()
    };
    assert_eq!(freed(true).iter().sum::<usize>(), 0, "a reader needs it");
    let parts = freed(false);
    assert!(parts.iter().sum::<usize>() >= 12 * MIB, "{parts:?}");
    assert!(parts.iter().all(|part| *part <= MIB), "{parts:?}");
}

/// A change of a term or an entry costs one sync, whatever else the storage does.
#[test]
fn a_write_is_one_sync() {
    let disk = FakeDisk::default();
    let mut storage = open(&disk).unwrap();
    storage.write(&outside(), vote(1)).unwrap();
    for first in 1..200 {
        disk.take_tape();
        let batch = vote(1).with_log(first, entries(1, 1, 512));
        storage.write(&outside(), batch).unwrap();
        assert_eq!(disk.take_tape().len(), 1, "entry {first}");
    }
}

/// To make a file longer, a sync has to wait for the journal of the file system.
#[test]
fn no_write_to_a_busy_log_makes_a_file_longer() {
    let disk = FakeDisk::default();
    let segments = Segments {
        prepared: true,
        ..ONE
    };
    let mut storage = open_with(&disk, segments).unwrap();
    let mut grown = 0;
    for first in 1..200 {
        disk.take_tape();
        let before = disk.state().bytes();
        let batch = vote(1).with_log(first, entries(1, 1, 512));
        storage.write(&outside(), batch).unwrap();
        grown += usize::from(disk.take_tape()[0].bytes() > before);
    }
    assert!(grown <= 1, "{grown} writes, and only the first may do it");
    assert!(storage.segments.len() > 3);
}
