//! Models that run a storage's threads in every order of their critical sections and file
//! operations.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::{Snapshot, SnapshotStore, StorageError};
use biglock_doubles::disk::FakeDisk;

use super::reference::{check_data, head, snapshot};
use super::workload::Step::{self, *};
use super::workload::{CHUNK, Driver, Layout, pass, receive, save};
use crate::checker;
use crate::world::{World, at};

/// Creates a storage with a snapshot up to entry 2, and one large log record with entries 5 to 7.
pub fn used(world: &World, layout: Layout) -> Driver {
    let mut driver = Driver::empty(world, layout);
    driver.run(&[Reopen, Put(20), Append(3, 250), Jobs]);
    if matches!(layout, Layout::Filled) {
        // Fill half of the segment, so that the next segment's file is preallocated now and not
        // during the race.
        driver.run(&[Append(1, 200), Jobs]);
    }
    driver
}

/// Ends the setup. From now on, loom interleaves the file operations.
fn share(world: &World, driver: Driver) -> Arc<Mutex<Driver>> {
    world.run.forget();
    world.run.register_lock(driver.opened().storage.monitor());
    driver.folder.controls().mutexes = Some(Default::default());
    Arc::new(Mutex::new(driver))
}

/// Lets the disk thread run these steps, and checks the storage when all threads have ended.
fn race(world: &World, driver: Driver, steps: &'static [Step]) {
    race_and_check(world, driver, steps, || {});
}

/// Like [`race`], and also runs `check` when all threads have ended.
pub fn race_and_check(
    world: &World,
    driver: Driver,
    steps: &'static [Step],
    check: impl FnOnce() + Send + 'static,
) {
    let driver = share(world, driver);
    let there = driver.clone();
    world.thread("disk", move |_| there.lock().unwrap().run(steps));
    world.finally(move || {
        // Only the storage thread is left. It runs until it sleeps.
        checker::stop_exploring();
        checker::yield_now();
        check();
        let mut driver = driver.lock().unwrap();
        driver.folder.controls().mutexes = None;
        driver.folder.controls().during_sync = None;
        if driver.open.is_some() {
            driver.run(&[Idle, Jobs]);
            checker::yield_now();
            driver.check_freed();
            let left = driver.folder.list("", ".new");
            assert!(
                left.is_empty(),
                "an unfinished file keeps its room: {left:?}"
            );
            driver.check_readers();
        }
        driver.check_durable();
        continue_after_race(&mut driver);
    });
}

/// Makes the storage start two more log segments, and then reopens it. If the race has corrupted a
/// preallocated file, that shows only once a segment uses the file.
fn continue_after_race(driver: &mut Driver) {
    driver.folder.world.run.close();
    driver.folder.disk.limit(None);
    if driver.open.is_none() {
        driver.run(&[Reopen]);
    }
    let segments = |driver: &Driver| driver.folder.list("log-", ".biglock").len();
    let (before, sizes) = (segments(driver), driver.layout.sizes());
    let full = Append(1, sizes.long.min(sizes.longest_spare) as usize);
    for _ in 0..3 {
        if segments(driver) < before + 2 {
            driver.run(&[full, Jobs]);
            checker::yield_now();
        }
    }
    assert!(
        segments(driver) >= before + 2,
        "a full segment has no successor"
    );
    driver.run(&[Reopen, Close]);
}

/// Races the node's disk thread against the storage's own background thread.
pub fn background(world: &World) {
    const FULL: Step = Append(1, 900);
    // Each case has a layout, setup steps that queue work for the storage thread, and steps that
    // race with that work.
    let cases: [(Layout, &[Step], &[Step]); 7] = [
        (Layout::Prepared, &[], &[FULL, FULL, Vote]),
        (Layout::Prepared, &[Put(20)], &[FULL]),
        (Layout::Created, &[Put(20), Save(0, 20)], &[Compact(0)]),
        (Layout::Filled, &[Put(20)], &[Save(0, 10)]),
        (Layout::Prepared, &[FULL], &[FULL, FULL]),
        (Layout::Created, &[Put(20)], &[Close]),
        (Layout::Prepared, &[FULL], &[Vote, Idle, Close]),
    ];
    let (layout, before, steps) = world.choose(cases);
    let mut driver = used(world, layout);
    let storage = driver.storage().disk().expect("it is one");
    storage.start_thread().expect("loom gives threads");
    if matches!(steps.last(), Some(Close)) {
        // Make an fsync take 1 ms. The storage thread pauses after a slow fsync, and closing the
        // storage must interrupt that pause.
        let monitor = storage.monitor();
        let slow = move || pass(&monitor, "storage", Duration::from_millis(1));
        driver.folder.controls().during_sync = Some(("log.next", Box::new(slow)));
    }
    checker::yield_now();
    driver.run(before);
    race(world, driver, steps);
}

