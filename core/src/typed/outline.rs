//! Finds out why a decoded value differs from the original.
//!
//! The type may just *normalise* itself: its decoder reads everything as it was written, and its
//! own code then changes the value. The following is evidence of a misreading instead:
//!
//! | evidence | cause |
//! |---|---|
//! | a tuple struct has gained a field | `skip_serializing_if` |
//! | a variant is lost, but survives if the decoder gets its name | a skipped variant before it |
//! | a variant becomes a later one, and the decoder lacks its name | `#[serde(other)]` |
//! | a struct has changed, and the decoder lacks one of its fields | `skip_deserializing` |
//! | an unnamed field of a standard type has become blank | `skip_deserializing` |
//! | a number or string has changed, and the decoder reads another type | `serialize_with` |

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::hash::{BuildHasherDefault, Hasher};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::checksum::{Name, Summary, Tally, Walked, walk, walk_with};
use super::content::Content;
use super::limits::{Part, decode_traced};
use super::round_trip::Comparison;

/// The parts that occur in a value, by their [paths](super::checksum).
#[derive(Default)]
pub(super) struct Outline {
    pub(super) summary: Summary,
    pub(super) content: Content,
    /// The type's name for each path and number of fields.
    tuples: BTreeMap<(u64, usize), Name>,
    /// The first variant for each path and variant index.
    variants: BTreeMap<(u64, u32), Variant>,
    variant_count: usize,
    /// The fields and the leaves.
    places: ByPath<Place>,
    /// For each struct or variant with named fields, the offset of its first occurrence.
    struct_offsets: BTreeMap<u64, usize>,
    /// The current [offset](Part).
    offset: usize,
    /// Whether the walk ends at [`MAX_SMALL_PLACES`].
    must_be_small: bool,
}

/// An outline normally has the size of the type. But each node of a tree has its own paths, and
/// their outline can take fifty times as much memory as the tree's encoding.
const MAX_SMALL_PLACES: usize = 1 << 14;

/// Commands wait for the outline of a state, which needs a lookup for each of its fields.
#[allow(clippy::disallowed_types, reason = "its hasher is not random")]
type ByPath<T> = std::collections::HashMap<u64, T, BuildHasherDefault<PathHasher>>;

/// A path is already a hash.
#[derive(Default)]
struct PathHasher(u64);

impl Hasher for PathHasher {
    #[inline]
    fn write(&mut self, path: &[u8]) {
        self.0 = u64::from_ne_bytes(path.try_into().expect("a path is a u64"));
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Clone, Copy)]
struct Variant {
    /// The name of the enum.
    of: Name,
    name: Name,
    /// How many variants are encoded before this one.
    ordinal: usize,
    /// How often the variant occurs at its path.
    count: usize,
}

/// All occurrences of a field or leaf at one path.
struct Place {
    /// The first occurrence, with its offset.
    first: (usize, Part),
    /// The path of the struct or variant that has this field. For a leaf, its own path.
    owner: u64,
    count: usize,
    content: Content,
}

impl Tally for Outline {
    #[inline]
    fn add(&mut self, term: u64) {
        self.summary.add(term);
        self.content.add(term);
    }

    fn skip(&mut self, field: Name) {
        self.summary.skip(field);
    }

    fn tuple(&mut self, path: u64, name: Name, length: usize) {
        self.tuples.insert((path, length), name);
    }

    fn variant(&mut self, path: u64, of: Name, index: u32, name: Name) {
        let ordinal = self.variant_count;
        let first = Variant {
            of,
            name,
            ordinal,
            count: 0,
        };
        self.variants.entry((path, index)).or_insert(first).count += 1;
        self.variant_count += 1;
    }

    #[inline]
    fn scalar(&mut self, path: u64, kind: Name, bits: u128) {
        self.leaf(path, kind, |content| content.scalar(path, kind, bits));
    }

    fn string(&mut self, path: u64, kind: Name, bytes: &[u8]) {
        self.leaf(path, kind, |content| content.string(path, kind, bytes));
    }

    fn display(&mut self, path: u64, text: &dyn Display) {
        self.leaf(path, "str", |content| content.display(path, text));
    }

    #[inline]
    fn begin_item(&mut self) -> u64 {
        self.content.begin_item()
    }

    #[inline]
    fn end_item(&mut self, begun: u64) {
        self.content.end_item(begun);
    }

    #[inline(always)]
    fn field(
        &mut self,
        path: u64,
        of: u64,
        name: Name,
        walk: impl FnOnce(&mut Self) -> Walked,
    ) -> Walked {
        let part = match name {
            "" => Part::Unnamed,
            name => Part::Field(name),
        };
        if self.must_be_small && self.places.len() > MAX_SMALL_PLACES {
            return Err(serde::ser::Error::custom("the outline is too large"));
        }
        let (offset, before) = (self.offset, self.content);
        walk(self)?;
        self.record(path, of, (offset, part), before);
        Ok(())
    }
}

impl Outline {
    pub(super) fn of(value: &impl Serialize) -> Outline {
        walk(value).unwrap_or_default()
    }

    pub(super) fn if_small(value: &impl Serialize) -> Option<Outline> {
        let must_be_small = true;
        walk_with(
            Outline {
                must_be_small,
                ..Outline::default()
            },
            value,
        )
    }

    #[inline]
    fn leaf(&mut self, path: u64, kind: Name, add: impl FnOnce(&mut Content)) {
        let before = self.content;
        add(&mut self.content);
        if kind != "u8" {
            self.record(path, path, (self.offset, Part::Leaf(kind)), before);
            self.offset += 1;
        }
    }

