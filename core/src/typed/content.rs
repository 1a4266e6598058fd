//! A hash of everything that serializing a value visits: names, kinds, numbers and text. Unlike the
//! [checksum](super::checksum), it is never stored.
//!
//! The hash is a sum, so it ignores the order within a list or map, which varies for hash maps,
//! sets and heaps. Each element or entry is hashed as a whole before it is added. Otherwise values
//! could move between the keys of a map unnoticed.

use std::fmt::Display;
use std::mem::take;

use serde::Serialize;

use super::checksum::{Name, Tally, step, walk};

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Content {
    hash: u64,
    /// The number of items, non-zero numbers and non-empty strings.
    filled: u64,
}

impl Content {
    pub(super) fn of(value: &impl Serialize) -> Content {
        walk(value).unwrap_or_default()
    }

    /// Whether there is nothing but zeros, empty strings, empty collections and `None`.
    pub(super) fn is_blank(self) -> bool {
        self.filled == 0
    }

    /// Adds what a walk has visited between two of its totals.
    #[inline]
    pub(super) fn add_difference(&mut self, before: Content, after: Content) {
        self.add(after.hash.wrapping_sub(before.hash));
        self.filled += after.filled - before.filled;
    }
}

impl Tally for Content {
    #[inline]
    fn add(&mut self, term: u64) {
        self.hash = self.hash.wrapping_add(term);
    }

    #[inline]
    fn scalar(&mut self, path: u64, _: Name, bits: u128) {
        self.add(step(step(path, (bits >> 64) as u64), bits as u64));
        self.filled += u64::from(bits != 0);
    }

    fn string(&mut self, path: u64, _: Name, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        let words = words.iter().map(|word| u64::from_le_bytes(*word));
        let rest = (rest.iter()).fold(1, |word, byte| word << 8 | u64::from(*byte));
        self.add(step(words.fold(path, step), rest));
        self.filled += u64::from(!bytes.is_empty());
    }

    fn display(&mut self, path: u64, text: &dyn Display) {
        self.string(path, "str", text.to_string().as_bytes());
    }

    #[inline]
    fn begin_item(&mut self) -> u64 {
        take(&mut self.hash)
    }

    #[inline]
    fn end_item(&mut self, begun: u64) {
        self.hash = begun.wrapping_add(step(0, self.hash));
        self.filled += 1;
    }
}
