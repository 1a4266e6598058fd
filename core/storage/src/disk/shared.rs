//! The one lock of the storage, and the state that it guards.
//!
//! No section uses or closes a file. A thread takes what it needs out of the state, works without
//! the lock, and puts the result back. A write of the log waits for another thread only if it finds
//! [no disk space](super::space::shortage).
//!
//! | thread | waits for | woken by |
//! |---|---|---|
//! | the [background](super::background) thread | a job | a write, the end of a reader, closing |
//! | one with a large file | the end of a [pause](Shared::run_paced) | closing, no room, timer |
//! | the one that closes the storage | the end of all [changes](Shared::change) | the last change |
//! | the one that writes the log | the same, and the end of the job | the last change, the job |

use std::sync::Arc;
use std::{fmt, io};

use biglock_lock::{Clock, Guarded, Monitor, Outside, Section, WaitState};
use biglock_raft::{Position, Suffix};

use super::files::Folder;
use super::log::index::{Index, Place};
use super::log::segment::{Prepared, Spare};
use super::sizes::Sizes;
use super::snapshot::blocks::Receiving;
use super::space::old_files::OldFiles;
use super::space::pace::Pacer;

/// The state that the threads of a storage share.
#[derive(Debug, Default)]
pub struct DiskState {
    /// It has only durable records.
    pub(super) index: Index,
    /// The entries of a long record that was read in part, and their place. A follower gets them in
    /// several messages.
    pub(super) long_record: Option<(Place, Suffix)>,
    /// The first write of the segment with the last durable record.
    pub(super) last_segment: u64,
    /// Whether a record could not be read since the last write began.
    pub(super) has_damage: bool,
    /// The bytes that were written to the log so far.
    pub(super) log_bytes: u64,
    pub(super) spare: Spare,
    pub(super) retired: Option<Retired>,
    pub(super) old: OldFiles,
    pub(super) receiving: Option<Receiving>,
    /// The number of [changes](Shared::change) in progress.
    changes: usize,
    /// Whether the background thread runs a job.
    pub(super) has_job: bool,
    /// Whether the log has [priority](Shared::take_priority), and how often it has had it.
    pub(super) log_lacks_room: bool,
    shortages: u64,
    pub(super) closed: bool,
}

/// The files that a durable snapshot has replaced.
#[derive(Debug, Default)]
pub(super) struct Retired {
    pub(super) segments: Vec<String>,
    /// All snapshots before this one.
    pub(super) before: Position,
}

/// The kinds of waiting threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaiterKind {
    Background,
    Pausing,
    /// The thread that owns the storage, when it closes it or makes room.
    Closing,
}

/// What waiting threads observe, and what the invariants compare.
#[derive(Debug, PartialEq, Eq)]
pub struct Digest {
    has_request: bool,
    is_preparing: bool,
    closed: bool,
    is_changing: bool,
    log_lacks_room: bool,
    is_quiet: bool,
}

impl DiskState {
    /// Whether there is a job for the background thread.
    pub(super) fn has_request(&self) -> bool {
        let frees = self.retired.is_some() || self.old.first_unread().is_some();
        (frees || self.spare.requested().is_some()) && !self.log_lacks_room
    }

    /// Whether no thread changes files, except for the one that writes the log.
    fn is_quiet(&self) -> bool {
        self.changes == 0 && !self.has_job
    }

    /// Fails while the log needs all room.
    fn check_room(&self) -> io::Result<()> {
        if self.log_lacks_room {
            Err(log_needs_room())
        } else {
            Ok(())
        }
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
            log_lacks_room: self.log_lacks_room,
            is_quiet: self.is_quiet(),
        }
    }

    fn concerns(kind: WaiterKind, before: &Digest, now: &Digest) -> bool {
        let closes = now.closed && !before.closed;
        match kind {
            WaiterKind::Background => closes || (now.has_request && !before.has_request),
            WaiterKind::Pausing => closes || (now.log_lacks_room && !before.log_lacks_room),
            WaiterKind::Closing if now.log_lacks_room => now.is_quiet && !before.is_quiet,
            WaiterKind::Closing => now.closed && before.is_changing && !now.is_changing,
        }
    }

    fn check(&self, before: &Digest) -> Result<(), String> {
        if before.is_preparing && matches!(self.spare, Spare::Absent) {
            return Err("a request for the next segment ends without a result".into());
        }
        let resumes = !self.closed || (self.changes > 0 && !before.is_changing);
        if before.closed && resumes {
            Err("a closed storage is used again".into())
        } else {
            Ok(())
        }
    }

    fn give_up(&mut self, _: &'static str) {
        self.closed = true;
    }
}

