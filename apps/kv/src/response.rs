//! Replies of the store and their wire format.
//!
//! ```text
//!  0     1
//! +-----+---------------------------------------------------------------------+
//! | tag | 0 done, 2 absent   nothing                                          |
//! | u8  | 1 value            value                                            |
//! |     | 3 conflict         0 (absent) | 1, value: what the key has           |
//! |     | 4 integer          i64                                              |
//! |     | 5 pairs            more u8 (0, 1), count u32, count times key, value |
//! |     | 6 failed           code u8, see Failure                             |
//! +-----+---------------------------------------------------------------------+
//! key = length u16, bytes     value = length u32, bytes     integers big endian
//! ```
//!
//! Nothing follows the last field.

use r2p2::service::Reply;
use thiserror::Error;

use crate::fields::{FieldError, Fields, key_len, value_len};

const DONE: u8 = 0;
const VALUE: u8 = 1;
const ABSENT: u8 = 2;
const CONFLICT: u8 = 3;
const INTEGER: u8 = 4;
const PAIRS: u8 = 5;
const FAILED: u8 = 6;

/// Size of a scan reply's header in bytes.
pub(crate) const PAIRS_HEADER_LEN: usize = 6;

/// Bytes per pair in addition to its key and value.
pub(crate) const PAIR_OVERHEAD: usize = 6;

/// Size of a reply that carries a value of `len` bytes.
pub(crate) fn value_answer_len(len: usize) -> usize {
    5 + len
}

/// A reply of the store.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Response<'a> {
    /// The operation succeeded.
    Done,
    /// The value that was read, or the result of an append.
    Value(&'a [u8]),
    /// There is no such key.
    Absent,
    /// The compare-and-swap failed. Contains the current value.
    Conflict(Option<&'a [u8]>),
    /// The value after an increment.
    Integer(i64),
    /// Part of the store, in key order.
    Pairs(Pairs<'a>),
    /// The request failed and changed nothing.
    Failed(Failure),
}

/// The reason that a request failed.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[repr(u8)]
pub enum Failure {
    /// The request is malformed.
    #[error("not a request of the store")]
    Request = 1,
    /// The key is longer than [`crate::KEY_MAX`].
    #[error("key too long")]
    KeyTooLong = 2,
    /// The value is, or would become, longer than [`crate::VALUE_MAX`].
    #[error("value too long")]
    ValueTooLong = 3,
    /// The store has reached its capacity.
    #[error("store full")]
    Full = 4,
    /// The value to increment is not a 64-bit decimal number.
    #[error("the value is not a number")]
    NotANumber = 5,
    /// The sum does not fit in 64 bits.
    #[error("the number would overflow")]
    Overflow = 6,
    /// The result exceeds the reply size limit.
    #[error("answer too long")]
    ReplyTooLong = 7,
}

/// The pairs of a scan. Parsing validates all of them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Pairs<'a> {
    more: bool,
    count: u32,
    bytes: &'a [u8],
}

/// An iterator over the pairs of a scan.
#[derive(Clone, Debug)]
pub struct PairsIter<'a> {
    fields: Fields<'a>,
}

/// The bytes are not a valid reply of the store.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("not an answer of the store")]
pub struct ResponseError;

