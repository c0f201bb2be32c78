//! The values that a replicated state may contain, and their encoding (docs/internals/storage-format.md).
//!
//! Invariants:
//! - S1. Equal values give equal bytes, on every machine and whatever the order of a struct's fields in the source.
//! - S2. A clone shares nothing that can change. It therefore serves as a snapshot, and to undo a write.
//! - S3. No type contains itself, so the depth of a value is bounded and no input can overflow the stack.

mod converted;
mod decoder;
mod encoder;
mod standard;
#[cfg(test)]
mod tests;

pub use decoder::{Decoder, Fields, LoadError};
pub use encoder::Encoder;
pub(crate) use encoder::{Deferred, Serialized};

use crate::interface::{Shape, Types};

/// A value that can be part of a replicated state. Derive it with `#[derive(Clone, State)]`.
///
/// It is implemented for:
///
/// - `bool`, `char`, integers and their `NonZero`, floating-point numbers, `String`, `Box<str>` and `Arc<str>`,
/// - `Duration`, [`Date`](crate::Date), IP addresses and socket addresses,
/// - `Uuid` and `Decimal`, with the SDK's features `uuid` and `rust_decimal`,
/// - [`Map`](crate::Map), [`Set`](crate::Set) and [`Since`](crate::Since), and [`Serde`](crate::Serde) for any other
///   type,
/// - `Option`, `Result`, `Box`, `Arc`, `Arc<[T]>`, `Reverse`, `Wrapping`, `Saturating`, `Range`, arrays,
///   and tuples of up to six such values,
/// - `Vec`, `Box<[T]>`, `VecDeque`, `BTreeMap` and `BTreeSet`. These must be inside a `Map` or an `Arc`, because each
///   write copies all other fields of the service.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be part of a replicated state",
    label = "does not implement `State`",
    note = "instead of `HashMap` or `HashSet`, use `Map` or `Set` of `hovercraft_sdk::typed`, which have the same order on every node",
    note = "instead of `Instant` or `SystemTime`, store the `Duration` that `Context::now` returns, or the `Date` of `Context::date`",
    note = "instead of `Cell`, `RefCell`, `Mutex`, `Rc` or an atomic, use a plain value, and change it in a method that takes `&mut self`",
    note = "for a type of your own, add `#[derive(Clone, State)]`",
    note = "for `Uuid` or `Decimal`, enable the feature `uuid` or `rust_decimal` of `hovercraft-sdk`",
    note = "for another type that implements serde's traits, use `Serde<T>` of `hovercraft_sdk::typed`"
)]
pub trait State: Clone + Send + Sync + 'static {
    /// The first version whose snapshots have a field of this type.
    #[doc(hidden)]
    const SINCE: u16 = 0;

    /// The highest [`Self::SINCE`] inside this type.
    #[doc(hidden)]
    const NEWEST: u16 = 0;

    /// An error message if a clone copies a collection.
    #[doc(hidden)]
    const COPIED: Option<&'static str> = None;

    #[doc(hidden)]
    fn save(&self, output: &mut Encoder);

    #[doc(hidden)]
    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError>;

    /// The form of the encoding, for the service's description.
    #[doc(hidden)]
    fn shape(types: &mut Types) -> Shape;

    /// The value of a field, if the snapshots of this version omit it.
    #[doc(hidden)]
    fn omitted_in(_version: u16) -> Option<Self> {
        None
    }

    /// Called after a write, when its clone is gone. It does not change the value.
    #[doc(hidden)]
    #[inline]
    fn commit(&mut self) {}

    /// `u8` replaces this with a byte string.
    #[doc(hidden)]
    fn save_all(items: &[Self], output: &mut Encoder) {
        output.array(items.len());
        items.iter().for_each(|item| item.save(output));
    }

    #[doc(hidden)]
    fn load_all(input: &mut Decoder<'_>) -> Result<Vec<Self>, LoadError> {
        (0..input.array()?).map(|_| Self::load(input)).collect()
    }

    #[doc(hidden)]
    fn shape_of_all(types: &mut Types) -> Shape {
        Shape::List(Self::shape(types).into())
    }
}

/// The major types of CBOR (RFC 8949, section 3.1).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Major {
    Unsigned = 0,
    Negative = 1,
    Bytes = 2,
    Text = 3,
    Array = 4,
    Map = 5,
    Tag = 6,
}

/// The tags of integers beyond 64 bits.
const POSITIVE_BIGNUM: u64 = 2;
const NEGATIVE_BIGNUM: u64 = 3;

/// The first bytes of booleans and floating-point numbers.
const FALSE: u8 = 0xf4;
const TRUE: u8 = 0xf5;
const FLOAT_32: u8 = 0xfa;
const FLOAT_64: u8 = 0xfb;

/// The highest of these versions, or 0.
#[must_use]
pub const fn newest(mut versions: &[u16]) -> u16 {
    let mut highest = 0;
    while let [first, rest @ ..] = versions {
        if *first > highest {
            highest = *first;
        }
        versions = rest;
    }
    highest
}

/// The first of these messages.
#[must_use]
pub const fn first_message(mut messages: &[Option<&'static str>]) -> Option<&'static str> {
    while let [first, rest @ ..] = messages {
        if first.is_some() {
            return *first;
        }
        messages = rest;
    }
    None
}
