//! Replay of a log with many small records: the memory that it needs, and the entries it finds.

use std::fs;
use std::sync::Arc;

use biglock::disk_parts::{Directory, Sizes, salvage};
use biglock::raft::Log;
use biglock::{
    Batch, Clock, DiskStorage, Entry, NodeId, Payload, SessionRequest, StorageError, Stored, Term,
    Time,
};
use biglock_doubles::data_dir::{WRITES, load, open, snapshot, state, write};
use biglock_doubles::disk::FakeDisk;
use fastrand::Rng;
use tempfile::TempDir;

use crate::{FILE, dir};

/// The memory that does not depend on the length of the log, such as the read buffer.
const BUFFERS: usize = 200 << 10;

/// An entry with a command of `length` bytes. Every other index has a command of a session.
fn entry(term: u64, index: u64, length: usize) -> Entry {
    let command = vec![index as u8 | 1; length].into();
    let payload = match index % 2 {
        0 => Payload::Command(command),
        _ => Payload::Session(Box::new(SessionRequest::Call {
            session: 1,
            sequence: index,
            seen: index,
            command,
        })),
    };
    Entry {
        term: Term(term),
        time: Time::from_nanos(index),
        payload,
    }
}

fn record(term: u64, first: u64, count: u64, length: usize) -> Batch {
    let entries = (first..first + count).map(|index| entry(term, index, length));
    Batch::new(state(term, None)).with_log(first, Vec::from_iter(entries))
}

/// The records of a log with the entries 1 to `last`.
fn records(last: u64, per_record: u64, length: usize) -> impl Iterator<Item = Batch> {
    let firsts = (1..=last).step_by(per_record as usize);
    firsts.map(move |first| record(1, first, per_record.min(last + 1 - first), length))
}

/// Uses short segments, so that a log spans many of them and has little preallocated space.
fn open_fake(disk: &FakeDisk) -> Result<DiskStorage, StorageError> {
    let mut sizes = Sizes::default();
    sizes.long = 32 << 10;
    DiskStorage::open_in(Arc::new(disk.clone()), NodeId(1), sizes, Clock::manual())
}

fn disk_with(batches: impl IntoIterator<Item = Batch>) -> FakeDisk {
    let disk = FakeDisk::default();
    let mut storage = open_fake(&disk).unwrap();
    for batch in batches {
        write(&mut storage, &batch);
        // The fake disk would slow down as the writes to this file pile up without an fsync.
        disk.open(WRITES).unwrap().sync().unwrap();
    }
    disk
}

/// Copies the files to a real directory, so that a measurement does not count the fake disk's
/// memory.
fn real_copy(disk: &FakeDisk) -> TempDir {
    let dir = dir();
    for name in disk.names().unwrap() {
        fs::write(dir.path().join(&name), disk.content(&name)).unwrap();
    }
    dir
}

fn peak_of(work: impl FnOnce()) -> usize {
    allocation_counter::measure(work).bytes_max as usize
}

/// The memory of a leader's log that has received the entries 1 to `last`, plus 15%.
fn allowance(last: u64, length: usize) -> usize {
    let entries = (1..=last).map(|index| entry(1, index, length));
    peak_of(|| drop(Log::from_iter(entries))) * 115 / 100 + BUFFERS
}

#[test]
fn a_start_needs_about_as_much_memory_as_the_log_of_a_serving_node() {
    let tiny = [1, 2, 7].map(|per_record| (8_000, per_record, 20));
    let others = [(4_000, 1, 200), (2_000, 1, 900), (2_000, 1, 1_000)];
    for (last, per_record, length) in tiny.into_iter().chain(others) {
        let dir = real_copy(&disk_with(records(last, per_record, length)));
        let peak = peak_of(|| assert_eq!(load(&mut open(dir.path(), 1)).log.last().index, last));
        let allowed = allowance(last, length);
        assert!(
            peak <= allowed,
            "{peak} > {allowed}, with {per_record} × {length} bytes in a record"
        );
    }
}

#[test]
fn salvage_keeps_small_entries_compactly() {
    let (last, length) = (16_000, 20);
    let dir = real_copy(&disk_with(records(last, 1, length)));
    // This damage loses no entry.
    let mut file = fs::read(dir.path().join(FILE)).unwrap();
    file[0] ^= 1;
    fs::write(dir.path().join(FILE), file).unwrap();
    let peak = peak_of(|| drop(salvage(dir.path(), NodeId(1)).unwrap().unwrap()));
    // Writing the new log clones each command, which allocates its reference count.
    let allowed = allowance(last, length) + 24 * last as usize;
    assert!(peak <= allowed, "{peak} > {allowed}");
    let kept = Log::from_iter((1..=last).map(|index| entry(1, index, length)));
    assert!(load(&mut open(dir.path(), 1)).log == kept);
}

