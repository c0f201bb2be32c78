//! A deserializer that follows one path into a type, and reports what the type asks for at its end.
//!
//! A path has one step for each level: the position of a field, a variant or an element, 0 for a map's key, and 1 for
//! its value. The probe gives a struct only the field on the path, and stops at the end. It therefore needs no valid
//! value of a type that checks its input. Only the earlier elements of a tuple need one, and get a *sample*.

use core::any::type_name;
use core::cell::Cell;
use core::fmt;

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{self, DeserializeSeed, Visitor};

use super::{Integer, Shape};

/// A sample of a type that contains itself fails at this depth.
const SAMPLE_DEPTH_MAX: u8 = 16;

const SAMPLE_TEXTS: [&str; 4] = ["1", "a", "a@example.com", "2000-01-01T00:00:00Z"];

pub(super) type Names = &'static [&'static str];

/// What a type has asked for.
#[derive(Clone)]
pub(super) struct Found {
    pub(super) form: Form,
    /// The name that the type gives to serde, unless it has none.
    pub(super) name: Option<&'static str>,
    /// The Rust type that it builds, with its path and its parameters.
    pub(super) rust_type: &'static str,
}

#[derive(Clone)]
pub(super) enum Form {
    Leaf(Shape),
    /// A variant without fields.
    Nothing,
    Option,
    Newtype,
    Sequence,
    Tuple(usize),
    Map,
    Struct(Names),
    Enum(Names),
    /// The struct has accepted [`Run::fields`], or has asked for one more.
    Lacks(Option<&'static str>),
}

/// One call of a type's `Deserialize`.
pub(super) struct Run<'a> {
    /// Chooses the samples.
    pub(super) attempt: usize,
    /// If set, the struct at the end of the path gets samples of these fields.
    pub(super) fields: Option<&'a [&'static str]>,
    pub(super) found: Cell<Option<Found>>,
}

/// Ends a run.
#[derive(Debug, Default)]
pub(super) struct Stop {
    missing_field: Option<&'static str>,
}

#[derive(Clone, Copy)]
pub(super) struct Probe<'a> {
    run: &'a Run<'a>,
    /// The rest of the path, or `None` for a sample.
    path: Option<&'a [usize]>,
    depth: u8,
}

impl<'a> Probe<'a> {
    pub(super) fn new(run: &'a Run<'a>, path: &'a [usize]) -> Self {
        Self { run, path: Some(path), depth: 0 }
    }

    fn sample(self) -> Self {
        Self { path: None, depth: self.depth + 1, ..self }
    }

    fn report(self, form: Form, name: Option<&'static str>, rust_type: &'static str) -> Stop {
        self.run.found.set(Some(Found { form, name, rust_type }));
        Stop::default()
    }

    /// Stops at the end of the path. Otherwise returns the next step and its probe, or `None` for a sample.
    fn enter(
        self,
        form: Form,
        name: Option<&'static str>,
        rust_type: &'static str,
    ) -> Result<Option<(usize, Self)>, Stop> {
        match self.path {
            Some([]) => Err(self.report(form, name, rust_type)),
            Some([step, rest @ ..]) => Ok(Some((*step, Self { path: Some(rest), ..self }))),
            None if self.depth < SAMPLE_DEPTH_MAX => Ok(None),
            None => Err(Stop::default()),
        }
    }

    /// Returns only for a sample.
    fn leaf(self, shape: Shape, rust_type: &'static str) -> Result<(), Stop> {
        self.enter(Form::Leaf(shape), None, rust_type)?.map_or(Ok(()), |_| Err(Stop::default()))
    }

