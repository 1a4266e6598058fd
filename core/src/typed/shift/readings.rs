//! Records how the enums within a value interpret their variant indexes, by wrapping the
//! deserializer.
//!
//! A derived `Deserialize` first decodes an *identifier*: a private enum with one variant for each
//! readable variant. It accepts an index or a name, so comparing two identifiers shows whether an
//! index and a name mean the same. The name's position in serde's list of variants cannot show
//! that, because the list also contains aliases.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::mem::discriminant;

use serde::de::{
    self, Deserialize, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess,
    IntoDeserializer, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use crate::typed::encoding::decode;
use crate::typed::walk::{Name, Variant};

/// A variant index that an enum has read.
pub(super) struct Reading {
    enum_name: Name,
    /// The names and aliases of the variants that the enum can read.
    names: Names,
    index: u32,
    /// How often the enum has read this index.
    pub(super) count: usize,
    /// [`is_same`] for the enum's identifier.
    is_same: fn(Key, Key) -> bool,
}

type Names = &'static [Name];

impl Reading {
    pub(super) fn has_index_of(&self, variant: Variant) -> bool {
        (self.enum_name, self.index) == (variant.enum_name, variant.index)
    }

    /// Whether this is a correct reading of `variant`.
    pub(super) fn fits(&self, variant: Variant) -> bool {
        self.has_index_of(variant) && self.selects_name(variant.name)
    }

    pub(super) fn knows(&self, name: Name) -> bool {
        self.names.contains(&name)
    }

    /// Whether the enum has read the variant with this name.
    pub(super) fn selects_name(&self, name: Name) -> bool {
        self.knows(name) && (self.is_same)(Key::Index(self.index), Key::Name(name))
    }

    /// Whether the enum would have read the same variant from `index`.
    pub(super) fn selects_index(&self, index: u32) -> bool {
        (self.is_same)(Key::Index(self.index), Key::Index(index))
    }

    /// Whether the enum expects the variant with this name at a lower index than it has read.
    pub(super) fn has_lower_index_for(&self, name: Name) -> bool {
        let mut lower = (0..self.index).take(self.names.len());
        lower.any(|index| (self.is_same)(Key::Index(index), Key::Name(name)))
    }
}

enum Key {
    Index(u32),
    Name(Name),
}

/// Whether both keys decode to the same variant of the identifier `I`.
fn is_same<'de, I: Deserialize<'de>>(one: Key, other: Key) -> bool {
    let identify = |key| -> Result<I, de::value::Error> {
        match key {
            Key::Index(index) => I::deserialize(index.into_deserializer()),
            Key::Name(name) => I::deserialize(name.into_deserializer()),
        }
    };
    match (identify(one), identify(other)) {
        (Ok(one), Ok(other)) => discriminant(&one) == discriminant(&other),
        _ => false,
    }
}

/// Decodes a `T`, and returns the distinct readings of its enums, in no particular order.
pub(super) fn readings_of<T: DeserializeOwned>(bytes: &[u8]) -> Vec<Reading> {
    let recorded = decode::<Recorded<T>>(bytes);
    recorded.map_or(Vec::new(), |it| it.0.readings.into_values().collect())
}

#[derive(Default)]
struct Record {
    /// The name and the variants of the enum whose index comes next.
    next_enum: (Name, Names),
    /// The key is the index, with the addresses of the other fields, which are cheap to compare.
    readings: BTreeMap<(u32, [usize; 3]), Reading>,
}

impl Record {
    fn add(&mut self, index: u32, is_same: fn(Key, Key) -> bool) {
        let (enum_name, names) = self.next_enum;
        let addresses = [
            enum_name.as_ptr().addr(),
            names.as_ptr().addr(),
            is_same as usize,
        ];
        let reading = Reading {
            enum_name,
            names,
            index,
            count: 0,
            is_same,
        };
        self.readings
            .entry((index, addresses))
            .or_insert(reading)
            .count += 1;
    }
}

/// Decodes like a `T`, but keeps only the record.
struct Recorded<T>(Record, PhantomData<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Recorded<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut record = Record::default();
        T::deserialize(Spy(from, &mut record))?;
        Ok(Recorded(record, PhantomData))
    }
}