#[test]
fn compaction_frees_replayed_entries_before_it_reaches_the_end_of_the_log() {
    for (last, length) in [(3_000, 20), (50, 60_000)] {
        let disk = disk_with(records(last, 1, length));
        let mut log = load(&mut open_fake(&disk).unwrap()).log;
        let heap = allocation_counter::measure(|| drop(log.compact_to(last / 2)));
        let freed = -heap.bytes_current;
        assert!(freed >= last as i64 / 4 * length as i64, "{freed}");
    }
}

/// Replay collects up to 1,024 entries into one allocation, so the indexes surround that boundary.
#[test]
fn a_truncation_or_a_snapshot_can_be_anywhere_in_a_series_of_small_records() {
    const LAST: u64 = 1_030;
    let before = disk_with(records(LAST, 1, 5)).state();
    let mut stored = Stored::default();
    records(LAST, 1, 5).for_each(|batch| stored.apply(batch));
    for index in [1, 500, 1_023, 1_024, 1_025, 1_026, LAST, LAST + 1] {
        let compact = Batch::new(state(2, None)).with_snapshot(snapshot(1, index, "the state"));
        let overwrite = [0, 1, 7, 8].map(|count| record(2, index, count, 5));
        let both = overwrite.clone().map(|mut batch| {
            batch.snapshot.clone_from(&compact.snapshot);
            batch
        });
        for batch in overwrite.into_iter().chain(both).chain([compact]) {
            let (disk, mut expected) = (FakeDisk::new(before.clone()), stored.clone());
            expected.apply(batch.clone());
            let next = record(2, expected.log.last().index + 1, 1, 5);
            write(&mut open_fake(&disk).unwrap(), &batch);
            assert!(
                load(&mut open_fake(&disk).unwrap()) == expected,
                "{batch:?}"
            );
            write(&mut open_fake(&disk).unwrap(), &next);
            expected.apply(next);
            assert!(
                load(&mut open_fake(&disk).unwrap()) == expected,
                "{batch:?}"
            );
        }
    }
}

#[test]
fn records_of_mixed_sizes_have_the_defined_effect() {
    for seed in 0..30 {
        let (mut random, disk) = (Rng::with_seed(seed), FakeDisk::default());
        let (mut storage, mut expected) = (open_fake(&disk).unwrap(), Stored::default());
        for term in 1..60 {
            let (before, last) = (expected.log.before().index, expected.log.last().index);
            let count = random.choice([0, 1, 1, 1, 2, 7, 8, 20]).unwrap();
            let length = match random.u8(..20) {
                0 if count <= 2 => 600_000,
                _ => random.choice([0, 20, 20, 944, 945, 992, 993]).unwrap(),
            };
            let batch = match random.u8(..12) {
                0 => Batch::new(state(term, Some(2))),
                1 => record(term, random.u64(before..=last) + 1, count, length),
                2 => {
                    let index = random.u64(before + 1..last + 3);
                    let of = expected.log.term_at(index).unwrap_or(Term(term));
                    Batch::new(state(term, None)).with_snapshot(snapshot(of.0, index, "the state"))
                }
                _ => record(term, last + 1, count, length),
            };
            write(&mut storage, &batch);
            expected.apply(batch);
            if term % 10 == 9 {
                drop(storage);
                storage = open_fake(&disk).unwrap();
                assert!(load(&mut storage) == expected, "seed {seed}, term {term}");
            }
        }
    }
}

#[test]
fn an_impossible_term_is_refused_unless_its_entry_was_overwritten() {
    let stale = Batch::new(state(2, None)).with_log(3, vec![entry(1, 3, 5)]);
    let mut batches = vec![record(2, 1, 1, 5), record(2, 2, 1, 5), stale];
    let why = open_fake(&disk_with(batches.clone())).unwrap_err();
    assert!(why.to_string().contains("entry 3 is of term 1"), "{why}");
    batches.push(record(2, 3, 1, 5));
    let log = load(&mut open_fake(&disk_with(batches)).unwrap()).log;
    assert_eq!(log, Log::from_iter((1..=3).map(|at| entry(2, at, 5))));
}

#[test]
fn a_damaged_segment_is_skipped_if_a_snapshot_and_small_records_replace_it() {
    let disk = disk_with([record(1, 1, 1, 40_000)]);
    let mut damaged = disk.content(FILE);
    damaged[0] ^= 1;
    let mut storage = open_fake(&disk).unwrap();
    let compact = Batch::new(state(1, None)).with_snapshot(snapshot(1, 2, "the state"));
    for batch in [record(1, 2, 1, 5), compact, record(1, 3, 1, 5)] {
        write(&mut storage, &batch);
    }
    let (expected, dir) = (load(&mut storage), real_copy(&disk));
    fs::write(dir.path().join(FILE), damaged).unwrap();
    assert_eq!(load(&mut open(dir.path(), 1)), expected);
}
