//! The form of a value, without the names of its Rust types.

use serde::{Deserialize, Serialize};

/// Newtypes, `Box` and `Arc` have the shape of their content, because they have its encoding.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "most variants are the Rust type of that name")]
pub enum Shape {
    Unit,
    Bool,
    F32,
    F64,
    Char,
    Text,
    Bytes,
    Duration,
    Date,
    Uuid,
    Decimal,
    /// The type chooses its form by the content, as an untagged enum does.
    Any,
    /// The form could not be traced.
    Unknown,
    Option(Box<Shape>),
    List(Box<Shape>),
    Set(Box<Shape>),
    Array {
        item: Box<Shape>,
        len: usize,
    },
    Tuple(Vec<Shape>),
    Map {
        key: Box<Shape>,
        value: Box<Shape>,
    },
    NonZero(Box<Shape>),
    /// `Reverse` in a state.
    Reversed(Box<Shape>),
    /// A part of a state that is stored as a message, so the order of its fields matters.
    Encoded(Box<Shape>),
    /// The fields are in the order of the source.
    Struct(Vec<Field>),
    Enum(Vec<Variant>),
    /// An entry of the description's table of types.
    Named(String),
    #[serde(untagged)]
    Integer(Integer),
}

/// The width and the sign of an integer.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "each variant is the Rust type of that name")]
pub enum Integer {
    U8,
    U16,
    U32,
    U64,
    U128,
    I8,
    I16,
    I32,
    I64,
    I128,
}

/// A field of a struct, or an argument of a call.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Field {
    /// Its name in the encoding.
    pub name: String,
    /// The form of its value.
    #[serde(rename = "type")]
    pub shape: Shape,
    /// Whether a message may omit it.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub optional: bool,
}

/// A variant of an enum.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Variant {
    /// Its name in the encoding.
    pub name: String,
    /// The form of its fields, if it has any.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub content: Option<Shape>,
}

impl Field {
    /// A field that every value has.
    #[must_use]
    pub fn new(name: &str, shape: Shape) -> Self {
        Self { name: name.to_owned(), shape, optional: false }
    }
}

impl Variant {
    /// A variant with or without fields.
    #[must_use]
    pub fn new(name: &str, content: Option<Shape>) -> Self {
        Self { name: name.to_owned(), content }
    }
}
