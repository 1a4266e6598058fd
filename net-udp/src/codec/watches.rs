//! The messages of [watches](super#watches): polls, and the notices that tell a client to poll
//! sooner.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::joined::Joined;

/// The maximum number of queries in a [`Notice`], so that it fits into one datagram.
pub(crate) const MAX_NOTICED: usize = 128;

/// The first 16 bytes of the BLAKE3 hash of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnswerDigest([u8; 16]);

/// The first 8 bytes of the BLAKE3 hash of a query. A collision only causes one more poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QueryId([u8; 8]);

/// A read in [`AnyAsk::Watches`](super::AnyAsk::Watches).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchPoll {
    /// The query for the node's reader.
    pub query: Bytes,
    /// The answer that the client already has.
    pub known: AnswerDigest,
}

/// What a node sends to a [listener](super::AnyAsk::Listen), encoded in an
/// [`Outcome::Value`](super::Outcome::Value).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Notice {
    /// The answers to these queries may have changed.
    Changed(Vec<QueryId>),
    /// The node did not know the listener's address until now, so any notice may have been lost.
    Missed,
}

impl AnswerDigest {
    /// The digest of `answer`.
    pub fn of(answer: &Bytes) -> AnswerDigest {
        AnswerDigest::of_joined(&answer.clone().into())
    }

    pub(crate) fn of_joined(answer: &Joined) -> AnswerDigest {
        AnswerDigest(hash_prefix(answer.parts()))
    }
}

impl QueryId {
    /// The ID of `query`.
    pub fn of(query: &[u8]) -> QueryId {
        QueryId(hash_prefix(&[query]))
    }
}

fn hash_prefix<const LENGTH: usize>(parts: &[impl AsRef<[u8]>]) -> [u8; LENGTH] {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(part.as_ref());
    }
    let hash = hasher.finalize();
    std::array::from_fn(|at| hash.as_bytes()[at])
}
