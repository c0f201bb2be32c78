//! Reads serde's data model from CBOR.
//!
//! The deserializer of `cbor4ii` cannot report a skipped field, and its errors cannot be replies. This one uses only
//! that library's primitives.
//!
//! Invariants:
//! - R1. Unless it is strict, it accepts exactly what that deserializer accepts, with the same value. Stored entries of
//!   release 0.4 replay through it.
//! - R2. A strict decoder also refuses a field that the type would skip, and a variant whose form does not fit.

use core::convert::Infallible;
use std::borrow::Cow;

use cbor4ii::core::dec::{self, Decode, Read as _};
use cbor4ii::core::types;
use serde::de::{self, DeserializeSeed, Deserializer as _, Visitor};

use super::Mismatch;

/// The deepest nesting of a message. It bounds the stack that a recursive type needs.
const DEPTH_MAX: u8 = 64;

const EMPTY_ARRAY: u8 = 0x80;
const MAP_OF_ONE: u8 = 0xa1;
const NULL: u8 = 0xf6;
const UNDEFINED: u8 = 0xf7;
const BREAK: u8 = 0xff;

/// The unread bytes of a message.
pub(super) struct Input<'de> {
    pub(super) bytes: &'de [u8],
    pub(super) depth: u8,
}

impl<'de> dec::Read<'de> for Input<'de> {
    type Error = Infallible;

    #[inline]
    fn fill<'b>(&'b mut self, _want: usize) -> Result<dec::Reference<'de, 'b>, Infallible> {
        Ok(dec::Reference::Long(self.bytes))
    }

    #[inline]
    fn advance(&mut self, len: usize) {
        self.bytes = self.bytes.get(len..).unwrap_or_default();
    }

    #[inline]
    fn step_in(&mut self) -> bool {
        let has_room = self.depth < DEPTH_MAX;
        self.depth += u8::from(has_room);
        has_room
    }

    #[inline]
    fn step_out(&mut self) {
        self.depth -= 1;
    }
}

pub(crate) struct Decoder<'de> {
    input: Input<'de>,
    is_strict: bool,
    /// The name of the last field or variant.
    name: &'de str,
}

impl<'de> Decoder<'de> {
    #[inline]
    pub(crate) fn new(bytes: &'de [u8], is_strict: bool) -> Self {
        Self { input: Input { bytes, depth: 0 }, is_strict, name: "" }
    }

    #[inline]
    pub(crate) fn unread(&self) -> &'de [u8] {
        self.input.bytes
    }

    /// Enters a request's array. Returns the method's name, and the number of arguments.
    #[inline]
    pub(super) fn request_head(&mut self) -> Option<(&'de [u8], usize)> {
        self.input.depth = 1;
        let count = types::Array::len(&mut self.input).ok()??.checked_sub(1)?;
        let types::UncheckedStr(name) = Decode::decode(&mut self.input).ok()?;
        Some((name, count))
    }

    /// The name and the bytes of each field of a struct.
    pub(crate) fn raw_fields(&mut self) -> Option<Vec<(&'de str, &'de [u8])>> {
        let count = types::Map::len(&mut self.input).ok()??;
        let field = |_| {
            let name = <&str>::decode(&mut self.input).ok()?;
            let before = self.unread();
            dec::IgnoredAny::decode(&mut self.input).ok()?;
            Some((name, &before[..before.len() - self.unread().len()]))
        };
        (0..count).map(field).collect()
    }

    #[inline]
    fn primitive<T: Decode<'de>>(&mut self, what: &str) -> Result<T, Mismatch> {
        T::decode(&mut self.input).map_err(|_| Mismatch::expected(what))
    }

    #[inline]
    fn peek(&self) -> Result<u8, Mismatch> {
        self.input.bytes.first().copied().ok_or_else(Mismatch::absent)
    }

    /// Consumes the next byte if it is one of these.
    #[inline]
    fn take_one_of(&mut self, wanted: &[u8]) -> Result<bool, Mismatch> {
        let is_next = wanted.contains(&self.peek()?);
        self.input.advance(is_next.into());
        Ok(is_next)
    }

    #[inline]
    fn nested<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, Mismatch>,
    ) -> Result<T, Mismatch> {
        self.input.step_in().ok_or_else(Mismatch::too_deep)?;
        let value = read(self);
        self.input.step_out();
        value
    }

    #[inline]
    fn array_len(&mut self) -> Result<Option<usize>, Mismatch> {
        types::Array::len(&mut self.input).map_err(|_| Mismatch::expected("an array"))
    }
}

