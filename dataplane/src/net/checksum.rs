//! The Internet checksum (RFC 1071): the ones' complement sum of 16-bit words.
//!
//! The code adds eight bytes at a time in little-endian order, and swaps the bytes of the result at the end. The sum
//! does not depend on the byte order (RFC 1071, 2 B).

#[allow(unsafe_code, reason = "selects vector instructions; see its header")]
mod ffi;

use core::net::Ipv4Addr;

use zerocopy::byteorder::network_endian::U16;

use super::wire::PROTOCOL_UDP;

/// The unit of the vector code.
type Block = [u8; 128];

/// Below this length, the setup of the vector code costs more than it saves.
const VECTOR_MIN: usize = 256;

/// An uncomplemented sum of 16-bit words. Partial sums can be added.
///
/// It is kept as a ones' complement sum of little-endian 64-bit words, which folds to the same value.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sum(u64);

impl Sum {
    /// The empty sum.
    pub const ZERO: Self = Self(0);

    /// Sums bytes that start at an even offset. An odd last byte is padded with zero.
    #[inline]
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self::ZERO.and_bytes(bytes)
    }

    /// Adds bytes that start at an even offset. This makes no call unless there are many.
    #[inline(always)]
    pub(super) fn and_bytes(self, bytes: &[u8]) -> Self {
        if bytes.len() >= VECTOR_MIN { self.and_many(bytes) } else { self.and_few(bytes) }
    }

    #[inline(never)]
    fn and_many(self, bytes: &[u8]) -> Self {
        let (blocks, rest) = bytes.as_chunks();
        self.and_few(rest).and(ffi::sum_widest(blocks))
    }

    #[inline(always)]
    fn and_few(mut self, mut bytes: &[u8]) -> Self {
        // Pieces of a fixed size need no loop and no variable-length copy.
        while self.add_piece::<64>(&mut bytes) {}
        self.add_piece::<32>(&mut bytes);
        self.add_piece::<16>(&mut bytes);
        self.add_piece::<8>(&mut bytes);
        if !bytes.is_empty() {
            self.add_piece::<4>(&mut bytes);
            self.add_piece::<2>(&mut bytes);
            self.add_piece::<1>(&mut bytes);
        }
        self
    }

    /// Copies short byte strings to `out`, one after the other, and sums their concatenation. They must fit.
    #[inline(always)]
    pub(super) fn of_copies(head: &[u8], tail: &[u8], out: &mut [u8]) -> Self {
        let (for_head, for_tail) = out[..head.len() + tail.len()].split_at_mut(head.len());
        let sum = Self::of_copy(head, for_head);
        if tail.is_empty() {
            return sum;
        }
        sum.and(Self::of_copy(tail, for_tail).at(head.len()))
    }

    /// Copies and sums in one pass, without a call. Both slices have the same length.
    #[inline(always)]
    fn of_copy(mut bytes: &[u8], mut out: &mut [u8]) -> Self {
        let mut sum = Self::ZERO;
        while sum.copy_piece::<64>(&mut bytes, &mut out) {}
        sum.copy_piece::<32>(&mut bytes, &mut out);
        sum.copy_piece::<16>(&mut bytes, &mut out);
        sum.copy_piece::<8>(&mut bytes, &mut out);
        if !bytes.is_empty() {
            sum.copy_piece::<4>(&mut bytes, &mut out);
            sum.copy_piece::<2>(&mut bytes, &mut out);
            sum.copy_piece::<1>(&mut bytes, &mut out);
        }
        sum
    }

    /// Moves the first `N` bytes of `rest` into the sum. Returns false if there are fewer.
    #[inline(always)]
    fn add_piece<const N: usize>(&mut self, rest: &mut &[u8]) -> bool {
        let Some((piece, behind)) = rest.split_first_chunk::<N>() else { return false };
        (*self, *rest) = (self.and_words(piece), behind);
        true
    }

    /// Like [`Self::add_piece`], and also writes the bytes to the front of `out`, which it then advances.
    #[inline(always)]
    fn copy_piece<const N: usize>(&mut self, rest: &mut &[u8], out: &mut &mut [u8]) -> bool {
        let Some((piece, behind)) = rest.split_first_chunk::<N>() else { return false };
        (*self, *rest) = (self.and_words(piece), behind);
        let (copy, behind) = core::mem::take(out).split_at_mut(N);
        copy.copy_from_slice(piece);
        *out = behind;
        true
    }

    /// Adds bytes whose number is a constant, with one instruction for each eight.
    #[inline(always)]
    pub(super) fn and_words(self, bytes: &[u8]) -> Self {
        let (words, short) = bytes.as_chunks::<8>();
        let (mut sum, mut carry) = (self.0, false);
        for &word in words {
            (sum, carry) = sum.carrying_add(u64::from_le_bytes(word), carry);
        }
        if !short.is_empty() {
            let mut word = [0; 8];
            word[..short.len()].copy_from_slice(short);
            (sum, carry) = sum.carrying_add(u64::from_le_bytes(word), carry);
        }
        // The first addition cannot give all ones with a carry, so no later one can, and this does not wrap.
        Self(sum.wrapping_add(carry.into()))
    }

    /// Sums the concatenation of two byte strings.
    #[inline]
    #[must_use]
    pub fn of_both(head: &[u8], tail: &[u8]) -> Self {
        if tail.is_empty() {
            return Self::of(head);
        }
        Self::of(tail).at(head.len()).and_bytes(head)
    }

    /// The sum of the same bytes if they start at `offset`. At an odd offset, each byte is in the other half of its
    /// word (RFC 1071, 2 B).
    #[inline(always)]
    fn at(self, offset: usize) -> Self {
        if offset.is_multiple_of(2) { self } else { Self(self.0.rotate_left(8)) }
    }

    /// Adds another sum.
    #[inline]
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let (sum, carry) = self.0.overflowing_add(other.0);
        Self(sum.wrapping_add(carry.into()))
    }

    /// Adds a word.
    #[inline]
    #[must_use]
    pub fn and_word(self, word: u16) -> Self {
        self.and(Self(word.swap_bytes().into()))
    }

    /// Adds an IPv4 address.
    #[inline]
    #[must_use]
    pub fn and_address(self, address: Ipv4Addr) -> Self {
        self.and(Self(u32::from_le_bytes(address.octets()).into()))
    }

    /// The folded, uncomplemented sum. Checksum offload expects it in the checksum field.
    #[inline]
    #[must_use]
    pub fn value(self) -> u16 {
        fold(self.0).swap_bytes()
    }

    /// The checksum.
    #[inline]
    #[must_use]
    pub fn checksum(self) -> u16 {
        !self.value()
    }

    /// The UDP checksum. A computed zero is sent as all ones, because zero means "no checksum" (RFC 768).
    #[inline]
    #[must_use]
    pub fn udp_checksum(self) -> u16 {
        match self.checksum() {
            0 => 0xffff,
            sum => sum,
        }
    }

    /// Whether this sum, taken over data that includes its checksum field, shows a correct checksum.
    #[inline]
    #[must_use]
    pub fn is_intact(self) -> bool {
        self.0 != 0 && self.is_zero_or_intact()
    }

    /// Like [`Self::is_intact`], for data that is known to have a nonzero byte.
    #[inline(always)]
    pub(super) fn is_zero_or_intact(self) -> bool {
        // Folding keeps the remainder by 0xffff, and gives zero only for zero. Multiplying by the inverse modulo 2^64
        // divides a multiple exactly, and maps any other number above the largest quotient.
        const INVERSE: u64 = 0xfffe_fffe_fffe_ffff;
        const _: () = assert!(INVERSE.wrapping_mul(0xffff) == 1);
        self.0.wrapping_mul(INVERSE) <= u64::MAX / 0xffff
    }
}

