//! The thread of the storage: it prepares the next segment, and recycles or frees old files.
//!
//! A file system can need longer than an election timeout to delete a gigabyte. The thread that
//! writes the log must not wait for that, because votes wait for that thread. A large file is freed
//! in many jobs, so the next segment does not wait for it either.

use std::io;
use std::time::Duration;

use super::removal::{self, Shrinking};
use super::reserve::{self, Old};
use super::shared::{DiskState, Shared, WaiterKind};
use super::{snapshots, spare};
use crate::Time;
use crate::lock::WaitState;
use crate::raft::Position;

/// While there are old files, the thread checks so often whether the log is idle.
const IDLE_CHECK: Duration = Duration::from_millis(250);

/// The files that a durable snapshot has replaced.
#[derive(Debug, Default)]
pub(super) struct Retired {
    pub(super) segments: Vec<String>,
    /// All snapshots before this one.
    pub(super) before: Position,
}

enum Job {
    Retire(Retired),
    /// Prepare a file of this length.
    Prepare(u64),
    /// Free the next part of a file that has no name any more.
    Shrink,
    /// Free a part of a file of the reserve.
    Free(Old),
}

/// Runs jobs until the storage closes. Unless it `waits`, it also returns when no job is due.
pub(super) fn run(shared: &Shared, waits: bool) {
    let mut unlinked: Vec<Shrinking> = Vec::new();
    while let Some(job) = next_job(shared, !unlinked.is_empty(), waits) {
        if let Err(error) = run_job(shared, job, &mut unlinked) {
            removal::report(&*shared.folder, &error);
        }
    }
}

fn next_job(shared: &Shared, is_shrinking: bool, waits: bool) -> Option<Job> {
    shared.enter("take a job of the storage", |section| {
        loop {
            let now = section.now();
            let job = take_job(section, now, is_shrinking);
            if job.is_some() || section.closed || !waits {
                return job;
            }
            // Only this thread adds to the reserve.
            let check = (!section.reserve.is_empty()).then(|| now + IDLE_CHECK);
            let due = move |state: &DiskState, now| match state.closed
                || state.has_request()
                || check.is_some_and(|at| at <= now)
            {
                true => WaitState::Ready(()),
                false => WaitState::NotBefore(check),
            };
            section.wait_checked(WaiterKind::Background, "a job of the storage", due);
        }
    })
}

fn take_job(state: &mut DiskState, now: Time, is_shrinking: bool) -> Option<Job> {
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
        None => state
            .reserve
            .take_unneeded(state.load.rate_at(now))
            .map(Job::Free),
    }
}

fn run_job(shared: &Shared, job: Job, unlinked: &mut Vec<Shrinking>) -> io::Result<()> {
    match job {
        Job::Retire(retired) => {
            // A reader that has one of the segments open finds the old records, or none with the
            // former seal. Then it fails, as if it had come later.
            let mut names = retired.segments;
            names.extend(snapshots::before(&*shared.folder, retired.before)?);
            for surplus in reserve::keep(shared, names)? {
                unlinked.extend(removal::unlink(shared, &surplus)?);
            }
        }
        Job::Prepare(length) => spare::prepare(shared, length),
        Job::Shrink => {
            let rest = unlinked.pop().and_then(Shrinking::free_part);
            unlinked.extend(rest);
        }
        Job::Free(old) => reserve::free_part(shared, old)?,
    }
    Ok(())
}
