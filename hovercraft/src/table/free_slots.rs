//! Free slots, of which the lowest is taken first.
//!
//! A bit for each slot, above them a bit for each word that has any, and so on up to a single word: taking and giving
//! back touch a word of each level, or fewer.

use super::slots::Slot;

/// Bits of a word.
const BITS: usize = 64;

#[derive(Clone, Debug, Default)]
pub(super) struct FreeSlots {
    /// The slots' own words first.
    levels: Vec<Vec<u64>>,
    /// No slot below this word is free.
    lowest: usize,
    /// That word, which is zero in the levels.
    at_hand: u64,
    /// No slot below this one is free.
    bound: usize,
}

impl FreeSlots {
    /// There are `slots` slots, free or not: giving them back allocates nothing.
    pub(super) fn make_space(&mut self, slots: usize) {
        let has = self.levels.first().map_or(0, |words| words.len() * BITS);
        if slots > has {
            self.grow(slots.next_power_of_two());
        }
    }

    #[cold]
    fn grow(&mut self, slots: usize) {
        let mut words = slots.div_ceil(BITS);
        let mut level = 0;
        loop {
            if level == self.levels.len() {
                let below = level.checked_sub(1).map_or(&[][..], |below| &self.levels[below]);
                let any = |words: &[u64]| {
                    let bits = words.iter().zip(0..).map(|(word, at)| u64::from(*word != 0) << at);
                    bits.fold(0, |all, bit| all | bit)
                };
                let told = below.chunks(BITS).map(any).collect();
                self.levels.push(told);
            }
            self.levels[level].resize(words, 0);
            if words == 1 {
                return;
            }
            words = words.div_ceil(BITS);
            level += 1;
        }
    }

    #[inline]
    pub(super) fn put(&mut self, slot: Slot) {
        let (word, bit) = (slot.place() / BITS, 1 << (slot.place() % BITS));
        self.bound = self.bound.min(slot.place());
        if word == self.lowest {
            self.at_hand |= bit;
        } else {
            self.put_elsewhere(word, bit);
        }
    }

    #[inline(never)]
    fn put_elsewhere(&mut self, mut at: usize, mut bits: u64) {
        if at < self.lowest {
            core::mem::swap(&mut at, &mut self.lowest);
            core::mem::swap(&mut bits, &mut self.at_hand);
        }
        for words in &mut self.levels {
            let had_any = words[at] != 0;
            words[at] |= bits;
            if had_any || bits == 0 {
                return;
            }
            (at, bits) = (at / BITS, 1 << (at % BITS));
        }
    }

    /// True only if no slot below this one is free.
    #[inline(always)]
    pub(super) fn has_none_below(&self, slot: Slot) -> bool {
        slot.place() <= self.bound
    }

    /// The lowest.
    #[inline]
    pub(super) fn take(&mut self) -> Option<Slot> {
        if self.at_hand == 0 {
            self.take_word()?;
        }
        let slot = (self.lowest * BITS) | self.at_hand.trailing_zeros() as usize;
        self.at_hand &= self.at_hand.wrapping_sub(1);
        let is_empty = self.at_hand == 0 && self.levels.last().is_some_and(|top| top[0] == 0);
        let next = self.lowest * BITS + self.at_hand.trailing_zeros() as usize;
        self.bound = if is_empty { usize::MAX } else { next };
        u32::try_from(slot).ok().map(Slot::from_u32)
    }

    #[inline(never)]
    fn take_word(&mut self) -> Option<()> {
        // Zero in the top word alone: the others are told above.
        self.levels.last().filter(|top| top[0] != 0)?;
        let (slots, above) = self.levels.split_first_mut()?;
        let mut at =
            above.iter().rev().fold(0, |at, words| at * BITS + words[at].trailing_zeros() as usize);
        (self.lowest, self.at_hand) = (at, core::mem::take(&mut slots[at]));
        for words in above {
            let word = &mut words[at / BITS];
            *word &= !(1 << (at % BITS));
            if *word != 0 {
                break;
            }
            at /= BITS;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Against a sorted set, through several sizes.
    #[test]
    fn the_lowest_comes_first() {
        let (mut free, mut model) = (FreeSlots::default(), BTreeSet::new());
        let (mut random, mut slots) = (1_u64, 0);
        for _ in 0..200_000 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let draw = u32::try_from(random >> 33).unwrap();
            if draw % 3 == 0 {
                slots += 1;
                free.make_space(usize::try_from(slots).unwrap());
            }
            if draw % 5 < 3 && slots > 0 {
                let slot = draw / 15 % slots;
                free.put(Slot::from_u32(slot));
                model.insert(slot);
            } else {
                assert_eq!(free.take().map(Slot::to_u32), model.pop_first());
            }
        }
        assert!(slots > 50_000, "{slots}");
    }
}
