//! The properties that every race must have. None of them depends on a particular mistake.
//!
//! - An operation fails only if it also fails in a serial order, or as its documentation allows.
//! - Everything that the reference requires reads back whole, at once and after a power failure.
//! - A file check warns of nothing in an untouched directory. It reports a lost file, unless the
//!   other operation has repaired the loss. It ends a warning only if a restart at that very moment
//!   would find all data.
//! - Obsolete and unfinished files are deleted.
//! - The storage can carry on. A snapshot that was stored can become current, a transfer can finish
//!   or start over, and a new snapshot repairs a lost file or a record that could not be read.

use biglock::lock::sync::set_spawn_filter;
use biglock::{Snapshot, StorageError};
use biglock_doubles::disk;

use super::super::reference::Reference;
use super::super::workload::Step::{self, *};
use super::super::workload::{Driver, Layout};
use super::cases::Case;
use super::operations::{self, Operation, Thread};
use super::scene::Scene;
use super::states::Fault;
use crate::harness::locked;

pub(super) const FAILS_SERIALLY: &str = "an operation fails as in a serial order";
pub(super) const GIVES_WAY: &str = "an operation gives way to the log";
pub(super) const FSYNC_FAILS: &str = "an operation reports another thread's failed fsync";
pub(super) const WARNING: &str = "a check ends with a warning";
pub(super) const ALL_CLEAR: &str = "a check ends without a warning, after a loss";
pub(super) const REPAIRED: &str = "a later snapshot repairs the directory";

/// Fails unless the operation at `side` may return `error`.
pub(super) fn check_failure(case: &Case, scene: &Scene, side: usize, error: &StorageError) {
    let (operation, dir) = (case.operations[side], &scene.dir);
    let is_log = operation.thread() == Thread::Disk;
    let renames = is_log || matches!(operation, Operation::Save | Operation::CompleteTransfer);
    dir.world.reached(if case.serial.fails(side) {
        FAILS_SERIALLY
    } else if error.is_refusal() && scene.is_limited && !is_log {
        GIVES_WAY
    } else if dir.controls().has_failed && renames {
        FSYNC_FAILS
    } else {
        panic!("{operation:?} fails, although it succeeds in both serial orders: {error}")
    });
}

/// Checks the storage when both operations have ended. A race has few different outcomes, so each
/// is checked only in the first execution that reaches it.
pub(super) fn check(case: &Case, scene: &Scene) {
    let driver = &mut *locked(&scene.driver);
    scene.dir.controls().conflicts = None;
    scene.dir.controls().during_sync = None;
    if driver.open.is_some() && driver.has_thread {
        // The storage's own thread may be pausing.
        driver.run(&[Idle, Jobs]);
    }
    if !case.is_new(scene.outcome(driver)) {
        return driver.run(&[Stop]);
    }
    driver.record();
    if driver.open.is_some() {
        driver.run(&[Jobs]);
    }
    // A check that finds the storage closed reports nothing.
    let has_checked = case.has(Operation::CheckFiles) && driver.open.is_some();
    check_warning(scene, driver, has_checked || scene.state.has_warned());
    scene.dir.controls().tape = None;
    scene.dir.controls().fails_directory_syncs = false;
    scene.dir.disk.limit(None);
    let is_intact = scene.state.fault == Fault::None;
    if is_intact {
        restart(driver, scene.dir.disk.state(), &driver.expected);
    }
    let has_failed = driver.expected.attempted.is_some();
    if driver.open.is_some() && !has_failed {
        check_contents(scene, driver);
        check_snapshots(case, scene, driver);
    } else if is_intact {
        drop(scene.effects().held.take());
        if !has_failed && scene.effects().stored.is_empty() {
            driver.check_freed();
        }
        driver.run(&[Stop, Reopen]);
    } else {
        // Only the running storage could have repaired the directory.
        return driver.run(&[Stop]);
    }
    carry_on(scene, driver);
    driver.run(&[Close]);
}

/// Judges whether the storage rightly warns, or rightly does not. `knows` is false if it has not
/// looked at its files since the fault.
fn check_warning(scene: &Scene, driver: &Driver, knows: bool) {
    let (warns, world) = (scene.warns(), &scene.dir.world);
    if warns {
        assert!(
            scene.state.has_lost_file(),
            "the storage warns of a lost file, but none is lost"
        );
        world.reached(WARNING);
    } else if knows && scene.state.has_lost_file() {
        world.reached(ALL_CLEAR);
        world.note(
            "disk",
            "a file was lost, and the check has ended without a warning",
        );
        let marked = scene.effects().disk_after_check.take();
        let disk = marked.unwrap_or_else(|| scene.dir.disk.state());
        let moment = driver.moments.iter().find(|(state, _)| *state == disk);
        restart(
            driver,
            disk,
            moment.map_or(&driver.expected, |(_, then)| then),
        );
    }
}

