//! SipHash, as specified by Aumasson and Bernstein in "SipHash: a fast short-input PRF".

/// Hashes with `C` rounds per block and `D` final rounds.
pub(crate) fn hash<const C: usize, const D: usize>([k0, k1]: [u64; 2], bytes: &[u8]) -> u64 {
    let word = |text: &[u8; 8]| u64::from_be_bytes(*text);
    let mut state = [
        k0 ^ word(b"somepseu"),
        k1 ^ word(b"dorandom"),
        k0 ^ word(b"lygenera"),
        k1 ^ word(b"tedbytes"),
    ];
    let (blocks, tail) = bytes.as_chunks::<8>();
    let mut last = [0; 8];
    last[..tail.len()].copy_from_slice(tail);
    last[7] = bytes.len().to_le_bytes()[0];
    for block in blocks.iter().chain([&last]).map(|block| u64::from_le_bytes(*block)) {
        state[3] ^= block;
        (0..C).for_each(|_| round(&mut state));
        state[0] ^= block;
    }
    state[2] ^= 0xff;
    (0..D).for_each(|_| round(&mut state));
    state.into_iter().fold(0, |all, word| all ^ word)
}

fn round(state: &mut [u64; 4]) {
    let mut mix = |sum: usize, other: usize, bits: u32, sum_bits: u32| {
        state[sum] = state[sum].wrapping_add(state[other]);
        state[other] = state[other].rotate_left(bits) ^ state[sum];
        state[sum] = state[sum].rotate_left(sum_bits);
    };
    mix(0, 1, 13, 32);
    mix(2, 3, 16, 0);
    mix(0, 3, 21, 0);
    mix(2, 1, 17, 32);
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_example_of_the_paper_has_its_hash() {
        let (key, message): (_, Vec<u8>) =
            ([0x0706_0504_0302_0100, 0x0f0e_0d0c_0b0a_0908], (0..15).collect());
        assert_eq!(super::hash::<2, 4>(key, &message), 0xa129_ca61_49be_45e5);
    }
}
