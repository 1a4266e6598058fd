//! The one lock of the storage, and the state that it guards.
//!
//! No section uses or closes a file. A thread takes what it needs out of the state, works without
//! the lock, and puts the result back. A write of the log never waits for another thread.
//!
//! | thread | waits for | woken by |
//! |---|---|---|
//! | the [background](super::background) thread | a job | a write, closing, its timer |
//! | one that works on a large file | the end of a [pause](super::pace) | closing, its timer |
//! | the one that closes the storage | the end of all [changes](Shared::change) | the last change |

use std::sync::Arc;
use std::{fmt, io};

use super::background::Retired;
use super::files::Folder;
use super::index::{Index, Place};
use super::pace::Load;
use super::reserve::RecycledFiles;
use super::sizes::Sizes;
use super::snapshots::Receiving;
use super::spare::Spare;
use crate::lock::{Guarded, Monitor, Section, WaitState};
use crate::raft::Suffix;
use crate::{Clock, Outside};

/// The state that the threads of a storage share.
#[derive(Debug, Default)]
pub struct DiskState {
    /// It has only durable records.
    pub(super) index: Index,
    /// The entries of a long record that was read in part, and their place. A follower gets them in
    /// several messages.
    pub(super) long_record: Option<(Place, Suffix)>,
    pub(super) load: Load,
    pub(super) spare: Spare,
    pub(super) retired: Option<Retired>,
    pub(super) reserve: RecycledFiles,
    pub(super) receiving: Option<Receiving>,
    /// The number of [changes](Shared::change) in progress.
    changes: usize,
    pub(super) closed: bool,
}

/// The kinds of waiting threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaiterKind {
    Background,
    Pausing,
    Closing,
}

/// What waiting threads observe, and what the invariants compare.
#[derive(PartialEq, Eq)]
pub struct Digest {
    has_request: bool,
    is_preparing: bool,
    closed: bool,
    is_changing: bool,
}

impl DiskState {
    /// Whether a write has left work for the background thread.
    pub(super) fn has_request(&self) -> bool {
        self.retired.is_some() || self.spare.requested().is_some()
    }
}

impl Guarded for DiskState {
    type Digest = Digest;
    type Audience = WaiterKind;
    const AUDIENCES: &[WaiterKind] = &[
        WaiterKind::Background,
        WaiterKind::Pausing,
        WaiterKind::Closing,
    ];

    fn digest(&self) -> Digest {
        Digest {
            has_request: self.has_request(),
            is_preparing: self.spare.requested().is_some(),
            closed: self.closed,
            is_changing: self.changes > 0,
        }
    }

    fn concerns(audience: WaiterKind, before: &Digest, now: &Digest) -> bool {
        let closes = now.closed && !before.closed;
        match audience {
            WaiterKind::Background => closes || (now.has_request && !before.has_request),
            WaiterKind::Pausing => closes,
            WaiterKind::Closing => now.closed && before.is_changing && !now.is_changing,
        }
    }

    fn check(&self, before: &Digest) -> Result<(), String> {
        if before.is_preparing && matches!(self.spare, Spare::Absent) {
            return Err("a request for the next segment ends without a result".into());
        }
        let resumes = !self.closed || (self.changes > 0 && !before.is_changing);
        match before.closed && resumes {
            true => Err("a closed storage is used again".into()),
            false => Ok(()),
        }
    }

    fn give_up(&mut self, _: &'static str) {
        self.closed = true;
    }
}

/// One thread's access to the folder and to the lock.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) folder: Arc<dyn Folder>,
    pub(super) sizes: Sizes,
    pub(super) monitor: Arc<Monitor<DiskState>>,
    /// The name of the thread in panics and diagrams.
    thread: &'static str,
}

impl Shared {
    /// The access of the thread that writes the log.
    pub(super) fn new(folder: Arc<dyn Folder>, sizes: Sizes, clock: Clock) -> Shared {
        Shared {
            folder,
            sizes,
            monitor: Arc::new(Monitor::with_clock(DiskState::default(), clock)),
            thread: "disk",
        }
    }

    /// The access of another thread.
    pub(super) fn for_thread(&self, thread: &'static str) -> Shared {
        Shared {
            thread,
            ..self.clone()
        }
    }

    /// Runs a critical section. The snapshot store and the log reader are called without an
    /// [`Outside`], so the models check that no section blocks, not the compiler.
    #[track_caller]
    pub(super) fn enter<R>(
        &self,
        name: &'static str,
        body: impl FnOnce(&mut Section<'_, DiskState>) -> R,
    ) -> R {
        let mut outside = Outside::claim(self.thread).again();
        self.monitor.enter(&mut outside, name, body)
    }

    /// Lets the snapshot store change files while the result exists. It outlives the storage.
    /// Closing waits for that, so no code of the user may run meanwhile.
    ///
    /// # Errors
    /// If the storage is closed. Another node may use the folder then.
    pub(super) fn change(&self) -> io::Result<Changing> {
        self.enter("begin a change of files", |state| {
            if state.closed {
                return Err(io::Error::other("the storage is closed"));
            }
            state.changes += 1;
            Ok(())
        })?;
        Ok(Changing(self.clone()))
    }

    /// Refuses further changes, ends all pauses, and waits for the changes in progress.
    pub(super) fn close(&self) {
        self.enter("close the storage", |section| {
            section.closed = true;
            let ended = |state: &DiskState, _| match state.changes {
                0 => WaitState::Ready(()),
                _ => WaitState::NotBefore(None),
            };
            section.wait_checked(
                WaiterKind::Closing,
                "the end of all changes of files",
                ended,
            );
        });
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.folder.fmt(f)
    }
}

/// A [change](Shared::change) in progress.
#[must_use]
pub(super) struct Changing(Shared);

impl Drop for Changing {
    fn drop(&mut self) {
        self.0
            .enter("end a change of files", |state| state.changes -= 1);
    }
}