/// Forwards all calls to a deserializer, visitor, seed or accessor. It wraps their arguments in
/// turn, so that it sees nested enums too.
struct Spy<'a, T>(T, &'a mut Record);

/// Forwards the methods for values that cannot contain an enum.
macro_rules! plain_values {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method(visitor)
        }
    )*};
}

/// Forwards methods with a wrapped visitor.
macro_rules! compound_values {
    ($($method:ident($($name:ident: $type:ty),*))*) => {$(
        fn $method<V>(self, $($name: $type,)* visitor: V) -> Result<V::Value, Self::Error>
        where
            V: Visitor<'de>,
        {
            self.0.$method($($name,)* Spy(visitor, self.1))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Spy<'_, D> {
    type Error = D::Error;

    plain_values! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_f32 deserialize_f64 deserialize_bool deserialize_char deserialize_unit
        deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf
        // The codec rejects these.
        deserialize_any deserialize_identifier deserialize_ignored_any
    }

    compound_values! {
        deserialize_option() deserialize_seq() deserialize_map() deserialize_tuple(length: usize)
        deserialize_unit_struct(name: Name) deserialize_newtype_struct(name: Name)
        deserialize_tuple_struct(name: Name, length: usize)
        deserialize_struct(name: Name, fields: Names)
    }

    fn deserialize_enum<V>(self, name: Name, names: Names, visitor: V) -> Result<V::Value, D::Error>
    where
        V: Visitor<'de>,
    {
        self.1.next_enum = (name, names);
        self.0.deserialize_enum(name, names, Spy(visitor, self.1))
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

/// Forwards methods with a wrapped deserializer or accessor.
macro_rules! nested_values {
    ($($method:ident($trait:ident))*) => {$(
        fn $method<A: $trait<'de>>(self, from: A) -> Result<Self::Value, A::Error> {
            self.0.$method(Spy(from, self.1))
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Spy<'_, V> {
    type Value = V::Value;

    nested_values! {
        visit_some(Deserializer) visit_newtype_struct(Deserializer)
        visit_seq(SeqAccess) visit_map(MapAccess) visit_enum(EnumAccess)
    }

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_none<E: de::Error>(self) -> Result<V::Value, E> {
        self.0.visit_none()
    }

    fn visit_unit<E: de::Error>(self) -> Result<V::Value, E> {
        self.0.visit_unit()
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Spy<'_, S> {
    type Value = S::Value;

    nested_values! { deserialize(Deserializer) }
}

/// Forwards the methods of a list's or a map's accessor.
macro_rules! elements {
    ($($method:ident -> $value:ty),*) => {
        $(fn $method<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<$value, Self::Error> {
            self.0.$method(Spy(seed, self.1))
        })*

        fn size_hint(&self) -> Option<usize> {
            self.0.size_hint()
        }
    };
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Spy<'_, A> {
    type Error = A::Error;

    elements! { next_element_seed -> Option<S::Value> }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Spy<'_, A> {
    type Error = A::Error;

    elements! { next_key_seed -> Option<S::Value>, next_value_seed -> S::Value }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Spy<'a, A> {
    type Error = A::Error;
    type Variant = Spy<'a, A::Variant>;

    fn variant<I: Deserialize<'de>>(self) -> Result<(I, Self::Variant), A::Error> {
        let (index, fields) = self.0.variant::<u32>()?;
        self.1.add(index, is_same::<I>);
        I::deserialize(index.into_deserializer()).map(|it| (it, Spy(fields, self.1)))
    }

    /// Records nothing, because a seed can be used only once. Derived code calls `variant`.
    fn variant_seed<S>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error>
    where
        S: DeserializeSeed<'de>,
    {
        let (identifier, fields) = self.0.variant_seed(seed)?;
        Ok((identifier, Spy(fields, self.1)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Spy<'_, A> {
    type Error = A::Error;

    compound_values! { tuple_variant(length: usize) struct_variant(fields: Names) }

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Spy(seed, self.1))
    }
}
