//! A storage in its starting state, as the racing threads share it.

use std::sync::{Arc, Mutex, MutexGuard};

use biglock::disk_parts::{Directory, DiskState};
use biglock::lock::Monitor;
use biglock::{LogReader, Outside, Snapshot, SnapshotStore};
use biglock_doubles::disk;

use super::super::conflicts::Conflicts;
use super::super::dir::{IDENTITY, ModelDirectory};
use super::super::reference::Reference;
use super::super::workload::Step::{Jobs, Reopen};
use super::super::workload::{Driver, Held};
use super::operations::Operation;
use super::states::{Fault, State};
use crate::harness::locked;
use crate::world::World;

pub(super) struct Scene {
    pub(super) state: &'static State,
    /// The disk thread holds this for its whole operation, so no other racing thread may use it.
    pub(super) driver: Mutex<Driver>,
    pub(super) dir: ModelDirectory,
    pub(super) monitor: Arc<Monitor<DiskState>>,
    pub(super) store: Arc<dyn SnapshotStore>,
    pub(super) reader: Option<Arc<dyn LogReader>>,
    /// Whether the disk has a limited size during the race.
    pub(super) is_limited: bool,
    /// The expected contents when the race begins. The next two fields are from that moment too.
    pub(super) before: Reference,
    pub(super) replaced: Option<Snapshot>,
    pub(super) transfer: Option<(Snapshot, usize)>,
    effects: Mutex<Effects>,
}

/// What the threads other than the disk thread have done so far.
#[derive(Default)]
pub(super) struct Effects {
    /// The snapshots that were saved or completed.
    pub(super) stored: Vec<Snapshot>,
    /// The partial snapshot, and how many bytes of it were received.
    pub(super) transfer: Option<(Snapshot, usize)>,
    pub(super) held: Option<Held>,
    /// The index at which the latest read of the log has ended.
    pub(super) next_read: Option<u64>,
    pub(super) has_failed_read: bool,
    /// The disk at the end of a file check that could end a warning.
    pub(super) disk_after_check: Option<disk::State>,
}

/// How a race has ended: the state under the storage's lock, the results of the operations, and the
/// disk. It omits the fields that only the disk thread uses, such as its list of segments. Those
/// are assumed to follow from the rest.
#[derive(PartialEq)]
pub(super) struct Outcome {
    memory: String,
    disk: disk::State,
    disk_after_check: Option<disk::State>,
}

impl Scene {
    /// If `has_thread` is set, a `DiskStorage` gets its background thread. That thread has been
    /// woken for the pending jobs, but has not begun them.
    pub(super) fn new(world: &World, state: &'static State, has_thread: bool) -> Scene {
        let mut driver = Driver::empty(world, state.layout);
        driver.has_thread = has_thread;
        driver.run(&[Reopen, Jobs]);
        let disk = driver.dir.disk.clone();
        let outdated = matches!(state.fault, Fault::Outdated).then(|| disk.content(IDENTITY));
        state.steps.iter().for_each(|steps| driver.run(steps));
        inject(&driver, state.fault);
        let effects = Effects {
            transfer: driver.transfer.clone(),
            held: driver.held.pop(),
            ..Effects::default()
        };
        let scene = Scene {
            state,
            dir: driver.dir.clone(),
            monitor: driver.opened().storage.monitor(),
            store: driver.opened().store.clone(),
            reader: driver.opened().reader.clone(),
            is_limited: disk.space().is_some(),
            before: driver.expected.clone(),
            replaced: driver.replaced.clone(),
            transfer: driver.transfer.take(),
            effects: Mutex::new(effects),
            driver: Mutex::new(driver),
        };
        for operation in state.earlier {
            // The operation is meant to meet the fault, so it may fail.
            let _ = operation.run(&scene);
        }
        outdated.inspect(|content| disk.put(IDENTITY, content));
        scene.dir.controls().fails_directory_syncs = state.spared.is_some();
        scene
    }

    /// Lets loom interleave the file operations from now on. If a warning may end, also records
    /// what a power failure would leave at each moment.
    pub(super) fn share(&self, operations: [Operation; 2]) {
        let mut conflicts = Conflicts::default();
        conflicts.is_limited = self.is_limited;
        conflicts.fails_directory_syncs = self.state.spared.is_some();
        conflicts.has_crash_points =
            self.state.has_warned() && operations.contains(&Operation::CheckFiles);
        let mut controls = self.dir.controls();
        controls.tape = conflicts.has_crash_points.then(Vec::new);
        controls.conflicts = Some(conflicts);
    }

    pub(super) fn outcome(&self, driver: &Driver) -> Outcome {
        let outside = &mut Outside::caller();
        let state = (self.monitor).enter(outside, "show the state", |it| format!("{:?}", **it));
        let effects = self.effects();
        let results = (
            (driver.expected.writes, driver.expected.attempted.is_some()),
            Vec::from_iter(effects.stored.iter().map(|it| it.last)),
            effects
                .transfer
                .as_ref()
                .map(|(it, bytes)| (it.last, bytes)),
            (effects.next_read, effects.has_failed_read),
            self.dir.controls().has_failed,
        );
        Outcome {
            memory: format!("{state} {results:?}"),
            disk: self.dir.disk.state(),
            disk_after_check: effects.disk_after_check.clone(),
        }
    }

    pub(super) fn effects(&self) -> MutexGuard<'_, Effects> {
        locked(&self.effects)
    }

    /// Whether the storage has warned of a lost file, and not given the all-clear since.
    pub(super) fn warns(&self) -> bool {
        let outside = &mut Outside::caller();
        (self.monitor).enter(outside, "look for a warning", |it| it.has_lost_files())
    }
}

fn inject(driver: &Driver, fault: Fault) {
    let (dir, disk) = (&driver.dir, &driver.dir.disk);
    let lost = match fault {
        Fault::None => return,
        Fault::Corrupt(nth) => return dir.flip_bit(nth, -100),
        Fault::Lost(prefix, nth) => {
            let name = dir.list(prefix, ".biglock").into_iter().nth_back(nth);
            name.expect("the state has such a file")
        }
        Fault::Outdated => IDENTITY.into(),
    };
    disk.remove(&lost).expect("the file exists");
    disk.sync().expect("the disk is sound");
}
