//! The checksum of RDB files and `DUMP` payloads.

use crc::{CRC_64_REDIS, Crc, Table};

static REDIS: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// Continues the checksum `sum` over `bytes`. The checksum of no bytes is 0.
pub(crate) fn update(sum: u64, bytes: &[u8]) -> u64 {
    // The algorithm is reflected, so the library reverses the initial value.
    let mut digest = REDIS.digest_with_initial(sum.reverse_bits());
    digest.update(bytes);
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::update;

    #[test]
    fn a_checksum_continues_over_several_parts() {
        assert_eq!(update(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
        assert_eq!(update(update(0, b"1234"), b"56789"), 0xe9c6_d914_c4b8_d9ca);
    }
}
