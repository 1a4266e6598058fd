//! The data of a snapshot: a head, the table of client sessions, and then the user's state.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use biglock_storage::means_no_room;

use crate::node::{FrozenState, RestoreError, StateMachineError};
use crate::raft::{RegistryAt, Sessions, SnapshotHead, StateVersion};
use crate::{StorageError, codec};

/// The length of the head of the sessions in a snapshot, in bytes: the version of the replicated
/// state, counted from 0, and the length of the encoded table. Release 0.1.0 reads both as one
/// length, so it takes a later version for damage and refuses the snapshot.
const HEAD: usize = 8;

/// The largest accepted size of a session table, in bytes.
const MAX_TABLE: usize = 1 << 28;

/// A frozen replicated state, and the metadata of its snapshot. The length is not known yet.
pub struct FrozenSnapshot {
    /// The metadata.
    pub head: SnapshotHead,
    /// The client sessions.
    pub(super) sessions: Sessions,
    /// The state of the user's state machine.
    pub(super) state: Box<dyn FrozenState>,
    /// Why that state could not be written, if the output was not the cause.
    pub(super) failure: Option<StateMachineError>,
    /// Whether the output had no room.
    pub(super) lacks_room: bool,
}

impl FrozenSnapshot {
    /// Writes the data of the snapshot. The state may release it meanwhile.
    ///
    /// # Errors
    /// Those of `output`, and those of the state: see [`failure`](FrozenSnapshot::failure).
    pub fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        let mut output = WatchedFile::new(output);
        let written = output.write_all(&encode_sessions(&self.sessions));
        let written = written.and_then(|()| self.state.write_to(&mut output));
        if let Some(error) = output.error {
            self.lacks_room = means_no_room(&error);
            return Err(error);
        }
        written.map_err(|why| {
            let (index, source) = (self.head.last.index, Arc::new(why));
            let failure = StateMachineError::Snapshot { index, source };
            io::Error::other(self.failure.insert(failure).clone())
        })
    }

    /// The error of the state machine, if [`write_to`](FrozenSnapshot::write_to) failed although
    /// its output worked. A lack of disk space is no failure.
    pub fn failure(&self) -> Option<StateMachineError> {
        self.failure
            .clone()
            .filter(|failure| failure.lack_of_room().is_none())
    }

    /// The error of a store that could not save this snapshot. It shows a lack of disk space, also
    /// if the store has kept only the text of the cause.
    pub fn explain(&self, error: StorageError) -> StorageError {
        match &self.failure {
            Some(failure) => failure.lack_of_room().unwrap_or(error),
            None if self.lacks_room => error.into_refusal(),
            None => error,
        }
    }
}

impl fmt::Debug for FrozenSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrozenSnapshot")
            .field("head", &self.head)
            .finish_non_exhaustive()
    }
}

/// The encoded sessions, with their head.
pub(crate) fn encode_sessions(sessions: &Sessions) -> Vec<u8> {
    let table = if sessions.version() >= StateVersion::REGISTRY {
        codec::encode(&(sessions, sessions.registry()))
    } else {
        codec::encode(sessions)
    };
    let mut head = (table.len() as u64).to_be_bytes();
    head[0] = sessions.version().0 - StateVersion::FIRST.0;
    [&head, table.as_slice()].concat()
}

/// Reads the sessions from a stream, which continues with the user's state.
pub(crate) fn read_sessions(data: &mut dyn Read) -> Result<Sessions, RestoreError> {
    let unreadable = RestoreError::unreadable;
    let mut head = [0; HEAD];
    data.read_exact(&mut head).map_err(unreadable)?;
    let (version, length) = read_head(head)?;
    let mut table = Vec::new();
    let read = data.take(length as u64).read_to_end(&mut table);
    if read.map_err(unreadable)? != length {
        return Err(damaged());
    }
    decode_sessions(version, &table)
}

/// Splits a snapshot in memory into the sessions and the user's state.
pub(super) fn split_sessions(data: &[u8]) -> Result<(Sessions, &[u8]), RestoreError> {
    let (head, rest) = data.split_first_chunk().ok_or_else(damaged)?;
    let (version, length) = read_head(*head)?;
    let (table, state) = rest.split_at_checked(length).ok_or_else(damaged)?;
    Ok((decode_sessions(version, table)?, state))
}

fn read_head(mut head: [u8; HEAD]) -> Result<(StateVersion, usize), RestoreError> {
    let version = StateVersion(StateVersion::FIRST.0.saturating_add(head[0]));
    check_version(version)?;
    head[0] = 0;
    let length = usize::try_from(u64::from_be_bytes(head)).map_err(|_| damaged())?;
    if length > MAX_TABLE {
        Err(damaged())
    } else {
        Ok((version, length))
    }
}

fn decode_sessions(version: StateVersion, table: &[u8]) -> Result<Sessions, RestoreError> {
    // Damaged bytes may contain any length.
    if version >= StateVersion::REGISTRY {
        let read = codec::decode_within::<(Sessions, Option<RegistryAt>), MAX_TABLE>(table);
        let (sessions, registry) = read.map_err(|_| damaged())?;
        return Ok(sessions.with_version(version).with_registry(registry));
    }
    let sessions = codec::decode_within::<Sessions, MAX_TABLE>(table).map_err(|_| damaged())?;
    Ok(sessions.with_version(version))
}

/// A node that applied later entries by earlier rules would have another state than the others.
pub(super) fn check_version(version: StateVersion) -> Result<(), RestoreError> {
    if version <= StateVersion::LATEST {
        Ok(())
    } else {
        Err(RestoreError::new(format!(
            "the replicated state has version {} and this release of Biglock knows versions up \
             to {}: install the release that the other nodes run",
            version.0,
            StateVersion::LATEST.0
        )))
    }
}

fn damaged() -> RestoreError {
    RestoreError::new("the snapshot's table of sessions is damaged")
}

/// The file of a snapshot, and its first error. The state machine may wrap or drop that error.
pub(super) struct WatchedFile<F> {
    file: F,
    pub(super) error: Option<io::Error>,
}

impl<F> WatchedFile<F> {
    pub(super) fn new(file: F) -> WatchedFile<F> {
        WatchedFile { file, error: None }
    }

    /// Keeps the error, and returns a copy of it.
    fn watch<T>(&mut self, access: impl FnOnce(&mut F) -> io::Result<T>) -> io::Result<T> {
        access(&mut self.file).map_err(|error| {
            let copy = io::Error::new(error.kind(), error.to_string());
            if error.kind() != ErrorKind::Interrupted {
                self.error.get_or_insert(error);
            }
            copy
        })
    }
}

impl<F: Read> Read for WatchedFile<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.watch(|file| file.read(buffer))
    }
}

impl<F: Write> Write for WatchedFile<F> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.watch(|file| file.write(data))
    }

    fn write_all(&mut self, data: &[u8]) -> io::Result<()> {
        self.watch(|file| file.write_all(data))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.watch(F::flush)
    }
}
