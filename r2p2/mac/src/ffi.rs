//! The tag on x86-64: POLYVAL with carry-less multiplication in vectors of 128, 256 or 512 bits, and then AES-NI.
//!
//! The crate `polyval` has only the narrowest form, and reduces after every four blocks. Here each block of a group is
//! multiplied by its own power of the key, so the products are independent, and a group needs one reduction.
//!
//! POLYVAL's product is `m · h · x⁻¹²⁸`. Let `m = m₁x⁶⁴ + m₀`, and let `d = h · x⁻⁶⁴` be precomputed. The product is
//! then `(m₁h₁ + m₀d₁) + (m₁h₀ + m₀d₀) · x⁻⁶⁴`. Both brackets are summed over a group before the second is shifted.
//!
//! The hash stays in a register for its encryption. A call of the crate `aes` would cost as much as a short hash.
//!
//! A [`Powers`] exists only on a CPU that has the instructions of its width. All loads go through references to arrays.

use alloc::boxed::Box;
use core::arch::x86_64::{
    __cpuid_count, __m128i, __m256i, __m512i, _mm_aesenc_si128, _mm_aesenclast_si128,
    _mm_and_si128, _mm_clmulepi64_si128, _mm_set_epi64x, _mm_set1_epi32, _mm_setzero_si128,
    _mm_shuffle_epi8, _mm_shuffle_epi32, _mm_slli_si128, _mm_xor_si128, _mm256_castsi256_si128,
    _mm256_clmulepi64_epi128, _mm256_extracti128_si256, _mm256_setzero_si256, _mm256_xor_si256,
    _mm512_castsi512_si256, _mm512_clmulepi64_epi128, _mm512_extracti64x4_epi64,
    _mm512_setzero_si512, _mm512_xor_si512,
};
use core::mem::transmute;
use core::sync::atomic::AtomicU8;
use core::sync::atomic::Ordering::Relaxed;

use zeroize::Zeroize as _;

cpufeatures::new!(has_128, "aes", "avx", "pclmulqdq");
cpufeatures::new!(has_avx2, "aes", "avx", "pclmulqdq", "avx2");
cpufeatures::new!(has_512, "aes", "avx", "pclmulqdq", "avx2", "vpclmulqdq", "avx512f");

/// The crate `cpufeatures` reports VPCLMULQDQ only with AVX-512, which Zen 3 and Intel's desktop CPUs lack.
fn has_256() -> bool {
    /// 0 until the first call. CPUID is slow in a virtual machine.
    static KNOWN: AtomicU8 = AtomicU8::new(0);
    if KNOWN.load(Relaxed) == 0 {
        let has_it = has_avx2::get() && __cpuid_count(7, 0).ecx & 1 << 10 != 0;
        KNOWN.store(1 + u8::from(has_it), Relaxed);
    }
    KNOWN.load(Relaxed) == 2
}

/// The size of a vector.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Width {
    Bits512,
    Bits256,
    Bits128,
}

/// All widths, widest first.
pub(crate) const WIDTHS: [Width; 3] = [Width::Bits512, Width::Bits256, Width::Bits128];

/// Blocks between two reductions.
const GROUP: usize = 32;

/// Fewer blocks than this are multiplied one by one, because adding up the lanes of a vector would take longer.
const WIDE_FROM: usize = 8;

type Block = [u8; 16];

/// Four blocks.
type Line = [u8; 64];

/// The index of a whole group's first power. It begins a cache line.
const START: usize = 4;

/// The index of the key itself.
const END: usize = START + GROUP - 1;

/// The powers of a key, descending to the first. The last group can have one more block than the others.
#[repr(C, align(64))]
pub(crate) struct Powers {
    h: [Block; END + 1],
    d: [Block; END + 1],
    /// The round keys of AES-128.
    rounds: [Block; 11],
    width: Width,
}

/// The last block of the hash: the length of the message in bits.
#[target_feature(enable = "avx")]
#[inline]
fn length_block(bytes: &[u8]) -> __m128i {
    _mm_set_epi64x(0, (bytes.len() as u64).wrapping_mul(8).cast_signed())
}

/// A sum of products, whose value is `high + low · x⁻⁶⁴`.
#[derive(Clone, Copy)]
struct Sum {
    high: __m128i,
    low: __m128i,
}

impl Powers {
    /// Expands the keys of the polynomial and of the cipher. Returns `None` if this CPU lacks the instructions.
    pub(crate) fn new(keys: [Block; 2], width: Width) -> Option<Box<Self>> {
        let is_supported = match width {
            Width::Bits512 => has_512::get(),
            Width::Bits256 => has_256(),
            Width::Bits128 => has_128::get(),
        };
        let empty = [[0; 16]; END + 1];
        let mut powers = is_supported
            .then(|| Box::new(Self { h: empty, d: empty, rounds: [[0; 16]; 11], width }))?;
        powers.set_keys(keys);
        Some(powers)
    }

