//! Seeded numbers for tests (SplitMix64). A seed gives the same numbers on every machine and in every release.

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
    #[inline]
    pub fn draw(&mut self) -> u64 {
        hovercraft_splitmix::next(&mut self.0)
    }

    /// A number below `bound`.
    #[inline]
    pub fn below(&mut self, bound: u64) -> u64 {
        self.draw() % bound
    }

    /// An index into a list of `len` items.
    #[inline]
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).unwrap_or_default()
    }

    /// One of the choices.
    pub fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }

    /// True in this many of 100 calls.
    pub fn percent(&mut self, parts: u64) -> bool {
        self.below(100) < parts
    }

    /// True in this many of 1,000 calls.
    #[inline]
    pub fn per_mille(&mut self, parts: u64) -> bool {
        self.below(1_000) < parts
    }
}