    fn text(self) -> &'static str {
        SAMPLE_TEXTS[self.run.attempt % SAMPLE_TEXTS.len()]
    }

    fn tuple<V: Visitor<'static>>(
        self,
        name: Option<&'static str>,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        let target = self.enter(Form::Tuple(len), name, type_name::<V::Value>())?;
        visitor.visit_seq(Elements { position: 0, len, target, sample: self.sample() })
    }

    fn structure<V: Visitor<'static>>(
        self,
        name: Option<&'static str>,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        let rust_type = type_name::<V::Value>();
        if let (Some([]), Some(keys)) = (self.path, self.run.fields) {
            let lacks = match visitor.visit_map(Fields { keys, value: self.sample() }) {
                Ok(_) => None,
                Err(stop) => Some(stop.missing_field.ok_or(stop)?),
            };
            return Err(self.report(Form::Lacks(lacks), name, rust_type));
        }
        match self.enter(Form::Struct(fields), name, rust_type)? {
            Some((step, value)) => visitor.visit_map(Fields { keys: &fields[step..=step], value }),
            None => visitor.visit_seq(Elements {
                position: 0,
                len: fields.len(),
                target: None,
                sample: self.sample(),
            }),
        }
    }
}

macro_rules! leaves {
    ($($deserialize:ident $shape:expr => $visit:ident($($sample:expr)?),)*) => {$(
        fn $deserialize<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Stop> {
            self.leaf($shape, type_name::<V::Value>())?;
            visitor.$visit($($sample)?)
        }
    )*};
}

macro_rules! texts {
    ($($deserialize:ident $shape:expr,)*) => {$(
        fn $deserialize<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Stop> {
            self.leaf($shape, type_name::<V::Value>())?;
            visitor.visit_borrowed_str(self.text())
        }
    )*};
}

impl de::Deserializer<'static> for Probe<'_> {
    type Error = Stop;

    leaves! {
        deserialize_unit Shape::Unit => visit_unit(),
        deserialize_ignored_any Shape::Any => visit_unit(),
        deserialize_bool Shape::Bool => visit_bool(true),
        deserialize_u8 Shape::Integer(Integer::U8) => visit_u8(1),
        deserialize_u16 Shape::Integer(Integer::U16) => visit_u16(1),
        deserialize_u32 Shape::Integer(Integer::U32) => visit_u32(1),
        deserialize_u64 Shape::Integer(Integer::U64) => visit_u64(1),
        deserialize_u128 Shape::Integer(Integer::U128) => visit_u128(1),
        deserialize_i8 Shape::Integer(Integer::I8) => visit_i8(1),
        deserialize_i16 Shape::Integer(Integer::I16) => visit_i16(1),
        deserialize_i32 Shape::Integer(Integer::I32) => visit_i32(1),
        deserialize_i64 Shape::Integer(Integer::I64) => visit_i64(1),
        deserialize_i128 Shape::Integer(Integer::I128) => visit_i128(1),
        deserialize_f32 Shape::F32 => visit_f32(1.0),
        deserialize_f64 Shape::F64 => visit_f64(1.0),
        deserialize_char Shape::Char => visit_char('a'),
        deserialize_bytes Shape::Bytes => visit_borrowed_bytes(&[1; 16]),
        deserialize_byte_buf Shape::Bytes => visit_borrowed_bytes(&[1; 16]),
    }

    texts! {
        deserialize_any Shape::Any,
        deserialize_str Shape::Text,
        deserialize_string Shape::Text,
        deserialize_identifier Shape::Text,
    }

    fn deserialize_unit_struct<V: Visitor<'static>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_option<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Stop> {
        match self.enter(Form::Option, None, type_name::<V::Value>())? {
            Some((_, content)) => visitor.visit_some(content),
            None => visitor.visit_none(),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'static>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        let target = self.enter(Form::Newtype, Some(name), type_name::<V::Value>())?;
        visitor.visit_newtype_struct(target.map_or(self.sample(), |(_, content)| content))
    }

    fn deserialize_seq<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Stop> {
        let target = self.enter(Form::Sequence, None, type_name::<V::Value>())?;
        visitor.visit_seq(Elements {
            position: 0,
            len: target.is_some().into(),
            target,
            sample: self.sample(),
        })
    }

    fn deserialize_tuple<V: Visitor<'static>>(
        self,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.tuple(None, len, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'static>>(
        self,
        name: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.tuple(Some(name), len, visitor)
    }

    fn deserialize_map<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Stop> {
        let target = self.enter(Form::Map, None, type_name::<V::Value>())?;
        visitor.visit_map(Entry { target, sample: self.sample() })
    }