macro_rules! primitives {
    ($($deserialize:ident $visit:ident $what:literal,)*) => {$(
        #[inline]
        fn $deserialize<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
            visitor.$visit(self.primitive($what)?)
        }
    )*};
}

/// The kinds of values that have the encoding of another kind.
macro_rules! same_as {
    ($($deserialize:ident($($unused:ty),*) $other:ident,)*) => {$(
        #[inline]
        fn $deserialize<V: Visitor<'de>>(self, $(_: $unused,)* visitor: V) -> Result<V::Value, Mismatch> {
            self.$other(visitor)
        }
    )*};
}

type Names = &'static [&'static str];

impl<'de> de::Deserializer<'de> for &mut Decoder<'de> {
    type Error = Mismatch;

    primitives! {
        deserialize_bool visit_bool "a boolean",
        deserialize_i8 visit_i8 "an i8",
        deserialize_i16 visit_i16 "an i16",
        deserialize_i32 visit_i32 "an i32",
        deserialize_i64 visit_i64 "an i64",
        deserialize_i128 visit_i128 "an i128",
        deserialize_u8 visit_u8 "a u8",
        deserialize_u16 visit_u16 "a u16",
        deserialize_u32 visit_u32 "a u32",
        deserialize_u64 visit_u64 "a u64",
        deserialize_u128 visit_u128 "a u128",
        deserialize_f32 visit_f32 "a float of 32 bits",
        deserialize_f64 visit_f64 "a float of 64 bits",
    }

    same_as! {
        deserialize_char() deserialize_str,
        deserialize_string() deserialize_str,
        deserialize_byte_buf() deserialize_bytes,
        deserialize_unit_struct(&'static str) deserialize_unit,
        deserialize_struct(&'static str, Names) deserialize_map,
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.nested(|decoder| match decoder.peek()? {
            0x00..0x20 => decoder.deserialize_u64(visitor),
            0x20..0x40 => {
                let wide: i128 = decoder.primitive("an integer")?;
                match i64::try_from(wide) {
                    Ok(narrow) => visitor.visit_i64(narrow),
                    Err(_) => visitor.visit_i128(wide),
                }
            }
            0x40..0x60 => decoder.deserialize_bytes(visitor),
            0x60..0x80 => decoder.deserialize_str(visitor),
            0x80..0xa0 => decoder.deserialize_seq(visitor),
            0xa0..0xc0 => decoder.deserialize_map(visitor),
            0xc2 => decoder.deserialize_u128(visitor),
            0xc3 => decoder.deserialize_i128(visitor),
            0xf4 | 0xf5 => decoder.deserialize_bool(visitor),
            NULL | UNDEFINED => decoder.deserialize_option(visitor),
            0xfa => decoder.deserialize_f32(visitor),
            0xfb => decoder.deserialize_f64(visitor),
            _ => Err(Mismatch::expected("a value without a CBOR tag")),
        })
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.primitive::<Cow<'de, str>>("a string")? {
            Cow::Borrowed(text) => visitor.visit_borrowed_str(text),
            Cow::Owned(text) => visitor.visit_string(text),
        }
    }

    #[inline]
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.primitive::<Cow<'de, str>>("a map with names as keys")? {
            Cow::Borrowed(name) => {
                self.name = name;
                visitor.visit_borrowed_str(name)
            }
            Cow::Owned(name) => {
                self.name = "...";
                visitor.visit_string(name)
            }
        }
    }

    #[inline]
    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.primitive::<types::Bytes<Cow<'de, [u8]>>>("a byte string")?.0 {
            Cow::Borrowed(bytes) => visitor.visit_borrowed_bytes(bytes),
            Cow::Owned(bytes) => visitor.visit_byte_buf(bytes),
        }
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        if self.take_one_of(&[NULL, UNDEFINED])? {
            return visitor.visit_none();
        }
        self.nested(|decoder| visitor.visit_some(decoder))
    }

    #[inline]
    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        let first = self.peek()?;
        self.input.advance(1);
        if first == EMPTY_ARRAY {
            visitor.visit_unit()
        } else {
            Err(Mismatch::expected("an empty array"))
        }
    }

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        visitor.visit_newtype_struct(self)
    }

    #[inline]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.nested(|decoder| visitor.visit_seq(Items { left: decoder.array_len()?, decoder }))
    }

    #[inline]
    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.nested(|decoder| match decoder.array_len()? {
            left if left == Some(len) => visitor.visit_seq(Items { decoder, left }),
            _ => Err(Mismatch::expected(&format!("an array of {len} values"))),
        })
    }

    #[inline]
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.deserialize_tuple(len, visitor)
    }

    #[inline]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.nested(|decoder| {
            let left =
                types::Map::len(&mut decoder.input).map_err(|_| Mismatch::expected("a map"))?;
            visitor.visit_map(Items { decoder, left })
        })
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: Names,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.nested(|decoder| {
            let has_content = decoder.take_one_of(&[MAP_OF_ONE])?;
            let is_name = has_content || (0x60..0x80).contains(&decoder.peek()?);
            is_name
                .ok_or_else(|| Mismatch::expected("the name of a variant, or a map with one"))?;
            visitor.visit_enum(Variant { decoder, has_content })
        })
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        if self.is_strict {
            return Err(Mismatch::ignored_field(self.name)); // R2
        }
        self.primitive::<dec::IgnoredAny>("valid CBOR")?;
        visitor.visit_unit()
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The rest of an array or a map.
struct Items<'a, 'de> {
    decoder: &'a mut Decoder<'de>,
    /// `None` if a break ends it.
    left: Option<usize>,
}