/// The background thread's directory fsync fails while a segment or an identity file is renamed.
pub fn failed_fsync(world: &World) {
    // The first write after a snapshot starts a segment.
    let cases: [(&[Step], Step); 2] = [(&[Put(20)], Vote), (&[Put(20), Vote], Register)];
    let (before, step) = world.choose(cases);
    let mut driver = used(world, Layout::Created);
    let storage = driver.storage().disk().expect("it is one");
    storage.start_thread().expect("loom gives threads");
    checker::yield_now();
    driver.run(before);
    driver.folder.controls().fails_directory_syncs = true;
    let driver = share(world, driver);
    let there = driver.clone();
    world.thread("disk", move |_| {
        let mut driver = there.lock().unwrap();
        driver.folder.controls().spared_thread = Some(loom::thread::current().id());
        let outcome = match driver.step(step) {
            Ok(()) => "an error is tolerated",
            Err(_) => "an error is returned",
        };
        driver.folder.world.reached(outcome);
    });
    world.finally(move || {
        checker::stop_exploring();
        checker::yield_now();
        let mut driver = driver.lock().unwrap();
        assert!(driver.folder.controls().has_failed, "no fsync has failed");
        driver.folder.controls().mutexes = None;
        driver.folder.controls().fails_directory_syncs = false;
        driver.check_durable();
        driver.folder.world.run.close();
        driver.run(&[Reopen]);
        driver.check_durable();
    });
}

/// Races a log or snapshot reader against the disk thread, which here also runs the background
/// jobs.
pub fn readers(world: &World) {
    let mut driver = used(world, Layout::Prepared);
    driver.run(&[Append(1, 20), Save(0, 20)]);
    let (expected, there) = (driver.expected.clone(), world.clone());
    let outcome = move |succeeds| {
        there.reached(if succeeds {
            "a reader succeeds"
        } else {
            "a reader is too late"
        })
    };
    if world.choose([true, false]) {
        // Each case has the disk thread's steps, the indexes that are read concurrently, and
        // whether those reads must succeed.
        let cases: [(&[Step], &[u64], bool); 4] = [
            (&[Replace(2, 2)], &[5, 6], true),
            (&[Compact(2), Jobs], &[7], true),
            (
                &[Compact(0), Jobs, Append(1, 900), Jobs, Append(3, 250)],
                &[7],
                false,
            ),
            (&[Close], &[5], false),
        ];
        let (steps, indexes, is_kept) = world.choose(cases);
        let reader = driver.opened().reader();
        world.thread("reader", move |_| {
            for &index in indexes {
                let read = expected.read(&*reader, index, index, 0);
                assert!(
                    read.is_ok() || !is_kept,
                    "the log reader misses an entry that must be kept: {read:?}"
                );
                outcome(read.is_ok());
            }
        });
        return race(world, driver, steps);
    }
    // This snapshot is large enough that its file is freed in several steps.
    driver.run(&[Put(1600), Jobs]);
    let old = driver
        .expected
        .stored
        .snapshot
        .clone()
        .expect("it was written");
    let cases: [(&[Step], &[Step]); 3] = [
        (&[Put(20)], &[Jobs, Save(0, 20)]),
        (&[Put(20)], &[Jobs]),
        (&[Put(20), Put(20)], &[Jobs]),
    ];
    let (before, steps) = world.choose(cases);
    driver.run(before);
    let store = driver.opened().store.clone();
    world.thread("transfer", move |_| {
        let read = store
            .open(old.last)
            .map(|mut data| check_data(&mut *data, &old));
        outcome(read.is_ok());
    });
    race(world, driver, steps);
}

/// Stores `new` as a locally taken snapshot if `saves`, and otherwise as one received from a
/// leader.
fn put(store: &dyn SnapshotStore, new: &Snapshot, saves: bool) -> Result<(), StorageError> {
    if saves {
        return save(store, new);
    }
    receive(store, new, 0, new.data.len())?;
    store.complete(&head(new))
}

