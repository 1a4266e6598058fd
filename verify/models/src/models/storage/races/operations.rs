//! The operations that race, and what each must return.
//!
//! An operation works on the log as it was when the race began. All entries but the last count as
//! committed, so only the last one is overwritten, and only the others are read or put into a
//! snapshot. An operation does nothing in a state in which the traits would forbid it.
//!
//! `discard_unrecorded` is left out. It only unlinks a file that no other thread may use.

use biglock::{Outside, Snapshot, SnapshotData, StorageError};
use loom::thread;

use super::super::reference::{WRONG_DATA, compare_data, head, snapshot};
use super::super::workload::Step::{self, Append, Compact, Register, Replace, Restate, Stop};
use super::super::workload::{CHUNK, RECEIVED, receive, save};
use super::scene::Scene;
use crate::harness::locked;
use crate::world::at;

/// The length of the snapshot that `Save` writes: one block, and a part of another.
pub(super) const SAVED: usize = CHUNK + 20;

/// The threads that use a storage.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Thread {
    Disk,
    Snapshot,
    Transfer,
    /// Any thread that reads a snapshot, such as that of a backup. There can be several.
    Reader,
    Background,
}

impl Thread {
    pub(super) fn name(self) -> &'static str {
        ["disk", "snapshot", "transfer", "apply", "reader", "storage"][self as usize]
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Operation {
    /// Writes batches, or closes the storage.
    Write(&'static [Step]),
    /// Saves a snapshot of the committed entries.
    Save,
    /// Receives the first bytes of another snapshot.
    BeginTransfer,
    /// Receives the next block of the partial snapshot.
    ContinueTransfer,
    CompleteTransfer,
    /// Asks for the partial snapshot, as a node does when it starts.
    ResumeTransfer,
    DiscardPartial,
    /// Reads the last committed entry.
    ReadOne,
    /// Reads all committed entries.
    ReadAll,
    CheckFiles,
    OpenCurrent,
    /// Opens the snapshot that the current one has replaced.
    OpenReplaced,
    /// Reads a snapshot that was opened before the race, and closes it.
    Release,
    /// Runs the pending jobs, and those that the other operation causes.
    Jobs,
}

use Operation::*;

// The next three are two steps in a row. They race only with the operations that can notice.

/// A file that a reader has found can vanish before it is read.
pub(super) const COMPACT_AND_FREE: Operation = Write(&[Compact(0), Step::Jobs]);

/// The second write starts a segment, while the jobs of the first one may still run.
pub(super) const COMPACT_AND_APPEND: Operation = Write(&[Compact(0), Append(3, 250)]);

/// The write makes a job pause, and closing must end that pause.
const APPEND_AND_STOP: Operation = Write(&[Append(1, 20), Stop]);

/// The write that repairs lost files.
const REPAIR: Operation = Write(&[Restate]);

pub(super) const OPERATIONS: &[Operation] = &[
    Write(&[Append(3, 250)]),
    Write(&[Replace(1, 1, 30)]),
    Write(&[Register]),
    Write(&[Compact(1)]),
    REPAIR,
    COMPACT_AND_FREE,
    COMPACT_AND_APPEND,
    APPEND_AND_STOP,
    Write(&[Stop]),
    Save,
    BeginTransfer,
    ContinueTransfer,
    CompleteTransfer,
    ResumeTransfer,
    DiscardPartial,
    ReadOne,
    ReadAll,
    CheckFiles,
    OpenCurrent,
    OpenReplaced,
    Release,
    Jobs,
];

impl Operation {
    pub(super) fn thread(self) -> Thread {
        match self {
            Write(_) => Thread::Disk,
            Save => Thread::Snapshot,
            BeginTransfer | ContinueTransfer | CompleteTransfer | ResumeTransfer => {
                Thread::Transfer
            }
            DiscardPartial | ReadOne | ReadAll | CheckFiles => Thread::Transfer,
            OpenCurrent | OpenReplaced | Release => Thread::Reader,
            Jobs => Thread::Background,
        }
    }

    /// Whether this operation races with `later`, which does not precede it in [`OPERATIONS`].
    pub(super) fn can_race_with(self, later: Operation) -> bool {
        match (self, later) {
            (REPAIR, _) => matches!(later, ReadAll | CheckFiles | OpenCurrent | Jobs),
            (COMPACT_AND_FREE, ReadOne | ReadAll | CheckFiles | DiscardPartial) => true,
            (COMPACT_AND_FREE, _) => later.thread() == Thread::Reader,
            (COMPACT_AND_APPEND, ReadAll | CheckFiles) => true,
            (COMPACT_AND_APPEND | APPEND_AND_STOP, _) => later == Jobs,
            // A node reads its log on one thread, but `LogReader` allows more.
            (ReadOne | ReadAll, ReadOne | ReadAll) => true,
            (Release, Release) => false,
            _ => self.thread() != later.thread() || self.thread() == Thread::Reader,
        }
    }

    /// Runs the operation on the current thread, and records its effects in `scene`.
    ///
    /// # Panics
    /// If the storage returns wrong data.
    pub(super) fn run(self, scene: &Scene) -> Result<(), StorageError> {
        if scene.state.spared == Some(self.thread()) {
            scene.dir.controls().spared_thread = Some(thread::current().id());
        }
        let (store, log) = (&*scene.store, &scene.before.stored.log);
        let committed = log.last().index - 1;
        match self {
            Write(steps) => write(scene, steps)?,
            Save => {
                let (entry, _) = &scene.before.entries[&committed];
                let new = snapshot(at(entry.term.0, committed), SAVED);
                save(store, &new)?;
                scene.effects().stored.push(new);
            }
            BeginTransfer => {
                let new = snapshot(at(log.last().term.0, committed + 50), RECEIVED);
                receive_up_to(scene, new, 0, 20)?;
            }
            ContinueTransfer => {
                if let Some((sent, from)) = scene.transfer.clone().filter(|it| it.1 < RECEIVED) {
                    receive_up_to(scene, sent, from, from + CHUNK)?;
                }
            }
            CompleteTransfer => {
                if let Some((sent, RECEIVED)) = scene.transfer.clone() {
                    scene.effects().transfer = None;
                    store.complete(&head(&sent))?;
                    scene.effects().stored.push(sent);
                }
            }
            ResumeTransfer => {
                if let Some((sent, _)) = scene.transfer.clone() {
                    let partial = store.partial();
                    scene.effects().transfer = partial.map(|it| (sent, it.received as usize));
                }
            }
            DiscardPartial => store.discard_partial(log.before().index),
            ReadOne => read(scene, committed, committed)?,
            ReadAll => read(scene, log.first(), committed)?,
            CheckFiles => {
                store.check_files()?;
                let state = scene.dir.mark_crash_point();
                scene.effects().disk_after_check = state;
            }
            OpenCurrent => open(scene, scene.before.stored.snapshot.as_ref())?,
            OpenReplaced => open(scene, scene.replaced.as_ref())?,
            Release => {
                let held = scene.effects().held.take();
                if let Some(mut held) = held {
                    read_snapshot(scene, &mut *held.data, &held.expected)?;
                }
            }
            Jobs => crate::checker::yield_now(),
        }
        Ok(())
    }
}

fn write(scene: &Scene, steps: &[Step]) -> Result<(), StorageError> {
    let mut driver = locked(&scene.driver);
    if matches!(steps[0], Compact(_)) && driver.saved.is_none() {
        return Ok(());
    }
    let has_other_log = scene.state.layout.has_other_log();
    if steps[0] == Restate && (has_other_log || !scene.state.has_warned()) {
        return Ok(());
    }
    if has_other_log || steps[0] == Restate {
        // Such a write begins with I/O, but a racing thread must begin at the lock.
        scene.monitor.disturb(&mut Outside::caller());
    }
    steps.iter().try_for_each(|step| driver.step(*step))
}

fn receive_up_to(
    scene: &Scene,
    sent: Snapshot,
    from: usize,
    to: usize,
) -> Result<(), StorageError> {
    scene.effects().transfer = None;
    receive(&*scene.store, &sent, from, to)?;
    scene.effects().transfer = Some((sent, to));
    Ok(())
}

/// Reads committed entries. The result may end early, because a snapshot may delete the rest.
fn read(scene: &Scene, first: u64, last: u64) -> Result<(), StorageError> {
    let Some(reader) = &scene.reader else {
        return Ok(());
    };
    let found = reader.entries(first, last, usize::MAX);
    let found = found.inspect_err(|_| scene.effects().has_failed_read = true)?;
    let expected = scene.before.entries.range(first..=last).take(found.len());
    assert!(
        !found.is_empty() && found.iter().eq(expected.map(|(_, (entry, _))| entry)),
        "the log reader does not return what was written: entries {first} to {last}"
    );
    scene.effects().next_read = Some(first + found.len() as u64);
    Ok(())
}

pub(super) fn open(scene: &Scene, expected: Option<&Snapshot>) -> Result<(), StorageError> {
    match expected {
        Some(expected) => read_snapshot(scene, &mut *scene.store.open(expected.last)?, expected),
        None => Ok(()),
    }
}

/// An open snapshot must stay readable, unless the log has taken its space and the error says so.
fn read_snapshot(
    scene: &Scene,
    data: &mut dyn SnapshotData,
    expected: &Snapshot,
) -> Result<(), StorageError> {
    compare_data(data, expected).map_err(|error| {
        let error = error.to_string();
        let is_reclaimed = scene.is_limited && error.contains("the log needs the space");
        assert!(is_reclaimed, "{WRONG_DATA}: {error}");
        StorageError::no_room(error)
    })
}