    /// Replaces both keys.
    pub(crate) fn set_keys(&mut self, keys: [Block; 2]) {
        // SAFETY: `new` has checked the CPU. Every width includes AES, AVX and PCLMULQDQ.
        unsafe { self.expand(keys) }
    }

    pub(crate) fn wipe(&mut self) {
        self.h.zeroize();
        self.d.zeroize();
        self.rounds.zeroize();
    }

    /// The tag of `bytes`, little endian.
    #[inline]
    pub(crate) fn tag(&self, bytes: &[u8]) -> u128 {
        // SAFETY: `new` has checked the CPU.
        unsafe { self.hash_and_encrypt::<false>(bytes, 0) }
    }

    /// The same, with `mask` XORed into the hash before its encryption.
    #[inline]
    pub(crate) fn masked_tag(&self, mask: u128, bytes: &[u8]) -> u128 {
        // SAFETY: `new` has checked the CPU.
        unsafe { self.hash_and_encrypt::<true>(bytes, mask) }
    }

    /// The hash of `bytes`, padded with zeros to whole blocks, and of the block `last`.
    #[cfg(test)]
    pub(crate) fn hash(&self, bytes: &[u8], last: &Block) -> Block {
        // SAFETY: `new` has checked the CPU.
        store(unsafe { self.hash_long(bytes, load(last)) })
    }

    #[target_feature(enable = "aes,avx,pclmulqdq")]
    fn expand(&mut self, [key, cipher_key]: [Block; 2]) {
        let shifted = |power| store(shift(load(&power)));
        (self.h[END], self.d[END], self.rounds) = (key, shifted(key), round_keys(cipher_key));
        for at in (0..END).rev() {
            let power = store(self.add(Sum::new(), load(&self.h[at + 1]), END).reduce());
            (self.h[at], self.d[at]) = (power, shifted(power));
        }
    }

    /// A vector as an argument or a result would pass through memory, and its load would wait for all earlier stores.
    #[target_feature(enable = "aes,avx,pclmulqdq")]
    fn hash_and_encrypt<const MASKS: bool>(&self, bytes: &[u8], mask: u128) -> u128 {
        if !(16..16 * WIDE_FROM).contains(&bytes.len()) {
            return self.long_tag(bytes, if MASKS { mask } else { 0 });
        }
        let hash = self.hash_short::<MASKS>(bytes, length_block(bytes));
        self.encrypt(if MASKS { _mm_xor_si128(hash, load(&mask.to_le_bytes())) } else { hash })
    }

    /// A separate function, so that a short message needs no stack frame.
    #[target_feature(enable = "aes,avx,pclmulqdq")]
    #[inline(never)]
    fn long_tag(&self, bytes: &[u8], mask: u128) -> u128 {
        let hash = self.hash_long(bytes, length_block(bytes));
        self.encrypt(_mm_xor_si128(hash, load(&mask.to_le_bytes())))
    }

    #[target_feature(enable = "aes,avx")]
    #[inline]
    fn encrypt(&self, hash: __m128i) -> u128 {
        let [first, middle @ .., last] = &self.rounds;
        let mut block =
            _mm_xor_si128(_mm_and_si128(hash, _mm_set_epi64x(i64::MAX, -1)), load(first));
        for key in middle {
            block = _mm_aesenc_si128(block, load(key));
        }
        u128::from_le_bytes(store(_mm_aesenclast_si128(block, load(last))))
    }

    /// For 16 bytes or more, in at most [`WIDE_FROM`] blocks. `MASKS` gives each caller a copy, which it inlines.
    #[target_feature(enable = "avx,pclmulqdq")]
    #[inline]
    fn hash_short<const MASKS: bool>(&self, bytes: &[u8], last: __m128i) -> __m128i {
        // From the end, so that the powers have constant places and the compiler unrolls the loop.
        let (blocks, _) = bytes[..bytes.len() - 1].as_chunks();
        let end = padded_end(bytes, bytes.len() - 16 * blocks.len());
        let mut sum = self.add(self.add(Sum::new(), last, END), end, END - 1);
        for back in 1..WIDE_FROM {
            let Some(at) = blocks.len().checked_sub(back) else { break };
            sum = self.add(sum, load(&blocks[at]), END - 1 - back);
        }
        sum.reduce()
    }