impl<'a> Response<'a> {
    /// Parses a reply.
    ///
    /// # Errors
    ///
    /// [`ResponseError`] if a field is missing, too long or unknown, or if bytes follow the last field.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, ResponseError> {
        let mut fields = Fields::new(bytes);
        let response = match fields.u8()? {
            DONE => Self::Done,
            VALUE => Self::Value(fields.value()?),
            ABSENT => Self::Absent,
            CONFLICT => Self::Conflict(if fields.flag()? { Some(fields.value()?) } else { None }),
            INTEGER => Self::Integer(fields.i64()?),
            PAIRS => Self::Pairs(Pairs::parse(&mut fields)?),
            FAILED => Self::Failed(Failure::from_code(fields.u8()?)?),
            _ => return Err(ResponseError),
        };
        if fields.rest().is_empty() { Ok(response) } else { Err(ResponseError) }
    }

    /// Encodes the reply into `buffer`, replacing its contents.
    ///
    /// # Panics
    ///
    /// If a value is longer than [`crate::VALUE_MAX`].
    pub fn encode(&self, buffer: &mut Vec<u8>) {
        self.write(&mut Reply::new(buffer, usize::MAX));
    }

    /// The encoded size in bytes.
    #[inline(always)]
    pub(crate) fn encoded_len(&self) -> usize {
        1 + match self {
            Self::Done | Self::Absent => 0,
            Self::Value(value) => value_answer_len(value.len()) - 1,
            Self::Conflict(value) => 1 + value.map_or(0, |value| 4 + value.len()),
            Self::Integer(_) => 8,
            Self::Pairs(pairs) => PAIRS_HEADER_LEN - 1 + pairs.bytes.len(),
            Self::Failed(_) => 1,
        }
    }

    /// Appends the encoded response to `reply`.
    #[inline(always)]
    pub(crate) fn write(&self, reply: &mut Reply<'_>) {
        match *self {
            Self::Done => write_tag(reply, DONE),
            Self::Value(value) => {
                write_tag(reply, VALUE);
                put_value(reply, value);
            }
            Self::Absent => write_tag(reply, ABSENT),
            Self::Conflict(value) => {
                reply.write(&[CONFLICT, u8::from(value.is_some())]);
                if let Some(value) = value {
                    put_value(reply, value);
                }
            }
            Self::Integer(value) => {
                write_tag(reply, INTEGER);
                reply.write(&value.to_be_bytes());
            }
            Self::Pairs(pairs) => {
                write_pairs_header(reply, pairs.more, pairs.count);
                reply.write(pairs.bytes);
            }
            Self::Failed(failure) => reply.write(&[FAILED, failure.code()]),
        }
    }
}

/// In a function of its own, the write has a constant length and needs no call of `memcpy`.
#[inline(never)]
fn write_tag(reply: &mut Reply<'_>, tag: u8) {
    reply.write(&[tag]);
}

impl Failure {
    const ALL: [Self; 7] = [
        Self::Request,
        Self::KeyTooLong,
        Self::ValueTooLong,
        Self::Full,
        Self::NotANumber,
        Self::Overflow,
        Self::ReplyTooLong,
    ];

    fn code(self) -> u8 {
        self as u8
    }

    fn from_code(code: u8) -> Result<Self, ResponseError> {
        Self::ALL.into_iter().find(|failure| failure.code() == code).ok_or(ResponseError)
    }
}

impl<'a> Pairs<'a> {
    fn parse(fields: &mut Fields<'a>) -> Result<Self, ResponseError> {
        let more = fields.flag()?;
        let count = fields.u32()?;
        let bytes = fields.rest();
        // Each pair consumes at least `PAIR_OVERHEAD` bytes, so the input size bounds the loop even if the count is
        // wrong.
        for _ in 0..count {
            fields.key()?;
            fields.value()?;
        }
        Ok(Self { more, count, bytes })
    }

    /// Whether more pairs follow the last one. The next scan starts at [`crate::next_key`].
    #[must_use]
    pub fn more(&self) -> bool {
        self.more
    }

    /// Number of pairs.
    #[must_use]
    pub fn len(&self) -> u32 {
        self.count
    }

    /// Whether there are no pairs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The pairs, in key order.
    #[must_use]
    pub fn iter(&self) -> PairsIter<'a> {
        PairsIter { fields: Fields::new(self.bytes) }
    }
}

impl<'a> IntoIterator for &Pairs<'a> {
    type Item = (&'a [u8], &'a [u8]);
    type IntoIter = PairsIter<'a>;

    fn into_iter(self) -> PairsIter<'a> {
        self.iter()
    }
}

impl<'a> Iterator for PairsIter<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        // The bytes were validated during parsing, so a failure here means the end.
        Some((self.fields.key().ok()?, self.fields.value().ok()?))
    }
}

impl From<FieldError> for ResponseError {
    fn from(_: FieldError) -> Self {
        Self
    }
}

/// Starts a scan reply. `count` calls of [`write_pair`] must follow.
pub(crate) fn write_pairs_header(reply: &mut Reply<'_>, more: bool, count: u32) {
    reply.write(&[PAIRS, u8::from(more)]);
    reply.write(&count.to_be_bytes());
}

/// Appends one pair to a scan reply.
pub(crate) fn write_pair(reply: &mut Reply<'_>, key: &[u8], value: &[u8]) {
    reply.write(&key_len(key));
    reply.write(key);
    put_value(reply, value);
}

fn put_value(reply: &mut Reply<'_>, value: &[u8]) {
    reply.write(&value_len(value));
    reply.write(value);
}
