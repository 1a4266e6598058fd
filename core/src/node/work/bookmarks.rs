//! The contents of [bookmarks](Bookmark): the last applied entry, and all that the node derives
//! from the log up to it. At a start, they show whether a state on disk fits the log.
//!
//! The table of sessions may have 64 MiB, so most bookmarks have only the entries that changed it,
//! with the reply in place of each command. A start applies them to the table again, by the code
//! that applied them first. When they take more room than the table, a bookmark has the table.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::applier::{Reply, apply_entry};
use super::snapshot_data::{encode_sessions, split_sessions};
use crate::node::state_machine::Cause;
use crate::node::{Bookmark, BoxError, StartError, StateMachine};
use crate::raft::{
    ClusterId, Entry, Payload, Position, Raft, SessionReply, SessionRequest, Sessions, StorageId,
};
use crate::{Outside, Storage, Time, codec};

/// The first byte of a bookmark. A change of the layout, or a new state version, needs another.
const FORMAT: u8 = 1;

/// Where a state ends.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Place {
    /// The last applied entry.
    last: Position,
    /// Its log time.
    time: Time,
    /// The data folder of the node that applied it.
    folder: Option<StorageId>,
}

#[derive(Serialize, Deserialize)]
enum Content {
    /// The sessions, as a snapshot has them.
    Table(Bytes),
    /// The entries that changed them since the bookmark with the index `after`.
    Changes {
        after: u64,
        entries: Vec<(u64, Entry)>,
    },
}

/// Makes the bookmarks of one run of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct BookmarkWriter {
    folder: Option<StorageId>,
    /// How many bytes of changes may follow before the next table. A run begins with a table.
    room: usize,
    /// The log time of the snapshot that is restored next. The job for a stored one lacks it.
    pub(super) snapshot_time: Time,
}

impl BookmarkWriter {
    fn new(folder: Option<StorageId>) -> BookmarkWriter {
        BookmarkWriter {
            folder,
            room: 0,
            snapshot_time: Time::ZERO,
        }
    }

    /// The bookmark after these entries, each with its index and its reply.
    pub(super) fn after_entries<'a>(
        &mut self,
        (last, time): (Position, Time),
        applied: impl ExactSizeIterator<Item = (&'a Entry, &'a Reply)>,
        sessions: &Sessions,
    ) -> Bookmark {
        let after = last.index - applied.len() as u64;
        let entries = (after + 1..).zip(applied);
        let changed = |(index, (entry, reply))| Some((index, change(entry, reply)?));
        let entries = entries.filter_map(changed).collect();
        let changes = self.encode(last, time, Content::Changes { after, entries });
        match self.room.checked_sub(changes.bytes.len()) {
            Some(room) => {
                self.room = room;
                changes
            }
            None => self.whole(last, time, sessions),
        }
    }

    /// A bookmark that needs no earlier one.
    pub(super) fn whole(&mut self, last: Position, time: Time, sessions: &Sessions) -> Bookmark {
        let table = self.encode(last, time, Content::Table(encode_sessions(sessions).into()));
        self.room = table.bytes.len();
        table
    }

    fn encode(&self, last: Position, time: Time, content: Content) -> Bookmark {
        let (folder, replaces_earlier) = (self.folder, matches!(content, Content::Table(_)));
        let mut bytes = vec![FORMAT];
        codec::append(&mut bytes, &(Place { last, time, folder }, content));
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        Bookmark {
            index: last.index,
            bytes: bytes.into(),
            replaces_earlier,
        }
    }
}

/// An entry with the same effect on the sessions, if each command is its own reply. `None` if the
/// entry has no effect on them.
fn change(entry: &Entry, reply: &Reply) -> Option<Entry> {
    let mut entry = match entry.payload {
        Payload::Noop | Payload::Command(_) => return None,
        _ => entry.clone(),
    };
    if let Payload::Session(request) = &mut entry.payload
        && let SessionRequest::Call { command, .. } = &mut **request
    {
        *command = match reply {
            Reply::Session(SessionReply::Done(reply)) => reply.clone(),
            _ => Bytes::new(),
        };
    }
    Some(entry)
}

/// The end of the state with these bookmarks, and its sessions. `None` if there is no bookmark.
fn read_bookmarks(all: &[Bytes]) -> Result<Option<(Place, Sessions)>, ResumeError> {
    let mut state = None;
    for (number, bookmark) in (1..).zip(all) {
        let damaged = || ResumeError::Damaged { number };
        let (bytes, checksum) = bookmark.split_last_chunk().ok_or_else(damaged)?;
        let is_intact = crc32fast::hash(bytes) == u32::from_be_bytes(*checksum);
        state = match bytes.split_first().filter(|_| is_intact) {
            Some((&FORMAT, bytes)) => Some(continued(state, bytes).ok_or_else(damaged)?),
            Some(_) => return Err(ResumeError::LaterRelease),
            None => return Err(damaged()),
        };
    }
    Ok(state)
}

/// The state after a further bookmark. `None` if that does not follow it.
fn continued(state: Option<(Place, Sessions)>, bookmark: &[u8]) -> Option<(Place, Sessions)> {
    let (place, content): (Place, Content) = codec::decode(bookmark).ok()?;
    let before = state.as_ref().map_or(0, |(before, _)| before.last.index);
    let sessions = match content {
        Content::Table(table) => split_sessions(&table).ok()?.0,
        Content::Changes { after, entries } => {
            let (_, mut sessions) = state.filter(|_| after == before)?;
            for (index, entry) in &entries {
                apply_entry(&mut sessions, *index, entry, Bytes::copy_from_slice).ok()?;
            }
            sessions
        }
    };
    (place.last.index > before).then_some((place, sessions))
}

