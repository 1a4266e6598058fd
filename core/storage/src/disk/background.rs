//! The storage's background thread, which preallocates the next segment and deletes obsolete files.
//!
//! Deleting a gigabyte can take longer than an election timeout. The thread that writes the log
//! must not do that itself, because it would delay votes. A large file is truncated in many small
//! jobs, so that its deletion does not hold up preallocation either.
//!
//! Each step of a deletion costs an fsync, and a busy log can write more per fsync than a normal
//! step frees. Obsolete files would then pile up until the disk is full. So if the next snapshot is
//! recorded before the files of the previous one are gone, the thread takes larger steps.

use std::{io, mem};

use biglock_lock::WaitState;
use biglock_lock::sync::{JoinHandle, spawn};

use super::log::segment::{self, Prepared, Spare};
use super::shared::{DiskState, Retired, Shared, WaiterKind};
use super::snapshot::format;
use super::space::large_files::{self, Shrinking, Step};
use super::space::old_files;
use super::space::pace::Growth;
use crate::StorageError;

/// Preallocation of the next segment stops being throttled if the log grows more than half as fast
/// as the preallocated file. This lets it finish before the active segment is full, because
/// preallocating N bytes typically starts when that segment has N / 2 bytes left.
const GROWTH: Growth = Growth { min: 0, divisor: 2 };

enum Job {
    Retire(Retired),
    /// Preallocate the next segment with this length.
    Prepare(u64),
    /// Truncate an unlinked file by one more step.
    Shrink(Step),
    /// Unlink an obsolete file.
    Unlink(String),
}

/// Starts the thread.
pub(super) fn start(shared: &Shared) -> Result<JoinHandle, StorageError> {
    let shared = shared.for_thread("storage");
    spawn("storage", move || run(&shared, true)).map_err(|cause| {
        let remedy = "raise the limit on threads for this user";
        StorageError::new(format!("can't start a thread: {cause} ({remedy})"))
    })
}

/// Closes the storage and joins its background `thread`, or runs the remaining jobs if there is no
/// thread. Nothing modifies the directory afterwards, so another storage can open it.
pub(super) fn close(shared: &Shared, thread: Option<JoinHandle>) {
    shared.close();
    if let Some(thread) = thread {
        thread.join();
    } else {
        run(shared, false);
    }
    // Move the files out of the shared state, so that they are closed outside the lock.
    drop(shared.enter("release the files", |state| {
        let log = (mem::take(&mut state.index), state.cached_record.take());
        (log, state.spare.take(), state.receiving.take())
    }));
    // Any obsolete files that remain are deleted at the next startup.
    let _ = old_files::delete_all(&*shared.dir);
}

/// Runs jobs until the storage closes. If `waits` is false, also returns when no job is pending.
pub(super) fn run(shared: &Shared, waits: bool) {
    let mut unlinked = None;
    while let Some(job) = next_job(shared, unlinked.is_some(), waits) {
        if let Err(error) = run_job(shared, job, &mut unlinked) {
            large_files::report(&*shared.dir, &error);
        }
    }
}

fn next_job(shared: &Shared, is_shrinking: bool, waits: bool) -> Option<Job> {
    shared.enter("take a job of the storage", |section| {
        section.has_job = false;
        if waits && !is_shrinking {
            let due = |state: &DiskState, _| {
                WaitState::ready_if(state.closed || state.has_request(), None)
            };
            section.wait_checked(WaiterKind::Background, "a job of the storage", due);
        }
        let job = take_job(section, is_shrinking);
        section.has_job = job.is_some();
        job
    })
}

fn take_job(state: &mut DiskState, is_shrinking: bool) -> Option<Job> {
    let step = if state.is_deletion_behind() {
        Step::CatchUp
    } else {
        Step::Normal
    };
    let shrink = is_shrinking.then_some(Job::Shrink(step));
    if state.log_lacks_space {
        // A log write has hit a full disk, and its thread deletes the obsolete files itself. Start
        // no new job. Only finish any truncation in progress, which now takes a single step.
        return shrink;
    }
    // Preallocation normally has priority over deletion. But while newly obsolete files are waiting
    // in `retired`, deletion goes first. Otherwise a busy log could keep postponing the deletions
    // until the disk is full.
    if state.retired.is_none() && (state.closed || state.spare.requested().is_some()) {
        let length = state.spare.requested().filter(|_| !state.closed);
        return length.map(Job::Prepare);
    }
    let unread = state.old.first_without_readers();
    let free = shrink.or_else(|| unread.map(|at| Job::Unlink(state.old.names.remove(at))));
    free.or_else(|| state.retired.take().map(Job::Retire))
}

fn run_job(shared: &Shared, job: Job, unlinked: &mut Option<Shrinking>) -> io::Result<()> {
    match job {
        Job::Retire(retired) => {
            // There is no need to wait for log readers. A reader that has an obsolete segment open
            // either gets the original records or an error, but never wrong data.
            let mut names = retired.segments;
            names.extend(format::complete_before(&*shared.dir, retired.before)?);
            old_files::retire(shared, names)?;
        }
        Job::Prepare(length) => prepare_spare(shared, length),
        Job::Shrink(step) => {
            *unlinked = unlinked
                .take()
                .and_then(|file| file.free_part(shared, step))
        }
        Job::Unlink(name) => *unlinked = large_files::unlink(shared, &name)?,
    }
    Ok(())
}

/// Prepares the file for the next segment, with this length if the disk has enough space.
fn prepare_spare(shared: &Shared, length: u64) {
    let spare = match create_spare(shared, length) {
        Ok(prepared) => Spare::Ready(prepared),
        // Preallocation is optional. If the fault also affects log writes, those report it.
        Err(error) => {
            // Keep this tracing target stable, because users' log filters refer to it.
            const TARGET: &str = "biglock::storage::disk::spare";
            tracing::debug!(target: TARGET, "can't prepare the next file of the log: {error}");
            let _ = shared.dir.remove(segment::SPARE);
            Spare::Failed
        }
    };
    shared.enter("offer the next segment", |state| state.spare = spare);
}

fn create_spare(shared: &Shared, length: u64) -> io::Result<Prepared> {
    // Up to three segments take space whatever the data is, so keep them small on a small disk.
    let affordable = shared.dir.free_space().map_or(length, |free| free / 16);
    let length = length.min(affordable.max(shared.sizes.shortest_spare));
    let mut file = shared.dir.create(segment::SPARE)?;
    let mut pacer = shared.pacer();
    pacer.growth = GROWTH;
    large_files::extend(shared, &mut *file, length, &mut pacer)?;
    Ok(Prepared { file, length })
}
