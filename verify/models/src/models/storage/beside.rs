//! Models of `WithSnapshotFiles`, which adds snapshot files to another storage's log.
//!
//! The models reuse the workloads, crashes and errors of [`super::faults`], and run each workload
//! in a single interleaving. Each execution opens a storage at most four times, because opening a
//! storage spawns a thread, and loom allows only four spawned threads.

use std::sync::{Arc, Mutex, OnceLock};

use biglock::disk_parts::Directory;
use biglock::{Batch, Clock, MemoryStorage, Outside, Snapshot, Storage, WithSnapshotFiles};
use biglock_doubles::disk::State;

use super::dir::ModelDirectory;
use super::faults::{Crash, LIFE, OPERATIONS, choose, describe, go_on, list_crashes};
use super::reference::{Reference, snapshot};
use super::workload::Step::{Append, Close, Jobs, Put, Reopen, Vote};
use super::workload::{Driver, Layout, save};
use crate::checker;
use crate::world::{World, at};

/// The storage is loaded while its files are checked. The check must not report a loss, but a later
/// one must notice that the loaded snapshot is deleted.
pub fn loaded(world: &World) {
    let dir = ModelDirectory::new(world, State::default());
    let (files, sizes) = (Arc::new(dir.clone()), Layout::Prepared.sizes());
    let (mut log, stored) = (MemoryStorage::new(), snapshot(at(1, 2), 20));
    let written = log.write(&Outside::claim("disk"), naming(&stored));
    written.expect("the log is in memory");
    let storage = WithSnapshotFiles::open_in(log, files, sizes, Clock::manual());
    let mut storage = storage.expect("the directory is sound");
    let (store, monitor) = (
        storage.snapshot_store().expect("it has one"),
        storage.monitor(),
    );
    save(&*store, &stored).expect("the directory is sound");
    // The storage thread runs until it sleeps.
    checker::yield_now();
    world.run.forget();
    world.run.register_lock(monitor.clone());
    let warns = move |outside: &mut Outside| {
        monitor.enter(outside, "look for a warning", |state| {
            state.has_lost_files()
        })
    };
    let storage = Arc::new(Mutex::new(storage));
    let (loading, has_warned) = (storage.clone(), warns.clone());
    world.thread("disk", move |outside| {
        assert!(!has_warned(outside), "a sound disk causes a warning");
        let loaded = loading.lock().unwrap().load(outside);
        loaded.expect("the snapshot is saved");
    });
    let (checked, has_warned) = (store.clone(), warns.clone());
    world.thread("transfer", move |outside| {
        assert!(!has_warned(outside), "a sound disk causes a warning");
        checked.check_files().expect("the directory is sound");
    });
    let there = world.clone();
    world.finally(move || {
        checker::stop_exploring();
        assert!(
            !warns(&mut Outside::caller()),
            "a sound disk causes a warning"
        );
        let deleted = dir.remove("snapshot-000000000002-1.biglock");
        deleted.expect("the loaded snapshot has a file");
        store.check_files().expect("the loss does not stop a node");
        assert!(warns(&mut Outside::caller()), "the loss goes unnoticed");
        there.reached("a lost snapshot is reported");
        drop(storage);
    });
}

fn naming(saved: &Snapshot) -> Batch {
    let mut batch = Batch::default();
    batch.snapshot_length = Some(saved.data.len() as u64);
    batch.with_snapshot(Snapshot {
        data: Default::default(),
        ..saved.clone()
    })
}

pub fn workloads(world: &World) {
    let (mut steps, operations) = match world.choose(0..=LIFE.len()) {
        0 => (vec![Reopen, Vote, Put(1600), Append(3, 150), Jobs], 2),
        chapters => (LIFE[..chapters].concat(), 1),
    };
    let known = steps.len();
    for _ in 0..operations {
        steps.extend(*choose(world, OPERATIONS));
    }
    steps.extend([Jobs]);
    let mut driver = Driver::empty(world, Layout::OtherLog);
    driver.run(&steps[..known]);
    describe(world, format!("after {known} steps: {:?}", &steps[known..]));
    for step in &steps[known..] {
        driver.run(&[*step]);
        driver.check_readers();
    }
    driver.check_freed();
    driver.check_durable();
    end(world, driver);
}

pub fn crashes(world: &World) {
    static CASES: OnceLock<Vec<Crash>> = OnceLock::new();
    let cases = CASES.get_or_init(|| list_crashes(world, &[Layout::OtherLog]));
    let crash = choose(world, cases);
    describe(
        world,
        format!("before change {}: {}", crash.moment, crash.kind),
    );
    let expected = Reference::clone(&crash.expected);
    let mut driver = Driver::new(world, Layout::OtherLog, crash.state.clone(), expected);
    driver.run(&[Reopen]);
    if crash.expected.attempted.is_some() {
        world.reached(if driver.expected.writes > crash.expected.writes {
            "an interrupted write is kept"
        } else {
            "an interrupted write is lost"
        });
    }
    resume(world, driver);
}

pub fn errors(world: &World) {
    static OPERATIONS: OnceLock<usize> = OnceLock::new();
    let operations = *OPERATIONS.get_or_init(|| {
        let mut driver = Driver::empty(world, Layout::OtherLog);
        driver.run(&LIFE.concat());
        driver.dir.controls().operations
    });
    let (operation, loses_power) = (world.choose(1..=operations), world.choose([false, true]));
    let mut driver = Driver::empty(world, Layout::OtherLog);
    driver.dir.controls().fails_at = Some(operation);
    let (mut steps, mut result) = (LIFE.concat().into_iter(), Ok(()));
    while !driver.dir.controls().has_failed {
        world.run.forget();
        result = driver.step(steps.next().expect("the workload repeats itself"));
    }
    describe(world, format!("operation {operation} has failed"));
    if result.is_ok() {
        world.reached("an error is tolerated");
        steps.take(10).for_each(|step| driver.run(&[step]));
    } else {
        world.reached("an error is returned");
    }
    if loses_power {
        let after = driver.check_durable();
        driver.run(&[Close]);
        return resume(world, after);
    }
    driver.run(&[Reopen]);
    resume(world, driver);
}

fn resume(world: &World, mut driver: Driver) {
    go_on(&mut driver);
    end(world, driver);
}

fn end(world: &World, mut driver: Driver) {
    driver.run(&[Close]);
    world.explore();
}