    /// For any length.
    #[target_feature(enable = "avx,pclmulqdq")]
    #[inline]
    fn hash_long(&self, bytes: &[u8], last: __m128i) -> __m128i {
        let (groups, rest) = bytes.as_chunks::<{ 16 * GROUP }>();
        let mut hash = _mm_setzero_si128();
        for group in groups {
            hash = self.add(self.sum_lines(group.as_chunks().0, START), hash, START).reduce();
        }
        let (first, (lines, rest)) = (END - rest.len().div_ceil(16), rest.as_chunks());
        let sum = if lines.is_empty() { Sum::new() } else { self.sum_lines(lines, first) };
        self.finish(self.add(sum, hash, first), bytes, rest, first + 4 * lines.len(), last)
    }

    /// Adds `rest`, which is the end of `bytes`, with the powers from index `first` on. Then adds `last`, and reduces.
    #[target_feature(enable = "avx,pclmulqdq")]
    #[inline]
    fn finish(&self, sum: Sum, bytes: &[u8], rest: &[u8], first: usize, last: __m128i) -> __m128i {
        let (blocks, partial) = rest.as_chunks();
        let mut sum = self.add(sum, last, END);
        for ((block, h), d) in blocks.iter().zip(&self.h[first..]).zip(&self.d[first..]) {
            sum = sum.add(load(block), load(h), load(d));
        }
        if !partial.is_empty() {
            sum = self.add(sum, padded_end(bytes, partial.len()), END - 1);
        }
        sum.reduce()
    }

    /// Adds the product of `block` and the power at index `at`.
    #[target_feature(enable = "avx,pclmulqdq")]
    #[inline]
    fn add(&self, sum: Sum, block: __m128i, at: usize) -> Sum {
        sum.add(block, load(&self.h[at]), load(&self.d[at]))
    }

    /// The products of `lines` with the powers from index `first` on.
    #[inline(always)]
    fn sum_lines(&self, lines: &[Line], first: usize) -> Sum {
        let [h, d] = [&self.h, &self.d].map(|all| all[first..].as_flattened().as_chunks().0);
        // SAFETY: `new` has checked that the CPU has the instructions of this width.
        unsafe {
            match self.width {
                Width::Bits512 => sum_512(lines, h, d),
                Width::Bits256 => sum_256(lines, h, d),
                Width::Bits128 => sum_128(lines, h, d),
            }
        }
    }
}

impl Sum {
    #[target_feature(enable = "avx,pclmulqdq")]
    #[inline]
    fn new() -> Self {
        Self { high: _mm_setzero_si128(), low: _mm_setzero_si128() }
    }

    #[target_feature(enable = "avx,pclmulqdq")]
    #[inline]
    fn add(self, m: __m128i, h: __m128i, d: __m128i) -> Self {
        let high = _mm_xor_si128(self.high, _mm_clmulepi64_si128::<0x11>(m, h));
        let low = _mm_xor_si128(self.low, _mm_clmulepi64_si128::<0x01>(m, h));
        Self {
            high: _mm_xor_si128(high, _mm_clmulepi64_si128::<0x10>(m, d)),
            low: _mm_xor_si128(low, _mm_clmulepi64_si128::<0x00>(m, d)),
        }
    }

    #[target_feature(enable = "avx,pclmulqdq")]
    #[inline]
    fn reduce(self) -> __m128i {
        _mm_xor_si128(self.high, shift(self.low))
    }
}

/// The key schedule of AES-128 (FIPS 197, section 5.2).
#[target_feature(enable = "aes,avx")]
#[inline]
pub(crate) fn round_keys(key: Block) -> [Block; 11] {
    let mut keys = [key; 11];
    for (round, constant) in (1..).zip([0x01, 0x02, 0x04, 0x08, 0x10, 0x20, 0x40, 0x80, 0x1b, 0x36])
    {
        let before = load(&keys[round - 1]);
        // With the rotated last word in all four columns, a last round only substitutes it and adds the constant. That
        // is faster than the instruction AESKEYGENASSIST.
        let rotated = _mm_shuffle_epi8(before, _mm_set1_epi32(0x0c0f_0e0d));
        let substituted = _mm_aesenclast_si128(rotated, _mm_set1_epi32(constant));
        // Each word is the sum of the words up to it.
        let sums = _mm_xor_si128(before, _mm_slli_si128::<4>(before));
        let sums = _mm_xor_si128(sums, _mm_slli_si128::<8>(sums));
        keys[round] = store(_mm_xor_si128(sums, substituted));
    }
    keys
}

/// Multiplies by `x⁻⁶⁴`, modulo `x¹²⁸ + x¹²⁷ + x¹²⁶ + x¹²¹ + 1`.
#[target_feature(enable = "avx,pclmulqdq")]
#[inline]
fn shift(value: __m128i) -> __m128i {
    let middle_terms = _mm_set_epi64x(0, 0xC2 << 56);
    let swapped = _mm_shuffle_epi32::<0b01_00_11_10>(value);
    _mm_xor_si128(swapped, _mm_clmulepi64_si128::<0x00>(value, middle_terms))
}

