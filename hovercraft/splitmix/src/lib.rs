//! The SplitMix64 generator (Steele, Lea and Flood, OOPSLA 2014).
//!
//! Its output must never change, because stored checksums and the seeds of simulations depend on it. It is not secure.
#![no_std]
#![forbid(unsafe_code)]

/// Advances `state`, and returns the next number of its sequence. Any value is a valid seed.
#[inline]
pub const fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Returns the first number of the sequence of `seed`. Different seeds give different numbers.
#[inline]
#[must_use]
pub const fn first(mut seed: u64) -> u64 {
    next(&mut seed)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_output_is_that_of_the_published_generator() {
        let mut state = 1_234_567;
        assert_eq!(super::first(state), 6_457_827_717_110_365_317);
        assert_eq!(super::next(&mut state), 6_457_827_717_110_365_317);
        assert_eq!(super::next(&mut state), 3_203_168_211_198_807_973);
        assert_eq!(super::next(&mut state), 9_817_491_932_198_370_423);
    }
}
