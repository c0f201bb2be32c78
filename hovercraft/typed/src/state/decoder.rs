//! Reads a state from CBOR. Memory grows only with the bytes that were read.

use std::io::{BufRead, Read as _};

use thiserror::Error;

use super::{Major, NEGATIVE_BIGNUM, POSITIVE_BIGNUM, State};

const KEEP_FIELDS: &str =
    "A field must keep its name and its type, and a new field needs the type `Since<VERSION, T>`";

/// Why a snapshot does not fit the program's types.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct LoadError(Box<str>);

impl LoadError {
    #[cold]
    pub(crate) fn new(text: impl Into<Box<str>>) -> Self {
        Self(text.into())
    }

    /// The error for a variant that the enum lacks.
    #[cold]
    #[must_use]
    pub fn unknown_variant(owner: &str, found: &str) -> Self {
        Self::new(format!(
            "`{owner}` has no variant {found:?} of that form. A variant must keep its name and its fields"
        ))
    }

    #[cold]
    pub(super) fn mismatch(expected: &str) -> Self {
        Self::new(format!("the value is not {expected}. {KEEP_FIELDS}"))
    }

    fn truncated() -> Self {
        Self::new("the snapshot ends inside a value")
    }
}

/// The input of [`State::load`].
pub struct Decoder<'a> {
    version: u16,
    input: &'a mut dyn BufRead,
    /// The last name that was read. It is kept to reuse its memory.
    name: Vec<u8>,
}

impl<'a> Decoder<'a> {
    pub(crate) fn new(version: u16, input: &'a mut dyn BufRead) -> Self {
        Self { version, input, name: Vec::new() }
    }

    pub(super) fn raw<const N: usize>(&mut self) -> Result<[u8; N], LoadError> {
        let mut bytes = [0; N];
        self.input.read_exact(&mut bytes).map_err(|_| LoadError::truncated())?;
        Ok(bytes)
    }

    fn peek(&mut self) -> Option<u8> {
        self.input.fill_buf().ok()?.first().copied()
    }

    fn next_is(&mut self, major: Major) -> bool {
        self.peek().is_some_and(|first| first >> 5 == major as u8)
    }

    /// Reads a head of this type, and returns its argument.
    pub(crate) fn head(&mut self, major: Major, expected: &str) -> Result<u64, LoadError> {
        let [first] = self.raw()?;
        match first & 31 {
            _ if first >> 5 != major as u8 => Err(LoadError::mismatch(expected)),
            short @ 0..24 => Ok(short.into()),
            24 => Ok(u8::from_be_bytes(self.raw()?).into()),
            25 => Ok(u16::from_be_bytes(self.raw()?).into()),
            26 => Ok(u32::from_be_bytes(self.raw()?).into()),
            27 => Ok(u64::from_be_bytes(self.raw()?)),
            _ => Err(LoadError::mismatch(expected)),
        }
    }

    pub(super) fn integer<T: TryFrom<u128> + TryFrom<i128>>(&mut self) -> Result<T, LoadError> {
        let expected = core::any::type_name::<T>();
        let (is_negative, argument) = if self.next_is(Major::Tag) {
            let tag = self.head(Major::Tag, expected)?;
            let bytes = self.byte_string()?;
            if bytes.len() > 16 || ![POSITIVE_BIGNUM, NEGATIVE_BIGNUM].contains(&tag) {
                return Err(LoadError::mismatch(expected));
            }
            (tag == NEGATIVE_BIGNUM, bytes.iter().fold(0, |sum, &it| sum << 8 | u128::from(it)))
        } else if self.next_is(Major::Negative) {
            (true, self.head(Major::Negative, expected)?.into())
        } else {
            (false, self.head(Major::Unsigned, expected)?.into())
        };
        let value = if is_negative {
            i128::try_from(argument).ok().and_then(|it| T::try_from(-1 - it).ok())
        } else {
            T::try_from(argument).ok()
        };
        value.ok_or_else(|| LoadError::mismatch(expected))
    }

    fn append(&mut self, len: u64, bytes: &mut Vec<u8>) -> Result<(), LoadError> {
        // A short string gets its exact size, and a wrong length cannot allocate much.
        bytes.reserve_exact(usize::try_from(len.min(1 << 20)).unwrap_or_default());
        match self.input.take(len).read_to_end(bytes) {
            Ok(read) if read as u64 == len => Ok(()),
            _ => Err(LoadError::truncated()),
        }
    }

    pub(super) fn byte_string(&mut self) -> Result<Vec<u8>, LoadError> {
        let (len, mut bytes) = (self.head(Major::Bytes, "a byte string")?, Vec::new());
        self.append(len, &mut bytes).map(|()| bytes)
    }

