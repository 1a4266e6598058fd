//! The contents of [bookmarks](Bookmark): the last applied entry, and all that the node derives
//! from the log up to it.
//!
//! The table of sessions may have 64 MiB, so most bookmarks have only the entries that changed it,
//! with the reply in place of each command. A start applies them to the table again, by the code
//! that applied them first. When they take more room than the table, a bookmark has the table.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::replicated::{Reply, apply_entry};
use super::snapshot_data::{encode_sessions, split_sessions};
use crate::node::{Bookmark, ResumeError};
use crate::raft::{Entry, Payload, Position, SessionReply, SessionRequest, Sessions, StorageId};
use crate::{Time, codec};

/// The first byte of a bookmark. A change of the layout, or a new state version, needs another.
const FORMAT: u8 = 1;

/// Where a state ends.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Place {
    /// The last applied entry.
    pub(super) last: Position,
    /// Its log time.
    pub(super) time: Time,
    /// The data folder of the node that applied it.
    pub(super) folder: Option<StorageId>,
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
    pub(super) fn new(folder: Option<StorageId>) -> BookmarkWriter {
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
        let entries = entries.filter_map(|(index, (it, reply))| Some((index, change(it, reply)?)));
        let entries = entries.collect();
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
pub(super) fn read_bookmarks(all: &[Bytes]) -> Result<Option<(Place, Sessions)>, ResumeError> {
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