    /// Records a field or leaf, which has everything that was visited since the total `before`.
    #[inline]
    fn record(&mut self, path: u64, owner: u64, mut first: (usize, Part), before: Content) {
        let place = self.places.entry(path).or_insert_with(|| {
            if let (offset, Part::Field(_)) = &mut first {
                *offset = *self.struct_offsets.entry(owner).or_insert(*offset);
            }
            Place {
                first,
                owner,
                count: 0,
                content: Content::default(),
            }
        });
        place.count += 1;
        place.content.add_difference(before, self.content);
    }

    /// A type that was written with fewer fields than it has in `read`. serde reports a skipped
    /// field only if it has a name.
    pub(super) fn shortened_tuple(&self, read: &Outline) -> Option<Name> {
        self.tuples.iter().find_map(|(&(path, length), &name)| {
            let mut others = read.tuples.range((path, length)..=(path, usize::MAX));
            let (&(_, read_length), &read_name) = others.next()?;
            (read_length > length && read_name == name).then_some(name)
        })
    }

    /// Describes a variant that `read` lacks because the decoder takes it for another one. A type
    /// that merely normalises a variant does so whether it gets the index or the name.
    pub(super) fn misread_variant<T: Serialize + DeserializeOwned>(
        &self,
        read: &Outline,
        plain: &[u8],
        comparison: Comparison,
    ) -> Option<String> {
        let lost = self.variants.iter();
        let mut lost = lost.filter(|(key, _)| !read.variants.contains_key(key));
        let names = lost.clone();
        let names = names.map(|(&(_, index), variant)| ((variant.ordinal, index), variant.name));
        let names = Some(BTreeMap::from_iter(names)).filter(|names| !names.is_empty())?;
        let (by_names, trace) = decode_traced::<T>(plain, names, BTreeSet::new())?;
        let by_names = Outline::of(&by_names);
        lost.find_map(
            |(
                key @ &(path, index),
                Variant {
                    of, name, ordinal, ..
                },
            )| {
                let mut later = read.variants.range((path, index)..=(path, u32::MAX));
                let known_names = trace.unknown.get(&(*ordinal, index));
                let is_caught = later.any(|(key, later)| match comparison {
                    // The `other` variant is the last one. But the count includes aliases.
                    Comparison::Shape => {
                        known_names.is_some_and(|count| index as usize + 1 >= *count)
                    }
                    // An alias may give the name to a third variant.
                    Comparison::Content => {
                        let left = by_names.variants.get(key).map_or(0, |it| it.count);
                        known_names.is_some() || left < later.count
                    }
                });
                let why = if by_names.variants.contains_key(key) {
                    "follows a skipped variant"
                } else if is_caught {
                    "is unknown to its decoder, and becomes the `#[serde(other)]` variant"
                } else {
                    return None;
                };
                Some(format!("`{of}::{name}` {why}"))
            },
        )
    }

    /// Describes a field or leaf that differs in `read`, and that the decoder does not read as it
    /// was written. Parts that are unchanged do not matter, so they may have other names on input.
    pub(super) fn misread_part<T: DeserializeOwned>(
        &self,
        read: &Outline,
        plain: &[u8],
    ) -> Option<String> {
        let (mut changed, mut rewritten, mut blanked) = (BTreeSet::new(), BTreeSet::new(), vec![]);
        for (path, place) in &self.places {
            match read.places.get(path) {
                Some(copy) if copy.content == place.content => continue,
                Some(copy) if copy.count == place.count && copy.content.is_blank() => {
                    blanked.push(place);
                }
                _ => _ = rewritten.insert(place.owner),
            }
            changed.insert(place.owner);
        }

        // Unnamed fields cannot be compared with those of the decoder. But `skip_deserializing`
        // resets its field, and a shift that a second round trip does not change has reset all the
        // fields that it affects.
        blanked.retain(|place| place.first.1 == Part::Unnamed && !rewritten.contains(&place.owner));
        let blanked = BTreeSet::from_iter(blanked.iter().map(|place| place.first));
        let suspects = self.places.values();
        let suspects = suspects.filter(|place| changed.contains(&place.owner));
        let suspects = suspects.map(|place| place.first);
        misread::<T>(plain, suspects, blanked)
    }

    /// Like `misread_part`, for a value that has changed at an unknown place.
    pub(super) fn any_misread_part<T: DeserializeOwned>(&self, plain: &[u8]) -> Option<String> {
        let all = self.places.values().map(|place| place.first);
        misread::<T>(plain, all, BTreeSet::new())
    }
}

/// Describes the first named field or leaf among the `suspects` that the decoder does not ask for,
/// or else a `blanked` field that it reads without any code that could normalise it.
fn misread<T: DeserializeOwned>(
    plain: &[u8],
    suspects: impl Iterator<Item = (usize, Part)>,
    blanked: BTreeSet<(usize, Part)>,
) -> Option<String> {
    let mut parts = blanked.clone();
    parts.extend(suspects.filter(|(_, part)| *part != Part::Unnamed));
    let (_, trace) = decode_traced::<T>(plain, BTreeMap::new(), parts)?;
    let unread = trace.unread.iter().find_map(|(_, part)| match part {
        Part::Field(name) => Some(format!("the field `{name}` is unknown to its decoder")),
        Part::Leaf(kind) => Some(format!("a `{kind}` is read as another type")),
        Part::Unnamed => None,
    });
    let lost = || "an unnamed field loses its value".into();
    unread.or_else(|| (!blanked.is_subset(&trace.unread)).then(lost))
}