    pub(crate) fn text(&mut self) -> Result<String, LoadError> {
        let (len, mut bytes) = (self.head(Major::Text, "a string")?, Vec::new());
        self.append(len, &mut bytes)?;
        String::from_utf8(bytes).map_err(|_| LoadError::mismatch("UTF-8"))
    }

    fn name(&mut self) -> Result<&[u8], LoadError> {
        let len = self.head(Major::Text, "a struct")?;
        let mut name = core::mem::take(&mut self.name);
        name.clear();
        self.append(len, &mut name)?;
        self.name = name;
        Ok(&self.name)
    }

    /// Begins an array, and returns its length.
    pub(crate) fn array(&mut self) -> Result<u64, LoadError> {
        self.head(Major::Array, "a sequence")
    }

    /// Reads the entries of a map.
    pub(crate) fn entries<K: State + Ord, V: State, C: FromIterator<(K, V)>>(
        &mut self,
        len: u64,
    ) -> Result<C, LoadError> {
        let mut last = None;
        (0..len).map(|_| Ok((self.key(&mut last)?, V::load(self)?))).collect()
    }

    /// Reads the values of a set.
    pub(crate) fn keys<K: State + Ord, C: FromIterator<K>>(
        &mut self,
        len: u64,
    ) -> Result<C, LoadError> {
        let mut last = None;
        (0..len).map(|_| self.key(&mut last)).collect()
    }

    /// A release with another order of keys would iterate differently than the snapshot's writer.
    fn key<K: State + Ord>(&mut self, last: &mut Option<K>) -> Result<K, LoadError> {
        let key = K::load(self)?;
        if last.replace(key.clone()).is_some_and(|last| last >= key) {
            return Err(LoadError::new(
                "the keys of a collection are not ascending. A key's fields and variants must keep their order",
            ));
        }
        Ok(key)
    }

    /// Begins an array of this length.
    ///
    /// # Errors
    ///
    /// If the next value is anything else.
    pub fn tuple(&mut self, len: u64) -> Result<(), LoadError> {
        if self.array()? == len {
            return Ok(());
        }
        Err(LoadError::mismatch(&format!("a sequence of {len} values")))
    }

    /// Reads the name of a variant, and whether fields follow.
    ///
    /// # Errors
    ///
    /// If the next value is no variant.
    pub fn variant(&mut self) -> Result<(String, bool), LoadError> {
        let has_fields = !self.next_is(Major::Text);
        if has_fields && self.head(Major::Map, "an enum")? != 1 {
            return Err(LoadError::mismatch("an enum"));
        }
        Ok((self.text()?, has_fields))
    }

    /// Begins the struct `owner`.
    ///
    /// # Errors
    ///
    /// If the next value is no struct.
    pub fn fields(&mut self, owner: &'static str) -> Result<Fields<'_, 'a>, LoadError> {
        let left = self.head(Major::Map, "a struct")?;
        Ok(Fields { input: self, owner, left })
    }

    pub(crate) fn end(&mut self) -> Result<(), LoadError> {
        self.peek().map_or(Ok(()), |_| Err(LoadError::new("bytes follow the state")))
    }
}

/// The fields of a struct, in the order of their names.
pub struct Fields<'a, 'b> {
    input: &'a mut Decoder<'b>,
    owner: &'static str,
    left: u64,
}

impl Fields<'_, '_> {
    /// Reads the next field, unless a later version adds it.
    ///
    /// # Errors
    ///
    /// If it has another name or type.
    pub fn field<T: State>(&mut self, name: &str) -> Result<T, LoadError> {
        if let Some(default) = T::omitted_in(self.input.version) {
            return Ok(default);
        }
        self.expect(name)?;
        T::load(self.input)
            .map_err(|error| LoadError::new(format!("{}.{name}: {error}", self.owner)))
    }

    fn expect(&mut self, name: &str) -> Result<(), LoadError> {
        let order = |name: &[u8]| (name.len(), name.to_vec());
        if let Some(left) = self.left.checked_sub(1) {
            self.left = left;
            let found = self.input.name()?;
            if found == name.as_bytes() {
                return Ok(());
            }
            if order(found) < order(name.as_bytes()) {
                return Err(self.unknown_field());
            }
        }
        let owner = self.owner;
        Err(LoadError::new(format!(
            "the snapshot lacks the field `{name}` of `{owner}`. {KEEP_FIELDS}"
        )))
    }

    fn unknown_field(&self) -> LoadError {
        let (owner, name) = (self.owner, String::from_utf8_lossy(&self.input.name));
        LoadError::new(format!("`{owner}` lacks the snapshot's field {name:?}. {KEEP_FIELDS}"))
    }

    /// Ends the struct.
    ///
    /// # Errors
    ///
    /// If the snapshot has more fields.
    pub fn end(self) -> Result<(), LoadError> {
        if self.left == 0 {
            return Ok(());
        }
        self.input.name()?;
        Err(self.unknown_field())
    }
}
