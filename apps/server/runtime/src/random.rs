//! The server's only source of randomness: the key stream of ChaCha20 (RFC 8439, with a 64-bit counter).

#[derive(Debug, Default)]
pub(crate) struct Random {
    key: [u32; 8],
    counter: u64,
}

impl Random {
    pub(crate) fn new(seed: &[u8]) -> Self {
        let mut key = [0; 8];
        for (word, &four) in key.iter_mut().zip(seed.as_chunks().0) {
            *word = u32::from_le_bytes(four);
        }
        Self { key, counter: 0 }
    }

    pub(crate) fn block(&mut self) -> [u8; 64] {
        let mut input = [0; 16];
        input[..4].copy_from_slice(&[0x6170_7865, 0x3320_646e, 0x7962_2d32, 0x6b20_6574]);
        input[4..12].copy_from_slice(&self.key);
        (input[12], input[13]) = (self.counter as u32, (self.counter >> 32) as u32);
        self.counter += 1;
        let mut state = input;
        for round in 0..20 {
            for a in 0..4 {
                // Even rounds mix the columns, and odd rounds the diagonals.
                let [b, c, d] = [1, 2, 3].map(|row| 4 * row + (a + row * (round % 2)) % 4);
                for (sum, addend, target, bits) in
                    [(a, b, d, 16), (c, d, b, 12), (a, b, d, 8), (c, d, b, 7)]
                {
                    state[sum] = state[sum].wrapping_add(state[addend]);
                    state[target] = (state[target] ^ state[sum]).rotate_left(bits);
                }
            }
        }
        core::array::from_fn(|at| state[at / 4].wrapping_add(input[at / 4]).to_le_bytes()[at % 4])
    }
}