/// The folded sum of two words.
#[inline(always)]
pub(super) fn add_words(one: U16, other: U16) -> U16 {
    let [one, other] = [one, other].map(|word| u16::from_le_bytes(word.to_bytes()));
    let (sum, carry) = one.overflowing_add(other);
    U16::from_bytes(sum.wrapping_add(carry.into()).to_le_bytes())
}

/// UDP's pseudo-header (RFC 768); `len` is that of header and payload.
pub(super) fn udp_pseudo_header(from: Ipv4Addr, to: Ipv4Addr, len: u16) -> Sum {
    Sum::ZERO.and_address(from).and_address(to).and_word(u16::from(PROTOCOL_UDP)).and_word(len)
}

/// The sum of the 32-bit words, for up to 32 GiB. The compiler vectorizes the loop.
#[inline(always)]
fn sum_blocks(blocks: &[Block]) -> Sum {
    let (mut whole, mut high) = (0_u64, 0_u64);
    for &word in blocks.as_flattened().as_chunks::<8>().0 {
        let word = u64::from_le_bytes(word);
        whole = whole.wrapping_add(word);
        high = high.wrapping_add(word >> 32);
    }
    // Subtracting the high halves once is cheaper than masking each word.
    Sum(whole.wrapping_sub(high << 32)).and(Sum(high))
}

