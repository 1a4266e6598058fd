//! *Batches*: requests that carry several commands or several queries, and their replies.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// The maximum number of calls in a batch. A node ignores any further ones, so that one request
/// cannot hold its lock for long.
pub const MAX_BATCH_CALLS: usize = 1024;

/// The size limit of a batch and of its reply, in bytes. It is below the window for a reply to a
/// remote client, so that a reply arrives in one round trip.
pub(crate) const MAX_BATCH_BYTES: usize = 48 << 10;

/// A command, query or reply above this size travels alone, so that it delays no other call.
pub(crate) const MAX_BATCHED_CALL: usize = MAX_BATCH_BYTES / 3;

/// The most that a command, query or reply adds to a batch besides its own bytes.
pub(crate) const BYTES_PER_CALL: usize = 16;

/// A command in [`AnyAsk::Commands`](super::AnyAsk::Commands).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberedCommand {
    /// The command's sequence number within the session.
    pub sequence: u64,
    /// The command for the state machine.
    #[serde(deserialize_with = "biglock::codec::read_bytes")]
    pub command: Bytes,
}

/// The result of one call of a batch. The reply to a batch is an
/// [`Outcome::Value`](super::Outcome::Value) with an encoded list of these. The list may cover only
/// the first calls, and the client then resends the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CallOutcome {
    /// The reply of the command, or the answer to the query.
    Done(Bytes),
    /// The result is too large for a batch. The client gets it by resending this call alone.
    SendAlone {
        /// The length of the result, in bytes. Zero if the command lacks disk space instead.
        size: u64,
    },
    /// The session does not exist, or no longer has the reply. The command may have run before.
    SessionExpired,
    /// The command is too large. It was not proposed.
    TooLarge {
        /// The length of the command, in bytes.
        size: u64,
        /// The largest command that this node accepts, in bytes.
        limit: u64,
    },
    /// The node's reader panicked, with this message.
    ReaderPanicked(String),
    /// The answer to a watch's poll is the one that the client already has.
    Unchanged,
}

impl CallOutcome {
    /// The command lacks disk space. The client learns the details by resending it alone.
    pub(crate) const LACKS_SPACE: CallOutcome = CallOutcome::SendAlone { size: 0 };
}

/// Decodes the first [`MAX_BATCH_CALLS`] calls of a batch, and drops the others. A forged count
/// therefore allocates nothing.
pub(super) fn first_calls<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    from.deserialize_seq(FirstCalls(PhantomData))
}

struct FirstCalls<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for FirstCalls<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of calls")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut all: A) -> Result<Vec<T>, A::Error> {
        let mut calls = Vec::new();
        while let Some(call) = all.next_element()? {
            if calls.len() < MAX_BATCH_CALLS {
                calls.push(call);
            }
        }
        Ok(calls)
    }
}
