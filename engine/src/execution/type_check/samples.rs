//! A deserializer that invents a value. It offers a type what postcard offers, and nothing more.

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Stop;

/// Types may be recursive. A sample that is deeper, or has more parts, is given up.
const DEPTH_MAX: usize = 32;
const PARTS_MAX: u64 = 4096;

pub(super) struct Samples {
    seed: u64,
    draws: u64,
    parts: u64,
    depth: usize,
    /// The name of the type that is being made.
    making: &'static str,
}

impl Samples {
    pub fn new(seed: u64, making: &'static str) -> Samples {
        Samples {
            seed,
            draws: 0,
            parts: 0,
            depth: 0,
            making,
        }
    }

    fn below(&mut self, bound: usize) -> u32 {
        self.draws += 1;
        let drawn = xxh3_64_with_seed(&self.draws.to_le_bytes(), self.seed);
        u32::try_from(drawn % bound.max(1) as u64).unwrap_or_default()
    }

    /// Three of four values are not empty, zero or `None`.
    fn is_filled(&mut self) -> bool {
        self.below(4) > 0
    }

    fn nested<T>(&mut self, make: impl FnOnce(&mut Samples) -> Result<T, Stop>) -> Result<T, Stop> {
        if self.depth == DEPTH_MAX || self.parts == PARTS_MAX {
            return Err(Stop::Refused);
        }
        (self.depth, self.parts) = (self.depth + 1, self.parts + 1);
        let made = make(self);
        self.depth -= 1;
        made
    }

    fn part<'de, S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Stop> {
        let (outer, inner) = (self.making, std::any::type_name::<S::Value>());
        // The keys of a flattened struct have a type that Serde makes up.
        if !inner.contains("__") {
            self.making = inner;
        }
        let made = self.nested(|samples| seed.deserialize(samples));
        self.making = outer;
        made
    }
}

macro_rules! numbers {
    ($($method:ident $visit:ident)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
            visitor.$visit(self.is_filled().into())
        }
    )+};
}

macro_rules! same_as {
    ($($other:ident: $($method:ident)+;)+) => {$($(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
            self.$other(visitor)
        }
    )+)+};
}

impl<'de> Deserializer<'de> for &mut Samples {
    type Error = Stop;

    numbers! {
        deserialize_bool visit_bool deserialize_f32 visit_f32 deserialize_f64 visit_f64
        deserialize_u8 visit_u8 deserialize_u16 visit_u16 deserialize_u32 visit_u32
        deserialize_u64 visit_u64 deserialize_u128 visit_u128
        deserialize_i8 visit_i8 deserialize_i16 visit_i16 deserialize_i32 visit_i32
        deserialize_i64 visit_i64 deserialize_i128 visit_i128
    }

    same_as! {
        deserialize_any: deserialize_identifier deserialize_ignored_any;
        deserialize_str: deserialize_string;
        deserialize_bytes: deserialize_byte_buf;
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Stop> {
        Err(Stop::Unreadable(format!(
            "`{}` needs names in the data, as Serde's `tag`, `untagged` and `flatten` do",
            self.making
        )))
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        visitor.visit_char('1')
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        visitor.visit_borrowed_str(if self.is_filled() { "1" } else { "" })
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        // Identifiers and digests accept only their own length.
        let length = [0, 1, 16, 16, 32, 32][self.below(6) as usize];
        visitor.visit_borrowed_bytes(&[1; 32][..length])
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        match self.is_filled() {
            true => self.nested(|samples| visitor.visit_some(samples)),
            false => visitor.visit_none(),
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.nested(|samples| visitor.visit_newtype_struct(samples))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        let left = self.is_filled().into();
        self.deserialize_tuple(left, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, left: usize, visitor: V) -> Result<V::Value, Stop> {
        visitor.visit_seq(Parts {
            samples: self,
            left,
        })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        left: usize,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.deserialize_tuple(left, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        let left = self.is_filled().into();
        visitor.visit_map(Parts {
            samples: self,
            left,
        })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: &[&str],
        visitor: V,
    ) -> Result<V::Value, Stop> {
        let index = self.below(variants.len());
        visitor.visit_enum(Variant {
            samples: self,
            index,
        })
    }
}

struct Parts<'a> {
    samples: &'a mut Samples,
    left: usize,
}

impl<'de> SeqAccess<'de> for Parts<'_> {
    type Error = Stop;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Stop> {
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        self.samples.part(seed).map(Some)
    }
}

impl<'de> MapAccess<'de> for Parts<'_> {
    type Error = Stop;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Stop> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Stop> {
        self.samples.part(seed)
    }
}

struct Variant<'a> {
    samples: &'a mut Samples,
    index: u32,
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Stop;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Stop> {
        let index = IntoDeserializer::<Stop>::into_deserializer(self.index);
        Ok((seed.deserialize(index)?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Stop;

    fn unit_variant(self) -> Result<(), Stop> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Stop> {
        self.samples.part(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, left: usize, visitor: V) -> Result<V::Value, Stop> {
        self.samples.deserialize_tuple(left, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.samples.deserialize_tuple(fields.len(), visitor)
    }
}