impl<'de> Items<'_, 'de> {
    #[inline]
    fn next<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Mismatch> {
        match &mut self.left {
            Some(0) => return Ok(None),
            Some(left) => *left -= 1,
            None if self.decoder.take_one_of(&[BREAK])? => return Ok(None),
            None => {}
        }
        seed.deserialize(&mut *self.decoder).map(Some)
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = Mismatch;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Mismatch> {
        self.next(seed)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.left
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = Mismatch;

    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Mismatch> {
        self.decoder.name = "";
        self.next(seed)
    }

    #[inline]
    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Mismatch> {
        let field = self.decoder.name;
        seed.deserialize(&mut *self.decoder).map_err(|mismatch| mismatch.inside(field))
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.left
    }
}

struct Variant<'a, 'de> {
    decoder: &'a mut Decoder<'de>,
    has_content: bool,
}

impl<'a, 'de> Variant<'a, 'de> {
    /// R2. With the wrong form, the next argument would become the content, or the content the next argument.
    #[inline]
    fn content(self, is_needed: bool) -> Result<&'a mut Decoder<'de>, Mismatch> {
        match is_needed {
            _ if is_needed == self.has_content || !self.decoder.is_strict => Ok(self.decoder),
            true => Err(Mismatch::expected("a map from its variant's name to the content")),
            false => Err(Mismatch::expected("only the name of its variant")),
        }
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Mismatch;
    type Variant = Self;

    #[inline]
    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Mismatch> {
        Ok((seed.deserialize(&mut *self.decoder)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Mismatch;

    #[inline]
    fn unit_variant(self) -> Result<(), Mismatch> {
        self.content(false).map(drop)
    }

    #[inline]
    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Mismatch> {
        seed.deserialize(self.content(true)?)
    }

    #[inline]
    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Mismatch> {
        self.content(true)?.deserialize_tuple(len, visitor)
    }

    #[inline]
    fn struct_variant<V: Visitor<'de>>(self, _: Names, visitor: V) -> Result<V::Value, Mismatch> {
        self.content(true)?.deserialize_map(visitor)
    }
}
