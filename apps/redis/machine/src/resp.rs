//! The parts of RESP needed here: zero-copy command parsing, reply encoding, and parsing of the few replies that are
//! inspected.

use core::fmt::Display;
use std::io::Write;

/// Parses an integer as Redis does: no plus sign and no leading zero.
#[must_use]
#[inline]
pub fn integer(text: &[u8]) -> Option<i64> {
    let digits = match text {
        b"0" => return Some(0),
        [b'1'..=b'9', ..] => text,
        [b'-', b'1'..=b'9', ..] => &text[1..],
        _ => return None,
    };
    let add = |sum: i64, digit: &u8| {
        sum.checked_mul(10)?.checked_sub(char::from(*digit).to_digit(10)?.into())
    };
    let negative = digits.iter().try_fold(0, add)?;
    if text[0] == b'-' { Some(negative) } else { negative.checked_neg() }
}

/// Consumes a line and returns it without its terminator.
#[inline]
pub fn line<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let end = bytes.iter().position(|&byte| byte == b'\r')?;
    let line = &bytes[..end];
    *bytes = bytes.get(end + 2..)?;
    Some(line)
}

/// Consumes a line of `kind` that contains a length.
#[inline]
pub fn length(bytes: &mut &[u8], kind: u8) -> Option<usize> {
    let (len, rest) = match *bytes {
        [first, ..] if *first != kind => return None,
        // Fast path for the common case.
        [_, ones @ b'0'..=b'9', b'\r', _, rest @ ..] => (ones - b'0', rest),
        [_, tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', _, rest @ ..] => {
            (10 * (tens - b'0') + (ones - b'0'), rest)
        }
        _ => return usize::try_from(integer(line(bytes)?.get(1..)?)?).ok(),
    };
    *bytes = rest;
    Some(len.into())
}

fn string<'a>(bytes: &mut &'a [u8], len: usize) -> Option<&'a [u8]> {
    let (string, rest) = bytes.split_at_checked(len)?;
    *bytes = rest.get(2..)?;
    Some(string)
}

/// Consumes a command with at least one argument.
pub fn words<'a>(bytes: &mut &'a [u8], words: &mut Vec<&'a [u8]>) -> Option<()> {
    words.clear();
    for _ in 0..length(bytes, b'*')? {
        let len = length(bytes, b'$')?;
        words.push(string(bytes, len)?);
    }
    (!words.is_empty()).then_some(())
}

/// Writes a line of `kind` with a number.
pub fn put_number(out: &mut Vec<u8>, kind: u8, number: impl Display) {
    out.push(kind);
    // Writing to a vector cannot fail.
    let _ = write!(out, "{number}\r\n");
}

/// Writes a bulk string.
pub fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    put_number(out, b'$', string.len());
    out.extend_from_slice(string);
    out.extend_from_slice(b"\r\n");
}

/// Writes an array of strings, such as a command.
pub fn put_strings(out: &mut Vec<u8>, strings: &[impl AsRef<[u8]>]) {
    put_number(out, b'*', strings.len());
    strings.iter().for_each(|string| put_string(out, string.as_ref()));
}

/// Writes human-readable text, as a verbatim string in RESP3.
pub fn put_text(out: &mut Vec<u8>, text: &str, resp3: bool) {
    if !resp3 {
        return put_string(out, text.as_bytes());
    }
    put_number(out, b'=', text.len() + 4);
    let _ = write!(out, "txt:{text}\r\n");
}

/// Writes an error; its first word is its code.
pub fn put_error(out: &mut Vec<u8>, text: &str) {
    let _ = write!(out, "-{}\r\n", text.replace(['\r', '\n'], " "));
}

/// Writes a null string (`kind` is `$`) or a null array (`*`).
pub fn put_null(out: &mut Vec<u8>, kind: u8, resp3: bool) {
    if resp3 { out.extend_from_slice(b"_\r\n") } else { put_number(out, kind, -1) }
}

/// The OK reply.
pub const OK: &[u8] = b"+OK\r\n";

/// A reply of a server.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Value {
    /// A null reply.
    Null,
    /// A bulk string.
    String(Vec<u8>),
    /// Status, error, integer or double: its kind and its text.
    Line(u8, Vec<u8>),
    /// Array, set, push or map: its kind and its elements, a map's keys and values in turn.
    Many(u8, Vec<Value>),
}

impl Value {
    /// Consumes one reply. `None` if it is incomplete. Use only for replies from a trusted server.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (&kind, text) = line(bytes)?.split_first()?;
        let len = || usize::try_from(integer(text)?).ok();
        Some(match kind {
            b'_' => Self::Null,
            b'$' | b'*' if text == b"-1" => Self::Null,
            b'$' | b'=' => Self::String(string(bytes, len()?)?.to_vec()),
            b'*' | b'~' | b'>' | b'%' => {
                let count = len()? * if kind == b'%' { 2 } else { 1 };
                Self::Many(kind, (0..count).map(|_| Self::take(bytes)).collect::<Option<_>>()?)
            }
            _ => Self::Line(kind, text.to_vec()),
        })
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>, resp3: bool) {
        match self {
            Self::Null => put_null(out, b'$', resp3),
            Self::String(string) => put_string(out, string),
            Self::Line(kind, text) => out.extend([&[*kind], &text[..], b"\r\n"].concat()),
            Self::Many(kind, values) => {
                put_number(out, *kind, values.len() / if *kind == b'%' { 2 } else { 1 });
                values.iter().for_each(|value| value.put(out, resp3));
            }
        }
    }

    pub(crate) fn error(text: &str) -> Self {
        Self::Line(b'-', text.replace(['\r', '\n', '\0'], " ").into())
    }

    pub(crate) fn number(number: usize) -> Self {
        Self::Line(b':', number.to_string().into())
    }

    /// Whether it is an error.
    #[must_use]
    pub fn is_error(&self) -> bool {
        matches!(self, Self::Line(b'-', _))
    }

    /// The contents of a string or a line. Empty for other values.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::String(bytes) | Self::Line(_, bytes) => bytes,
            Self::Null | Self::Many(..) => &[],
        }
    }

    /// Its elements, if it has any.
    #[must_use]
    pub fn elements(&self) -> &[Self] {
        if let Self::Many(_, values) = self { values } else { &[] }
    }

    /// The element at index `place`, or null.
    #[must_use]
    pub fn at(&self, place: usize) -> &Self {
        self.elements().get(place).unwrap_or(&Self::Null)
    }

    /// The value for `name` in a map, or in an array of names and values.
    #[must_use]
    pub fn field(&self, name: &str) -> &Self {
        let pair = self
            .elements()
            .as_chunks::<2>()
            .0
            .iter()
            .find(|pair| pair[0].bytes() == name.as_bytes());
        pair.map_or(&Self::Null, |pair| &pair[1])
    }
}
