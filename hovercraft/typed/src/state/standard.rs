//! [`State`] for the types of the standard library.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::{
    Decoder, Encoder, FALSE, FLOAT_32, FLOAT_64, LoadError, Major, State, TRUE, first_message,
    newest,
};
use crate::interface::{Shape, Types};

const COPIED: Option<&str> = Some("it is a collection of the standard library");

macro_rules! unsigned {
    ($($type:ty),*) => {$(
        impl State for $type {
            fn shape(types: &mut Types) -> Shape {
                types.of_message::<$type>()
            }

            fn save(&self, output: &mut Encoder) {
                output.integer(false, *self as u128);
            }

            fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
                input.integer()
            }
        }
    )*};
}
unsigned!(u16, u32, u64, u128, usize);

macro_rules! signed {
    ($($type:ty),*) => {$(
        impl State for $type {
            fn shape(types: &mut Types) -> Shape {
                types.of_message::<$type>()
            }

            fn save(&self, output: &mut Encoder) {
                let is_negative = *self < 0;
                output.integer(is_negative, self.unsigned_abs() as u128 - u128::from(is_negative));
            }

            fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
                input.integer()
            }
        }
    )*};
}
signed!(i8, i16, i32, i64, i128, isize);

impl State for u8 {
    fn shape(types: &mut Types) -> Shape {
        types.of_message::<Self>()
    }

    fn save(&self, output: &mut Encoder) {
        output.integer(false, (*self).into());
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        input.integer()
    }

    fn save_all(items: &[Self], output: &mut Encoder) {
        output.byte_string(items);
    }

    fn load_all(input: &mut Decoder<'_>) -> Result<Vec<Self>, LoadError> {
        input.byte_string()
    }

    fn shape_of_all(_: &mut Types) -> Shape {
        Shape::Bytes
    }
}

macro_rules! float {
    ($type:ty, $first:ident) => {
        impl State for $type {
            fn shape(types: &mut Types) -> Shape {
                types.of_message::<$type>()
            }

            fn save(&self, output: &mut Encoder) {
                output.raw(&[$first]);
                output.raw(&self.to_be_bytes());
            }

            fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
                match input.raw()? {
                    [$first] => Ok(Self::from_be_bytes(input.raw()?)),
                    _ => Err(LoadError::mismatch(stringify!($type))),
                }
            }
        }
    };
}
float!(f32, FLOAT_32);
float!(f64, FLOAT_64);

impl State for bool {
    fn shape(_: &mut Types) -> Shape {
        Shape::Bool
    }

    fn save(&self, output: &mut Encoder) {
        output.raw(&[if *self { TRUE } else { FALSE }]);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        match input.raw()? {
            [TRUE] => Ok(true),
            [FALSE] => Ok(false),
            _ => Err(LoadError::mismatch("bool")),
        }
    }
}

impl State for char {
    fn shape(_: &mut Types) -> Shape {
        Shape::Char
    }

    fn save(&self, output: &mut Encoder) {
        output.text(self.encode_utf8(&mut [0; 4]));
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        input.text()?.parse().map_err(|_| LoadError::mismatch("char"))
    }
}

impl State for String {
    fn shape(_: &mut Types) -> Shape {
        Shape::Text
    }

    fn save(&self, output: &mut Encoder) {
        output.text(self);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        input.text()
    }
}

impl State for Arc<str> {
    fn shape(_: &mut Types) -> Shape {
        Shape::Text
    }

    fn save(&self, output: &mut Encoder) {
        output.text(self);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        input.text().map(Self::from)
    }
}

impl State for Duration {
    fn shape(_: &mut Types) -> Shape {
        Shape::Duration
    }

    fn save(&self, output: &mut Encoder) {
        (self.as_secs(), self.subsec_nanos()).save(output);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        match State::load(input)? {
            (seconds, nanoseconds @ 0..1_000_000_000) => Ok(Self::new(seconds, nanoseconds)),
            _ => Err(LoadError::mismatch("a duration")),
        }
    }
}

/// An array of at most one value, so that `Some(None)` differs from `None`.
impl<T: State> State for Option<T> {
    const NEWEST: u16 = T::NEWEST;
    const COPIED: Option<&'static str> = T::COPIED;

    fn shape(types: &mut Types) -> Shape {
        Shape::Option(T::shape(types).into())
    }

    fn save(&self, output: &mut Encoder) {
        output.array(self.is_some().into());
        self.iter().for_each(|value| value.save(output));
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        match input.array()? {
            0 => Ok(None),
            1 => T::load(input).map(Some),
            _ => Err(LoadError::mismatch("an `Option`")),
        }
    }

    #[inline]
    fn commit(&mut self) {
        self.iter_mut().for_each(State::commit);
    }
}

impl<T: State, const N: usize> State for [T; N] {
    const NEWEST: u16 = T::NEWEST;
    const COPIED: Option<&'static str> = T::COPIED;

