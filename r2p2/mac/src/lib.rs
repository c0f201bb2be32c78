//! A MAC and keyed hash: the tag of AES-128-GCM-SIV (RFC 8452), with the message as associated data, no plaintext, and
//! an all-zero nonce.
//!
//! GCM-SIV tolerates nonce reuse, which reveals only whether two messages are equal. With a fixed nonce both subkeys
//! are derived once, whereas the crate `aes-gcm-siv` derives them for each message.
//!
//! The tag is the polynomial hash POLYVAL, followed by a block cipher. After `q` messages of at most `n` blocks, the
//! advantage in distinguishing it from a random function is about `n q² / 2¹²⁷`. That is 2⁻³⁰ after a year at a million
//! full packets per second.
//!
//! Invariants:
//! - M1. The polynomial's value never leaves this crate unencrypted. One such value would reveal its key.
//! - M2. Every CPU computes the same tag.
//!
//! The key must be secret. Anyone who has it can compute messages with equal tags.
//!
//! [`nonce`] has the same MAC with a nonce that changes, which keeps `q` small. [`cipher`] encrypts, and [`kdf`]
//! derives keys.
#![no_std]
#![deny(unsafe_code)]

extern crate alloc;

use alloc::boxed::Box;
use core::fmt;

use aes::Aes128Enc;
use aes::cipher::{BlockCipherEncrypt as _, KeyInit as _};
use polyval::universal_hash::UniversalHash as _;

pub mod cipher;
#[cfg(target_arch = "x86_64")]
#[allow(unsafe_code, reason = "vector instructions: see the header of the module")]
mod ffi;
pub mod kdf;
pub mod nonce;

/// An expanded key. `Debug` does not show it, and a drop wipes it.
pub struct FastMac(Keys);

/// The keys of the polynomial and of the cipher, in the form that this CPU's code needs.
enum Keys {
    #[cfg(target_arch = "x86_64")]
    Vector(Box<ffi::Powers>),
    Portable(Box<(polyval::Polyval, Aes128Enc)>),
}

impl FastMac {
    /// Derives the subkeys as in section 4 of the RFC, and selects the code for this CPU.
    #[must_use]
    pub fn new(key: [u8; 16]) -> Self {
        let keys = subkeys(key, 0);
        #[cfg(target_arch = "x86_64")]
        if let Some(powers) = ffi::WIDTHS.into_iter().find_map(|it| ffi::Powers::new(keys, it)) {
            return Self(Keys::Vector(powers));
        }
        Self::portable(keys)
    }

    fn portable(keys: [[u8; 16]; 2]) -> Self {
        Self(Keys::Portable(Box::new(portable_keys(keys))))
    }

    fn wipe(&mut self) {
        match &mut self.0 {
            #[cfg(target_arch = "x86_64")]
            Keys::Vector(powers) => powers.wipe(),
            Keys::Portable(keys) => overwrite(&mut **keys, portable_keys([[0; 16]; 2])),
        }
    }

    /// Replaces the subkeys without an allocation.
    fn set_subkeys(&mut self, subkeys: [[u8; 16]; 2]) {
        match &mut self.0 {
            #[cfg(target_arch = "x86_64")]
            Keys::Vector(powers) => powers.set_keys(subkeys),
            Keys::Portable(keys) => **keys = portable_keys(subkeys),
        }
    }

    /// The tag of `bytes`.
    #[inline]
    #[must_use]
    pub fn mac(&self, bytes: &[u8]) -> [u8; 16] {
        let tag = match &self.0 {
            #[cfg(target_arch = "x86_64")]
            Keys::Vector(powers) => powers.tag(bytes),
            Keys::Portable(keys) => portable_tag(keys, 0, bytes),
        };
        tag.to_le_bytes()
    }

    /// The tag of `bytes` as a little-endian number, with `mask` XORed into the polynomial's value. The RFC does that
    /// with the nonce. The highest bit of `mask` has no effect.
    #[inline(always)]
    #[must_use]
    pub fn masked_mac(&self, mask: u128, bytes: &[u8]) -> u128 {
        match &self.0 {
            #[cfg(target_arch = "x86_64")]
            Keys::Vector(powers) => powers.masked_tag(mask, bytes),
            Keys::Portable(keys) => portable_tag(keys, mask, bytes),
        }
    }
}

impl Drop for FastMac {
    fn drop(&mut self) {
        self.wipe();
    }
}

/// Replaces a key of another crate with a blank one. The feature `zeroize` of those crates would also wipe the subkeys
/// of each packet, on the request path.
fn overwrite<T>(key: &mut T, blank: T) {
    *key = blank;
    zeroize::optimization_barrier(key);
}

/// The keys of the polynomial and of the cipher for a nonce, which is given as a little-endian number.
fn subkeys(key: [u8; 16], nonce: u128) -> [[u8; 16]; 2] {
    let mut blocks = [0, 1, 2, 3].map(|counter| (nonce << 32 | counter).to_le_bytes().into());
    Aes128Enc::new(&key.into()).encrypt_blocks(&mut blocks);
    [0, 2].map(|first| core::array::from_fn(|at| blocks[first + at / 8][at % 8]))
}

fn portable_keys([hash, cipher]: [[u8; 16]; 2]) -> (polyval::Polyval, Aes128Enc) {
    (polyval::Polyval::new(&hash.into()), Aes128Enc::new(&cipher.into()))
}

#[inline(never)]
fn portable_tag((key, cipher): &(polyval::Polyval, Aes128Enc), mask: u128, bytes: &[u8]) -> u128 {
    let mut hash = key.clone();
    hash.update_padded(bytes);
    hash.update(&[(8 * bytes.len() as u128).to_le_bytes().into()]);
    let hash = u128::from_le_bytes(hash.finalize().into()) ^ mask;
    let mut tag = (hash & (u128::MAX >> 1)).to_le_bytes().into();
    cipher.encrypt_block(&mut tag);
    u128::from_le_bytes(tag.into())
}

impl fmt::Debug for FastMac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FastMac(secret)")
    }
}

#[cfg(test)]
mod tests;
