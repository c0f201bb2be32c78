//! The tag of AES-128-GCM-SIV with the message as associated data, under a nonce that changes now and then.
//!
//! The RFC derives both subkeys from the nonce, so each nonce has a usage limit of its own. A [`Cache`] holds the subkeys
//! of one nonce. Any other nonce costs a derivation on the stack, so a receiver can take it from an unverified header.

use core::fmt;

use zeroize::Zeroizing;

use crate::cipher::Cipher;
use crate::{FastMac, subkeys};

/// A key for any nonce. A nonce is a little-endian number below 2⁹⁶. `Debug` does not show the key.
pub struct NonceMac {
    key: Zeroizing<u128>,
    cipher: Cipher,
}

/// The expanded subkeys of one key and nonce. It never affects a tag.
pub struct Cache {
    key: Zeroizing<u128>,
    nonce: u128,
    mac: FastMac,
}

impl NonceMac {
    /// Expands the key. It does not allocate.
    #[must_use]
    pub fn new(key: [u8; 16]) -> Self {
        Self { key: u128::from_le_bytes(key).into(), cipher: Cipher::new(key) }
    }

    /// The tag of `bytes`. It is several times faster if `cache` has this key and nonce.
    #[inline(always)]
    #[must_use]
    pub fn mac(&self, cache: &Cache, nonce: u128, bytes: &[u8]) -> [u8; 16] {
        if cache.has(self, nonce) {
            cache.mac.masked_mac(nonce, bytes).to_le_bytes()
        } else {
            self.uncached_mac(nonce, bytes)
        }
    }

    /// The tag of `bytes`.
    #[cold]
    #[must_use]
    pub fn uncached_mac(&self, nonce: u128, bytes: &[u8]) -> [u8; 16] {
        let [nonce @ .., _, _, _, _] = nonce.to_le_bytes();
        self.cipher.encrypt(&nonce, bytes, &mut [])
    }
}

impl Cache {
    /// Whether it holds the subkeys of this key and nonce.
    #[inline(always)]
    #[must_use]
    pub fn has(&self, key: &NonceMac, nonce: u128) -> bool {
        (self.nonce ^ nonce) | (*self.key ^ *key.key) == 0
    }

    /// Replaces the subkeys with those of this key and nonce. It does not allocate.
    #[cold]
    pub fn fill(&mut self, key: &NonceMac, nonce: u128) {
        self.set(*key.key, nonce);
    }

    fn set(&mut self, key: u128, nonce: u128) {
        (*self.key, self.nonce) = (key, nonce);
        self.mac.set_subkeys(subkeys(key.to_le_bytes(), nonce));
    }
}

impl Default for Cache {
    fn default() -> Self {
        Self { key: Zeroizing::new(0), nonce: 0, mac: FastMac::new([0; 16]) }
    }
}

impl Clone for Cache {
    fn clone(&self) -> Self {
        let mut clone = Self::default();
        clone.set(*self.key, self.nonce);
        clone
    }
}

impl fmt::Debug for NonceMac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NonceMac(secret)")
    }
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cache(secret)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected tag is from Python's `cryptography`.
    #[test]
    fn the_tag_is_that_of_independent_code_whatever_the_cache_holds() {
        let (key, other) = (NonceMac::new([1; 16]), NonceMac::new([2; 16]));
        let nonce = 0x0c0b_0a09_0807_0605_0403_0201;
        for mac in [FastMac::new([0; 16]), FastMac::portable([[0; 16]; 2])] {
            let mut cache = Cache { mac, ..Cache::default() };
            for (held, held_nonce, hits) in
                [(&other, nonce, false), (&key, 5, false), (&key, nonce, true)]
            {
                cache.fill(held, held_nonce);
                assert_eq!(cache.has(&key, nonce), hits);
                for cache in [&cache, &cache.clone()] {
                    let tag = u128::from_be_bytes(key.mac(cache, nonce, b"message"));
                    assert_eq!(tag, 0x89eb_a7fd_10dc_597f_5eec_3888_cf2b_eafd);
                }
            }
        }
    }
}