/// The last `len` bytes, 1 to 16, and zeros.
#[target_feature(enable = "avx,pclmulqdq")]
#[inline]
fn padded_end(bytes: &[u8], len: usize) -> __m128i {
    /// A shuffle selects the byte with the given index, or zero for 0x80.
    const SELECT: [Block; 2] = [[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15], [0x80; 16]];
    let Some(end) = bytes.last_chunk() else {
        let block = bytes.iter().rfold(0, |block, &byte| block << 8 | u128::from(byte));
        return load(&block.to_le_bytes());
    };
    _mm_shuffle_epi8(load(end), load_at(SELECT.as_flattened(), 16 - len))
}

#[target_feature(enable = "avx,pclmulqdq")]
fn sum_128(lines: &[Line], h: &[Line], d: &[Line]) -> Sum {
    let mut sum = Sum::new();
    for ((line, h), d) in lines.iter().zip(h).zip(d) {
        for at in [0, 16, 32] {
            // With an address for each half of a power, the multiplications read memory and need no separate loads.
            let m = load_at(line, at);
            let by_h = |half| _mm_clmulepi64_si128::<0x01>(m, load_at(h, at + half));
            let by_d = |half| _mm_clmulepi64_si128::<0x00>(m, load_at(d, at + half));
            sum.high = _mm_xor_si128(sum.high, _mm_xor_si128(by_h(8), by_d(8)));
            sum.low = _mm_xor_si128(sum.low, _mm_xor_si128(by_h(0), by_d(0)));
        }
        sum = sum.add(load_at(line, 48), load_at(h, 48), load_at(d, 48));
    }
    sum
}

#[target_feature(enable = "avx2,pclmulqdq,vpclmulqdq")]
fn sum_256(lines: &[Line], h: &[Line], d: &[Line]) -> Sum {
    let (mut high, mut low) = (_mm256_setzero_si256(), _mm256_setzero_si256());
    for ((line, h), d) in lines.iter().zip(h).zip(d) {
        // SAFETY: the sizes are equal, and any bytes are a valid vector.
        let [m, h, d] = unsafe { transmute::<[Line; 3], [[__m256i; 2]; 3]>([*line, *h, *d]) };
        for ((m, h), d) in m.into_iter().zip(h).zip(d) {
            high = _mm256_xor_si256(high, _mm256_clmulepi64_epi128::<0x11>(m, h));
            high = _mm256_xor_si256(high, _mm256_clmulepi64_epi128::<0x10>(m, d));
            low = _mm256_xor_si256(low, _mm256_clmulepi64_epi128::<0x01>(m, h));
            low = _mm256_xor_si256(low, _mm256_clmulepi64_epi128::<0x00>(m, d));
        }
    }
    Sum { high: add_lanes(high), low: add_lanes(low) }
}

#[target_feature(enable = "avx512f,pclmulqdq,vpclmulqdq")]
fn sum_512(lines: &[Line], h: &[Line], d: &[Line]) -> Sum {
    let (mut high, mut low) = (_mm512_setzero_si512(), _mm512_setzero_si512());
    for ((line, h), d) in lines.iter().zip(h).zip(d) {
        // SAFETY: the sizes are equal, and any bytes are a valid vector.
        let [m, h, d] = unsafe { transmute::<[Line; 3], [__m512i; 3]>([*line, *h, *d]) };
        high = _mm512_xor_si512(high, _mm512_clmulepi64_epi128::<0x11>(m, h));
        high = _mm512_xor_si512(high, _mm512_clmulepi64_epi128::<0x10>(m, d));
        low = _mm512_xor_si512(low, _mm512_clmulepi64_epi128::<0x01>(m, h));
        low = _mm512_xor_si512(low, _mm512_clmulepi64_epi128::<0x00>(m, d));
    }
    let halves =
        |all| _mm256_xor_si256(_mm512_castsi512_si256(all), _mm512_extracti64x4_epi64::<1>(all));
    Sum { high: add_lanes(halves(high)), low: add_lanes(halves(low)) }
}

#[target_feature(enable = "avx2")]
#[inline]
fn add_lanes(both: __m256i) -> __m128i {
    _mm_xor_si128(_mm256_castsi256_si128(both), _mm256_extracti128_si256::<1>(both))
}

#[inline(always)]
fn load_at(bytes: &[u8], at: usize) -> __m128i {
    load(bytes[at..].first_chunk().unwrap_or_else(|| unreachable!("a block fits at {at}")))
}

#[inline(always)]
pub(crate) fn load(block: &Block) -> __m128i {
    // SAFETY: the sizes are equal, and any bytes are a valid vector.
    unsafe { transmute(*block) }
}

#[inline(always)]
pub(crate) fn store(vector: __m128i) -> Block {
    // SAFETY: the sizes are equal, and a vector has no padding.
    unsafe { transmute(vector) }
}