/// Checks that a power failure in the state `disk` would keep `expected`.
fn restart(driver: &Driver, disk: disk::State, expected: &Reference) {
    let (world, disk) = (&driver.dir.world, disk.crashed(|_, _| false));
    world.note("disk", "the power fails");
    // Loom has too few threads to give each restarted `WithSnapshotFiles` its own.
    set_spawn_filter(Some("no thread"));
    let reopened = Driver::new(world, driver.layout, disk, expected.clone()).step(Reopen);
    set_spawn_filter(None);
    if let Err(error) = reopened {
        panic!("the directory does not restart: {error}");
    }
}

fn must_succeed(what: &str, result: Result<(), StorageError>) {
    result.unwrap_or_else(|error| panic!("{what} after the race: {error}"));
}

/// Reads everything from the storage that has raced, and checks its files once more.
fn check_contents(scene: &Scene, driver: &mut Driver) {
    if scene.state.fault == Fault::None {
        // A follower's next read comes first, because any other read would evict a cached record.
        let next = scene.effects().next_read;
        if let Some(next) = next.filter(|next| driver.expected.entries.contains_key(next)) {
            let read = driver
                .expected
                .read(&*driver.opened().reader(), next, next, 0);
            must_succeed("the log cannot be read", read);
        }
        driver.check_readers();
        let current = operations::open(scene, driver.expected.stored.snapshot.as_ref());
        must_succeed("the current snapshot cannot be read", current);
    } else if matches!(scene.state.fault, Fault::Corrupt(_)) && !scene.effects().has_failed_read {
        // The storage repairs only what it has failed to read. It gets no second reminder.
        let _ = Operation::ReadOne.run(scene);
    }
    // This fails if the log has taken the snapshot's space.
    let _ = Operation::Release.run(scene);
    must_succeed("the file check fails", Operation::CheckFiles.run(scene));
    check_warning(scene, driver, true);
}

/// Checks that the race has left no needless file, and that the stored snapshots are usable.
fn check_snapshots(case: &Case, scene: &Scene, driver: &mut Driver) {
    let current = driver.expected.stored.log.before().index;
    let mut stored = std::mem::take(&mut scene.effects().stored);
    if stored.iter().any(|it| it.last.index < current) {
        // A node does this soon after each snapshot, which also deletes one that came too late.
        scene.store.discard_partial(current);
    }
    driver.run(&[Jobs]);
    driver.check_freed();
    let mut transfer = scene.effects().transfer.take();
    let is_covered = |(sent, _): &mut (Snapshot, _)| sent.last.index <= current;
    if transfer.take_if(is_covered).is_some() && !case.has(Operation::DiscardPartial) {
        scene.store.discard_partial(current);
    }
    let mut unfinished = scene.dir.list("", ".new");
    unfinished.retain(|name| transfer.is_none() || !name.starts_with("received-"));
    assert!(
        unfinished.is_empty() || scene.dir.controls().has_failed,
        "an unfinished file keeps its space: {unfinished:?}"
    );

    stored.extend(driver.saved.take());
    stored.retain(|it| it.last.index > current);
    stored.sort_by_key(|it| it.last.index);
    for snapshot in &stored {
        must_succeed(
            "a stored snapshot cannot be read",
            operations::open(scene, Some(snapshot)),
        );
    }
    if let Some(newest) = stored.pop().filter(|_| scene.state.fault == Fault::None) {
        driver.saved = Some(newest);
        driver.run(&[Compact(0)]);
        restart(driver, scene.dir.disk.state(), &driver.expected);
    }
    driver.transfer = transfer;
}

/// Finishes the transfer, takes a snapshot of the whole log, and starts another segment.
fn carry_on(scene: &Scene, driver: &mut Driver) {
    const SNAPSHOT: &[Step] = &[Append(1, 20), Save(0, 20), Compact(0), Jobs];
    let is_intact = scene.state.fault == Fault::None;
    if driver.transfer.is_some() && is_intact {
        // If the log has taken the partial snapshot's space, the transfer starts over.
        if let Err(error) = driver.step(Install) {
            assert!(error.is_refusal(), "a transfer cannot be finished: {error}");
            driver.run(&[Install]);
        }
    }
    driver.run(SNAPSHOT);
    if !is_intact {
        scene
            .store
            .check_files()
            .expect("a lost file stops no node");
        assert!(
            !scene.warns(),
            "the warning stays after a snapshot has repaired the loss"
        );
        restart(driver, driver.dir.disk.state(), &driver.expected);
        driver.dir.world.reached(REPAIRED);
    }
    if matches!(driver.layout, Layout::Raced { spare: true, .. }) {
        // If the race has corrupted a preallocated file, that shows only once a segment uses it.
        driver.run(&[Append(2, 1100), Jobs]);
        driver.run(SNAPSHOT);
    }
    driver.run(&[Append(1, 20), Jobs]);
    restart(driver, driver.dir.disk.state(), &driver.expected);
}
