//! The checksum of RDB files and `DUMP` payloads: CRC-64 with the Jones polynomial, reflected, starting from 0.

const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

static TABLE: [u64; 256] = {
    let (mut table, mut byte) = ([0; 256], 0);
    while byte < 256 {
        let (mut sum, mut bit) = (byte as u64, 0);
        while bit < 8 {
            sum = (sum >> 1) ^ (POLYNOMIAL * (sum & 1));
            bit += 1;
        }
        table[byte] = sum;
        byte += 1;
    }
    table
};

/// Continues the checksum `sum` over `bytes`.
pub(crate) fn update(mut sum: u64, mut bytes: &[u8]) -> u64 {
    while let [byte, rest @ ..] = bytes {
        sum = TABLE[((sum ^ *byte as u64) & 0xff) as usize] ^ (sum >> 8);
        bytes = rest;
    }
    sum
}
