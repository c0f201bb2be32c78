//! Seeded pseudo-random numbers (SplitMix64: Steele, Lea and Flood, OOPSLA 2014).

/// A generator. A clone continues with the same sequence.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    /// Equal seeds give equal sequences.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The next 64-bit number.
    pub fn draw(&mut self) -> u64 {
        hovercraft_splitmix::next(&mut self.0)
    }

    /// A number from 0 to `most`, `most` included.
    pub(crate) fn up_to(&mut self, most: u64) -> u64 {
        match most.checked_add(1) {
            Some(count) => self.draw() % count,
            None => self.draw(),
        }
    }

    /// Returns true with a probability of `parts` per million. It always draws one number, so changing a probability
    /// does not shift the sequence.
    pub(crate) fn chance(&mut self, parts: u32) -> bool {
        self.draw() % 1_000_000 < u64::from(parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chance_comes_as_often_as_it_says() {
        let mut random = Random::new(3);
        let hits = (0..100_000).filter(|_| random.chance(20_000)).count();
        assert!((1_800..2_200).contains(&hits), "{hits} of 100,000 at 2 %");
        assert!((0..1_000).all(|_| random.up_to(3) <= 3));
        assert!((0..1_000).any(|_| random.up_to(3) == 3));
    }
}
