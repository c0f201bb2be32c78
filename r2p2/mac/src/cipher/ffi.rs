//! AES-NI as the block cipher of the crate `aes-gcm-siv`, which still implements the mode.
//!
//! GCM-SIV expands a key and encrypts five single blocks for each packet. The crate `aes` selects its code for every
//! block, and cannot be inlined. That takes a third of a short packet's time.
//!
//! An [`AesNi`] is created only below the methods of [`Native`], which exists only on a CPU with these instructions.

use core::arch::x86_64::{_mm_aesenc_si128, _mm_aesenclast_si128, _mm_xor_si128};

use aes::cipher::consts::{U4, U16};
use aes::cipher::inout::{InOut, InOutBuf};
use aes::cipher::{
    Block, BlockCipherEncBackend, BlockCipherEncClosure, BlockCipherEncrypt, BlockSizeUser, Key,
    KeyInit, KeySizeUser, ParBlocks, ParBlocksSizeUser,
};
use aes_gcm_siv::{AeadInOut as _, AesGcmSiv, Error, Tag};

use super::Nonce;
use crate::ffi::{load, round_keys, store};

cpufeatures::new!(has_aes, "aes", "avx");

/// An expanded key.
pub(super) struct Native {
    encrypting: AesGcmSiv<AesNi<false>>,
    decrypting: AesGcmSiv<AesNi<true>>,
}

impl Native {
    /// Returns `None` if this CPU lacks the instructions.
    pub(super) fn new(key: [u8; 16]) -> Option<Self> {
        has_aes::get().then(|| Self {
            encrypting: AesGcmSiv::new(&key.into()),
            decrypting: AesGcmSiv::new(&key.into()),
        })
    }

    #[inline]
    pub(super) fn encrypt(
        &self,
        nonce: &Nonce,
        header: &[u8],
        payload: InOutBuf<'_, '_, u8>,
    ) -> Result<Tag, Error> {
        // SAFETY: `new` has checked the CPU.
        unsafe { self.encrypt_with_aes(nonce, header, payload) }
    }

    #[inline]
    pub(super) fn decrypt(
        &self,
        nonce: &Nonce,
        header: &[u8],
        payload: InOutBuf<'_, '_, u8>,
        tag: &Tag,
    ) -> Result<(), Error> {
        // SAFETY: `new` has checked the CPU.
        unsafe { self.decrypt_with_aes(nonce, header, payload, tag) }
    }

    /// Unlike a closure for [`with_aes`], a function gets its arguments in registers.
    #[target_feature(enable = "aes,avx")]
    fn encrypt_with_aes(
        &self,
        nonce: &Nonce,
        header: &[u8],
        payload: InOutBuf<'_, '_, u8>,
    ) -> Result<Tag, Error> {
        self.encrypting.encrypt_inout_detached(nonce.into(), header, payload)
    }

    #[target_feature(enable = "aes,avx")]
    fn decrypt_with_aes(
        &self,
        nonce: &Nonce,
        header: &[u8],
        payload: InOutBuf<'_, '_, u8>,
        tag: &Tag,
    ) -> Result<(), Error> {
        self.decrypting.decrypt_inout_detached(nonce.into(), header, payload, tag)
    }
}

/// Lets the compiler inline the AES instructions into the library's generic code.
#[target_feature(enable = "aes,avx")]
#[inline]
fn with_aes<T>(work: impl FnOnce() -> T) -> T {
    work()
}

/// The round keys of AES-128. With a type for each direction, the library's functions have one caller each, and are
/// inlined.
struct AesNi<const DECRYPTS: bool>([[u8; 16]; 11]);

impl<const DECRYPTS: bool> AesNi<DECRYPTS> {
    /// The blocks take each round in turn, so that their instructions overlap.
    #[target_feature(enable = "aes,avx")]
    #[inline]
    fn encrypt<const N: usize>(&self, blocks: &mut [Block<Self>; N]) {
        let [first, middle @ .., last] = &self.0;
        let mut states = [load(first); N];
        for (state, block) in states.iter_mut().zip(&*blocks) {
            *state = _mm_xor_si128(*state, load(&block.0));
        }
        for key in middle {
            for state in &mut states {
                *state = _mm_aesenc_si128(*state, load(key));
            }
        }
        for (state, block) in states.into_iter().zip(blocks) {
            block.0 = store(_mm_aesenclast_si128(state, load(last)));
        }
    }
}

impl<const DECRYPTS: bool> KeySizeUser for AesNi<DECRYPTS> {
    type KeySize = U16;
}

impl<const DECRYPTS: bool> BlockSizeUser for AesNi<DECRYPTS> {
    type BlockSize = U16;
}

impl<const DECRYPTS: bool> ParBlocksSizeUser for AesNi<DECRYPTS> {
    type ParBlocksSize = U4;
}

impl<const DECRYPTS: bool> KeyInit for AesNi<DECRYPTS> {
    #[inline(always)]
    fn new(key: &Key<Self>) -> Self {
        // SAFETY: see the header of the module.
        Self(unsafe { round_keys(key.0) })
    }
}

impl<const DECRYPTS: bool> BlockCipherEncrypt for AesNi<DECRYPTS> {
    #[inline(always)]
    fn encrypt_with_backend(&self, work: impl BlockCipherEncClosure<BlockSize = U16>) {
        // SAFETY: see the header of the module.
        unsafe { with_aes(|| work.call(self)) }
    }
}

impl<const DECRYPTS: bool> BlockCipherEncBackend for AesNi<DECRYPTS> {
    #[inline(always)]
    fn encrypt_block(&self, mut block: InOut<'_, '_, Block<Self>>) {
        let mut one = [block.clone_in()];
        // SAFETY: see the header of the module.
        unsafe { self.encrypt(&mut one) };
        [*block.get_out()] = one;
    }

    #[inline(always)]
    fn encrypt_par_blocks(&self, mut blocks: InOut<'_, '_, ParBlocks<Self>>) {
        let mut all = blocks.clone_in();
        // SAFETY: see the header of the module.
        unsafe { self.encrypt(&mut all.0) };
        *blocks.get_out() = all;
    }
}
