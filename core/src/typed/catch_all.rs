//! Recognises a *catch-all*, which is a variant with `#[serde(other)]`.
//!
//! A catch-all accepts the number of any unknown variant, and does not read its fields. So bytes
//! are left over, just as after the removal of a field. serde does not say whether a value has a
//! catch-all, so this module decodes the value again with other numbers at its end.

use std::collections::BTreeSet;

use super::encoding::{Command, decode};
use super::shape::shape_of;
use crate::codec;
use crate::lock::catch_panic;

/// How far the other numbers are above the one that was read. A catch-all is the last variant, so it
/// accepts all higher numbers. They must stay small: the place may be the length of a list, and some
/// collections allocate that much.
const DISTANCE: u32 = 900;

/// The number of the variant with which `value` ends, if the enum in that place has decoded to its
/// catch-all. In a list of that enum, any element counts.
pub(super) fn number_at_end<C: Command>(value: &[u8]) -> Option<u32> {
    let (before, number) = value.split_last_chunk()?;
    let number = u32::from_be_bytes(*number);
    let with_number = |number: u32| decode::<C>(&[before, &number.to_be_bytes()].concat()).ok();
    // A set would drop a number that it has already.
    let present = BTreeSet::from_iter(before.rchunks_exact(4));
    let is_new = |number: &u32| !present.contains(&number.to_be_bytes()[..]);
    let mut higher = (number.checked_add(DISTANCE)?..u32::MAX).filter(is_new);
    let (first, second) = (higher.next()?, higher.next()?);
    let has_catch_all = catch_panic(|| {
        // Most other fields keep the two numbers apart; one that limits its number may not, and
        // then counts as a catch-all.
        let (caught, other) = (with_number(first)?, with_number(second)?);
        Some(is_same(&caught, &other) && uses_all_parts_of(&with_number(number)?, &caught))
    });
    (has_catch_all == Ok(Some(true))).then_some(number)
}

/// Commands need not implement `Eq`, so this compares their encodings, or their errors if both fail
/// to encode. A hash map has a random order, so only the number of each byte counts.
fn is_same<C: Command>(one: &C, other: &C) -> bool {
    let count_bytes = |bytes: Vec<u8>| {
        let mut counts = [0_usize; 256];
        for byte in bytes {
            counts[usize::from(byte)] += 1;
        }
        counts
    };
    codec::try_encode(one).map(count_bytes) == codec::try_encode(other).map(count_bytes)
}

fn uses_all_parts_of<C: Command>(command: &C, other: &C) -> bool {
    let (shape, other) = (shape_of(command), shape_of(other));
    // A variant that cannot be encoded is no part, but raises the highest number.
    other.highest_variant <= shape.highest_variant
        && other.parts.iter().all(|part| shape.parts.contains(part))
}
