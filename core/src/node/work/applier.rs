//! The work of the apply thread without the lock: the user's state machine and the client sessions.

use std::io::Read;

use bytes::Bytes;

use super::snapshot_data::{check_version, encode_sessions, read_sessions, split_sessions};
use crate::node::{Applied, FrozenSnapshot, RestoreError, StateMachine};
use crate::raft::{
    Entries, Entry, Members, Payload, Position, Registry, RegistryAt, SessionReply, Sessions,
    Snapshot, SnapshotHead, StateVersion, Term,
};
use crate::{Outside, StorageError, Time};

/// The replicated state. **The thread that takes it applies until it returns it**, so commands are
/// applied in order. A node has a boxed state machine. A model that explores states uses one that
/// it can clone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Applier<M = Box<dyn StateMachine>> {
    machine: M,
    /// Boxed, because each job moves the applier.
    sessions: Box<Sessions>,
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
    /// The state machine could not read the snapshot.
    Failed(RestoreError),
}

/// The reply to an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The entry is no command: it is the no-op of a term, or a change of the members.
    Nothing,
    /// The reply of the state machine.
    Command(Bytes),
    /// The reply of a client session.
    Session(SessionReply),
}

impl<M: StateMachine> Applier<M> {
    /// A state machine that has applied nothing, without sessions. It follows the first version of
    /// the rules, until an entry raises it.
    pub fn new(machine: M) -> Applier<M> {
        Applier {
            machine,
            sessions: Box::new(Sessions::default().with_version(StateVersion::FIRST)),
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

    /// Runs one job.
    pub fn run(&mut self, _: &Outside, job: Job) -> ApplyResult {
        match job {
            Job::Restore(snapshot) => self.restore(&snapshot).unwrap_or_else(ApplyResult::Failed),
            Job::Apply { first, entries } => {
                let numbered = (first..).zip(&entries);
                let replies =
                    numbered.map(|(index, entry)| Ok((entry.term, self.apply(index, entry)?)));
                match replies.collect() {
                    Ok(replies) => ApplyResult::Applied { first, replies },
                    Err(error) => ApplyResult::Failed(error),
                }
            }
            Job::Snapshot {
                last,
                time,
                members,
            } => ApplyResult::Taken(Snapshot {
                last,
                time,
                members,
                data: self.snapshot(),
            }),
            Job::Freeze(head) => ApplyResult::Frozen(Box::new(FrozenSnapshot {
                head,
                sessions: (*self.sessions).clone(),
                state: self.machine.freeze(),
            })),
            Job::RestoreStored(last) => ApplyResult::Unreadable(StorageError::new(format!(
                "the snapshot up to entry {} has no store",
                last.index
            ))),
        }
    }

    fn apply(&mut self, index: u64, entry: &Entry) -> Result<Reply, RestoreError> {
        let at = Applied::at(index, entry.time);
        Ok(match &entry.payload {
            Payload::Noop => Reply::Nothing,
            Payload::Members(members) => {
                let registry = self.sessions.registry();
                let limited = registry.and_then(|(_, registry)| registry.limited_to(members));
                if let Some(registry) = limited {
                    self.register(index, registry);
                }
                Reply::Nothing
            }
            Payload::Registry(registry) => {
                self.register(index, (**registry).clone());
                Reply::Nothing
            }
            Payload::Command(command) => Reply::Command(self.machine.apply(at, command)),
            Payload::Session(request) => {
                let run = |command: &[u8]| self.machine.apply(at, command);
                Reply::Session(self.sessions.handle(index, entry.time, request, run))
            }
            Payload::StateVersion(version) => {
                check_version(*version)?;
                *self.sessions = std::mem::take(&mut *self.sessions).with_version(*version);
                Reply::Nothing
            }
        })
    }

    /// Records the identity of the cluster. All members know this version when the first registry
    /// is appended.
    fn register(&mut self, index: u64, registry: Registry) {
        let sessions = std::mem::take(&mut *self.sessions);
        let version = sessions.version().max(StateVersion::REGISTRY);
        *self.sessions = sessions
            .with_version(version)
            .with_registry(Some((index, registry)));
    }

    /// The identity of the cluster.
    pub fn registry(&self) -> Option<&RegistryAt> {
        self.sessions.registry()
    }

    /// The sessions belong to the replicated state, so the snapshot contains them (dissertation,
    /// 6.3).
    fn snapshot(&mut self) -> Bytes {
        let mut data = encode_sessions(&self.sessions);
        data.extend_from_slice(&self.machine.snapshot());
        data.into()
    }

    /// Replaces the state with that of a stored snapshot.
    pub fn restore_stored(&mut self, last: Position, data: &mut dyn Read) -> ApplyResult {
        let restored = read_sessions(data).and_then(|sessions| {
            self.machine.restore_from(data)?;
            *self.sessions = sessions;
            Ok(ApplyResult::Restored(last.index))
        });
        restored.unwrap_or_else(ApplyResult::Failed)
    }

    fn restore(&mut self, snapshot: &Snapshot) -> Result<ApplyResult, RestoreError> {
        let (sessions, state) = split_sessions(&snapshot.data)?;
        self.machine.restore(state)?;
        *self.sessions = sessions;
        Ok(ApplyResult::Restored(snapshot.last.index))
    }
}