/// Saves or receives a snapshot while the storage deletes an obsolete snapshot, or closes.
pub fn snapshots(world: &World) {
    let mut driver = used(world, Layout::Filled);
    driver.run(&[Put(20)]);
    let (saves, closes) = (world.choose([true, false]), world.choose([true, false]));
    if closes {
        driver.run(&[Jobs]);
    }
    let new = snapshot(at(2, 30), if closes { CHUNK + 1 } else { 1 });
    let (store, folder) = (driver.opened().store.clone(), driver.folder.clone());
    world.thread(if saves { "snapshot" } else { "transfer" }, move |_| {
        if let Err(error) = put(&*store, &new, saves) {
            assert!(closes, "the storage fails on a sound disk: {error}");
            return folder.world.reached("a snapshot is refused");
        }
        let name = "snapshot-000000000030-2.biglock";
        let durable = FakeDisk::new(folder.disk.state().crashed(|_, _| false));
        assert!(
            durable.file(name).is_some() && durable.content(name) == folder.disk.content(name),
            "a stored snapshot is not durable"
        );
        folder.world.reached("a snapshot is stored");
    });
    race(world, driver, if closes { &[Close] } else { &[Jobs] });
}

/// Fills the current log segment, and leaves `room` bytes of free disk space.
fn fill(driver: &mut Driver, room: usize) {
    driver.folder.disk.limit(Some(6000));
    driver.run(&[Append(1, 5000)]);
    driver.folder.disk.limit(Some(room));
}

/// Races a snapshot against a log write on a nearly full disk. There is space for the snapshot and
/// its required headroom, but not for the log write as well, so the snapshot may have to give way.
pub fn room_of_snapshot(world: &World) {
    let mut driver = used(world, Layout::Tight);
    fill(&mut driver, 4 * CHUNK + 150);
    let (new, saves) = (snapshot(at(2, 30), 2 * CHUNK), world.choose([true, false]));
    let (store, there) = (driver.opened().store.clone(), world.clone());
    world.thread(
        if saves { "snapshot" } else { "transfer" },
        move |_| match put(&*store, &new, saves) {
            Ok(()) => {
                check_data(&mut *store.open(new.last).expect("it is stored"), &new);
                there.reached("a snapshot is stored");
            }
            Err(error) => {
                let is_refusal = error.to_string().contains("room for a further snapshot");
                assert!(is_refusal, "a full disk counts as a failure: {error}");
                there.reached("a snapshot is abandoned");
            }
        },
    );
    race(world, driver, &[Append(1, 20)]);
}

/// Races the preallocation of the next segment against a log write. The disk has space for only one
/// of them, and the log write must succeed.
pub fn room_of_spare(world: &World) {
    let mut driver = used(world, Layout::Prepared);
    // Use up the preallocated file, so that the storage thread has to create another.
    driver.run(&[Jobs, Append(1, 900), Append(1, 20)]);
    let storage = driver.storage().disk().expect("it is one");
    storage.start_thread().expect("loom gives threads");
    checker::yield_now();
    fill(&mut driver, 4096 + 30);
    race(world, driver, &[Append(1, 20)]);
}

/// The transfer thread discards an obsolete received snapshot, while the storage deletes old files
/// or closes.
pub fn obsolete_part(world: &World) {
    const WHOLE: usize = 2 * CHUNK;
    let mut driver = used(world, Layout::Filled);
    driver.run(&[Put(20), Jobs]);
    let covered = driver.expected.stored.log.before().index;
    // Each case has the received snapshot's last index, the number of its bytes that have arrived,
    // and the disk thread's concurrent steps.
    let cases: [(u64, usize, &[Step]); 4] = [
        (covered, CHUNK, &[Jobs]),
        (covered, CHUNK, &[Close]),
        (covered - 1, WHOLE, &[Jobs]),
        (covered + 1, CHUNK, &[Jobs]),
    ];
    let (index, received, steps) = world.choose(cases);
    let (store, folder) = (driver.opened().store.clone(), driver.folder.clone());
    let sent = snapshot(at(2, index), WHOLE);
    receive(&*store, &sent, 0, received).expect("the disk is sound");
    if received == WHOLE {
        store.complete(&head(&sent)).expect("the disk is sound");
    }
    world.thread("transfer", move |_| {
        store.discard_partial(covered);
        if index > covered {
            receive(&*store, &sent, received, WHOLE).expect("a newer part is kept");
            store.complete(&head(&sent)).expect("a newer part is kept");
            folder.world.reached("a newer part is kept");
        } else if received < WHOLE && folder.list("received-", "").is_empty() {
            folder.world.reached("a covered part is deleted");
        }
    });
    race(world, driver, steps);
}
