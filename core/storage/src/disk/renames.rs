//! Makes renames durable while several threads use the directory.
//!
//! A failed directory fsync can discard the pending renames of all threads, and the next fsync then
//! succeeds without them. A rename is therefore durable only if no directory fsync has failed
//! between the rename and the end of its own fsync.
//!
//! The counters have their own lock, because no invariant ties them to the rest of the storage.
//!
//! A write that starts a segment or updates the identity may have to wait for the results of
//! overlapping fsyncs, and the node stops if one has failed. A failure that affects only obsolete
//! files is a warning.
//!
//! The critical sections are skipped if a directory fsync cannot fail: on Windows, and in the
//! models that inject no I/O error.

use std::io;

use biglock_lock::{Guarded, Outside, WaitState};

use super::shared::Shared;

/// Counts the directory fsyncs of an open storage.
#[derive(Debug, Default)]
pub(super) struct DirectorySyncs {
    running: usize,
    failed: u64,
}

impl Guarded for DirectorySyncs {
    /// True if no fsync is running.
    type Digest = bool;
    type Audience = ();
    const AUDIENCES: &[()] = &[()];

    fn digest(&self) -> bool {
        self.running == 0
    }

    fn check(&self, _: &bool) -> Result<(), String> {
        Ok(())
    }

    fn give_up(&mut self, _: &'static str) {
        self.failed += 1;
    }
}

impl Shared {
    /// Runs `rename`, fsyncs the directory, and waits for the results of concurrent fsyncs. Once
    /// the storage is open, every directory fsync must go through this method.
    ///
    /// # Errors
    /// The outer error is that of `rename`. The inner error means that the new name is visible but
    /// may not be durable, because this fsync or a concurrent one has failed.
    pub(super) fn rename_durably(
        &self,
        rename: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<io::Result<()>> {
        if !self.dir.sync_can_fail() {
            return rename().map(|()| self.dir.sync());
        }
        let (syncs, outside) = (&self.syncs, &mut Outside::claim(self.thread).again());
        let failed_before = syncs.enter(outside, "begin a rename", |state| state.failed);
        rename()?;
        syncs.enter(outside, "begin an fsync", |state| state.running += 1);
        let synced = self.dir.sync();
        Ok(syncs.enter(outside, "end an fsync", |section| {
            section.running -= 1;
            synced.inspect_err(|_| section.failed += 1)?;
            let ended = |state: &DirectorySyncs, _| WaitState::ready_if(state.running == 0, None);
            section.wait_checked((), "other directory fsyncs", ended);
            if section.failed == failed_before {
                Ok(())
            } else {
                Err(io::Error::other("a concurrent directory fsync has failed"))
            }
        }))
    }
}