    fn shape(types: &mut Types) -> Shape {
        Shape::Array { item: T::shape(types).into(), len: N }
    }

    fn save(&self, output: &mut Encoder) {
        T::save_all(self, output);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        let wrong_length = |_| LoadError::mismatch(&format!("a sequence of {N} values"));
        T::load_all(input)?.try_into().map_err(wrong_length)
    }

    #[inline]
    fn commit(&mut self) {
        self.iter_mut().for_each(State::commit);
    }
}

impl<T: State> State for Vec<T> {
    const NEWEST: u16 = T::NEWEST;
    const COPIED: Option<&'static str> = COPIED;

    fn shape(types: &mut Types) -> Shape {
        T::shape_of_all(types)
    }

    fn save(&self, output: &mut Encoder) {
        T::save_all(self, output);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        T::load_all(input)
    }

    #[inline]
    fn commit(&mut self) {
        self.iter_mut().for_each(State::commit);
    }
}

impl<T: State> State for VecDeque<T> {
    const NEWEST: u16 = T::NEWEST;
    const COPIED: Option<&'static str> = COPIED;

    fn shape(types: &mut Types) -> Shape {
        T::shape_of_all(types)
    }

    fn save(&self, output: &mut Encoder) {
        T::save_all(self.clone().make_contiguous(), output);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        T::load_all(input).map(Self::from)
    }

    #[inline]
    fn commit(&mut self) {
        self.iter_mut().for_each(State::commit);
    }
}

impl<K: State + Ord, V: State> State for BTreeMap<K, V> {
    const NEWEST: u16 = newest(&[K::NEWEST, V::NEWEST]);
    const COPIED: Option<&'static str> = COPIED;

    fn shape(types: &mut Types) -> Shape {
        Shape::Map { key: K::shape(types).into(), value: V::shape(types).into() }
    }

    fn save(&self, output: &mut Encoder) {
        output.head(Major::Map, self.len() as u64);
        for (key, value) in self {
            key.save(output);
            value.save(output);
        }
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        let len = input.head(Major::Map, "a map")?;
        input.entries(len)
    }

    fn commit(&mut self) {
        self.values_mut().for_each(State::commit);
    }
}

impl<K: State + Ord> State for BTreeSet<K> {
    const NEWEST: u16 = K::NEWEST;
    const COPIED: Option<&'static str> = COPIED;

    fn shape(types: &mut Types) -> Shape {
        Shape::Set(K::shape(types).into())
    }

    fn save(&self, output: &mut Encoder) {
        output.array(self.len());
        self.iter().for_each(|key| key.save(output));
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        let len = input.array()?;
        input.keys(len)
    }
}

impl<T: State> State for Box<T> {
    const NEWEST: u16 = T::NEWEST;
    const COPIED: Option<&'static str> = T::COPIED;

    fn shape(types: &mut Types) -> Shape {
        T::shape(types)
    }

    fn save(&self, output: &mut Encoder) {
        T::save(self, output);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        T::load(input).map(Self::new)
    }

    fn commit(&mut self) {
        T::commit(self);
    }
}

impl<T: State> State for Arc<T> {
    const NEWEST: u16 = T::NEWEST;

    fn shape(types: &mut Types) -> Shape {
        T::shape(types)
    }

    fn save(&self, output: &mut Encoder) {
        T::save(self, output);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        T::load(input).map(Self::new)
    }
}

impl<T: State> State for Arc<[T]> {
    const NEWEST: u16 = T::NEWEST;

    fn shape(types: &mut Types) -> Shape {
        T::shape_of_all(types)
    }

    fn save(&self, output: &mut Encoder) {
        T::save_all(self, output);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        T::load_all(input).map(Self::from)
    }
}

impl State for () {
    fn shape(_: &mut Types) -> Shape {
        Shape::Unit
    }

    fn save(&self, output: &mut Encoder) {
        output.array(0);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        input.tuple(0)
    }
}

macro_rules! tuple {
    ($len:literal: $($type:ident $place:tt),*) => {
        impl<$($type: State),*> State for ($($type,)*) {
            const NEWEST: u16 = newest(&[$($type::NEWEST),*]);
            const COPIED: Option<&'static str> = first_message(&[$($type::COPIED),*]);

            fn shape(types: &mut Types) -> Shape {
                Shape::Tuple(vec![$($type::shape(types)),*])
            }

            fn save(&self, output: &mut Encoder) {
                output.array($len);
                $(self.$place.save(output);)*
            }

            fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
                input.tuple($len)?;
                Ok(($($type::load(input)?,)*))
            }

            #[inline]
            fn commit(&mut self) {
                $(self.$place.commit();)*
            }
        }
    };
}
tuple!(1: A 0);
tuple!(2: A 0, B 1);
tuple!(3: A 0, B 1, C 2);
tuple!(4: A 0, B 1, C 2, D 3);
tuple!(5: A 0, B 1, C 2, D 3, E 4);
tuple!(6: A 0, B 1, C 2, D 3, E 4, F 5);
