//! The entries that a reader of the log finds while the storage writes.

use std::collections::BTreeSet;
use std::sync::Arc;

use biglock::raft::{AppendResult, Conflict};
use biglock::{Batch, Change, Config, DiskStorage, Entry, LogReader, NodeId, Storage};
use biglock_doubles::cluster::{appended, as_append};
use biglock_doubles::data_dir::{entry, open, snapshot, state, vote, write};
use biglock_doubles::manual_time::tick;

use crate::dir;
use crate::scripted::Scripted;

fn commands(term: u64, many: u64, size: usize) -> Vec<Entry> {
    let command = |number| entry(term, &format!("{term}.{number}{}", "-".repeat(size)));
    (0..many).map(command).collect()
}

fn now(term: u64) -> Batch {
    Batch::new(state(term, None))
}

fn reader(storage: &mut DiskStorage) -> Arc<dyn LogReader> {
    storage.log_reader().expect("the storage has a reader")
}

/// Reads all entries from `first` on, in steps of limited size.
fn read(reader: &dyn LogReader, first: u64, last: u64, bytes: usize) -> Vec<Entry> {
    let mut all = Vec::new();
    while first + (all.len() as u64) <= last {
        let next = first + all.len() as u64;
        let found = reader.entries(next, last, bytes).expect("they are there");
        let size: usize = found.iter().map(Entry::size).sum();
        assert!(found.len() == 1 || size <= bytes, "{size} of {bytes}");
        all.extend(found.iter().cloned());
    }
    all
}

#[test]
fn it_reads_the_entries_that_count() {
    let dir = dir();
    let mut storage = open(dir.path(), 1);
    let reader_before = reader(&mut storage);
    let mut expected: Vec<Entry> = Vec::new();
    for (first, new) in [
        (1, commands(1, 10, 3)),
        // One record that is longer than the distance between two places of the index.
        (11, commands(1, 300, 1_000)),
        // The end is replaced by more entries, by fewer, and by none.
        (290, commands(2, 50, 20)),
        (300, commands(3, 2, 20)),
        (250, vec![]),
        (250, commands(4, 3, 20)),
        (253, commands(4, 1, 100_000)),
    ] {
        expected.truncate(first as usize - 1);
        expected.extend(new.iter().cloned());
        write(&mut storage, &now(4).with_log(first, new));
        vote(&mut storage, state(4, None));
        let last = expected.len() as u64;
        for reader in [&reader_before, &reader(&mut storage)] {
            for (from, bytes) in [(1, 1), (1, 5_000), (7, 1 << 20), (last, 0)] {
                let found = read(&**reader, from, last, bytes);
                assert!(found == expected[from as usize - 1..], "{first} {from}");
            }
            let error = reader.entries(last + 1, last + 1, 9).unwrap_err();
            assert!(error.to_string().contains("does not have entry"), "{error}");
        }
    }
    drop(storage);
    let mut storage = open(dir.path(), 1);
    assert!(read(&*reader(&mut storage), 1, 253, 9_000) == expected);
}

#[test]
fn it_keeps_the_covered_entries_that_a_follower_needs() {
    let dir = dir();
    let mut storage = open(dir.path(), 1);
    let reader = reader(&mut storage);
    // Long enough for several segments.
    for step in 0..40 {
        write(
            &mut storage,
            &now(1).with_log(1 + 10 * step, commands(1, 10, 20_000)),
        );
        if step % 10 == 5 {
            let last = 10 * step;
            let mut batch = now(1).with_snapshot(snapshot(1, last, "state"));
            batch.keep_from = Some(last - 35);
            write(&mut storage, &batch);
            let found = read(&*reader, last - 35, last + 10, 50_000);
            assert_eq!(found.len(), 46);
            // The segment may still have earlier ones, but not those before the last snapshot.
            if step > 10 {
                reader.entries(last - 100, last, 9).unwrap_err();
            }
        }
    }
    let segments = || {
        let files = std::fs::read_dir(dir.path()).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        BTreeSet::from_iter(names.filter(|name| name.starts_with("log-")))
    };
    // A new segment begins only once a background thread has prepared its file.
    let (newest, mut last) = (segments().pop_last(), 400);
    while segments().pop_last() == newest {
        assert!(last < 20_000, "no new segment begins");
        write(
            &mut storage,
            &now(1).with_log(last + 1, commands(1, 1, 20_000)),
        );
        last += 1;
    }
    write(
        &mut storage,
        &now(1).with_snapshot(snapshot(1, last, "state")),
    );
    reader.entries(last, last, 9).unwrap_err();
    vote(&mut storage, state(2, None));
    // Waits until the old files are deleted.
    drop(storage);
    assert!(
        segments().pop_first() > newest,
        "the old segments are deleted"
    );
}

/// A node may keep its reader and its snapshot store after its storage was dropped.
#[test]
fn it_does_not_keep_the_directory_in_use() {
    let dir = dir();
    let mut storage = open(dir.path(), 1);
    let (reader, snapshots) = (reader(&mut storage), storage.snapshot_store());
    write(&mut storage, &now(1).with_log(1, commands(1, 3, 3)));
    reader.entries(1, 3, 100).unwrap();
    drop(storage);
    let mut storage = open(dir.path(), 1);
    reader.entries(1, 3, 100).unwrap_err();
    let head = biglock::SnapshotHead {
        last: snapshot(1, 2, "").last,
        time: snapshot(1, 2, "").time,
        members: snapshot(1, 2, "").members,
        length: 0,
    };
    let saved = snapshots.unwrap().save(&head, &mut |_| Ok(()));
    assert!(saved.unwrap_err().to_string().contains("closed"));
    write(&mut storage, &now(1).with_log(4, commands(1, 1, 3)));
}

#[test]
fn entries_from_disk_follow_a_snapshot_that_was_replaced_during_its_transfer() {
    let (dir, mut config) = (dir(), Config::new(1, [1]));
    config.snapshot_after_bytes = 20_000;
    let leader = Scripted::start(config, open(dir.path(), 1), ());
    let put = || drop(leader.node.propose(vec![0; 500]).unwrap().wait().unwrap());
    let prev_index = || {
        leader
            .take_sent()
            .iter()
            .find_map(|sent| Some(as_append(sent)?.0.0))
    };
    tick(&leader.node, 900);
    let sent = leader.node.snapshot().unwrap().index;
    // This evicts the first entries from memory, but does not trigger a snapshot.
    (0..25).for_each(|_| put());
    let (id, address) = (NodeId(2), String::new());
    leader
        .node
        .change_members(&Change::AddLearner { id, address })
        .unwrap();
    tick(&leader.node, 1000);
    let (prev, term, first) = (prev_index().unwrap(), None, 1);
    leader.deliver(
        1,
        appended(AppendResult::Conflict(Conflict { prev, term, first })),
    );
    assert!(
        leader.node.status().details.followers[&id]
            .snapshot
            .is_some()
    );
    leader.node.snapshot().unwrap();
    leader.take_sent();
    leader.deliver(1, appended(AppendResult::Matched(sent)));
    assert_eq!(prev_index(), Some(sent));
}