/// One thread's access to the folder and to the lock.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) folder: Arc<dyn Folder>,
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
    /// If the storage is closed. Another node may use the folder then. Also while the log needs all
    /// room.
    pub(super) fn change(&self) -> io::Result<ChangeGuard> {
        let shortages = self.enter("begin a change of files", |state| {
            if state.closed {
                return Err(io::Error::other("the storage is closed"));
            }
            state.check_room()?;
            state.changes += 1;
            Ok(state.shortages)
        })?;
        let shared = self.clone();
        Ok(ChangeGuard { shared, shortages })
    }

    /// Refuses further changes and jobs while the result exists, and waits for those in progress.
    /// They end with their current part. Hands over all files that are kept for later.
    pub(super) fn take_priority(&self) -> (Priority, Option<Prepared>, Retired) {
        let (prepared, retired) = self.enter("make room for the log", |section| {
            section.log_lacks_room = true;
            section.shortages += 1;
            let ended =
                |state: &DiskState, _| WaitState::ready_if(state.is_quiet() || state.closed, None);
            section.wait_checked(WaiterKind::Closing, "the end of other work on files", ended);
            section.old.names.clear();
            (section.spare.take(), section.retired.take())
        });
        let priority = Priority(self.clone());
        (priority, prepared, retired.unwrap_or_default())
    }

    /// The bytes that were written to the log so far.
    pub(super) fn log_bytes(&self) -> u64 {
        self.enter("measure the log", |state| state.log_bytes)
    }

    /// The pacer for a large file whose first part begins now.
    pub(super) fn pacer(&self) -> Pacer {
        Pacer::new(self.log_bytes())
    }

    /// Writes or frees a `part` of so many bytes, and leaves the disk to the log after that.
    ///
    /// # Errors
    /// Those of `part`, and if the log needs all room.
    pub(super) fn run_paced(
        &self,
        pacer: &mut Pacer,
        bytes: u64,
        part: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let begin = self.monitor.clock().now();
        part()?;
        self.enter("leave the disk to the log", |section| {
            if !pacer.pauses_after(bytes, section.log_bytes) {
                return section.check_room();
            }
            let end = section.now() + section.now().since(begin) * pacer.pause;
            let ended = move |state: &DiskState, now| {
                let is_cut_short = state.closed || state.log_lacks_room;
                WaitState::ready_if(is_cut_short || end <= now, Some(end))
            };
            section.wait_checked(WaiterKind::Pausing, "the end of a pause for the log", ended);
            section.check_room()
        })
    }

    /// Refuses further changes, ends all pauses, and waits for the changes in progress.
    pub(super) fn close(&self) {
        self.enter("close the storage", |section| {
            section.closed = true;
            let ended = |state: &DiskState, _| WaitState::ready_if(state.changes == 0, None);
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
pub(super) struct ChangeGuard {
    shared: Shared,
    /// How often the log has had priority before. Each time it has deleted all unfinished files.
    pub(super) shortages: u64,
}

impl ChangeGuard {
    /// Fails if an unfinished file that began after so many shortages is deleted.
    pub(super) fn continues(&self, shortages: u64) -> io::Result<()> {
        if self.shortages == shortages {
            Ok(())
        } else {
            Err(log_needs_room())
        }
    }
}

impl Drop for ChangeGuard {
    fn drop(&mut self) {
        self.shared
            .enter("end a change of files", |state| state.changes -= 1);
    }
}

/// The [priority](Shared::take_priority) of the log.
#[must_use]
pub(crate) struct Priority(Shared);

impl Drop for Priority {
    fn drop(&mut self) {
        self.0
            .enter("share the disk again", |state| state.log_lacks_room = false);
    }
}

fn log_needs_room() -> io::Error {
    let why = "the disk is full, and the log needs the room";
    io::Error::new(io::ErrorKind::StorageFull, why)
}
