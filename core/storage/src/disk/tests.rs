//! A disk that fails, and a machine that crashes: the state in which the storage opens afterwards.

pub(crate) mod crashes;
mod damage;
mod descriptor_limit;
mod failures;
mod fake_disk;
mod full_disk;
mod long_log;
mod lost_files;
mod numbers;
mod old_files;
mod pace;
mod snapshot_leftovers;

use std::sync::Arc;
use std::time::Duration;

use biglock_base::Time;
use biglock_lock::{Clock, Outside};
use biglock_raft::{
    Batch, Entry, HardState, Members, NodeId, Payload, Position, Snapshot, Stored, Term,
};
use bytes::Bytes;

use super::files::{Directory, File, RealDirectory};
use super::log::segment;
use super::log::write_numbers::{self, WriteNumbers};
use super::shared::Shared;
use super::sizes::{BLOCK, Sizes};
use super::space::large_files;
use super::{DiskStorage, background};
use crate::{SnapshotStore, Storage, StorageError};
pub(crate) use fake_disk::FakeDisk;

pub(crate) const NODE: NodeId = NodeId(1);
const LONG: u64 = 64 << 20;

pub(crate) fn open(disk: &FakeDisk) -> Result<DiskStorage, StorageError> {
    DiskStorage::open_in(
        Arc::new(disk.clone()),
        NODE,
        Sizes::default(),
        Clock::manual(),
    )
}

pub(crate) fn shared(dir: impl Directory + 'static) -> Shared {
    Shared::new(Arc::new(dir), Sizes::default(), Clock::manual())
}

fn log_written(shared: &Shared, bytes: usize) {
    shared.enter("write", |state| state.log_bytes += bytes as u64);
}

fn pass_time(shared: &Shared) {
    let later = shared.monitor.clock().now() + Duration::from_secs(60);
    shared.monitor.tick(&mut outside(), later);
}

/// How a storage divides its log into segments.
#[derive(Clone, Copy, Debug)]
struct Segments {
    /// As [`Sizes::long`].
    long: u64,
    /// Whether files for segments are prepared although the log is short.
    prepared: bool,
}

const ONE: Segments = Segments {
    long: LONG,
    prepared: false,
};

const SHORT: Segments = Segments {
    long: 3_000,
    prepared: false,
};

/// Short segments in prepared files.
const PREPARED: Segments = Segments {
    prepared: true,
    ..SHORT
};

/// All ways in which a short life can have its segments.
const ALL_SEGMENTS: [Segments; 5] = [
    Segments { long: 0, ..SHORT },
    SHORT,
    PREPARED,
    ONE,
    Segments {
        prepared: true,
        ..ONE
    },
];

fn open_with(disk: &FakeDisk, segments: Segments) -> Result<DiskStorage, StorageError> {
    let mut storage = open(disk)?;
    storage.shared.sizes.long = segments.long;
    storage.shared.sizes.long_after_snapshot = segments.long / 4;
    if segments.prepared {
        storage.shared.sizes.shortest_spare = 4 << 10;
        storage.shared.sizes.longest_spare = 16 << 10;
    }
    Ok(storage)
}

pub(crate) fn outside() -> Outside {
    Outside::claim("test")
}

pub(crate) fn vote(term: u64) -> Batch {
    Batch::new(HardState {
        term: Term(term),
        voted_for: Some(NodeId(2)),
    })
}

pub(crate) fn entries(term: u64, many: u64, size: usize) -> Vec<Entry> {
    let entry = |number| Entry {
        term: Term(term),
        time: Time::from_nanos(number),
        payload: Payload::Command(vec![(number * 7 + term) as u8; size].into()),
    };
    (0..many).map(entry).collect()
}

pub(crate) fn snapshot(term: u64, index: u64, size: usize) -> Snapshot {
    Snapshot {
        last: Position {
            term: Term(term),
            index,
        },
        time: Time::from_nanos(5),
        members: Members::voting([NODE, NodeId(2)]),
        data: Bytes::from_iter((0..size).map(|at| (at / 3) as u8 ^ index as u8)),
    }
}

/// The batches of a storage's life: the initial members, appended entries, a replaced end, one
/// that is cut off, a snapshot in the middle of the log, one of several blocks beyond its end, and
/// an empty one.
pub(crate) fn life() -> Vec<Batch> {
    vec![
        vote(1).with_founders(Members::voting([NODE, NodeId(2)])),
        vote(1).with_log(1, entries(1, 1, 100)),
        vote(1).with_log(2, entries(1, 64, 10)),
        vote(2).with_log(60, entries(2, 30, 30)),
        vote(2).with_log(90, entries(2, 2, 900)),
        vote(3).with_log(91, vec![]),
        vote(3).with_snapshot(snapshot(2, 70, 300)),
        vote(3).with_log(85, entries(3, 8, 100)),
        vote(4)
            .with_snapshot(snapshot(3, 120, BLOCK + 1))
            .with_log(121, entries(4, 40, 40)),
        vote(4).with_snapshot(snapshot(4, 160, 0)),
        vote(5).with_log(161, entries(5, 3, 20)),
    ]
}

/// The batches of a busy storage: entries and a snapshot, again and again. Each snapshot has
/// another length than the two before.
fn cycles() -> Vec<Batch> {
    let cycle = |cycle: u64| {
        let first = cycle * 60;
        let log = move |part| {
            let entries = entries(cycle, 10, 100);
            vote(cycle).with_log(first + 10 * part - 59, entries)
        };
        let size = BLOCK * (1 + cycle as usize % 3) + 1;
        let snapshot = vote(cycle).with_snapshot(snapshot(cycle, first - 10, size));
        (0..6_u64).map(log).chain([snapshot])
    };
    (1..6).flat_map(cycle).collect()
}

/// The contents after each number of writes.
pub(crate) fn states(life: Vec<Batch>) -> Vec<Stored> {
    let mut states = vec![Stored::default()];
    for batch in life {
        let mut next = states[states.len() - 1].clone();
        next.apply(batch);
        states.push(next);
    }
    states
}

/// The storage after this many batches of its life.
fn lived(segments: Segments, writes: usize) -> (FakeDisk, DiskStorage) {
    let disk = FakeDisk::default();
    let mut storage = open_with(&disk, segments).unwrap();
    for batch in life().into_iter().take(writes) {
        storage.write(&outside(), batch).unwrap();
    }
    (disk, storage)
}
