//! Decodes Biglock's own types, and allocates no string or byte string longer than the input.
//!
//! The public functions allocate whatever a false length claims, up to their constant limit. The
//! libraries therefore use these functions instead, except for users' types. The bound does not
//! cover lists, for which serde reserves up to 1 MiB.

use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::layout::with_either_layout;
use super::{Malformed, read_bounded, sharing};

#[cfg(test)]
mod tests;

/// The cap that accepts a value of any size, because no slice is longer.
pub const NO_CAP: usize = isize::MAX as usize;

/// Decodes a value of any size from all of `bytes`.
///
/// # Errors
/// If the bytes are not exactly one value.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Malformed> {
    decode_within(bytes, NO_CAP)
}

/// Decodes a value of at most `cap` bytes. The result, including any error, is the same as that of
/// [`super::decode_within`] with that limit.
///
/// # Errors
/// If the bytes are not exactly one value, or are more than `cap`.
pub fn decode_within<'a, T: Deserialize<'a>>(bytes: &'a [u8], cap: usize) -> Result<T, Malformed> {
    let read = || read_bounded(bytes, cap.min(NO_CAP));
    with_either_layout(read, read)
}

/// Like [`decode_within`], but commands share the memory of `bytes`, as in
/// [`super::decode_shared`].
///
/// # Errors
/// Like [`decode_within`].
pub fn decode_shared<T: DeserializeOwned>(bytes: &Bytes, cap: usize) -> Result<T, Malformed> {
    sharing(bytes, || decode_within(bytes, cap))
}
