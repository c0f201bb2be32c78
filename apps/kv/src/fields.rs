//! Fields of requests, responses and snapshots: big-endian integers, and length-prefixed keys and values.

use crate::{KEY_MAX, VALUE_MAX};

/// Why fields could not be read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum FieldError {
    /// The bytes end before the field does.
    Truncated,
    /// A key is too long. Contains its length.
    Key(usize),
    /// A value is too long. Contains its length.
    Value(usize),
    /// A list has too many items.
    Count,
    /// A tag or flag has an unknown value.
    Unknown,
}

/// Reads fields off the front of a slice.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fields<'a> {
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub(crate) fn u8(&mut self) -> Result<u8, FieldError> {
        self.array::<1>().map(|[byte]| byte)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, FieldError> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, FieldError> {
        self.array().map(u64::from_be_bytes)
    }

    pub(crate) fn flag(&mut self) -> Result<bool, FieldError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(FieldError::Unknown),
        }
    }

    pub(crate) fn i64(&mut self) -> Result<i64, FieldError> {
        self.array().map(i64::from_be_bytes)
    }

    /// A key: u16 length, bytes.
    pub(crate) fn key(&mut self) -> Result<&'a [u8], FieldError> {
        let len = usize::from(u16::from_be_bytes(self.array()?));
        if len > KEY_MAX { Err(FieldError::Key(len)) } else { self.bytes(len) }
    }

    /// A value: u32 length, bytes.
    pub(crate) fn value(&mut self) -> Result<&'a [u8], FieldError> {
        let len = usize::try_from(self.u32()?).unwrap_or(usize::MAX);
        if len > VALUE_MAX { Err(FieldError::Value(len)) } else { self.bytes(len) }
    }

    fn bytes(&mut self, len: usize) -> Result<&'a [u8], FieldError> {
        let (bytes, rest) = self.rest.split_at_checked(len).ok_or(FieldError::Truncated)?;
        self.rest = rest;
        Ok(bytes)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], FieldError> {
        let (array, rest) = self.rest.split_first_chunk().ok_or(FieldError::Truncated)?;
        self.rest = rest;
        Ok(*array)
    }
}

/// Appends fields to a buffer, and remembers the first one that is too long.
pub(crate) struct Encoder<'a> {
    buffer: &'a mut Vec<u8>,
    error: Option<FieldError>,
}

impl<'a> Encoder<'a> {
    /// Clears `buffer`.
    pub(crate) fn new(buffer: &'a mut Vec<u8>) -> Self {
        buffer.clear();
        Self { buffer, error: None }
    }

    pub(crate) fn u8(&mut self, number: u8) -> &mut Self {
        self.bytes(&[number])
    }

    pub(crate) fn u32(&mut self, number: u32) -> &mut Self {
        self.bytes(&number.to_be_bytes())
    }

    pub(crate) fn u64(&mut self, number: u64) -> &mut Self {
        self.bytes(&number.to_be_bytes())
    }

    pub(crate) fn count(&mut self, count: usize, max: usize) -> &mut Self {
        match u32::try_from(count) {
            Ok(field) if count <= max => self.u32(field),
            _ => self.fail(FieldError::Count),
        }
    }

    pub(crate) fn key(&mut self, key: &[u8]) -> &mut Self {
        if key.len() > KEY_MAX {
            return self.fail(FieldError::Key(key.len()));
        }
        self.bytes(&key_len(key)).bytes(key)
    }

    pub(crate) fn value(&mut self, value: &[u8]) -> &mut Self {
        if value.len() > VALUE_MAX {
            return self.fail(FieldError::Value(value.len()));
        }
        self.bytes(&value_len(value)).bytes(value)
    }

    /// Clears the buffer if a field was too long.
    pub(crate) fn finish(self) -> Result<(), FieldError> {
        self.error.map_or(Ok(()), Err).inspect_err(|_| self.buffer.clear())
    }

    fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.buffer.extend_from_slice(bytes);
        self
    }

    fn fail(&mut self, error: FieldError) -> &mut Self {
        self.error.get_or_insert(error);
        self
    }
}

/// The length field of a key that is known to be at most [`KEY_MAX`] bytes.
pub(crate) fn key_len(key: &[u8]) -> [u8; 2] {
    let len = u16::try_from(key.len());
    assert!(len.is_ok() && key.len() <= KEY_MAX, "K3: a key of {} bytes", key.len());
    len.unwrap_or_default().to_be_bytes()
}

/// The length field of a value that is known to be at most [`VALUE_MAX`] bytes.
pub(crate) fn value_len(value: &[u8]) -> [u8; 4] {
    let len = u32::try_from(value.len());
    assert!(len.is_ok() && value.len() <= VALUE_MAX, "K3: a value of {} bytes", value.len());
    len.unwrap_or_default().to_be_bytes()
}