/// Folds a sum to 16 bits. Adding a value to its own rotation by half puts the sum of both halves, including the
/// end-around carry, into the upper half.
#[inline]
fn fold(sum: u64) -> u16 {
    let sum = (sum.wrapping_add(sum.rotate_left(32)) >> 32) as u32;
    (sum.wrapping_add(sum.rotate_left(16)) >> 16) as u16
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The reference implementation, one word at a time.
    fn slow(bytes: &[u8]) -> u16 {
        let mut sum = 0_u64;
        for pair in bytes.chunks(2) {
            sum += u64::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]));
        }
        while sum > 0xffff {
            sum = (sum >> 16) + (sum & 0xffff);
        }
        u16::try_from(sum).unwrap()
    }

    /// RFC 1071, section 3: the sum of these bytes is ddf2.
    #[test]
    fn the_example_of_rfc_1071() {
        let bytes = [0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7];
        assert_eq!(Sum::of(&bytes).value(), 0xddf2);
        assert_eq!(Sum::of(&bytes).checksum(), 0x220d);
        // "Byte-by-byte" with an odd boundary: 0001 f203 f4 | f5 f6f7.
        assert_eq!(Sum::of_both(&bytes[..5], &bytes[5..]).value(), 0xddf2);
    }

    /// RFC 1624, section 4 corrects what an update may give: a sum of all ones is intact, and checksum 0.
    #[test]
    fn all_ones_is_intact() {
        assert!(Sum::of(&[0xff; 1500]).is_intact());
        assert_eq!(Sum::of(&[0xff; 1500]).checksum(), 0);
        assert_eq!(Sum::of(&[0xff; 1500]).udp_checksum(), 0xffff);
        assert!(!Sum::of(&[0; 20]).is_intact());
    }

    proptest! {
        #[test]
        fn fast_is_slow(bytes in proptest::collection::vec(any::<u8>(), 0..900), cut in 0_usize..900) {
            let cut = cut.min(bytes.len());
            prop_assert_eq!(Sum::of(&bytes).value(), slow(&bytes));
            prop_assert!(Sum::of(&bytes).and_word(!slow(&bytes)).is_intact());
            prop_assert_eq!(Sum::of(&bytes).is_intact(), slow(&bytes) == 0xffff);
            prop_assert_eq!(Sum::of_both(&bytes[..cut], &bytes[cut..]).value(), slow(&bytes));
        }

        #[test]
        fn a_copy_has_the_same_bytes_and_sum(bytes in proptest::collection::vec(any::<u8>(), 1..300), cut in 0_usize..300) {
            let (head, tail) = bytes.split_at(cut.min(bytes.len()));
            let mut out = vec![7; bytes.len() + 9];
            prop_assert_eq!(Sum::of_copies(head, tail, &mut out).value(), slow(&bytes));
            prop_assert_eq!(&out, &[&bytes[..], &[7; 9]].concat());
        }

        #[test]
        fn fast_is_slow_where_all_words_are_large(len in 0_usize..20_000, byte in 0xf0_u8..) {
            let bytes = vec![byte; len];
            prop_assert_eq!(Sum::of(&bytes).value(), slow(&bytes));
        }
    }
}
