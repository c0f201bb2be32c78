//! Generates keys and values.
//!
//! Invariants:
//! - K1. Three of four keys hold text (`lancet:k…`), and one holds a number (`lancet:n…`). Increments use numbers,
//!   appends use text, and scans see both.
//! - K2. Values of 24 bytes or more are unique across all threads. A value in a reply therefore identifies its write,
//!   which strengthens the history check.
//! - K3. The rest of a value is pseudorandom text with six bits per byte, so compression saves at most a quarter.
//! - K4. The keys of all workloads begin with [`PREFIX`], so a run changes no key of an application.

use core::fmt::Write as _;
use std::io::Write as _;

use rand::{Rng, RngExt};

/// What every key begins with (K4).
pub const PREFIX: &str = "lancet:";

/// Longest name of a key, in bytes.
pub const KEY_MAX: usize = PREFIX.len() + 9;

/// A key, by number and sort.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Key {
    /// Which one of its sort.
    pub number: u32,
    /// What it holds.
    pub sort: Sort,
}

/// What a key holds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Sort {
    /// Bytes that grow by appends.
    Text,
    /// A decimal number.
    Number,
}

impl Key {
    /// Any of `keys` keys of this sort: three quarters of them, rounded up, are text (K1).
    pub fn draw(sort: Sort, keys: u32, random: &mut impl Rng) -> Self {
        let numbers = keys / 4;
        let count = match sort {
            Sort::Text => keys - numbers,
            Sort::Number => numbers.max(1),
        };
        Self { number: random.random_range(0..count), sort }
    }

    /// Writes the name to `name`, replacing what it holds.
    pub fn name(&self, name: &mut String) {
        let letter = match self.sort {
            Sort::Text => 'k',
            Sort::Number => 'n',
        };
        name.clear();
        // Writing to a string cannot fail.
        let _ = write!(name, "{PREFIX}{letter}{:08}", self.number);
    }
}

/// Writes the value number `count` of `thread` to `value`, `len` bytes long, replacing what it holds (K2, K3).
pub fn value(thread: u32, count: u64, len: usize, value: &mut String) {
    let mut bytes = core::mem::take(value).into_bytes();
    bytes.resize(len.next_multiple_of(8), 0);
    let mut state = hovercraft_splitmix::first(hovercraft_splitmix::first(thread.into()) ^ count);
    for word in bytes.as_chunks_mut().0 {
        state = state.wrapping_add(1);
        // The 64 characters from `0` to `o`.
        *word = ((hovercraft_splitmix::first(state) & 0x3f3f_3f3f_3f3f_3f3f)
            + 0x3030_3030_3030_3030)
            .to_le_bytes();
    }
    bytes.truncate(len);
    // A short value gets as much of this as fits.
    let _ = write!(bytes.as_mut_slice(), "{thread}:{count};");
    *value = String::from_utf8(bytes).unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::random::{Purpose, stream};

    #[test]
    fn k1_keys_of_both_sorts_are_all_drawn() {
        let mut random = stream(1, 0, Purpose::Requests);
        let mut name = String::new();
        for (sort, wanted) in [(Sort::Text, 75), (Sort::Number, 25)] {
            let mut names = BTreeSet::new();
            for _ in 0..5_000 {
                Key::draw(sort, 100, &mut random).name(&mut name);
                assert!(name.len() <= KEY_MAX);
                names.insert(name.clone());
            }
            assert_eq!(names.len(), wanted);
        }
        Key { number: 7, sort: Sort::Number }.name(&mut name);
        assert_eq!(name, "lancet:n00000007");
    }

    #[test]
    fn a_single_key_serves_both_sorts() {
        let mut random = stream(1, 0, Purpose::Requests);
        assert_eq!(Key::draw(Sort::Text, 1, &mut random).number, 0);
        assert_eq!(Key::draw(Sort::Number, 1, &mut random).number, 0);
    }

    #[test]
    fn k3_values_repeat_nothing_and_use_all_their_characters() {
        let (mut text, mut all) = (String::new(), Vec::new());
        for (thread, count) in [(0, 1), (0, 2), (1, 1), (1, 2)] {
            value(thread, count, 1_000, &mut text);
            all.extend(text.bytes());
        }
        let runs: BTreeSet<&[u8]> = all.windows(6).collect();
        assert_eq!(runs.len(), all.len() - 5);
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), 64);
        // A compare-and-swap makes an earlier value again, in another buffer.
        let mut again = "x".repeat(2_000);
        value(1, 2, 1_000, &mut again);
        assert_eq!(again, text);
    }

    #[test]
    fn k2_values_differ_by_thread_and_count_and_have_their_length() {
        let mut values = BTreeSet::new();
        let mut text = String::new();
        for thread in 0..20 {
            for count in 0..500 {
                value(thread, count, 24, &mut text);
                assert_eq!(text.len(), 24);
                values.insert(text.clone());
            }
        }
        assert_eq!(values.len(), 20 * 500);
        value(255, u64::MAX / 1_000, 24, &mut text);
        assert!(text.contains(';'), "a long count still fits");
        value(1, 2, 3, &mut text);
        assert_eq!(text, "1:2");
    }
}
