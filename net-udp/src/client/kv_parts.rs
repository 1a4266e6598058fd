//! Reads what does not fit into one answer: the keys of a store in pages, and long values in parts.

use biglock::kv::KeyPage;
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::calls::Client;
use super::error::ClientError;
use crate::codec::kv_questions::{Digest, Question, decode_marked, digest, encode_marked};

/// How often the client reads a long value that is replaced meanwhile.
const ATTEMPTS: usize = 5;

pub(super) fn keys(
    client: &mut Client,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<KeyPage, ClientError> {
    let question = Question::Keys {
        prefix: prefix.into(),
        after: after.map(Into::into),
        limit: u32::try_from(limit).unwrap_or(u32::MAX),
    };
    let mut page = KeyPage::default();
    (page.keys, page.has_more) = ask(client, &question, "lists of keys")?;
    Ok(page)
}

/// Reads a value of any length. The result is the value at the time of the first question, because
/// it has that hash. Appends do not disturb it: they leave the beginning of a value as it is.
pub(super) fn long_value(client: &mut Client, key: &str) -> Result<Option<Bytes>, ClientError> {
    let (feature, mut size) = ("reads of long values", 0);
    for _ in 0..ATTEMPTS {
        let question = Question::Digest { key: key.into() };
        let Some(expected) = ask::<Option<Digest>>(client, &question, feature)? else {
            return Ok(None);
        };
        size = expected.0;
        let mut value = Vec::new();
        while (value.len() as u64) < size {
            let (key, offset) = (key.into(), value.len() as u64);
            let part: Bytes = ask(client, &Question::Part { key, offset }, feature)?;
            if part.is_empty() {
                break;
            }
            value.extend_from_slice(&part[..(size - offset).min(part.len() as u64) as usize]);
        }
        if digest(&value) == expected {
            return Ok(Some(value.into()));
        }
    }
    Err(ClientError::AnswerTooLarge { size })
}

fn ask<T: DeserializeOwned>(
    client: &mut Client,
    question: &Question,
    feature: &'static str,
) -> Result<T, ClientError> {
    let answer = client.read(encode_marked(question))?;
    Ok(decode_marked(&answer).ok_or(ClientError::Unsupported(feature))??)
}
