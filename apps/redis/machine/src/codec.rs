//! The binary encoding of messages and snapshots: numbers in LEB128, length-prefixed strings and collections, and
//! fields in order.

use std::collections::{BTreeMap, BTreeSet};

/// A type that can be encoded and decoded.
pub trait Coded: Sized {
    /// Appends the encoded value.
    fn put(&self, out: &mut Vec<u8>);
    /// Decodes a value from the front of `bytes`. `None` if the input is invalid.
    fn take(bytes: &mut &[u8]) -> Option<Self>;
}

/// Implements [`Coded`] for a struct with these fields.
macro_rules! coded {
    ($name:ident: $($field:ident),+) => {
        impl $crate::codec::Coded for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::codec::Coded::put(&self.$field, out);)+
            }
            fn take(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: $crate::codec::Coded::take(bytes)?),+ })
            }
        }
    };
}
pub(crate) use coded;

/// A field that is not encoded.
#[derive(Debug, Default)]
pub(crate) struct Local<T>(pub(crate) T);

impl<T: Default> Coded for Local<T> {
    fn put(&self, _: &mut Vec<u8>) {}
    fn take(_: &mut &[u8]) -> Option<Self> {
        Some(Self::default())
    }
}

/// Appends a string.
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    bytes.len().put(out);
    out.extend_from_slice(bytes);
}

/// Decodes a string without copying it.
pub fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::take(bytes)?;
    bytes.split_off(..len)
}

impl Coded for u64 {
    fn put(&self, out: &mut Vec<u8>) {
        let mut rest = *self;
        while rest >= 0x80 {
            out.push(rest.to_le_bytes()[0] | 0x80);
            rest >>= 7;
        }
        out.push(rest.to_le_bytes()[0]);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let mut number = 0;
        for place in 0..10 {
            let byte = *bytes.split_off_first()?;
            number |= Self::from(byte & 0x7f) << (7 * place);
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }
}

impl Coded for usize {
    fn put(&self, out: &mut Vec<u8>) {
        (*self as u64).put(out);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        u64::take(bytes)?.try_into().ok()
    }
}

impl Coded for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(*bytes.split_off_first()? != 0)
    }
}

impl Coded for Vec<u8> {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        take_bytes(bytes).map(<[u8]>::to_vec)
    }
}

impl Coded for String {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.as_bytes());
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Self::from_utf8(Coded::take(bytes)?).ok()
    }
}

impl<A: Coded, B: Coded> Coded for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some((A::take(bytes)?, B::take(bytes)?))
    }
}

impl<T: Coded> Coded for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_all(self.iter(), out);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        if bool::take(bytes)? { T::take(bytes).map(Some) } else { Some(None) }
    }
}

fn put_all<'a, T: Coded + 'a>(all: impl ExactSizeIterator<Item = &'a T>, out: &mut Vec<u8>) {
    all.len().put(out);
    all.for_each(|one| one.put(out));
}

fn take_all<T: Coded, C: FromIterator<T>>(bytes: &mut &[u8]) -> Option<C> {
    (0..usize::take(bytes)?).map(|_| T::take(bytes)).collect()
}

impl<T: Coded> Coded for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_all(self.iter(), out);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        take_all::<T, _>(bytes)
    }
}

impl<T: Coded + Ord> Coded for BTreeSet<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_all(self.iter(), out);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        take_all::<T, _>(bytes)
    }
}

impl<K: Coded + Ord, V: Coded> Coded for BTreeMap<K, V> {
    fn put(&self, out: &mut Vec<u8>) {
        self.len().put(out);
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        take_all::<(K, V), _>(bytes)
    }
}
