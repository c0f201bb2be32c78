//! Authenticated encryption with AES-128-GCM-SIV (RFC 8452), from the crate `aes-gcm-siv`.
//!
//! A repeated nonce reveals only whether two messages, with their headers, are equal. A caller can therefore take the
//! nonce from a packet's header, and needs no state that a fork, a cloned machine or a restored backup could repeat.

use core::fmt;

use aes::Aes128Enc;
use aes_gcm_siv::aead::inout::InOutBuf;
use aes_gcm_siv::{AeadInOut as _, AesGcmSiv, Error, KeyInit as _, Tag};

use crate::overwrite;

#[cfg(target_arch = "x86_64")]
#[allow(unsafe_code, reason = "AES instructions: see the header of the module")]
mod ffi;

/// It should differ between the messages of a key, because the cipher's usage limits apply to each nonce.
pub type Nonce = [u8; 12];

/// An expanded key. `Debug` does not show it, and a drop wipes it.
pub struct Cipher(Key);

/// The key in the form that this CPU's code needs.
#[allow(clippy::large_enum_variant, reason = "a key for one packet must not allocate")]
enum Key {
    #[cfg(target_arch = "x86_64")]
    Native(ffi::Native),
    Portable(AesGcmSiv<Aes128Enc>),
}

impl Cipher {
    /// Expands the key. It does not allocate.
    #[must_use]
    pub fn new(key: [u8; 16]) -> Self {
        #[cfg(target_arch = "x86_64")]
        if let Some(native) = ffi::Native::new(key) {
            return Self(Key::Native(native));
        }
        Self::portable(key)
    }

    fn portable(key: [u8; 16]) -> Self {
        Self(Key::Portable(AesGcmSiv::new(&key.into())))
    }

    fn wipe(&mut self) {
        match &mut self.0 {
            #[cfg(target_arch = "x86_64")]
            Key::Native(key) => {
                if let Some(blank) = ffi::Native::new([0; 16]) {
                    overwrite(key, blank);
                }
            }
            Key::Portable(key) => overwrite(key, AesGcmSiv::new(&[0; 16].into())),
        }
    }

    /// Encrypts `payload` in place. Returns the tag, which covers `header` too.
    ///
    /// # Panics
    ///
    /// If a part is longer than 64 GiB.
    #[must_use]
    #[inline]
    pub fn encrypt(&self, nonce: &Nonce, header: &[u8], payload: &mut [u8]) -> [u8; 16] {
        let tag = match &self.0 {
            #[cfg(target_arch = "x86_64")]
            Key::Native(key) => key.encrypt(nonce, header, payload.into()),
            Key::Portable(key) => encrypt_portably(key, nonce, header, payload.into()),
        };
        tag.unwrap_or_else(|_| panic!("a message exceeds the cipher's limit")).into()
    }

    /// Decrypts `payload` into `out`, which has the same length. Returns whether the message is authentic. If not, `out`
    /// holds no plaintext.
    #[must_use]
    #[inline]
    pub fn decrypt(
        &self,
        nonce: &Nonce,
        (header, payload, tag): (&[u8], &[u8], &[u8; 16]),
        out: &mut [u8],
    ) -> bool {
        let (Ok(buffers), tag) = (InOutBuf::new(payload, out), tag.into()) else { return false };
        let result = match &self.0 {
            #[cfg(target_arch = "x86_64")]
            Key::Native(key) => key.decrypt(nonce, header, buffers, tag),
            Key::Portable(key) => decrypt_portably(key, nonce, header, buffers, tag),
        };
        if result.is_err() {
            // The library encrypts a refused message again only if it decrypts in place.
            out.fill(0);
        }
        result.is_ok()
    }
}

impl Drop for Cipher {
    fn drop(&mut self) {
        self.wipe();
    }
}

#[inline(never)]
fn encrypt_portably(
    key: &AesGcmSiv<Aes128Enc>,
    nonce: &Nonce,
    header: &[u8],
    payload: InOutBuf<'_, '_, u8>,
) -> Result<Tag, Error> {
    key.encrypt_inout_detached(nonce.into(), header, payload)
}

