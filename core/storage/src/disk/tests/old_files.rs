//! Old files, and their readers.

use std::fs;
use std::io::Read;

use biglock_base::codec;

use super::*;
use crate::disk::log::record::{self, Record};
use crate::disk::log::state::{Change, State};
use crate::disk::space::old_files::retire;

/// Releases up to 0.3.1 wrote a segment over an old one, and gave it an odd salt.
#[test]
fn a_segment_in_a_used_file_opens_and_continues() {
    let (disk, storage) = lived(ONE, 2);
    let (name, salt) = (segment::name(storage.segment.first), storage.segment.salt);
    drop(storage);
    let former = disk.content(&name);
    let (mut used, mut records) = (former[..16].to_vec(), &former[16..]);
    used[15] |= 1;
    while let Some((header, payload)) = record::read(&mut records, salt).unwrap() {
        if header.number == 0 {
            let state: State = codec::decode(&payload).unwrap();
            used.extend(Record::new(salt | 1, 0, &state, &[]).head);
        } else {
            let change: Change = codec::decode(&payload).unwrap();
            used.extend(Record::new(salt | 1, header.number, &change, &[]).head);
        }
    }
    used.extend(&former[16..]);
    disk.put(&name, &used);

    let mut expected = states(life()[..2].to_vec()).pop().unwrap();
    for term in [7, 8] {
        let mut storage = open(&disk).unwrap();
        assert_eq!(storage.dropped(), None);
        assert!(storage.load(&outside()).unwrap() == expected);
        storage.write(&outside(), vote(term)).unwrap();
        expected.apply(vote(term));
    }
}

/// The last segment of a node that was stopped or killed has space.
#[test]
fn a_sound_directory_opens_on_a_full_disk() {
    for is_killed in [false, true] {
        let (disk, mut storage) = lived(PREPARED, 1);
        for batch in cycles() {
            storage.write(&outside(), batch).unwrap();
        }
        let killed = FakeDisk::new(disk.state());
        drop(storage);
        let disk = if is_killed { killed } else { disk };
        disk.limit(Some(0));
        let mut storage = open(&disk).unwrap();
        storage.write(&outside(), vote(8)).unwrap();
    }
}

#[test]
fn a_snapshot_is_freed_when_its_last_reader_ends() {
    let (disk, mut storage) = lived(ONE, 2);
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
    assert_eq!(old_files(&disk), 1, "a reader keeps no other file");
    drop(first);
    storage.run_jobs();
    assert_eq!(old_files(&disk), 0);
}

#[test]
fn no_old_file_stays_without_an_open_storage() {
    let (disk, storage) = lived(PREPARED, life().len());
    disk.put("log-000000000001.old", b"records");
    disk.put("snapshot-000000000001-1.old", b"blocks");
    // A process that is killed leaves them.
    let killed = FakeDisk::new(disk.state());
    let after = open(&killed).unwrap();
    assert_eq!(old_files(&killed), 0);
    drop((storage, after));
    assert_eq!(old_files(&disk), 0);
}

fn old_files(disk: &FakeDisk) -> usize {
    let names = disk.names().unwrap();
    names.iter().filter(|name| name.ends_with(".old")).count()
}

fn real() -> (tempfile::TempDir, Shared) {
    let temporary = tempfile::tempdir().unwrap();
    let dir = RealDirectory::make(&temporary.path().join("data")).unwrap();
    (temporary, shared(dir))
}

/// Programs for backups create hard links instead of copies.
#[test]
fn a_hard_link_to_a_deleted_file_keeps_its_content() {
    let (temporary, shared) = real();
    let (file, link) = (
        shared.dir.path("log-1.biglock"),
        temporary.path().join("copy"),
    );
    let content = vec![7; 3 * shared.sizes.freed as usize];
    fs::write(&file, &content).unwrap();
    fs::hard_link(&file, &link).unwrap();
    retire(&shared, vec!["log-1.biglock".into()]).unwrap();
    background::run(&shared, false);
    assert_eq!(shared.dir.names().unwrap(), [""; 0]);
    assert!(fs::read(link).unwrap() == content);
}
