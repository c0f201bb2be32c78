//! The keys of the admin port, which HKDF derives (wire.md 12).
//!
//! They come from the 16-byte secret of a key file, because a node knows no more of a client key.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use zeroize::Zeroizing;

use super::{MacKey, are_equal};
use crate::kdf;

#[doc(hidden)]
impl MacKey {
    /// An independent key for each label.
    #[must_use]
    pub fn subkey<const N: usize>(&self, label: &str) -> Zeroizing<[u8; N]> {
        Zeroizing::new(kdf::derive(&self.key[..], label, &[]))
    }

    /// The header `Hovercraft-Mac` of a request. `hkdf` is the field of that name in the response with the challenge.
    #[must_use]
    pub fn command_header(&self, challenge: &[u8; 16], path: &str, hkdf: bool) -> String {
        let mac = match hkdf {
            true => self.command_hmac(challenge, path).finalize().into_bytes().to_vec(),
            false => self.command_mac(challenge, path).to_vec(),
        };
        hex::encode(mac)
    }

    /// Verifies either form of a request's MAC in constant time. They differ in their length.
    #[must_use]
    pub fn is_command_mac(&self, challenge: &[u8; 16], path: &str, mac: &[u8]) -> bool {
        match mac.try_into() {
            Ok(short) => are_equal(&self.command_mac(challenge, path), short),
            Err(_) => self.command_hmac(challenge, path).verify_slice(mac).is_ok(),
        }
    }

    #[expect(clippy::expect_used, reason = "HMAC takes a key of any length")]
    fn command_hmac(&self, challenge: &[u8; 16], path: &str) -> Hmac<Sha256> {
        let key = self.subkey::<32>("admin command");
        let hmac = Hmac::<Sha256>::new_from_slice(&key[..]).expect("HMAC takes any length");
        hmac.chain_update(challenge).chain_update(path)
    }
}

#[cfg(test)]
mod tests {
    use r2p2::signed::ClientKey;

    use super::*;

    /// The expected value is from Python's `hmac`.
    #[test]
    fn only_a_whole_hmac_of_the_same_request_is_valid() {
        let key = MacKey::from(&ClientKey::new([1; 16]));
        let expected = "6fd0215e4cb1cf64ac1ecf426e5aa99553ec7fe517ec4751ca00298cecd1d528";
        assert_eq!(key.command_header(&[2; 16], "/reload", true), expected);
        let mac = key.command_hmac(&[2; 16], "/reload").finalize().into_bytes();
        assert!(key.is_command_mac(&[2; 16], "/reload", &mac));
        assert!(!key.is_command_mac(&[3; 16], "/reload", &mac));
        assert!(!key.is_command_mac(&[2; 16], "/reload?", &mac));
        assert!((0..32).all(|len| !key.is_command_mac(&[2; 16], "/reload", &mac[..len])));
    }
}
