//! Checks that an encoded value does not decode as another one.
//!
//! Usually the decoded value has the [checksum](super::checksum) of the original, which ends the
//! check. Otherwise the type may just *normalise* itself while it is decoded, for example by
//! dropping a cache. That is allowed, so a value is refused only on evidence of a misreading:
//!
//! | evidence | cause |
//! |---|---|
//! | a field was not written, and the decoded value has it | `skip_serializing_if` |
//! | a variant is lost, but survives if the decoder gets its name | a skipped variant before it |
//! | a variant becomes a later one, and the decoder lacks its name and index | `#[serde(other)]` |
//! | a second round trip changes the value again | any of these |

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::checksum::{Name, Summary, Tally, checksum, walk};
use super::limits::decode_by_names;
use super::seal::{Decode, SEAL_BYTES};
use crate::codec;
use crate::lock::catch_panic;

/// An encoded value that has yet to be checked.
pub(super) struct Encoded {
    /// The value starts at `start`, and there is spare capacity for a seal.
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

    pub(super) fn plain(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    /// Checks that `decode` reads the value correctly. `outline` describes the original, and is
    /// called only if the decoded value differs.
    ///
    /// Returns the checksum of the decoded value. Also returns that value, unless it was freed to
    /// make room for a second copy.
    pub(super) fn check<T: Serialize + DeserializeOwned>(
        &self,
        decode: Decode<T>,
        outline: impl FnOnce() -> Outline,
    ) -> Result<(u64, Option<T>), String> {
        let decoded = decode(self.plain()).map_err(|why| why.to_string())?;
        let sum = checksum(&decoded).ok_or("it decodes as a value that cannot be encoded")?;
        let is_same = self.original.is_some_and(|original| original.sum == sum);
        let skipped = self.original.and_then(|original| original.skipped);
        if is_same && skipped.is_none() {
            return Ok((sum, Some(decoded)));
        }

        let misread = |why| Err(format!("it decodes as another value, because {why}"));
        let again = codec::try_encode(&decoded)?;
        if let Some(field) = skipped {
            // Skipping is harmless if the decoder reads no bytes for the field either.
            if is_same && again.len() == self.plain().len() {
                return Ok((sum, Some(decoded)));
            }
            return misread(format!("the field `{field}` is skipped"));
        }
        let (written, read) = (outline(), Outline::of(&decoded));
        drop(decoded);
        if let Some(name) = written.shortened_tuple(&read) {
            return misread(format!("a field of `{name}` is skipped"));
        }
        if let Some(why) = written.misread_variant::<T>(&read, self.plain()) {
            return misread(why);
        }
        if decode(&again).ok().and_then(|again| checksum(&again)) != Some(sum) {
            return Err("it decodes as another value, as after a skipped variant".into());
        }
        Ok((sum, None))
    }
}

/// The tuple structs and variants that occur in a value, by their [paths](super::checksum).
#[derive(Default)]
pub(super) struct Outline {
    /// The type's name for each path and number of fields.
    tuples: BTreeMap<(u64, usize), Name>,
    /// The first variant for each path and variant index.
    variants: BTreeMap<(u64, u32), Variant>,
    variant_count: usize,
}

#[derive(Clone, Copy)]
struct Variant {
    /// The name of the enum.
    of: Name,
    name: Name,
    /// How many variants are encoded before this one.
    ordinal: usize,
}

impl Tally for Outline {
    fn tuple(&mut self, path: u64, name: Name, length: usize) {
        self.tuples.insert((path, length), name);
    }

    fn variant(&mut self, path: u64, of: Name, index: u32, name: Name) {
        let ordinal = self.variant_count;
        let variant = Variant { of, name, ordinal };
        self.variants.entry((path, index)).or_insert(variant);
        self.variant_count += 1;
    }
}

impl Outline {
    pub(super) fn of(value: &impl Serialize) -> Outline {
        walk(value).unwrap_or_default()
    }

    /// A type that was written with fewer fields than it has in `read`. serde reports a skipped
    /// field only if it has a name.
    fn shortened_tuple(&self, read: &Outline) -> Option<Name> {
        self.tuples.iter().find_map(|(&(path, length), &name)| {
            let mut others = read.tuples.range((path, length)..=(path, usize::MAX));
            let (&(_, read_length), &read_name) = others.next()?;
            (read_length > length && read_name == name).then_some(name)
        })
    }

    /// Describes a variant that `read` lacks because the decoder takes it for another one. A type
    /// that merely normalises a variant does so whether it gets the index or the name.
    fn misread_variant<T>(&self, read: &Outline, plain: &[u8]) -> Option<String>
    where
        T: Serialize + DeserializeOwned,
    {
        let lost = self.variants.iter();
        let mut lost = lost.filter(|(key, _)| !read.variants.contains_key(key));
        let names = lost.clone();
        let names = names.map(|(&(_, index), variant)| ((variant.ordinal, index), variant.name));
        let names = Some(BTreeMap::from_iter(names)).filter(|names| !names.is_empty())?;
        // A hand-written `Deserialize` may panic, because the codec never passes it a name.
        let by_names = catch_panic(|| decode_by_names::<T>(plain, names)).ok()?;
        let (by_names, unknown) = by_names.ok()?;
        let by_names = Outline::of(&by_names);
        lost.find_map(|(key @ &(path, index), Variant { of, name, ordinal })| {
            let mut later = read.variants.range((path, index)..=(path, u32::MAX));
            let why = if by_names.variants.contains_key(key) {
                "follows a skipped variant"
            } else if unknown.contains(&(*ordinal, index)) && later.next().is_some() {
                "is unknown to its decoder, and becomes the `#[serde(other)]` variant"
            } else {
                return None;
            };
            Some(format!("`{of}::{name}` {why}"))
        })
    }
}
