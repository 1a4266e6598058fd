//! Detects an enum variant that decodes as a later one, a *shift*.
//!
//! serde's derive counts a `#[serde(skip)]` variant when it writes a variant index, but not when it
//! reads one. In `enum Status { #[serde(skip)] Draft, Unpaid, Paid }`, it writes `Unpaid` as 1, and
//! reads 1 as `Paid`.
//!
//! A false alarm would stop every node at its next snapshot, so two signs must agree:
//!
//! 1. The decoded value has lost a variant, and contains a later variant of that enum. This alone
//!    proves nothing, because a type may normalise itself while decoding.
//! 2. The enum's `Deserialize` treats the lost variant's index like the later variant's name. This
//!    alone proves nothing either, because a type may use other names for reading than for writing.
//!
//! A shift is therefore missed if the enum or its variants have separate names for the two
//! directions, or if normalisation hides it. A false alarm needs a type that imitates both signs:
//! it normalises a variant to a later one, and also reads each of the two names as an earlier
//! variant than the one that it writes under that name.

mod readings;

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use self::readings::{Reading, readings_of};
use super::walk::{Observer, Variant, Walk, Walked};
use crate::lock::catch_panic;

/// A variant that is proven to decode as another. The message suggests no edit, because the node
/// cannot know whether the stored data counts the skipped variant.
#[derive(Debug, Error)]
#[error(
    "`{}::{}` would decode as a later variant, because serde miscounts skipped variants. The \
     repair depends on the history of that enum, and a wrong edit silently changes stored values. \
     Keep all data, and read \"Repair a skipped variant\" in Biglock's docs/state-machines.md \
     before you edit the enum or restart a node",
    .0.enum_name,
    .0.name
)]
pub(super) struct Shift(Variant);

/// Looks for a shift between the `original` value and the one that was `decoded` from its `bytes`.
pub(super) fn find<T>(original: &impl Serialize, bytes: &[u8], decoded: T) -> Option<Shift>
where
    T: Serialize + DeserializeOwned,
{
    // A hand-written impl may panic on calls that the codec does not make. That proves nothing.
    let found = catch_panic(|| {
        let written = Checksum::of(original)?;
        let has_no_enum = written == Checksum(0);
        if has_no_enum || Checksum::of(&decoded) == Some(written) {
            return None;
        }
        let (before, after) = (Counts::of(original), Counts::of(&decoded));
        // Free this copy of the state before `readings_of` decodes another.
        drop(decoded);
        prove(&before, &after, &|| readings_of::<T>(bytes))
    });
    found.ok().flatten()
}

/// Compares the variants `before` and `after` decoding. `read` decodes the value again, which about
/// doubles the cost of a snapshot, so it is called only if a variant seems to have become a later
/// one.
#[cold]
fn prove(before: &Counts, after: &Counts, read: &dyn Fn() -> Vec<Reading>) -> Option<Shift> {
    let mut suspects = Vec::from_iter(before.variants().filter(|&variant| {
        let has_successor = after.is_incomplete || after.later_than(variant).next().is_some();
        after.count(variant) < before.count(variant) && has_successor
    }));
    if suspects.is_empty() {
        return None;
    }
    let mut readings = read();
    // Two enums can have the same name, so one's reading could be blamed on the other's variant.
    // Rule out the variants that were always read correctly, and the readings that fit any variant.
    // This misses a real shift if the value also contains a variant of the other enum that has the
    // index that was written and the name that was read.
    suspects.retain(|&variant| {
        let correct = readings.iter().filter(|reading| reading.fits(variant));
        correct.map(|reading| reading.count).sum::<usize>() < before.count(variant)
    });
    readings.retain(|reading| !before.variants().any(|variant| reading.fits(variant)));
    let is_shifted = |&lost: &Variant| readings.iter().any(|it| misreads(it, lost, after));
    suspects.into_iter().find(is_shifted).map(Shift)
}

/// Whether `reading` has turned the `lost` variant into a later variant of the `decoded` value.
fn misreads(reading: &Reading, lost: Variant, decoded: &Counts) -> bool {
    if !reading.has_index_of(lost) {
        return false;
    }
    let mut results = (decoded.later_than(lost)).filter(|later| reading.selects_name(later.name));
    if reading.knows(lost.name) {
        reading.has_lower_index_for(lost.name) && (decoded.is_incomplete || results.count() > 0)
    } else {
        // The lost variant itself has `skip_deserializing`. If the result's own index also selects
        // the result, the type merges the two on purpose, as `#[serde(other)]` does.
        results.any(|result| !reading.selects_index(result.index))
    }
}

/// A cheap summary of a value's variants, which spares most values the search for a proof. It does
/// not depend on their order, because a hash map changes its order when it is decoded.
#[derive(PartialEq)]
struct Checksum(u64);

impl Checksum {
    fn of(value: &impl Serialize) -> Option<Checksum> {
        let mut sum = Checksum(0);
        value.serialize(Walk(&mut sum)).ok()?;
        Some(sum)
    }
}

impl Observer for &mut Checksum {
    #[inline]
    fn variant(&mut self, variant: Variant) {
        // The names' lengths and the square make it unlikely that two changes cancel out.
        let lengths =
            ((variant.enum_name.len() as u64) << 20) + ((variant.name.len() as u64) << 10);
        let key = lengths + u64::from(variant.index);
        self.0 = self.0.wrapping_add(key.wrapping_mul(key));
    }

    #[inline]
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Walked {
        value.serialize(Walk(&mut **self))
    }
}

/// How often each variant occurs in a value.
#[derive(Default)]
struct Counts {
    counts: BTreeMap<Variant, usize>,
    /// True if a part of the value failed to serialize, as a `skip_serializing` variant does.
    is_incomplete: bool,
}

impl Counts {
    fn of(value: &impl Serialize) -> Counts {
        let mut counts = Counts::default();
        counts.add(value);
        counts
    }

    fn add<T: Serialize + ?Sized>(&mut self, value: &T) {
        self.is_incomplete |= value.serialize(Walk(&mut *self)).is_err();
    }

    fn count(&self, variant: Variant) -> usize {
        self.counts.get(&variant).copied().unwrap_or(0)
    }

    fn variants(&self) -> impl Iterator<Item = Variant> {
        self.counts.keys().copied()
    }

    fn later_than(&self, variant: Variant) -> impl Iterator<Item = Variant> {
        self.variants()
            .filter(move |it| it.enum_name == variant.enum_name && it.index > variant.index)
    }
}

impl Observer for &mut Counts {
    fn variant(&mut self, variant: Variant) {
        *self.counts.entry(variant).or_default() += 1;
    }

    /// Continues after an error, so that the remaining variants do not seem lost.
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Walked {
        self.add(value);
        Ok(())
    }
}
