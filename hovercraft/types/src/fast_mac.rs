//! The MAC of message version 2: the tag of AES-128-GCM-SIV (RFC 8452), with the message as associated data, no
//! plaintext, and an all-zero nonce.
//!
//! GCM-SIV tolerates nonce reuse, which reveals only whether two messages are equal. With a fixed nonce both subkeys
//! are derived once, whereas the crate `aes-gcm-siv` derives them for each message. The result is a universal hash
//! followed by a block cipher. After `q` messages of at most 93 blocks, the advantage in distinguishing it from a
//! random function is about `93 q² / 2¹²⁷`. That is 2⁻³⁰ after a year at a million messages per second.

use aes::Aes128Enc;
use aes::cipher::{BlockCipherEncrypt as _, KeyInit as _};
use polyval::universal_hash::UniversalHash as _;
use polyval::{Block, Polyval};

use crate::MAC_LEN;

/// Both keys, expanded.
pub(crate) struct FastMac {
    hash: Polyval,
    cipher: Aes128Enc,
}

impl FastMac {
    /// Section 4 of the RFC.
    pub(crate) fn new(key: [u8; 16]) -> Self {
        let mut blocks = [0_u128, 1, 2, 3].map(|counter| counter.to_le_bytes().into());
        Aes128Enc::new(&key.into()).encrypt_blocks(&mut blocks);
        let halves = |first: usize| -> [u8; 16] {
            core::array::from_fn(|at| blocks[first + at / 8][at % 8])
        };
        Self { hash: Polyval::new(&halves(0).into()), cipher: Aes128Enc::new(&halves(2).into()) }
    }

    pub(crate) fn mac(&self, bytes: &[u8]) -> [u8; MAC_LEN] {
        let mut hash = self.hash.clone();
        // Hashing four blocks takes little longer than one. A header with any number of entries leaves three blocks
        // over, so they are hashed together with the length block.
        let (most, rest) = bytes.split_at(bytes.len() / 64 * 64);
        let lengths = (8 * bytes.len() as u128).to_le_bytes().into();
        hash.update(Block::slice_as_chunks(most).0);
        if let (&[first, second, third], []) = Block::slice_as_chunks(rest) {
            hash.update(&[first, second, third, lengths]);
        } else {
            hash.update_padded(rest);
            hash.update(&[lengths]);
        }
        let mut tag =
            (u128::from_le_bytes(hash.finalize().into()) & u128::MAX >> 1).to_le_bytes().into();
        self.cipher.encrypt_block(&mut tag);
        tag.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_those_that_openssl_makes() {
        let mac = FastMac::new(0x0001_0203_0405_0607_0809_0a0b_0c0d_0e0f_u128.to_be_bytes());
        for (len, tag) in [
            (0, "804e256cc9dc4049736457228de5999e"),
            (1, "83f2f806820f71c5bfbf169eb957cee2"),
            (63, "168b046f2992ae7ebf1974ef0d340e7b"),
            (112, "3833b0f4e947047a5b18139b9b203b19"),
            (113, "3e7ef20380684c644e1bd400fddac5ac"),
            (1_456, "e35b462353f148809a28843765476806"),
        ] {
            assert_eq!(format!("{:032x}", u128::from_be_bytes(mac.mac(&vec![7; len]))), tag);
        }
    }
}
