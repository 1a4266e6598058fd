//! The encoding of read queries to the key-value store, and of their results.
//!
//! A plain `get` query is just the UTF-8 key. All other queries (`Question`) and their results
//! start with the byte 0xff, which never occurs in UTF-8. If the result does not start with 0xff,
//! the client knows that the node has a reader other than `kv_reader`.

use biglock::codec::{Malformed, bounded, encode};
use biglock::kv::{KvStore, Reply};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::content::{MAX_CONTENT, fill};
use super::header::SAFE_DATAGRAM;
use crate::joined::Joined;

const MARK: u8 = 0xff;

/// The result of every query if no node runs the reader's store. It is no valid result, so that any
/// client fails. Those that know it show the text.
pub(crate) const NOT_RUN: &str = "the node's reader has a store that no node runs: give \
    `kv_reader` a clone of the `KvStore` that the node gets, and let any wrapper of that store \
    forward `growth_check`";

/// The maximum number of bytes that one `Question::Part` returns.
const MAX_PART: usize = 1 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    /// Returns a page of keys, and whether more keys follow.
    Keys {
        prefix: String,
        after: Option<String>,
        limit: u32,
    },
    /// Returns the length and the BLAKE3 hash of the value, if the key exists.
    Digest { key: String },
    /// Returns a chunk of the value, starting at `offset`. The chunk is empty past the value's end.
    Part { key: String, offset: u64 },
}

/// The length and the hash of a value.
pub(crate) type Digest = (u64, [u8; blake3::OUT_LEN]);

pub(crate) fn digest(value: &[u8]) -> Digest {
    (value.len() as u64, blake3::hash(value).into())
}

/// Encodes a `Question` or its result, prefixed with `MARK`.
pub(crate) fn encode_marked(value: &impl Serialize) -> Bytes {
    encode(&(MARK, value)).into()
}

/// Decodes a `Question` or its result. Returns `None` if the `MARK` prefix is missing, as it is in
/// a plain `get` and its result.
pub(crate) fn decode_marked<T: DeserializeOwned>(bytes: &[u8]) -> Option<Result<T, Malformed>> {
    let rest = bytes.strip_prefix(&[MARK])?;
    Some(bounded::decode_within(rest, 2 * MAX_CONTENT))
}

/// Returns a function that [answers](answer) queries, provided that a node runs the store.
pub(crate) fn reader(store: KvStore) -> impl Fn(&[u8]) -> Joined {
    let is_run = store.reader_check();
    move |question| {
        if is_run() {
            answer(&store, question)
        } else {
            Bytes::from(NOT_RUN).into()
        }
    }
}

/// Runs an encoded query against the store, and returns the encoded result. A `get` shares a large
/// value with the store instead of copying it.
fn answer(store: &KvStore, question: &[u8]) -> Joined {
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

/// Extracts the value from the encoded result of a `get`, without copying it. `None` if the result
/// contains no value.
pub(crate) fn value_in(answer: &Bytes) -> Option<Bytes> {
    /// The encoded discriminant of [`Reply::Value`].
    const VALUE: u32 = 1;
    match bounded::decode(answer) {
        Ok((VALUE, Some(value))) => Some(answer.slice_ref(value)),
        _ => None,
    }
}

/// Runs an encoded [`Question`]. `None` if the bytes are not a valid one.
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
    fn an_altered_question_allocates_no_more_than_its_length() {
        let rng = &mut fastrand::Rng::with_seed(1);
        let key = || "key".to_string();
        let questions = [
            Question::Keys {
                prefix: key(),
                after: Some(key()),
                limit: 5,
            },
            Question::Digest { key: key() },
        ];
        for question in questions.iter().cycle().take(2000) {
            let input = biglock_doubles::altered(rng, &encode_marked(question));
            let heap = allocation_counter::measure(|| drop(decode_marked::<Question>(&input)));
            // The margin is for the text of an error.
            assert!(heap.bytes_max <= input.len() as u64 + 256, "{input:?}");
        }
    }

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
            let shared = answer_content((client, xid), answer(&store, b"a"));
            assert_eq!(shared.contiguous(), expected);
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
