//! Requests, replies and events in CBOR (docs/reference/typed-services.md, "Other languages").
//!
//! ```text
//! request            [method, argument, …]
//! reply, done        value
//! reply, failed      ["error", value]  or  ["rejected", reason]
//! event              value
//! ```
//!
//! Invariants:
//! - W1. A reply never has a library's error text, because all releases of a service must give the same bytes.
//! - W2. A method runs only after its whole request was decoded.

use core::convert::Infallible;

use cbor4ii::core::dec::{self, Decode as _};
use cbor4ii::core::{enc, types};
use cbor4ii::serde::{Deserializer, Serializer};
use r2p2::service::{Outcome, Reply};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The deepest nesting of a message. It bounds the stack that a recursive type needs.
const DEPTH_MAX: u8 = 64;

const ERROR: &str = "error";
const REJECTED: &str = "rejected";

/// Why the service did not complete a call. The call has changed nothing.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum Rejection {
    /// The request is not valid CBOR, is nested more than 64 levels deep, or does not fit the method's arguments.
    #[error("the request does not fit the method's arguments")]
    Malformed,
    /// The version in force has no such method.
    #[error(
        "the service has no such method. If a new version adds it, run `hovercraft-ctl upgrade` first"
    )]
    UnknownMethod,
    /// The method needs the permission `operate` or a caller, and the request lacks it.
    #[error("the method needs a client key with `may: operate`, or needs to know its caller")]
    Forbidden,
    /// The method has panicked.
    #[error("the method has panicked, and changed nothing. The nodes' logs have the message")]
    Panicked,
}

impl Rejection {
    const ALL: [Self; 4] = [Self::Malformed, Self::UnknownMethod, Self::Forbidden, Self::Panicked];

    fn word(self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::UnknownMethod => "unknown-method",
            Self::Forbidden => "forbidden",
            Self::Panicked => "panicked",
        }
    }

    #[cold]
    pub(crate) fn write(self, reply: &mut Reply<'_>) -> Outcome {
        reply.clear();
        write_reply(reply, &(REJECTED, self.word()));
        Outcome::Failed
    }
}

/// The unread bytes of a message.
struct Input<'a> {
    bytes: &'a [u8],
    depth: u8,
}

impl<'a> dec::Read<'a> for Input<'a> {
    type Error = Infallible;

    #[inline]
    fn fill<'b>(&'b mut self, _want: usize) -> Result<dec::Reference<'a, 'b>, Infallible> {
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

struct Output<F>(F);

impl<F: FnMut(&[u8])> enc::Write for Output<F> {
    type Error = Infallible;

    #[inline]
    fn push(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        (self.0)(bytes);
        Ok(())
    }
}

/// Appends a value.
///
/// # Errors
///
/// The message of the value's `Serialize`.
pub fn encode(bytes: &mut Vec<u8>, value: &impl Serialize) -> Result<(), String> {
    let mut serializer = Serializer::new(Output(|more: &[u8]| bytes.extend_from_slice(more)));
    value.serialize(&mut serializer).map_err(|error| error.to_string())
}

/// Reads a value that fills `bytes`.
///
/// # Errors
///
/// A description of the mismatch.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, String> {
    let mut deserializer = Deserializer::new(Input { bytes, depth: 0 });
    let value = T::deserialize(&mut deserializer).map_err(|error| error.to_string())?;
    match deserializer.into_inner().bytes.len() {
        0 => Ok(value),
        len => Err(format!("{len} bytes follow the value")),
    }
}

#[inline]
fn write_reply(reply: &mut Reply<'_>, value: &impl Serialize) {
    let mut serializer = Serializer::new(Output(|more: &[u8]| reply.write(more)));
    if let Err(error) = value.serialize(&mut serializer) {
        panic!("cannot serialize the reply: {error}");
    }
}

/// The content of a failed reply.
#[derive(Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Failure<'a> {
    /// The encoded error of the method.
    Error(&'a [u8]),
    /// The method has not completed.
    Rejected(Rejection),
}

impl<'a> Failure<'a> {
    /// Returns `None` if the reply is not that of a typed service.
    #[must_use]
    pub fn parse(reply: &'a [u8]) -> Option<Self> {
        let (kind, rest) = Arguments::parse(reply).ok().filter(|(_, rest)| rest.left == 1)?;
        if kind == ERROR.as_bytes() {
            return Some(Self::Error(rest.input.bytes));
        }
        let word: &str = decode(rest.input.bytes).ok().filter(|_| kind == REJECTED.as_bytes())?;
        Rejection::ALL.into_iter().find(|it| it.word() == word).map(Self::Rejected)
    }
}

/// The arguments of a request that were not yet read.
pub struct Arguments<'a> {
    input: Input<'a>,
    left: usize,
}

impl<'a> Arguments<'a> {
    /// Reads a request up to its first argument, and returns the method's name.
    #[inline]
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<(&'a [u8], Self), Rejection> {
        let mut input = Input { bytes, depth: 1 };
        let len = types::Array::len(&mut input).ok().flatten();
        let left = len.and_then(|len| len.checked_sub(1)).ok_or(Rejection::Malformed)?;
        let types::UncheckedStr(name) =
            types::UncheckedStr::<&[u8]>::decode(&mut input).map_err(|_| Rejection::Malformed)?;
        Ok((name, Self { input, left }))
    }

    /// Reads the next argument.
    ///
    /// # Errors
    ///
    /// [`Rejection::Malformed`]
    #[inline]
    pub fn take<T: Deserialize<'a>>(&mut self) -> Result<T, Rejection> {
        self.left = self.left.checked_sub(1).ok_or(Rejection::Malformed)?;
        T::deserialize(&mut Deserializer::new(&mut self.input)).map_err(|_| Rejection::Malformed)
    }

    /// W2.
    ///
    /// # Errors
    ///
    /// [`Rejection::Malformed`] if anything is left.
    #[inline]
    pub fn end(&self) -> Result<(), Rejection> {
        if self.left == 0 && self.input.bytes.is_empty() {
            Ok(())
        } else {
            Err(Rejection::Malformed)
        }
    }
}

/// Replies with a method's value.
#[inline]
pub fn reply_with_value(reply: &mut Reply<'_>, value: &impl Serialize) -> Outcome {
    write_reply(reply, value);
    Outcome::Done
}

/// Replies with a method's value or error.
#[inline]
pub fn reply_with_result(
    reply: &mut Reply<'_>,
    result: &Result<impl Serialize, impl Serialize>,
) -> Outcome {
    match result {
        Ok(value) => reply_with_value(reply, value),
        Err(error) => {
            write_reply(reply, &(ERROR, error));
            Outcome::Failed
        }
    }
}

/// An argument of the type `&[u8]`. Serde would write it as a sequence, but reads it only from a byte string.
pub struct ByteString<'a>(&'a [u8]);

impl<'a> ByteString<'a> {
    /// Wraps the argument.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }
}

impl Serialize for ByteString<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}