/// What a node continues with if its state machine has a state on disk.
#[derive(Debug)]
pub struct Resumption {
    pub(super) writer: BookmarkWriter,
    /// `None` if the state is empty, or if the snapshot replaces it.
    pub(super) sessions: Option<Sessions>,
}

impl Resumption {
    /// Reads the bookmarks of `machine`, and moves `raft`, which was just loaded from `storage`, to
    /// the last of them. `None` if the state is in memory. [`NodeState::resume`] takes the result.
    ///
    /// [`NodeState::resume`]: crate::node::NodeState::resume
    ///
    /// # Errors
    /// If the state does not fit the log, or if the storage fails.
    pub fn find(
        outside: &Outside,
        machine: &mut dyn StateMachine,
        raft: &mut Raft,
        storage: &mut dyn Storage,
    ) -> Result<Option<Resumption>, StartError> {
        let unreadable = |why: BoxError| ResumeError::Unreadable(why.into());
        let Some(bookmarks) = machine.bookmarks().map_err(unreadable)? else {
            return Ok(None);
        };
        let mut resumption = Resumption {
            writer: BookmarkWriter::new(raft.folder()),
            sessions: None,
        };
        if let Some((place, sessions)) = read_bookmarks(&bookmarks)? {
            check_fit(&place, &sessions, raft)?;
            if place.last.index >= raft.log().before().index {
                raft.applied_version(sessions.version());
                raft.resume(place.last.index, sessions.registry());
                resumption.sessions = Some(sessions);
            }
        }
        // The folder may lack its copy of a registry that is now known to be committed. The
        // disk thread writes it, unless the storage is instant.
        if storage.is_instant()
            && let Some(write) = raft.take_write()
        {
            storage.write(outside, write.batch)?;
            raft.written(write.id);
        }
        Ok(Some(resumption))
    }
}

/// Checks that the state follows from this log. A state on disk gets only entries that are durable
/// on its node, so no crash leaves one that fails here.
fn check_fit(place: &Place, sessions: &Sessions, raft: &Raft) -> Result<(), ResumeError> {
    let (last, log) = (place.last, raft.log());
    let snapshot = raft.snapshot();
    // Two logs often have the same term at an index, but hardly the same time in nanoseconds.
    let time = log.get(last.index).map(|entry| entry.time);
    let time = time.or(snapshot.map(|snapshot| snapshot.time));
    let is_in_log = log.contains(last) && Some(place.time) == time;

    let clusters = sessions.registry().zip(raft.registry());
    let clusters = clusters.map(|((_, state), log)| (state.cluster, log.cluster));
    if let Some((state, of_log)) = clusters.filter(|(state, log)| state != log) {
        // A recovery gives the cluster another number, by an entry in a copy of the folder.
        let mut later = log.iter_from(last.index + 1);
        let is_recovered =
            is_in_log && later.any(|(_, entry)| matches!(entry.payload, Payload::Registry(_)));
        let has_same_folder = place.folder.is_some() && place.folder == raft.folder();
        if !is_recovered && !has_same_folder {
            return Err(ResumeError::OtherCluster { state, log: of_log });
        }
    }
    if last.index > log.last().index {
        let (state, log) = (last.index, log.last().index);
        return Err(ResumeError::Ahead { state, log });
    }
    // Terms and times never decrease along a log.
    let precedes_log = last.index < log.before().index
        && last.term <= log.before().term
        && Some(place.time) <= time;
    if is_in_log || precedes_log {
        Ok(())
    } else {
        Err(ResumeError::OtherLog { state: last })
    }
}

const REMEDY: &str = "start the node with the state that belongs to its storage, or with an empty \
                      state, which it rebuilds from its snapshot and its log";

/// Why a node cannot start with the state that its state machine has
/// [on disk](crate::StateMachine#a-state-on-disk). That state was not changed.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ResumeError {
    /// The state machine could not read its bookmarks.
    #[error("the state machine could not read its bookmarks: {0}")]
    Unreadable(#[source] Cause),
    /// A bookmark is damaged, missing or out of order.
    #[error(
        "bookmark {number} of the state machine is damaged, or does not follow the one before it: \
         {REMEDY}"
    )]
    #[non_exhaustive]
    Damaged {
        /// Its place in the list, counted from 1.
        number: usize,
    },
    /// A later release of Biglock wrote the bookmarks.
    #[error(
        "a later release of Biglock wrote the bookmarks of the state machine: install that release"
    )]
    LaterRelease,
    /// The state contains entries that the log lacks. The storage is either new or an old copy.
    #[error(
        "the state machine is ahead of the log: it has applied entry {state}, and the log ends at \
         entry {log}. The storage is new, or older than the state: start the node with the \
         storage that belongs to this state. If that storage is lost, remove the node from its \
         cluster, and add it again with an empty storage and an empty state"
    )]
    #[non_exhaustive]
    Ahead {
        /// The index of the last entry in the state.
        state: u64,
        /// The index of the last entry in the log.
        log: u64,
    },
    /// The state belongs to another cluster.
    #[error(
        "the state machine belongs to another cluster: its cluster ID is {:016x}, but the log's \
         is {:016x}; {REMEDY}",
        state.0,
        log.0
    )]
    #[non_exhaustive]
    OtherCluster {
        /// The cluster of the state.
        state: ClusterId,
        /// The cluster of the log.
        log: ClusterId,
    },
    /// The last entry that the state machine applied does not match this log.
    #[error(
        "the state machine belongs to another log: this one has no such entry {} of {}; {REMEDY}",
        state.index,
        state.term
    )]
    #[non_exhaustive]
    OtherLog {
        /// The last entry in the state.
        state: Position,
    },
}
