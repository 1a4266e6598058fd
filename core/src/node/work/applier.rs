//! The work of the apply thread without the lock: the user's state machine and the client sessions.

use std::io::Read;
use std::mem::take;

use bytes::Bytes;

use super::bookmarks::{BookmarkWriter, Resumption};
use super::command_notes::{CommandNotes, Unsaved};
use super::command_watch::CommandWatch;
use super::snapshot_data::{
    WatchedFile, check_version, encode_sessions, read_sessions, split_sessions,
};
use crate::node::{
    Applied, Bookmark, BoxError, FrozenSnapshot, RestoreError, StateMachine, StateMachineError,
};
use crate::raft::{
    Entries, Entry, Members, Payload, Position, Registry, RegistryAt, SessionReply, Sessions,
    Snapshot, SnapshotHead, StateVersion, Term,
};
use crate::{Outside, SnapshotStore, StorageError, Time};

/// The replicated state. **The thread that takes it applies until it returns it**, so commands are
/// applied in order. A node has a boxed state machine. A model that explores states uses one that
/// it can clone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Applier<M = Box<dyn StateMachine>> {
    machine: M,
    /// Boxed, because each job moves the applier.
    sessions: Box<Sessions>,
    /// Only for a state on disk.
    bookmarks: Option<Box<BookmarkWriter>>,
    /// Only in a node that `Node::start` has put together.
    pub(crate) watch: Option<Box<CommandWatch>>,
    /// The index of the snapshot that the latest job could not open. The state is intact then.
    pub(crate) unopened: Option<u64>,
    /// The entry that is being applied, for the report of a panic.
    pub(crate) applying: Option<u64>,
}

/// A job for the replicated state.
#[derive(Debug)]
pub enum Job {
    /// Replace the state with this snapshot.
    Restore(Snapshot),
    /// Replace the state with the stored snapshot that ends here.
    RestoreStored(Position),
    /// Apply these entries.
    Apply {
        /// The index of the first entry.
        first: u64,
        /// The entries.
        entries: Entries,
    },
    /// Take a snapshot. The fields are the parts that the protocol adds to it.
    Snapshot {
        /// The last applied entry.
        last: Position,
        /// Its log time.
        time: Time,
        /// The members at that entry.
        members: Members,
    },
    /// Freeze the state for a snapshot that another thread writes.
    Freeze(SnapshotHead),
}

/// The result of a job.
#[derive(Debug)]
pub enum ApplyResult {
    /// The state is that of the snapshot that ends at this index.
    Restored(u64),
    /// The entries were applied.
    Applied {
        /// The index of the first entry.
        first: u64,
        /// The reply to each entry, with the entry's term.
        replies: Vec<(Term, Reply)>,
    },
    /// The snapshot that was taken.
    Taken(Snapshot),
    /// The frozen state.
    Frozen(Box<FrozenSnapshot>),
    /// A stored snapshot could not be read.
    Unreadable(StorageError),
    /// The state machine could not read the snapshot. If another step failed, the source of the
    /// error is a [`StateMachineError`].
    Failed(RestoreError),
}

impl<M: StateMachine> Applier<M> {
    /// A state machine that has applied nothing, without sessions. It follows the first version of
    /// the rules, until an entry raises it.
    pub fn new(machine: M) -> Applier<M> {
        Applier {
            machine,
            sessions: Box::new(Sessions::default().with_version(StateVersion::FIRST)),
            bookmarks: None,
            watch: None,
            unopened: None,
            applying: None,
        }
    }

    /// Continues with the state that the state machine has on disk.
    pub(crate) fn resume(&mut self, from: Resumption) {
        self.bookmarks = Some(Box::new(from.writer));
        if let Some(sessions) = from.sessions {
            *self.sessions = sessions;
        }
    }

    /// Notes the log time of the snapshot that the next job restores, for its bookmark.
    pub(crate) fn expect_snapshot(&mut self, time: Time) {
        if let Some(bookmarks) = &mut self.bookmarks {
            bookmarks.snapshot_time = time;
        }
    }

    /// The notes on decoded commands, if the storage keeps them.
    pub(crate) fn notes(&mut self) -> Option<&mut CommandNotes> {
        self.watch.as_mut()?.notes.as_mut()
    }

    /// Writes the notes that a start after this job needs.
    pub(crate) fn save_notes(&mut self, outside: &Outside, store: &dyn SnapshotStore) {
        let due = match self.bookmarks {
            Some(_) => Unsaved::Commands,
            None => Unsaved::NewPart,
        };
        if let Some(notes) = self.notes() {
            notes.save(outside, store, due);
        }
    }

