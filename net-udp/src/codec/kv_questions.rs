//! The questions to a key-value store, and their answers.
//!
//! Unless the question is a key, both begin with a byte that UTF-8 does not have. So a node of an
//! earlier release takes such a question for a missing key, and its answer lacks that byte.

use biglock::codec::{Malformed, decode, decode_within, encode};
use biglock::kv::{KvStore, Reply};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::content::{MAX_CONTENT, fill};
use super::header::SAFE_DATAGRAM;
use crate::joined::Joined;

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

/// The answer of a store. A long value is shared with the store.
pub(crate) fn answer(store: &KvStore, question: &[u8]) -> Joined {
    if let Some(answer) = marked_answer(store, question) {
        return answer.into();
    }
    let key = std::str::from_utf8(question).ok();
    match key.and_then(|key| store.get(key)) {
        Some(long) if long.len() > SAFE_DATAGRAM => {
            fill(encode(&Reply::Value(Some(Bytes::new()))), long.into())
        }
        value => Bytes::from(encode(&Reply::Value(value))).into(),
    }
}

/// The value in the answer for a key, without a copy of it. `None` for any other answer.
pub(crate) fn value_in(answer: &Bytes) -> Option<Bytes> {
    /// The number of the variant [`Reply::Value`].
    const VALUE: u32 = 1;
    match decode(answer) {
        Ok((VALUE, Some(value))) => Some(answer.slice_ref(value)),
        _ => None,
    }
}

/// `None` if this is no [`Question`].
fn marked_answer(store: &KvStore, question: &[u8]) -> Option<Bytes> {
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

#[cfg(test)]
mod tests {
    use biglock::kv::Command;
    use biglock::{Applied, StateMachine, Time};

    use super::*;
    use crate::codec::{ClientReply, Outcome, answer_content, reply_content, request_of_reply};

    #[test]
    fn a_shared_value_has_the_encoding_of_a_copied_one() {
        for length in [0, 1, SAFE_DATAGRAM, SAFE_DATAGRAM + 1, 100_000] {
            let (mut store, value) = (KvStore::new(), Bytes::from(vec![7; length]));
            store.apply(
                Applied::at(1, Time::ZERO),
                &Bytes::from(Command::put("a", value.clone())),
            );
            let copied = Bytes::from(encode(&Reply::Value(Some(value.clone()))));
            assert_eq!(value_in(&copied), Some(value));
            let (client, xid, outcome) = (3, 4, Outcome::Value(copied));
            let expected = reply_content(&ClientReply {
                client,
                xid,
                outcome,
            });
            let mut shared = answer_content((client, xid), answer(&store, b"a"));
            assert_eq!(*shared.contiguous(), expected);
            assert_eq!(request_of_reply(&expected), Some((client, xid)));
        }
        for other in [
            Reply::Done,
            Reply::Value(None),
            Reply::Mismatch(Some("a".into())),
        ] {
            assert_eq!(value_in(&encode(&other).into()), None);
        }
    }
}
