//! Checks that an encoded value does not decode as another one.
//!
//! A value passes if its decoded copy has the same [content](super::content). The one exception is
//! a value that only normalises itself: [nothing shows a misreading](super::outline), and a second
//! round trip changes nothing more.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::checksum::{Summary, checksum, walk};
use super::content::Content;
use super::outline::Outline;
use super::seal::{Decode, SEAL_BYTES, decode};
use crate::codec;

/// How a check compares a value with its decoded copy.
///
/// **The verdicts of both are part of the replicated state, and must never change.** They decide
/// what an upgrade converts. `Shape` also decides which bytes a session stores as a reply, and that
/// includes the text of its errors.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    /// By the [checksum](super::checksum), as in release 0.5.0. It misses a change of numbers or
    /// text, so it is only for results on which the nodes of all releases must agree.
    Shape,
    /// By the content. It refuses every value that `Shape` refuses.
    Content,
}

const UNSTABLE: &str = "each round trip changes it again";

/// A hash map of two entries has the same order in this many copies with a probability of 2^-40.
const ORDER_TRIALS: usize = 40;

fn misread<T>(why: impl std::fmt::Display) -> Result<T, String> {
    Err(format!("it decodes as another value, because {why}"))
}

/// An encoded value that has yet to be checked.
pub(super) struct Encoded {
    /// The value starts at `start`.
    pub(super) bytes: Vec<u8>,
    start: usize,
    original: Option<Summary>,
}

impl Encoded {
    /// Encodes `value` after the bytes `head`.
    pub(super) fn new(head: &[u8], value: &impl Serialize) -> Result<Encoded, String> {
        Ok(Encoded {
            bytes: codec::try_encode_between(head, value, SEAL_BYTES)?,
            start: head.len(),
            original: walk(value),
        })
    }

    /// Encodes a `value` whose outline is known. To visit the value only once more, it does not
    /// measure the length first.
    pub(super) fn outlined(value: &impl Serialize, outline: &Outline) -> Result<Encoded, String> {
        let mut bytes = Vec::new();
        codec::try_append(&mut bytes, value)?;
        Ok(Encoded {
            bytes,
            start: 0,
            original: Some(outline.summary),
        })
    }

    /// Encodes and checks `value`. Also returns the checksum of its decoded copy.
    pub(super) fn checked<T: Serialize + DeserializeOwned>(
        head: &[u8],
        value: &T,
        decode: Decode<T>,
        comparison: Comparison,
    ) -> Result<(Encoded, u64), String> {
        let encoded = Encoded::new(head, value)?;
        let (content, outline) = (|| Content::of(value), || Outline::of(value));
        let (sum, _) = encoded.check(decode, comparison, content, outline)?;
        Ok((encoded, sum))
    }

    pub(super) fn plain(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    /// Checks that `decode` reads the value correctly. `content` and `outline` describe the
    /// original. They are slow, and are not called if the copy encodes to the same bytes.
    ///
    /// Returns the checksum of the decoded value. Also returns that value, unless it was freed to
    /// make room for a second copy.
    pub(super) fn check<T: Serialize + DeserializeOwned>(
        &self,
        decode: Decode<T>,
        comparison: Comparison,
        content: impl FnOnce() -> Content,
        outline: impl FnOnce() -> Outline,
    ) -> Result<(u64, Option<T>), String> {
        let plain = self.plain();
        let decoded = decode(plain).map_err(|why| why.to_string())?;
        let sum = checksum(&decoded).ok_or("it decodes as a value that cannot be encoded")?;
        let has_same_shape = self.original.is_some_and(|original| original.sum == sum);
        if let Some(field) = self.original.and_then(|original| original.skipped) {
            // Skipping is harmless if the decoder reads no bytes for the field either.
            if codec::try_encode(&decoded)?.len() != plain.len() || !has_same_shape {
                return misread(format!("the field `{field}` is skipped"));
            }
        }
        if has_same_shape
            && (comparison == Comparison::Shape
                || codec::encodes_as(&decoded, plain)
                || Content::of(&decoded) == content())
        {
            return Ok((sum, Some(decoded)));
        }

        let again = codec::try_encode(&decoded)?;
        let (written, read) = (outline(), Outline::of(&decoded));
        drop(decoded);
        if let Some(name) = written.shortened_tuple(&read) {
            return misread(format!("a field of `{name}` is skipped"));
        }
        if let Some(why) = written.misread_variant::<T>(&read, plain, comparison) {
            return misread(why);
        }
        let copy = decode(&again).ok();
        let Some(copy) = copy.filter(|copy| checksum(copy) == Some(sum)) else {
            return Err("it decodes as another value, as after a skipped variant".into());
        };
        if comparison == Comparison::Content {
            let is_stable = is_stable(read.content, &again, copy, decode);
            if let Some(why) = written.misread_part::<T>(&read, plain) {
                return misread(why);
            }
            if !is_stable {
                return misread(UNSTABLE);
            }
        }
        Ok((sum, None))
    }
}

/// Checks the content of a `value` that was decoded from `plain`, after its sender has compared
/// only its shape. The original is not at hand, so this compares the encodings.
pub(super) fn check_received<T: Serialize + DeserializeOwned>(
    value: &T,
    plain: &[u8],
) -> Result<(), String> {
    if codec::encodes_as(value, plain) {
        return Ok(());
    }
    let again = codec::try_encode(value)?;
    // The bytes of a hash map only change their order.
    if byte_counts(&again) != byte_counts(plain)
        && let Some(why) = Outline::of(value).any_misread_part::<T>(&again)
    {
        return misread(why);
    }
    if !decode::<T>(&again).is_ok_and(|copy| is_stable(Content::of(value), &again, copy, decode)) {
        return misread(UNSTABLE);
    }
    Ok(())
}

/// Whether a round trip has left a value unchanged. The value has the content `before` and the
/// encoding `bytes`, from which `copy` was decoded.
///
/// A hash map that is written as text, such as JSON, changes its order at random. The verdict must
/// not depend on that, so the same bytes in another order count as unchanged if decoding is random.
/// A conversion that always swaps bytes does not pass.
fn is_stable<T: Serialize>(before: Content, bytes: &[u8], copy: T, decode: Decode<T>) -> bool {
    let after = Content::of(&copy);
    if after == before {
        return true;
    }
    let is_reordered =
        codec::try_encode(&copy).is_ok_and(|it| byte_counts(&it) == byte_counts(bytes));
    drop(copy);
    let differs = |_| decode(bytes).is_ok_and(|other| Content::of(&other) != after);
    is_reordered && (0..ORDER_TRIALS).any(differs)
}

fn byte_counts(bytes: &[u8]) -> [usize; 256] {
    let mut counts = [0; 256];
    (bytes.iter()).for_each(|byte| counts[usize::from(*byte)] += 1);
    counts
}
