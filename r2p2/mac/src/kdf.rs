//! Key derivation with HKDF-SHA-256 (RFC 5869), for all keys of protocol level 8.
//!
//! The salt is `hovercraft`. The info is the label, a zero byte and the context. A label has no zero byte, so two
//! different pairs of label and context never give the same info.

use hkdf::Hkdf;
use sha2::Sha256;

const SALT: &[u8] = b"hovercraft";

/// Derives an independent key of `N` bytes for each label and context. It does not allocate.
///
/// # Panics
///
/// If the label has a zero byte, or if `N` exceeds HKDF's limit of 8,160 bytes.
#[must_use]
pub fn derive<const N: usize>(secret: &[u8], label: &str, context: &[u8]) -> [u8; N] {
    assert!(!label.contains('\0'), "a zero byte ends the label");
    let mut key = [0; N];
    let info = [label.as_bytes(), &[0], context];
    let expanded = Hkdf::<Sha256>::new(Some(SALT), secret).expand_multi_info(&info, &mut key);
    assert!(expanded.is_ok(), "a key is shorter than 255 hashes");
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected value is from `openssl kdf`.
    #[test]
    fn a_key_is_that_of_independent_code() {
        let key = derive(&[7; 32], "test", &[1, 2]);
        assert_eq!(u128::from_be_bytes(key), 0x42fb_fe9c_82f8_ca0c_dc7d_6451_51b5_3f91);
    }
}
