//! The commands and replies of the store, and their encoding.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::codec::{self, Malformed, bounded};

/// A client command that operates on one key. The value of a missing key is `None`.
///
/// The order of the variants and their fields determines the log format, so add new variants at the
/// end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names of the fields are sufficient")]
pub enum Command {
    /// Sets the value.
    Put { key: String, value: Bytes },
    /// Appends to the value; a missing key counts as empty. This is not idempotent, so send it
    /// through a client session if you retry it.
    ///
    /// The value grows in place, with up to 25 % of spare capacity. It is copied once if a snapshot
    /// in progress or a result of [`KvStore::get`](super::KvStore::get) shares it.
    Append { key: String, value: Bytes },
    /// Removes the key, if it exists.
    Delete { key: String },
    /// Sets the value to `new` if it equals `expected`; `None` expects a missing key.
    CompareAndSwap {
        key: String,
        expected: Option<Bytes>,
        new: Bytes,
    },
    /// Reads the value. Like any command, this appends an entry to the Raft log. To avoid that
    /// cost, call [`Node::read_barrier`](crate::Node::read_barrier) and then
    /// [`KvStore::get`](super::KvStore::get).
    Get { key: String },
}

/// The reply of the store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reply {
    /// The command was run.
    Done,
    /// The value that a `Get` requested.
    Value(Option<Bytes>),
    /// The compare-and-swap found this value instead of the expected one, and changed nothing.
    Mismatch(Option<Bytes>),
    /// The bytes are not a valid [`Command`]. Nothing was changed. The reply has no further
    /// details: replies are part of the replicated state, and texts may differ between versions.
    Malformed,
}

impl Command {
    /// Sets the value of `key`.
    pub fn put(key: impl Into<String>, value: impl Into<Bytes>) -> Command {
        let (key, value) = (key.into(), value.into());
        Command::Put { key, value }
    }

    /// Appends to the value of `key`.
    pub fn append(key: impl Into<String>, value: impl Into<Bytes>) -> Command {
        let (key, value) = (key.into(), value.into());
        Command::Append { key, value }
    }

    /// Removes `key`.
    pub fn delete(key: impl Into<String>) -> Command {
        Command::Delete { key: key.into() }
    }

    /// Sets the value of `key` to `new` if it equals `expected`.
    pub fn compare_and_swap(
        key: impl Into<String>,
        expected: Option<Bytes>,
        new: impl Into<Bytes>,
    ) -> Command {
        let (key, new) = (key.into(), new.into());
        Command::CompareAndSwap { key, expected, new }
    }

    /// Returns the value of `key`.
    pub fn get(key: impl Into<String>) -> Command {
        Command::Get { key: key.into() }
    }

    /// The key that the command concerns.
    pub fn key(&self) -> &str {
        match self {
            Command::Put { key, .. }
            | Command::Append { key, .. }
            | Command::Delete { key }
            | Command::CompareAndSwap { key, .. }
            | Command::Get { key } => key,
        }
    }

    /// Applies the command to the value of its key, and returns the reply. This defines the store
    /// completely: the linearizability checker uses it too.
    pub fn run(&self, value: &mut Option<Bytes>) -> Reply {
        match self {
            Command::Put { value: new, .. } => *value = Some(new.clone()),
            Command::Append { value: end, .. } => extend(value.get_or_insert_default(), end),
            Command::Delete { .. } => *value = None,
            Command::CompareAndSwap { expected, new, .. } if value == expected => {
                *value = Some(new.clone());
            }
            Command::CompareAndSwap { .. } => return Reply::Mismatch(value.clone()),
            Command::Get { .. } => return Reply::Value(value.clone()),
        }
        Reply::Done
    }
}

/// Appends `end` to `value`, in place unless the buffer is shared or too small.
pub(super) fn extend(value: &mut Bytes, end: &[u8]) {
    if end.is_empty() {
        return;
    }
    // Grow by 25 %. `BytesMut` would double the capacity, which could double the store's memory
    // use.
    let with_room = |start: &[u8]| {
        let mut buffer = BytesMut::with_capacity(start.len() + start.len() / 4 + end.len());
        buffer.extend_from_slice(start);
        buffer
    };
    let mut buffer = match std::mem::take(value).try_into_mut() {
        Ok(buffer) if buffer.capacity() - buffer.len() >= end.len() => buffer,
        Ok(full) => with_room(&full),
        Err(shared) => with_room(&shared),
    };
    buffer.extend_from_slice(end);
    *value = buffer.freeze();
}

/// The bytes to propose: `node.propose(command)`.
impl From<Command> for Bytes {
    fn from(command: Command) -> Bytes {
        codec::encode(&command).into()
    }
}

/// The error for bytes that are not a valid [`Reply`]: another state machine wrote them, or a newer
/// version of this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("not a reply from this key-value store: {0}")]
pub struct NotAReply(Malformed);

impl Command {
    /// Reads the bytes that [`Bytes::from`] wrote.
    pub(super) fn decode(command: &[u8]) -> Result<Command, Malformed> {
        bounded::decode_within(command, MAX_LENGTH)
    }
}

impl Reply {
    /// Reads the reply to a proposal.
    ///
    /// # Errors
    /// If the reply is not from a [`KvStore`](super::KvStore).
    pub fn decode(reply: &[u8]) -> Result<Reply, NotAReply> {
        // `Append` can make a valid value larger than `MAX_LENGTH`. So skip that limit if the
        // value's length prefix equals the number of bytes that follow it. The prefix is at
        // offset 5, after the `Reply` and `Option` tags.
        let claimed = reply.get(5..).and_then(<[u8]>::split_first_chunk);
        let is_whole =
            |(length, value): (&[u8; 8], &[u8])| u64::from_be_bytes(*length) == value.len() as u64;
        let decoded = if claimed.is_some_and(is_whole) {
            bounded::decode(reply)
        } else {
            bounded::decode_within(reply, MAX_LENGTH)
        };
        decoded.map_err(NotAReply)
    }
}

/// The maximum length of an encoded command, in bytes. It must not change: every release treats a
/// larger command as malformed, so a replica that applied one would diverge from the others.
const MAX_LENGTH: usize = 64 << 20;
