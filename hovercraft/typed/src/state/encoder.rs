//! Writes a state as CBOR, piece by piece.

use r2p2::service::NextPiece;

use super::{Major, NEGATIVE_BIGNUM, POSITIVE_BIGNUM, State};

/// A piece ends with the first entry of a map that takes it beyond this many bytes.
const PIECE_LEN: usize = 64 << 10;

/// The output of [`State::save`].
pub struct Encoder {
    version: u16,
    /// What precedes `bytes`.
    parts: Vec<Part>,
    bytes: Vec<u8>,
}

enum Part {
    Bytes(Vec<u8>),
    Deferred(Box<dyn Deferred>),
}

/// A large value that is written when the reader reaches it.
pub(crate) trait Deferred: Send {
    /// Writes until the output [is full](Encoder::is_full). Returns whether more may follow.
    fn save_next(&mut self, output: &mut Encoder) -> bool;
}

impl Encoder {
    pub(crate) fn new(version: u16) -> Self {
        Self { version, parts: Vec::new(), bytes: Vec::new() }
    }

    /// Writes the shortest head that holds `argument`.
    pub(crate) fn head(&mut self, major: Major, argument: u64) {
        let bytes = argument.to_be_bytes();
        let (info, len) = match argument {
            0..24 => (bytes[7], 0),
            24..=0xff => (24, 1),
            0x100..=0xffff => (25, 2),
            0x1_0000..=0xffff_ffff => (26, 4),
            _ => (27, 8),
        };
        self.bytes.push((major as u8) << 5 | info);
        self.raw(&bytes[8 - len..]);
    }

    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Writes `argument`, or `-1 - argument` if it is negative.
    pub(super) fn integer(&mut self, is_negative: bool, argument: u128) {
        match u64::try_from(argument) {
            Ok(short) if is_negative => self.head(Major::Negative, short),
            Ok(short) => self.head(Major::Unsigned, short),
            Err(_) => {
                self.head(Major::Tag, if is_negative { NEGATIVE_BIGNUM } else { POSITIVE_BIGNUM });
                self.byte_string(&argument.to_be_bytes()[argument.leading_zeros() as usize / 8..]);
            }
        }
    }

    pub(super) fn byte_string(&mut self, bytes: &[u8]) {
        self.head(Major::Bytes, bytes.len() as u64);
        self.raw(bytes);
    }

    /// Writes a string, or the name of a variant without fields.
    pub fn text(&mut self, text: &str) {
        self.head(Major::Text, text.len() as u64);
        self.raw(text.as_bytes());
    }

    /// Begins an array.
    pub fn array(&mut self, len: usize) {
        self.head(Major::Array, len as u64);
    }

    /// Begins a variant with fields.
    pub fn variant(&mut self, name: &str) {
        self.head(Major::Map, 1);
        self.text(name);
    }

    /// Begins a struct whose fields were added in these versions.
    pub fn fields(&mut self, since: &[u16]) {
        let count = since.iter().filter(|&&since| since <= self.version).count();
        self.head(Major::Map, count as u64);
    }

    /// Writes a field, unless a later version adds it.
    pub fn field<T: State>(&mut self, name: &str, value: &T) {
        if T::SINCE <= self.version {
            self.text(name);
            value.save(self);
        }
    }

    pub(crate) fn defer(&mut self, rest: impl Deferred + 'static) {
        self.parts.push(Part::Bytes(core::mem::take(&mut self.bytes)));
        self.parts.push(Part::Deferred(Box::new(rest)));
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes.len() >= PIECE_LEN || !self.parts.is_empty()
    }

    /// All that was written, in one buffer.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        if self.parts.is_empty() {
            return self.bytes;
        }
        let (mut serialized, mut all, mut piece) = (Serialized::new(self), Vec::new(), Vec::new());
        while serialized.next_piece(&mut piece) {
            all.append(&mut piece);
        }
        all
    }
}

/// The bytes of an [`Encoder`], including its deferred values.
pub(crate) struct Serialized {
    version: u16,
    /// The next part is the last one.
    stack: Vec<Part>,
}

impl Serialized {
    pub(crate) fn new(encoder: Encoder) -> Self {
        let mut serialized = Self { version: encoder.version, stack: Vec::new() };
        serialized.prepend(encoder);
        serialized
    }

    fn prepend(&mut self, encoder: Encoder) {
        self.stack.push(Part::Bytes(encoder.bytes));
        self.stack.extend(encoder.parts.into_iter().rev());
    }
}

impl NextPiece for Serialized {
    fn next_piece(&mut self, piece: &mut Vec<u8>) -> bool {
        while let Some(part) = self.stack.pop() {
            match part {
                Part::Bytes(bytes) if bytes.is_empty() => {}
                Part::Bytes(bytes) => {
                    *piece = bytes;
                    return true;
                }
                Part::Deferred(mut rest) => {
                    let mut output = Encoder::new(self.version);
                    if rest.save_next(&mut output) {
                        self.stack.push(Part::Deferred(rest));
                    }
                    self.prepend(output);
                }
            }
        }
        false
    }
}
