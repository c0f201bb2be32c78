//! Searches within a node. A short key is compared as two integers, which is much faster than a call of `memcmp`.

use std::cmp::Ordering;

use crate::bytes::{Bytes, SHORT};

/// A key that is searched for.
#[derive(Clone, Copy)]
pub(super) struct Probe<'a> {
    key: &'a [u8],
    /// The first 16 bytes.
    front: u128,
    /// The last seven of the first [`SHORT`] bytes, and the length.
    back: u64,
}

impl<'a> Probe<'a> {
    #[inline(always)]
    pub(super) fn new(key: &'a [u8]) -> Self {
        let front = u128::from(word_at(key, 0)) << 64 | u128::from(word_at(key, 8));
        let len = u8::try_from(key.len()).unwrap_or(u8::MAX);
        Self { key, front, back: word_at(key, SHORT - 8) << 8 | u64::from(len) }
    }

    /// The child below which the key is, or would be (T2).
    #[inline(always)]
    pub(super) fn child<T>(&self, slots: &[(Bytes, T)]) -> usize {
        self.search(&slots[1..]).map_or_else(|after| after, |at| at + 1)
    }

    /// The slot of the key, or where it would be. The compiler would not inline `binary_search_by` here.
    #[inline(always)]
    pub(super) fn search<T>(&self, slots: &[(Bytes, T)]) -> Result<usize, usize> {
        let (mut skipped, mut rest) = (0_usize, slots);
        while let (before, [(held, _), after @ ..]) = rest.split_at(rest.len() / 2) {
            let at = skipped.wrapping_add(before.len());
            match self.compare(held) {
                Ordering::Less => rest = before,
                Ordering::Greater => (skipped, rest) = (at.wrapping_add(1), after),
                Ordering::Equal => return Ok(at),
            }
        }
        Err(skipped)
    }

    /// Orders keys by their first bytes, padded with zeros, and then by length. That is their true order if one is short.
    #[inline(always)]
    #[expect(clippy::comparison_chain, reason = "`cmp` computes a value instead of branching")]
    fn compare(&self, held: &Bytes) -> Ordering {
        let Bytes::Short { len, bytes } = held else { return self.key.cmp(held) };
        let front = bytes.first_chunk().map_or(0, |front| u128::from_be_bytes(*front));
        if self.front < front {
            Ordering::Less
        } else if self.front > front {
            Ordering::Greater
        } else {
            self.back.cmp(&(word_at(bytes, SHORT - 8) << 8 | u64::from(*len)))
        }
    }
}

/// The eight bytes from `at` on as a big-endian number, padded with zeros. A padded copy in memory would stall the load.
#[inline(always)]
fn word_at(key: &[u8], at: usize) -> u64 {
    let Some(rest) = key.get(at..).filter(|rest| !rest.is_empty()) else { return 0 };
    if let Some(word) = rest.first_chunk() {
        return u64::from_be_bytes(*word);
    }
    let end = match key.last_chunk() {
        Some(end) => u64::from_be_bytes(*end),
        None => key.iter().fold(0, |word, &byte| word << 8 | u64::from(byte)),
    };
    end << (8 * (8 - rest.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_is_that_of_the_bytes() {
        let mut keys = Vec::new();
        for len in (0..26).chain([255, 256, 278]) {
            keys.extend([0, 0xFF].map(|fill| vec![fill; len]));
            for at in 0..len.min(26) {
                keys.extend(
                    [1, 0x80].map(|byte| [vec![0; at], vec![byte], vec![0; len - at - 1]].concat()),
                );
            }
        }
        for held in &keys {
            let mut reused = Bytes::new(&[7; SHORT]);
            reused.set(held);
            for key in &keys {
                assert_eq!(Probe::new(key).compare(&reused), key.cmp(held), "{held:?}, {key:?}");
            }
        }
    }
}
