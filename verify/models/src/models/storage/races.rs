//! Races each operation of a storage with each operation of another thread.
//!
//! Loom interleaves the critical sections and the conflicting file operations. It searches a short
//! race completely. A long one can have millions of interleavings, so the default run tries those
//! with a preemption bound of 2, and `--all` searches some of them completely.
//!
//! | module | content |
//! |---|---|
//! | `operations` | the operations, and what each must return |
//! | `states`, `scene` | the starting states, and a storage in such a state |
//! | `cases`, `serial` | which pairs race from which state, and their serial orders |
//! | `aftermath` | the properties of every race |

mod aftermath;
mod cases;
mod operations;
mod scene;
mod serial;
mod states;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use self::aftermath::*;
use self::cases::{Case, Scope};
use self::operations::Operation;
use self::scene::Scene;
use self::states::*;
use super::STORAGE;
use super::workload::pass;
use crate::checker;
use crate::harness::{Model, Preemptions, Size, apart, unrecorded};
use crate::world::World;

/// Each row has a name, a scope, the number of threads to start, the groups of states, the end of
/// the property, and the goals. A model of the operation `Jobs` starts only one thread, because the
/// storage has the other.
#[rustfmt::skip]
macro_rules! models {
    ($($name:literal, $scope:ident, $threads:expr, $states:expr, $end:literal, $goals:expr;)*) => {
        &[$(Model {
            name: $name,
            property: concat!("no race in the storage loses data or fails needlessly", $end),
            size: if matches!(Scope::$scope, Scope::Wider) { Size::Larger } else { Size::Default },
            threads: $threads,
            goals: $goals,
            body: |world| {
                static CASES: OnceLock<Vec<Case>> = OnceLock::new();
                choose_race(world, &CASES, $states, $threads == 1, Scope::$scope);
            },
            ..STORAGE
        },)*]
    };
}

const PAUSES: &str = "the end of a pause for the log";
const MAKES_SPACE: &str = "the end of other work on files";
const AWAITS_FSYNC: &str = "other directory fsyncs";
const AWAITS_JOB: &str = "a job of the storage";

pub const MODELS: &[Model] = models! {
    "storage-races-log", Short, 2, &[LOG], " while the log grows",
        &[FAILS_SERIALLY, "the end of all changes of files", "a segment is freed"];
    "storage-races-snapshots", Short, 2, &[SNAPSHOTS], " while snapshots arrive or become obsolete",
        &[FAILS_SERIALLY, "a snapshot is freed"];
    "storage-races-full-disk", Short, 2, &[FULL_DISK], " on a nearly full disk",
        &[FAILS_SERIALLY];
    "storage-races-corrupt", Short, 2, &[CORRUPT], " if a record is corrupt",
        &[FAILS_SERIALLY, REPAIRED];
    "storage-races-lost-files", Short, 2, &[LOST_FILES], " after a file was lost",
        &[WARNING, ALL_CLEAR, REPAIRED];
    "storage-races-failed-fsync", Short, 2, &[FAILED_FSYNC], " if a directory fsync fails",
        &[FAILS_SERIALLY];
    "storage-races-beside", Short, 2, &[BESIDE], " beside the log of another storage",
        &[WARNING, AWAITS_JOB];
    "storage-races-background", Short, 1, GROUPS, " with the background thread",
        &[AWAITS_JOB, PAUSES, MAKES_SPACE];
    "storage-races-long", Long, 2, GROUPS, " if the operations are long",
        &[GIVES_WAY, MAKES_SPACE, ALL_CLEAR, FSYNC_FAILS, AWAITS_FSYNC, AWAITS_JOB];
    "storage-races-long-background", Long, 1, GROUPS, " with a long job of the background thread",
        &[AWAITS_JOB, FSYNC_FAILS, AWAITS_FSYNC];
    "wider-storage-races", Wider, 2, GROUPS, ", in every interleaving of longer operations",
        &[GIVES_WAY, MAKES_SPACE];
    "wider-storage-races-background", Wider, 1, GROUPS, ", in every interleaving with longer jobs",
        &[AWAITS_JOB];
};

fn choose_race(
    world: &World,
    cases: &'static OnceLock<Vec<Case>>,
    groups: &[&'static [State]],
    has_jobs: bool,
    scope: Scope,
) {
    let cases = cases.get_or_init(|| {
        let states = Vec::from_iter(groups.iter().copied().flatten());
        let world = world.clone();
        apart(move || cases::plan(&world, &states, has_jobs, scope))
    });
    if scope == Scope::Long {
        world.run.bound_preemptions(Preemptions::Two);
    }
    race(world, &cases[world.run.choose(cases.len())]);
}

fn race(world: &World, case: &'static Case) {
    let scene = Arc::new(unrecorded(|| {
        Scene::new(world, case.state, case.has_thread)
    }));
    world.run.forget();
    world.note("disk", &case.text);
    world.run.register_lock(scene.monitor.clone());
    scene.share(case.operations);
    if case.has_thread {
        // Make an fsync take 1 ms, so that the background thread pauses if the log is busy.
        let monitor = scene.monitor.clone();
        let slow = move || pass(&monitor, "storage", Duration::from_millis(1));
        scene.dir.controls().during_sync = Some(("log.next", Box::new(slow)));
    }
    for (side, operation) in case.operations.into_iter().enumerate() {
        // The storage's own thread runs the jobs.
        if operation != Operation::Jobs {
            let scene = scene.clone();
            world.thread(operation.thread().name(), move |_| {
                if let Err(error) = operation.run(&scene) {
                    check_failure(case, &scene, side, &error);
                }
            });
        }
    }
    let world = world.clone();
    world.clone().finally(move || {
        // At most the storage's own thread is left. It runs until it sleeps.
        checker::stop_exploring();
        checker::yield_now();
        world.run.close();
        unrecorded(|| aftermath::check(case, &scene));
    });
}
