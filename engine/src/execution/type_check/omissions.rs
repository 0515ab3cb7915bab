//! A serializer that writes nothing, and names the first field that a value leaves out.

use serde::ser::{self, Serialize, Serializer};

use super::Stop;

/// The name of the struct or variant whose fields follow.
#[derive(Clone, Copy, Default)]
pub(super) struct Omissions(&'static str);

macro_rules! leaves {
    ($($method:ident($($argument:ty),*))+) => {$(
        fn $method(self, $(_: $argument),*) -> Result<(), Stop> {
            Ok(())
        }
    )+};
}

macro_rules! wrappers {
    ($($method:ident($($argument:ty),*))+) => {$(
        fn $method<T: Serialize + ?Sized>(self, $(_: $argument,)* inner: &T) -> Result<(), Stop> {
            inner.serialize(self)
        }
    )+};
}

macro_rules! lists {
    ($($method:ident($($argument:ty),*))+) => {$(
        fn $method(self, $(_: $argument),*) -> Result<Self, Stop> {
            Ok(self)
        }
    )+};
}

impl Serializer for Omissions {
    type Ok = ();
    type Error = Stop;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    leaves! {
        serialize_bool(bool) serialize_char(char) serialize_f32(f32) serialize_f64(f64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_str(&str) serialize_bytes(&[u8]) serialize_none() serialize_unit()
        serialize_unit_struct(&str) serialize_unit_variant(&str, u32, &str)
    }

    wrappers! {
        serialize_some() serialize_newtype_struct(&str) serialize_newtype_variant(&str, u32, &str)
    }

    lists! {
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
        serialize_tuple_struct(&str, usize) serialize_tuple_variant(&str, u32, &str, usize)
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Self, Stop> {
        Ok(Omissions(name))
    }

    fn serialize_struct_variant(
        self,
        _: &str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self, Stop> {
        Ok(Omissions(variant))
    }
}

macro_rules! elements {
    ($($kind:ident: $($method:ident)+;)+) => {$(
        impl ser::$kind for Omissions {
            type Ok = ();
            type Error = Stop;

            $(fn $method<T: Serialize + ?Sized>(&mut self, inner: &T) -> Result<(), Stop> {
                inner.serialize(*self)
            })+

            fn end(self) -> Result<(), Stop> {
                Ok(())
            }
        }
    )+};
}

elements! {
    SerializeSeq: serialize_element;
    SerializeTuple: serialize_element;
    SerializeTupleStruct: serialize_field;
    SerializeTupleVariant: serialize_field;
    SerializeMap: serialize_key serialize_value;
}

macro_rules! fields {
    ($($kind:ident)+) => {$(
        impl ser::$kind for Omissions {
            type Ok = ();
            type Error = Stop;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, _: &str, inner: &T) -> Result<(), Stop> {
                inner.serialize(*self)
            }

            fn skip_field(&mut self, field: &str) -> Result<(), Stop> {
                Err(Stop::Unreadable(format!(
                    "the field `{field}` of `{}` has Serde's `skip_serializing_if`",
                    self.0
                )))
            }

            fn end(self) -> Result<(), Stop> {
                Ok(())
            }
        }
    )+};
}

fields!(SerializeStruct SerializeStructVariant);
