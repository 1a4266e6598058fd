//! The questions to a key-value store other than a key, and their answers.
//!
//! Both begin with a byte that UTF-8 does not have. So a node of an earlier release takes such a
//! question for a missing key, and its answer lacks that byte.

use biglock::codec::{Malformed, decode_within, encode};
use biglock::kv::KvStore;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::content::MAX_CONTENT;

const MARK: u8 = 0xff;

/// The maximum length of a part of a value, in bytes.
const MAX_PART: usize = 1 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    /// The answer is a list of keys, and whether more follow.
    Keys {
        prefix: String,
        after: Option<String>,
        limit: u32,
    },
    /// The answer is the length of the value and its BLAKE3 hash, if the key exists.
    Digest { key: String },
    /// The answer is a part of the value, from this offset on. It is empty behind the end.
    Part { key: String, offset: u64 },
}

/// The length and the hash of a value.
pub(crate) type Digest = (u64, [u8; blake3::OUT_LEN]);

pub(crate) fn digest(value: &[u8]) -> Digest {
    (value.len() as u64, blake3::hash(value).into())
}

/// Encodes a question or an answer.
pub(crate) fn encode_marked(value: &impl Serialize) -> Bytes {
    encode(&(MARK, value)).into()
}

/// Decodes a question or an answer. `None` if the bytes are those of a key or its value.
pub(crate) fn decode_marked<T: DeserializeOwned>(bytes: &[u8]) -> Option<Result<T, Malformed>> {
    let rest = bytes.strip_prefix(&[MARK])?;
    Some(decode_within::<T, { 2 * MAX_CONTENT }>(rest))
}

/// The answer of a store. `None` if this is none of these questions.
pub(crate) fn answer(store: &KvStore, question: &[u8]) -> Option<Bytes> {
    Some(match decode_marked(question)?.ok()? {
        Question::Keys {
            prefix,
            after,
            limit,
        } => {
            let page = store.keys(&prefix, after.as_deref(), limit as usize);
            encode_marked(&(page.keys, page.has_more))
        }
        Question::Digest { key } => encode_marked(&store.get(&key).as_deref().map(digest)),
        Question::Part { key, offset } => {
            let value = store.get(&key).unwrap_or_default();
            let start = offset.min(value.len() as u64) as usize;
            encode_marked(&value.slice(start..value.len().min(start + MAX_PART)))
        }
    })
}
