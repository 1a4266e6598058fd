//! The thread of a storage, from its start to its end: it prepares the next segment, and recycles
//! or frees old files.
//!
//! A file system can need longer than an election timeout to delete a gigabyte. The thread that
//! writes the log must not wait for that, because votes wait for that thread. A large file is freed
//! in many jobs, so the next segment does not wait for it either.

use std::time::Duration;
use std::{io, mem};

use biglock_base::Time;
use biglock_lock::WaitState;
use biglock_lock::sync::{JoinHandle, spawn};

use super::log::segment::{self, Prepared, Spare};
use super::shared::{DiskState, Retired, Shared, WaiterKind};
use super::snapshot::format;
use super::space::large_files::{self, Shrinking};
use super::space::pace::Growth;
use super::space::recycled_files::{Kind, RecycledFile};
use super::space::recycling;
use crate::StorageError;

/// While there are old files, the thread checks so often whether the log is idle.
const IDLE_CHECK: Duration = Duration::from_millis(250);

/// The last segment has room for half of the next one. It must not be full before that is prepared.
const GROWTH: Growth = Growth { min: 0, divisor: 2 };

enum Job {
    Retire(Retired),
    /// Prepare a file of this length.
    Prepare(u64),
    /// Free the next part of a file that has no name any more.
    Shrink,
    /// Free a part of an old file.
    Free(RecycledFile),
}

/// Starts the thread.
pub(super) fn start(shared: &Shared) -> Result<JoinHandle, StorageError> {
    let shared = shared.for_thread("storage");
    spawn("storage", move || run(&shared, true)).map_err(|cause| {
        let remedy = "raise the limit on threads for this user";
        StorageError::new(format!("can't start a thread: {cause} ({remedy})"))
    })
}

/// Closes the storage and joins its `thread`. Without one, it runs the last jobs itself. Nothing
/// changes the folder after this, so another storage can open it.
pub(super) fn close(shared: &Shared, thread: Option<JoinHandle>) {
    shared.close();
    if let Some(thread) = thread {
        thread.join();
    } else {
        run(shared, false);
    }
    // The files are closed without the lock.
    drop(shared.enter("release the files", |state| {
        let log = (mem::take(&mut state.index), state.long_record.take());
        (log, state.spare.take(), state.receiving.take())
    }));
    // The next process deletes those that are left.
    let _ = recycling::delete_all(&*shared.folder);
}

/// Runs jobs until the storage closes. Unless it `waits`, it also returns when no job is due.
pub(super) fn run(shared: &Shared, waits: bool) {
    let mut unlinked: Vec<Shrinking> = Vec::new();
    while let Some(job) = next_job(shared, !unlinked.is_empty(), waits) {
        if let Err(error) = run_job(shared, job, &mut unlinked) {
            large_files::report(&*shared.folder, &error);
        }
    }
}

fn next_job(shared: &Shared, is_shrinking: bool, waits: bool) -> Option<Job> {
    shared.enter("take a job of the storage", |section| {
        loop {
            let now = section.now();
            let job = take_job(section, now, is_shrinking);
            section.has_job = job.is_some();
            if job.is_some() || section.closed || !waits {
                return job;
            }
            // Only this thread adds old files.
            let check = (!section.recycled.is_empty()).then(|| now + IDLE_CHECK);
            let due = move |state: &DiskState, now| {
                let is_time = check.is_some_and(|at| at <= now);
                WaitState::ready_if(state.closed || state.has_request() || is_time, check)
            };
            section.wait_checked(WaiterKind::Background, "a job of the storage", due);
        }
    })
}

fn take_job(state: &mut DiskState, now: Time, is_shrinking: bool) -> Option<Job> {
    if state.log_lacks_room {
        // This frees a file at once now. The thread that writes the log deletes all others.
        return is_shrinking.then_some(Job::Shrink);
    }
    // Freeing is a whole snapshot behind. It comes first, or a busy log could fill the disk.
    if is_shrinking && state.retired.is_some() {
        return Some(Job::Shrink);
    }
    if let Some(retired) = state.retired.take() {
        return Some(Job::Retire(retired));
    }
    if state.closed {
        return None;
    }
    match state.spare.requested() {
        Some(length) => Some(Job::Prepare(length)),
        None if is_shrinking => Some(Job::Shrink),
        None => {
            let rate = state.load.rate_at(now);
            state.recycled.take_unneeded(rate).map(Job::Free)
        }
    }
}

fn run_job(shared: &Shared, job: Job, unlinked: &mut Vec<Shrinking>) -> io::Result<()> {
    match job {
        Job::Retire(retired) => {
            // A reader that has one of the segments open finds the old records, or none with the
            // former salt. Then it fails, as if it had come later.
            let mut names = retired.segments;
            names.extend(format::complete_before(&*shared.folder, retired.before)?);
            for surplus in recycling::keep(shared, names)? {
                unlinked.extend(large_files::unlink(shared, &surplus)?);
            }
        }
        Job::Prepare(length) => prepare_spare(shared, length),
        Job::Shrink => {
            let rest = unlinked.pop().and_then(|file| file.free_part(shared));
            unlinked.extend(rest);
        }
        Job::Free(old) => recycling::free_part(shared, old)?,
    }
    Ok(())
}

/// Prepares the file for the next segment, with at least this length.
fn prepare_spare(shared: &Shared, length: u64) {
    let spare = match create_spare(shared, length) {
        Ok(prepared) => Spare::Ready(prepared),
        // The log does without it. If its write fails too, that has a caller to report it.
        Err(error) => {
            // Users filter by this target.
            const TARGET: &str = "biglock::storage::disk::spare";
            tracing::debug!(target: TARGET, "can't prepare the next file of the log: {error}");
            let _ = shared.folder.remove(segment::SPARE);
            Spare::Failed
        }
    };
    shared.enter("offer the next segment", |state| state.spare = spare);
}

fn create_spare(shared: &Shared, length: u64) -> io::Result<Prepared> {
    let mut file = recycling::recycle_or_create(shared, Kind::Segment, segment::SPARE)?;
    let mut pacer = shared.pacer();
    pacer.growth = GROWTH;
    let used = large_files::extend(shared, &mut *file, length, &mut pacer)?;
    Ok(Prepared {
        file,
        length: length.max(used),
        was_used: used > 0,
    })
}