    /// The state machine.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// The version of the replicated state.
    pub fn state_version(&self) -> StateVersion {
        self.sessions.version()
    }

    /// Whether the [version](StateVersion) of the replicated state should be raised.
    pub(crate) fn wants_later_rules(&self) -> bool {
        self.sessions.wants_later_rules()
    }

    /// The identity of the cluster.
    pub fn registry(&self) -> Option<&RegistryAt> {
        self.sessions.registry()
    }

    /// Runs one job. After a failure the state is incomplete, and must get no further job.
    pub fn run(&mut self, _: &Outside, job: Job) -> ApplyResult {
        self.run_with(job, usize::MAX, &mut || ())
    }

    /// The same, with a call of `on_return` after each entry. A batch ends early when its replies
    /// have `max_reply_bytes`, and leaves the remaining entries to the next job.
    pub(crate) fn run_with(
        &mut self,
        job: Job,
        max_reply_bytes: usize,
        on_return: &mut dyn FnMut(),
    ) -> ApplyResult {
        let done = match job {
            Job::Restore(snapshot) => self.restore(&snapshot),
            Job::Apply { first, entries } => {
                self.apply_batch(first, &entries, max_reply_bytes, on_return)
            }
            Job::Snapshot {
                last,
                time,
                members,
            } => self.snapshot(last.index).map(|data| {
                ApplyResult::Taken(Snapshot {
                    last,
                    time,
                    members,
                    data,
                })
            }),
            Job::Freeze(head) => self.freeze(head),
            Job::RestoreStored(last) => Ok(ApplyResult::Unreadable(StorageError::new(format!(
                "the snapshot up to entry {} has no store",
                last.index
            )))),
        };
        done.unwrap_or_else(ApplyResult::Failed)
    }

    fn apply_batch(
        &mut self,
        first: u64,
        entries: &[Entry],
        max_reply_bytes: usize,
        on_return: &mut dyn FnMut(),
    ) -> Result<ApplyResult, RestoreError> {
        let mut replies = Vec::with_capacity(entries.len());
        let mut reply_bytes = 0;
        for (index, entry) in (first..).zip(entries) {
            self.applying = Some(index);
            let reply = self.apply(index, entry)?;
            if let Reply::Command(bytes) | Reply::Session(SessionReply::Done(bytes)) = &reply {
                reply_bytes += bytes.len();
            }
            replies.push((entry.term, reply));
            on_return();
            if reply_bytes >= max_reply_bytes {
                break;
            }
        }
        let entries = &entries[..replies.len()];
        if let Some(&Entry { term, time, .. }) = entries.last() {
            let index = first + entries.len() as u64 - 1;
            self.end_batch(index, |bookmarks, sessions| {
                let applied = entries.iter().zip(replies.iter().map(|(_, reply)| reply));
                bookmarks.after_entries((Position { term, index }, time), applied, sessions)
            })?;
        }
        self.applying = None;
        Ok(ApplyResult::Applied { first, replies })
    }

    fn apply(&mut self, index: u64, entry: &Entry) -> Result<Reply, RestoreError> {
        let (at, mut failure) = (Applied::at(index, entry.time), None);
        let reply = apply_entry(&mut self.sessions, index, entry, |command| {
            let mut apply = || self.machine.try_apply(at, command);
            let reply = match &mut self.watch {
                Some(watch) => watch.apply(index, apply),
                None => apply(),
            };
            reply.unwrap_or_else(|why| {
                failure = Some(why.into());
                Bytes::new()
            })
        });
        match failure {
            Some(source) => Err(RestoreError::of(StateMachineError::Apply { index, source })),
            None => reply,
        }
    }

    /// Ends the batch whose last entry has this index. Only a state on disk gets a `bookmark`.
    fn end_batch(
        &mut self,
        index: u64,
        bookmark: impl FnOnce(&mut BookmarkWriter, &Sessions) -> Bookmark,
    ) -> Result<(), RestoreError> {
        let bookmark = match &mut self.bookmarks {
            Some(bookmarks) => bookmark(bookmarks, &self.sessions),
            None => Bookmark::empty(index),
        };
        self.machine.end_batch(&bookmark).map_err(|why| {
            let source = why.into();
            RestoreError::of(StateMachineError::EndBatch { index, source })
        })
    }