    fn deserialize_struct<V: Visitor<'static>>(
        self,
        name: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.structure(Some(name), fields, visitor)
    }

    fn deserialize_enum<V: Visitor<'static>>(
        self,
        name: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        let target = self.enter(Form::Enum(variants), Some(name), type_name::<V::Value>())?;
        let (step, content) =
            target.unwrap_or((self.run.attempt % variants.len().max(1), self.sample()));
        visitor.visit_enum(Chosen { name: variants.get(step).ok_or_else(Stop::default)?, content })
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The elements of a sequence or a tuple.
struct Elements<'a> {
    position: usize,
    len: usize,
    target: Option<(usize, Probe<'a>)>,
    sample: Probe<'a>,
}

impl de::SeqAccess<'static> for Elements<'_> {
    type Error = Stop;

    fn next_element_seed<T: DeserializeSeed<'static>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Stop> {
        let target = self.target.filter(|&(step, _)| step == self.position);
        self.position += 1;
        let probe = target.map_or(self.sample, |(_, probe)| probe);
        (self.position <= self.len).then(|| seed.deserialize(probe)).transpose()
    }
}

/// Some fields of a struct.
struct Fields<'a> {
    keys: &'a [&'static str],
    value: Probe<'a>,
}

impl de::MapAccess<'static> for Fields<'_> {
    type Error = Stop;

    fn next_key_seed<K: DeserializeSeed<'static>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Stop> {
        self.keys
            .split_off_first()
            .map(|key| seed.deserialize(BorrowedStrDeserializer::new(key)))
            .transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'static>>(&mut self, seed: V) -> Result<V::Value, Stop> {
        seed.deserialize(self.value)
    }
}

/// The only entry of a map on the path. A sample has none.
struct Entry<'a> {
    target: Option<(usize, Probe<'a>)>,
    sample: Probe<'a>,
}

impl de::MapAccess<'static> for Entry<'_> {
    type Error = Stop;

    fn next_key_seed<K: DeserializeSeed<'static>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Stop> {
        let key = self.target.map(|(step, probe)| if step == 0 { probe } else { self.sample });
        key.map(|key| seed.deserialize(key)).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'static>>(&mut self, seed: V) -> Result<V::Value, Stop> {
        let (_, value) =
            self.target.take().filter(|&(step, _)| step == 1).ok_or_else(Stop::default)?;
        seed.deserialize(value)
    }

    /// The usual maps read both at once, so their values need no sample of a key.
    fn next_entry_seed<K: DeserializeSeed<'static>, V: DeserializeSeed<'static>>(
        &mut self,
        key: K,
        value: V,
    ) -> Result<Option<(K::Value, V::Value)>, Stop> {
        match self.target {
            None => return Ok(None),
            Some((0, probe)) => drop(key.deserialize(probe)),
            Some((_, probe)) => drop(value.deserialize(probe)),
        }
        Err(Stop::default())
    }
}

/// A variant of an enum.
struct Chosen<'a> {
    name: &'static str,
    content: Probe<'a>,
}

impl de::EnumAccess<'static> for Chosen<'_> {
    type Error = Stop;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'static>>(self, seed: V) -> Result<(V::Value, Self), Stop> {
        Ok((seed.deserialize(BorrowedStrDeserializer::new(self.name))?, self))
    }
}

impl de::VariantAccess<'static> for Chosen<'_> {
    type Error = Stop;

    fn unit_variant(self) -> Result<(), Stop> {
        self.content.enter(Form::Nothing, None, "").map(drop)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'static>>(self, seed: T) -> Result<T::Value, Stop> {
        seed.deserialize(self.content)
    }

    fn tuple_variant<V: Visitor<'static>>(self, len: usize, visitor: V) -> Result<V::Value, Stop> {
        self.content.tuple(None, len, visitor)
    }

    fn struct_variant<V: Visitor<'static>>(
        self,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.content.structure(None, fields, visitor)
    }
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the type is only being described")
    }
}

impl core::error::Error for Stop {}

impl de::Error for Stop {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::default()
    }

    fn missing_field(field: &'static str) -> Self {
        Self { missing_field: Some(field) }
    }
}