#[inline(never)]
fn decrypt_portably(
    key: &AesGcmSiv<Aes128Enc>,
    nonce: &Nonce,
    header: &[u8],
    payload: InOutBuf<'_, '_, u8>,
    tag: &Tag,
) -> Result<(), Error> {
    key.decrypt_inout_detached(nonce.into(), header, payload, tag)
}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cipher(secret)")
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use alloc::vec::Vec;

    use super::*;

    type New = fn([u8; 16]) -> Cipher;

    fn bytes(digits: &str) -> Vec<u8> {
        let pairs = digits.as_bytes().chunks(2).map(|pair| str::from_utf8(pair).unwrap());
        pairs.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect()
    }

    /// From appendix C.1 of RFC 8452: key, nonce, associated data, plaintext, and ciphertext with tag.
    #[rustfmt::skip]
    const PUBLISHED: [[&str; 5]; 6] = [
        ["01000000000000000000000000000000", "030000000000000000000000", "",
         "",
         "dc20e2d83f25705bb49e439eca56de25"],
        ["01000000000000000000000000000000", "030000000000000000000000", "",
         "0100000000000000",
         "b5d839330ac7b786578782fff6013b815b287c22493a364c"],
        ["01000000000000000000000000000000", "030000000000000000000000", "",
         "0100000000000000000000000000000002000000000000000000000000000000",
         "84e07e62ba83a6585417245d7ec413a9fe427d6315c09b57ce45f2e3936a94451a8e45dcd4578c667cd86847bf6155ff"],
        ["01000000000000000000000000000000", "030000000000000000000000", "01",
         "0200000000000000",
         "1e6daba35669f4273b0a1a2560969cdf790d99759abd1508"],
        ["01000000000000000000000000000000", "030000000000000000000000", "010000000000000000000000000000000200",
         "0300000000000000000000000000000004000000",
         "6bb0fecf5ded9b77f902c7d5da236a4391dd029724afc9805e976f451e6d87f6fe106514"],
        ["f901cfe8a69615a93fdf7a98cad48179", "6245709fb18853f68d833640", "7576f7028ec6eb5ea7e298342a94d4b202b370ef9768ec6561c4fe6b7e7296fa859c21",
         "e42a3c02c25b64869e146d7b233987bddfc240871d",
         "391cc328d484a4f46406181bcd62efd9b3ee197d052d15506c84a9edd65e13e9d24a2a6e70"],
    ];

    #[test]
    fn nothing_of_a_wiped_key_is_left() {
        for new in [Cipher::new as New, Cipher::portable] {
            let [one, other] = [1, 2].map(|byte| {
                let mut cipher = new([byte; 16]);
                cipher.wipe();
                let mut out = [0; 4];
                let tag = new([0; 16]).encrypt(&[0; 12], b"", &mut out);
                assert!(cipher.decrypt(&[0; 12], (b"", &out, &tag), &mut [0; 4]));
                cipher.encrypt(&[0; 12], b"", &mut [])
            });
            assert_eq!(one, other);
        }
    }

    #[test]
    fn the_published_vectors_encrypt_and_decrypt() {
        for (vector, new) in
            PUBLISHED.iter().flat_map(|it| [(it, Cipher::new as New), (it, Cipher::portable)])
        {
            let [key, nonce, header, plaintext, result] = vector.map(bytes);
            let (cipher, nonce) = (new(key.try_into().unwrap()), nonce.try_into().unwrap());
            let mut payload = plaintext.clone();
            let tag = cipher.encrypt(&nonce, &header, &mut payload);
            assert_eq!([&payload[..], &tag].concat(), result);
            let mut out = vec![0; payload.len()];
            assert!(cipher.decrypt(&nonce, (&header, &payload, &tag), &mut out));
            assert_eq!(out, plaintext);
        }
    }

    #[test]
    fn every_cpu_writes_the_same_ciphertext_at_every_length() {
        let (mut key, mut plaintext) = ([1; 16], Vec::new());
        for len in 0..300 {
            let ciphers = [Cipher::new(key), Cipher::portable(key)];
            let [(payload, tag), portable] = ciphers.each_ref().map(|cipher| {
                let mut payload = plaintext.clone();
                let tag = cipher.encrypt(&[2; 12], b"header", &mut payload);
                (payload, tag)
            });
            assert_eq!((&payload, tag), (&portable.0, portable.1), "{len} bytes");
            for cipher in &ciphers {
                let mut out = vec![0; len];
                assert!(cipher.decrypt(&[2; 12], (b"header", &payload, &tag), &mut out));
                assert_eq!(out, plaintext);
                assert!(!cipher.decrypt(&[2; 12], (b"heades", &payload, &tag), &mut out));
                assert_eq!(out, vec![0; len]);
            }
            key = tag;
            plaintext.push(tag[0]);
        }
    }

    /// With GCM or ChaCha20, the two ciphertexts would differ only in the bit in which the plaintexts differ.
    #[test]
    fn a_repeated_nonce_repeats_no_key_stream() {
        let [one, other] = [0, 1].map(|last| {
            let mut payload = [0; 64];
            payload[63] = last;
            let _ = Cipher::new([1; 16]).encrypt(&[0; 12], b"header", &mut payload);
            payload
        });
        assert!(one.chunks(4).zip(other.chunks(4)).all(|(one, other)| one != other));
    }
}
