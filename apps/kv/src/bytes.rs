//! Storage for a key or a value. A short one is stored inline in its tree slot, so searching and copying a node need no
//! indirection. A longer one has a single allocation, which is shared with snapshots (copy-on-write).
//!
//! An unshared buffer is reused, so overwriting with a value of equal or smaller size does not allocate. A buffer is
//! replaced by a smaller one if more than 4 KiB and three quarters of it would be unused. Memory therefore stays within
//! four times what [`crate::Capacity`] counts, plus 4 KiB per value.
//!
//! Dropping a snapshot frees the overwritten values on the snapshot's thread. glibc keeps small freed chunks in fast
//! bins and merges them all at the next large allocation. That would pause the application thread for an unbounded
//! time, so buffers are never that small (see [`BUFFER_MIN`]).

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use r2p2::buffer::copy_short;

use crate::VALUE_MAX;

/// A buffer with fewer unused bytes than this is always kept.
const IDLE_MAX: usize = 4_096;

/// Maximum number of bytes stored inline.
pub(crate) const SHORT: usize = 22;

/// Minimum buffer size in bytes. With its header, it exceeds the limit of glibc's fast bins (128 bytes).
const BUFFER_MIN: usize = 112;

/// The source from which new buffers are initialized.
static ZEROES: [u8; VALUE_MAX] = [0; VALUE_MAX];

/// Up to [`VALUE_MAX`] bytes. The unused bytes of a short one are zero.
#[derive(Clone)]
pub(crate) enum Bytes {
    Short { len: u8, bytes: [u8; SHORT] },
    Long { len: u32, buffer: Arc<[u8]> },
}

const _: () = assert!(size_of::<Bytes>() == 24);

impl Bytes {
    pub(crate) fn new(value: &[u8]) -> Self {
        if value.len() >= BUFFER_MIN {
            return Self::Long { len: to_u32(value.len()), buffer: Arc::from(value) };
        }
        let mut new = Self::zeroes(value.len(), value.len());
        if let Some(place) = new.place() {
            place[..value.len()].copy_from_slice(value);
        }
        new
    }

    /// Creates `len` zero bytes to be overwritten, with a capacity of `room` bytes.
    pub(crate) fn zeroes(len: usize, room: usize) -> Self {
        assert!(len <= room && room <= VALUE_MAX, "K3: a value of {len} bytes, room for {room}");
        if room <= SHORT {
            return Self::Short { len: to_u8(len), bytes: [0; SHORT] };
        }
        Self::Long { len: to_u32(len), buffer: Arc::from(&ZEROES[..room.max(BUFFER_MIN)]) }
    }

    /// The whole buffer, unless it is shared.
    fn place(&mut self) -> Option<&mut [u8]> {
        match self {
            Self::Short { bytes, .. } => Some(bytes),
            Self::Long { buffer, .. } => Arc::get_mut(buffer),
        }
    }

    /// The mutable bytes, unless the value is shared.
    pub(crate) fn bytes_mut(&mut self) -> Option<&mut [u8]> {
        let len = self.len();
        self.place().map(|place| &mut place[..len])
    }

    fn set_len(&mut self, to: usize) {
        match self {
            Self::Short { len, .. } => *len = to_u8(to),
            Self::Long { len, .. } => *len = to_u32(to),
        }
    }

    /// Replaces the contents with `value`.
    #[inline(always)]
    pub(crate) fn set(&mut self, value: &[u8]) {
        match self {
            Self::Short { len, bytes } if value.len() <= SHORT => {
                (*len, *bytes) = (to_u8(value.len()), [0; SHORT]);
                copy_short(&mut bytes[..value.len()], value);
            }
            _ => self.set_long(value),
        }
    }

    /// Like [`Self::set`], if the old contents have a buffer or the new ones need one.
    fn set_long(&mut self, value: &[u8]) {
        match self.place() {
            Some(place) if place.len() >= value.len() && !wasteful(place.len(), value.len()) => {
                place[..value.len()].copy_from_slice(value);
                self.set_len(value.len());
            }
            _ => *self = Self::new(value),
        }
    }

    /// Appends `suffix`. The result must not exceed [`VALUE_MAX`].
    pub(crate) fn append(&mut self, suffix: &[u8]) {
        let (old, len) = (self.len(), self.len() + suffix.len());
        // A copy of a shared value gets no spare capacity. An unshared value that grows is likely to grow again.
        let room = match self.place() {
            Some(place) if place.len() >= len => {
                place[old..len].copy_from_slice(suffix);
                self.set_len(len);
                return;
            }
            Some(place) => (2 * place.len()).clamp(len, VALUE_MAX.max(len)),
            None => len,
        };
        let mut new = Self::zeroes(len, room);
        if let Some(place) = new.bytes_mut() {
            place[..old].copy_from_slice(self);
            place[old..].copy_from_slice(suffix);
        }
        *self = new;
    }
}

impl Deref for Bytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Short { len, bytes } => &bytes[..usize::from(*len)],
            Self::Long { len, buffer } => &buffer[..to_usize(*len)],
        }
    }
}

impl PartialEq for Bytes {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Bytes {}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

fn wasteful(room: usize, len: usize) -> bool {
    room - len > IDLE_MAX && len < room / 4
}

/// Converts a length of at most [`SHORT`].
fn to_u8(len: usize) -> u8 {
    u8::try_from(len).unwrap_or(u8::MAX)
}

/// Converts a length of at most [`VALUE_MAX`].
fn to_u32(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}

fn to_usize(len: u32) -> usize {
    usize::try_from(len).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_of_all_sorts_are_kept() {
        let lens = [0, 1, SHORT - 1, SHORT, SHORT + 1, 111, 112, 113, 5_000, VALUE_MAX];
        for from in lens {
            for to in lens {
                let (old, new) = (vec![1; from], vec![2; to]);
                let mut value = Bytes::new(&old);
                assert!(*value == *old);
                let held = value.clone();
                value.set(&new);
                assert!(*value == *new && *held == *old, "{from} to {to}, shared");
                let mut value = Bytes::new(&old);
                value.set(&new);
                assert!(*value == *new, "{from} to {to}");
                let room = value.place().unwrap().len();
                assert!(room <= 4_096 + to || room <= 4 * to, "{room} bytes for {to} of {from}");
                if from + to <= VALUE_MAX {
                    let mut value = held.clone();
                    value.append(&new);
                    assert!(*value == [&old[..], &new].concat() && *held == *old, "{from} + {to}");
                    drop(held);
                    value.append(b"");
                    let place = value.as_ptr();
                    value.set(&old);
                    assert!(
                        *value == *old && (wasteful(from + to, from) || value.as_ptr() == place)
                    );
                }
            }
        }
    }

    #[test]
    fn appending_byte_by_byte_copies_seldom() {
        let mut value = Bytes::new(b"");
        let mut copies = 0;
        for len in 0..10_000 {
            let place = value.as_ptr();
            value.append(&[7]);
            copies += u32::from(value.as_ptr() != place);
            assert_eq!(value.len(), len + 1);
        }
        assert!(copies < 10, "{copies} copies");
        assert!(value.iter().all(|byte| *byte == 7));
    }
}