    /// The sessions belong to the replicated state, so the snapshot contains them (dissertation,
    /// 6.3).
    fn snapshot(&mut self, index: u64) -> Result<Bytes, RestoreError> {
        let state = self.machine.try_snapshot().map_err(no_snapshot(index))?;
        let mut data = encode_sessions(&self.sessions);
        data.extend_from_slice(&state);
        Ok(data.into())
    }

    fn freeze(&mut self, head: SnapshotHead) -> Result<ApplyResult, RestoreError> {
        let state = self.machine.try_freeze();
        Ok(ApplyResult::Frozen(Box::new(FrozenSnapshot {
            state: state.map_err(no_snapshot(head.last.index))?,
            head,
            sessions: (*self.sessions).clone(),
            failure: None,
            lacks_room: false,
        })))
    }

    /// Replaces the state with the snapshot in `store` that ends at `last`.
    pub fn restore_from_store(&mut self, store: &dyn SnapshotStore, last: Position) -> ApplyResult {
        match store.open(last) {
            Ok(mut data) => self.restore_stored(last, &mut data),
            Err(error) => {
                self.unopened = Some(last.index);
                ApplyResult::Unreadable(error)
            }
        }
    }

    /// Replaces the state with that of a stored snapshot. If a read fails, the result is the error
    /// of the storage, whatever the state machine has made of it.
    pub fn restore_stored(&mut self, last: Position, data: &mut dyn Read) -> ApplyResult {
        let mut data = WatchedFile::new(data);
        let sessions = read_sessions(&mut data).and_then(|sessions| {
            self.machine.restore_from(&mut data)?;
            Ok(sessions)
        });
        if let Some(why) = data.error {
            return ApplyResult::Unreadable(StorageError::of_read(&why));
        }
        let restored = sessions.and_then(|sessions| self.end_restore(last, sessions));
        restored.unwrap_or_else(ApplyResult::Failed)
    }

    fn restore(&mut self, snapshot: &Snapshot) -> Result<ApplyResult, RestoreError> {
        let (sessions, state) = split_sessions(&snapshot.data)?;
        self.machine.restore(state)?;
        self.end_restore(snapshot.last, sessions)
    }

    /// A restored snapshot is a batch of its own.
    fn end_restore(
        &mut self,
        last: Position,
        sessions: Sessions,
    ) -> Result<ApplyResult, RestoreError> {
        if let Some(notes) = self.notes() {
            notes.end_range();
        }
        *self.sessions = sessions;
        self.end_batch(last.index, |bookmarks, sessions| {
            bookmarks.whole(last, bookmarks.snapshot_time, sessions)
        })?;
        Ok(ApplyResult::Restored(last.index))
    }
}

fn no_snapshot(index: u64) -> impl FnOnce(BoxError) -> RestoreError {
    move |why| {
        let source = why.into();
        RestoreError::of(StateMachineError::Snapshot { index, source })
    }
}

/// The reply to an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The entry is not a command, but a new leader's no-op or a membership change.
    Nothing,
    /// The reply of the state machine.
    Command(Bytes),
    /// The reply of a client session.
    Session(SessionReply),
}

/// Applies an entry to what the node replicates itself: the client sessions, the version of the
/// rules, and the identity of the cluster. `run` executes its command, unless it has none or the
/// command ran before.
pub(super) fn apply_entry(
    sessions: &mut Sessions,
    index: u64,
    entry: &Entry,
    run: impl FnOnce(&[u8]) -> Bytes,
) -> Result<Reply, RestoreError> {
    Ok(match &entry.payload {
        Payload::Noop => Reply::Nothing,
        Payload::Members(members) => {
            let registry = sessions.registry();
            let limited = registry.and_then(|(_, registry)| registry.limited_to(members));
            if let Some(registry) = limited {
                register(sessions, index, registry);
            }
            Reply::Nothing
        }
        Payload::Registry(registry) => {
            register(sessions, index, (**registry).clone());
            Reply::Nothing
        }
        Payload::Command(command) => Reply::Command(run(command)),
        Payload::Session(request) => {
            Reply::Session(sessions.handle(index, entry.time, request, run))
        }
        Payload::StateVersion(version) => {
            check_version(*version)?;
            *sessions = take(sessions).with_version(*version);
            Reply::Nothing
        }
    })
}

/// Records the identity of the cluster. All members know this version when the first registry is
/// appended.
fn register(sessions: &mut Sessions, index: u64, registry: Registry) {
    let version = sessions.version().max(StateVersion::REGISTRY);
    *sessions = take(sessions)
        .with_version(version)
        .with_registry(Some((index, registry)));
}
