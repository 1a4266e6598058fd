//! A serializer that produces no output, and reports the structure of a value to an [`Observer`].

use std::fmt::{Display, Error};

use serde::ser::{self, Serialize, Serializer};

pub(super) type Name = &'static str;
pub(super) type Walked = Result<(), Error>;

/// An enum variant, as its `Serialize` describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Variant {
    pub(super) index: u32,
    pub(super) enum_name: Name,
    pub(super) name: Name,
}

/// Observes the top level of one value. To descend into a nested value, it starts another [`Walk`].
pub(super) trait Observer {
    fn variant(&mut self, variant: Variant);

    /// The value is `Some`, or a collection with elements.
    fn non_empty(&mut self) {}

    /// An element of a list. By default, all other nested values arrive here too.
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Walked;

    /// A field, the content of an option, or a value of a map.
    fn field<T: Serialize + ?Sized>(&mut self, value: &T) -> Walked {
        self.element(value)
    }

    /// A key of a map.
    fn key<T: Serialize + ?Sized>(&mut self, key: &T) -> Walked {
        self.element(key)
    }
}

pub(super) struct Walk<O>(pub(super) O);

impl<O: Observer> Walk<O> {
    fn variant(mut self, enum_name: Name, index: u32, name: Name) -> Self {
        self.0.variant(Variant {
            index,
            enum_name,
            name,
        });
        self
    }

    fn list(mut self, length: Option<usize>) -> Self {
        if length != Some(0) {
            self.0.non_empty();
        }
        self
    }
}

/// Implements the `Serializer` methods for primitive values, which the observer does not see.
macro_rules! plain_values {
    ($($method:ident($($type:ty)?))*) => {$(
        #[inline]
        fn $method(self $(, _: $type)?) -> Walked {
            Ok(())
        }
    )*};
}

impl<O: Observer> Serializer for Walk<O> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    plain_values! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        serialize_i128(i128) serialize_u128(u128) serialize_f32(f32) serialize_f64(f64)
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_none() serialize_unit() serialize_unit_struct(Name)
    }

    /// The default would format the value into a new string.
    fn collect_str<T: Display + ?Sized>(self, _: &T) -> Walked {
        Ok(())
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Walked {
        self.0.non_empty();
        self.0.field(value)
    }

    fn serialize_unit_variant(self, enum_name: Name, index: u32, name: Name) -> Walked {
        self.variant(enum_name, index, name);
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(mut self, _: Name, value: &T) -> Walked {
        self.0.field(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        enum_name: Name,
        index: u32,
        name: Name,
        value: &T,
    ) -> Walked {
        self.variant(enum_name, index, name).0.field(value)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Self, Error> {
        Ok(self.list(length))
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Self, Error> {
        Ok(self.list(length))
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        enum_name: Name,
        index: u32,
        name: Name,
        _: usize,
    ) -> Result<Self, Error> {
        Ok(self.variant(enum_name, index, name))
    }

    fn serialize_struct_variant(
        self,
        enum_name: Name,
        index: u32,
        name: Name,
        _: usize,
    ) -> Result<Self, Error> {
        Ok(self.variant(enum_name, index, name))
    }
}

/// Implements the traits for values with fields or elements.
macro_rules! compound_values {
    ($($trait:ident::$method:ident($($name:ty)?) => $visit:ident,)*) => {$(
        impl<O: Observer> ser::$trait for Walk<O> {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Walked {
                self.0.$visit(value)
            }

            fn end(self) -> Walked {
                Ok(())
            }
        }
    )*};
}

compound_values! {
    SerializeSeq::serialize_element() => element,
    SerializeTuple::serialize_element() => field,
    SerializeTupleStruct::serialize_field() => field,
    SerializeTupleVariant::serialize_field() => field,
    SerializeStruct::serialize_field(Name) => field,
    SerializeStructVariant::serialize_field(Name) => field,
}

impl<O: Observer> ser::SerializeMap for Walk<O> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Walked {
        self.0.key(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Walked {
        self.0.field(value)
    }

    fn end(self) -> Walked {
        Ok(())
    }
}
