//! Requests, replies and events in CBOR (docs/reference/typed-services.md, "Other languages").
//!
//! ```text
//! request            [method, argument, …]
//! reply, done        value
//! reply, failed      ["error", value]  or  ["rejected", reason]  or  ["rejected", "malformed", text]
//! event              value
//! ```
//!
//! Invariants:
//! - W1. A method runs only after its whole request was decoded.

mod decoder;
mod mismatch;
#[cfg(test)]
mod tests;

use core::convert::Infallible;

use cbor4ii::core::enc;
use cbor4ii::serde::Serializer;
use r2p2::service::{Outcome, Reply};
use serde::{Deserialize, Serialize};

pub(crate) use self::decoder::Decoder;
pub(crate) use self::mismatch::{Mismatch, quoted};
use crate::rejection::{Rejected, Rejection};

/// The read that returns the description of the version in force, as JSON in a string. No Rust method has this name.
pub const DESCRIBE: &str = "$interface";

const ERROR: &str = "error";
pub(crate) const REJECTED: &str = "rejected";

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

/// Reads a value that fills `bytes`. It skips unknown fields, so that an older client can read a newer value.
///
/// # Errors
///
/// A description of the mismatch.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, String> {
    let mut decoder = Decoder::new(bytes, false);
    let value = T::deserialize(&mut decoder).map_err(|mismatch| mismatch.to_string())?;
    match decoder.unread().len() {
        0 => Ok(value),
        len => Err(format!("{len} bytes follow the value")),
    }
}

#[inline]
pub(crate) fn write_reply(reply: &mut Reply<'_>, value: &impl Serialize) {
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
        let (kind, mut rest) = Arguments::parse(reply, false).ok()?;
        if kind == ERROR.as_bytes() && rest.left == 1 {
            return Some(Self::Error(rest.decoder.unread()));
        }
        let word = rest.take("reason").ok().filter(|_| kind == REJECTED.as_bytes())?;
        Rejection::of_reply(word, rest.take("text").ok()).map(Self::Rejected)
    }
}

/// The arguments of a request that were not yet read.
pub struct Arguments<'a> {
    decoder: Decoder<'a>,
    left: usize,
}

impl<'a> Arguments<'a> {
    /// Reads a request up to its first argument, and returns the method's name.
    #[inline]
    pub(crate) fn parse(bytes: &'a [u8], is_strict: bool) -> Result<(&'a [u8], Self), Rejected> {
        let mut decoder = Decoder::new(bytes, is_strict);
        let (name, left) = decoder.request_head().ok_or(Rejection::Malformed)?;
        Ok((name, Self { decoder, left }))
    }

    /// Reads the next argument.
    ///
    /// # Errors
    ///
    /// [`Rejection::Argument`]
    #[inline(always)]
    pub fn take<T: Deserialize<'a>>(&mut self, name: &'static str) -> Result<T, Rejected> {
        let Some(left) = self.left.checked_sub(1) else {
            return Err(Rejected::argument(name, &Mismatch::absent()));
        };
        self.left = left;
        T::deserialize(&mut self.decoder).map_err(|mismatch| Rejected::argument(name, &mismatch))
    }

    /// W1.
    ///
    /// # Errors
    ///
    /// If anything is left.
    #[inline]
    pub fn end(&self) -> Result<(), Rejected> {
        if self.left == 0 && self.decoder.unread().is_empty() {
            Ok(())
        } else {
            Err(self.surplus())
        }
    }

    #[cold]
    fn surplus(&self) -> Rejected {
        match self.left {
            0 => Rejection::Malformed.into(),
            left => Rejection::Argument(format!(
                "the request has too many arguments: {left} more than the method"
            ))
            .into(),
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
