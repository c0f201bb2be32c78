//! The bytes of a message: inline if they are few, otherwise in a pooled buffer.

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{CLASSES, SHORT_MAX};

/// The bytes of a message, shared and immutable.
///
/// ```
/// let body = r2p2::buffer::Body::copy_from(b"1");
/// assert_eq!(body.as_slice(), b"1");
/// assert_eq!(body.text(), "1");
/// assert!(body != Default::default());
/// ```
#[derive(Clone, Debug, Default)]
pub struct Body(pub(super) Held);

/// A buffer being filled; becomes a [`Body`].
#[derive(Debug)]
pub struct BodyMut(pub(super) Held);

/// The storage of the bytes. It takes half a cache line, because bodies are often moved.
#[derive(Clone, Debug)]
pub(super) enum Held {
    Here { len: u8, bytes: [u8; SHORT_MAX] },
    Block { len: u32, block: Arc<Vec<u8>> },
}

const _: () = assert!(size_of::<Body>() <= 32 && SHORT_MAX <= u8::MAX as usize);

impl Body {
    /// A body outside any pool, for tests and cold paths.
    #[must_use]
    pub fn copy_from(bytes: &[u8]) -> Self {
        if let Some(held) = Held::short(bytes) {
            return Self(held);
        }
        // No pool is to take it for one of its own.
        let mut block =
            Vec::with_capacity(bytes.len() + usize::from(CLASSES.contains(&bytes.len())));
        block.extend_from_slice(bytes);
        Self(Held::block(Arc::new(block), bytes.len()))
    }

    /// The bytes.
    #[inline]
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        self.0.as_slice()
    }

    /// The bytes as text, for tests and messages. U+FFFD replaces each sequence that is not UTF-8.
    #[must_use]
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self)
    }

    /// No bytes.
    pub const EMPTY: Self = Self(Held::Here { len: 0, bytes: [0; SHORT_MAX] });

    /// Replaces this body in place with a clone of `other`.
    #[inline(always)]
    pub fn share(&mut self, other: &Self) {
        match (&mut self.0, &other.0) {
            (Held::Here { len, bytes }, Held::Here { len: more, bytes: from }) => {
                *len = *more;
                *bytes = *from;
            }
            (own @ Held::Here { .. }, Held::Block { len, block }) => {
                *own = Held::Block { len: *len, block: Arc::clone(block) };
            }
            (own, other) => *own = other.clone(),
        }
    }

    /// A clone if the bytes are stored inline, and otherwise an empty body. It needs no atomic operation.
    #[doc(hidden)]
    #[inline(always)]
    #[must_use]
    pub fn inline_or_empty(&self) -> Self {
        let (len, bytes) = match &self.0 {
            Held::Here { len, bytes } => (*len, bytes),
            Held::Block { .. } => (0, &[0; SHORT_MAX]),
        };
        Self(Held::Here { len, bytes: *bytes })
    }

    /// Whether the bytes are stored inline. A clone is then a copy that shares nothing.
    #[inline(always)]
    #[must_use]
    pub fn is_inline(&self) -> bool {
        matches!(self.0, Held::Here { .. })
    }

    /// The length in bytes, without touching the buffer.
    #[inline]
    #[must_use]
    pub fn size(&self) -> u32 {
        match self.0 {
            Held::Here { len, .. } => len.into(),
            Held::Block { len, .. } => len,
        }
    }
}

impl core::ops::Deref for Body {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.as_slice()
    }
}

// With a second `PartialEq`, the compiler could not infer the type in `body == Default::default()`.
impl PartialEq for Body {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for Body {}

impl BodyMut {
    /// The bytes. Their initial contents are unspecified.
    #[inline]
    #[must_use]
    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        match &mut self.0 {
            Held::Here { len, bytes } => &mut bytes[..usize::from(*len)],
            Held::Block { len, block } => match Arc::get_mut(block) {
                Some(block) => &mut block[..*len as usize],
                None => &mut [],
            },
        }
    }

    /// The bytes so far.
    #[inline]
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        self.0.as_slice()
    }

    /// Keeps the first `len` bytes; harmless when there are no more.
    pub fn truncate(&mut self, len: usize) {
        match &mut self.0 {
            Held::Here { len: held, .. } => {
                *held = u8::try_from(len).map_or(*held, |len| len.min(*held))
            }
            Held::Block { len: held, .. } => {
                *held = u32::try_from(len).map_or(*held, |len| len.min(*held))
            }
        }
    }

    /// Makes the body immutable.
    #[must_use]
    pub fn freeze(self) -> Body {
        Body(self.0)
    }
}

impl Held {
    /// `None` when they are too many.
    #[inline]
    pub(super) fn short(bytes: &[u8]) -> Option<Self> {
        let mut held = Self::room(bytes.len())?;
        if let Self::Here { bytes: room, .. } = &mut held {
            room[..bytes.len()].copy_from_slice(bytes);
        }
        Some(held)
    }

    /// Room for so few bytes.
    #[inline]
    pub(super) fn room(len: usize) -> Option<Self> {
        let len = u8::try_from(len).ok().filter(|&len| usize::from(len) <= SHORT_MAX)?;
        Some(Self::Here { len, bytes: [0; SHORT_MAX] })
    }

    #[inline]
    pub(super) fn block(block: Arc<Vec<u8>>, len: usize) -> Self {
        // No message comes near.
        Self::Block { len: u32::try_from(len).unwrap_or(u32::MAX), block }
    }

    #[inline]
    fn as_slice(&self) -> &[u8] {
        match self {
            Self::Here { len, bytes } => &bytes[..usize::from(*len)],
            Self::Block { len, block } => &block[..*len as usize],
        }
    }
}

impl Default for Held {
    fn default() -> Self {
        Self::Here { len: 0, bytes: [0; SHORT_MAX] }
    }
}

impl Clone for BodyMut {
    /// A deep copy, outside the pool: what makes a cloned replica independent.
    fn clone(&self) -> Self {
        Self(match &self.0 {
            Held::Here { .. } => self.0.clone(),
            Held::Block { len, block } => {
                Held::Block { len: *len, block: Arc::new(Vec::clone(block)) }
            }
        })
    }
}

/// As `copy_from_slice`, without a call for what is 8 to 32 bytes long.
///
/// # Panics
///
/// When their lengths differ.
#[inline(always)]
pub fn copy_short(to: &mut [u8], from: &[u8]) {
    assert!(to.len() == from.len(), "a copy is as long as what is copied");
    // The bytes are copied as numbers. The compiler would merge copies of arrays into one call of `memcpy`.
    match from.len() {
        8..16 => copy_both_ends(to, from, u64::from_le_bytes, u64::to_le_bytes),
        16..=32 => copy_both_ends(to, from, u128::from_le_bytes, u128::to_le_bytes),
        _ => to.copy_from_slice(from),
    }
}

/// Copies the first and the last `N` bytes, which may overlap.
#[inline(always)]
fn copy_both_ends<T, const N: usize>(
    to: &mut [u8],
    from: &[u8],
    load: impl Fn([u8; N]) -> T,
    store: impl Fn(T) -> [u8; N],
) {
    let (Some(first), Some(last)) = (from.first_chunk(), from.last_chunk()) else { return };
    let (first, last) = (load(*first), load(*last));
    to[from.len() - N..].copy_from_slice(&store(last));
    to[..N].copy_from_slice(&store(first));
}
