//! Encrypted packets between a client and the nodes (wire.md 11). They have the layout and the length of signed packets.
//! The header stays readable, the payload is encrypted, and the cipher's tag takes the place of the MAC.
//!
//! Invariants:
//! - E1. The tag covers the whole header, with the version that marks the packet as encrypted. No change turns an
//!   encrypted packet into a valid signed one.
//! - E2. The nonce is part of the header. Two processes with one session may repeat it, which the cipher tolerates.
//! - E3. Whether a client encrypts is part of its address, so every node answers an encrypted request encrypted.

use r2p2_mac::cipher::{Cipher, Nonce};

use super::{Buffer, ClientKey, ENCRYPTS, ID, MAC_LEN, Sender, hkdf, join};
use crate::buffer::copy_short;
use crate::extension::{EXTENDED_LEN, VERSION, VERSION_AT};
use crate::header::{DATAGRAM_MAX, HEADER_LEN};
use crate::request_id::ClientAddress;

/// The version of the extension in an encrypted packet.
const ENCRYPTED: u8 = 2;

/// Whether a packet with the extension claims to be encrypted.
#[doc(hidden)]
#[inline]
#[must_use]
pub fn is_encrypted(datagram: &[u8]) -> bool {
    matches!(datagram.get(VERSION_AT), Some(&(ENCRYPTED | hkdf::ENCRYPTED)))
}

/// The header's length and the nonce, which is the lower half of the session and the request's number (E2).
#[inline]
fn layout(packet: &[u8]) -> Option<(usize, Nonce)> {
    let header = packet.first_chunk::<EXTENDED_LEN>()?;
    let len = usize::from(header[1]);
    let nonce = *header[HEADER_LEN + 4..].first_chunk()?;
    (EXTENDED_LEN..=packet.len()).contains(&len).then_some((len, nonce))
}

impl ClientKey {
    /// The same key for a client that encrypts its packets, and accepts only encrypted ones.
    #[doc(hidden)]
    #[must_use]
    pub fn encrypting(self) -> Self {
        Self { encrypts: true, ..self }
    }

    /// Whether a client with this key encrypts.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn encrypts(&self) -> bool {
        self.encrypts
    }

    /// Like [`Self::sign`], but also encrypts the payload.
    #[doc(hidden)]
    #[inline(always)]
    pub fn encrypt<'a>(
        &self,
        by: Sender,
        parts: [&[u8]; 2],
        out: &'a mut Buffer,
    ) -> Option<&'a [u8]> {
        self.encrypt_under(false, by, parts, out)
    }

    /// Like [`Self::encrypt`], with a choice between the keys from HKDF and the earlier ones.
    #[doc(hidden)]
    #[inline(always)]
    pub fn encrypt_under<'a>(
        &self,
        is_hkdf: bool,
        by: Sender,
        parts: [&[u8]; 2],
        out: &'a mut Buffer,
    ) -> Option<&'a [u8]> {
        let out = join(parts, out)?;
        let (packet, trailer) = out.split_last_chunk_mut()?;
        let (header_len, nonce) = layout(packet)?;
        let (header, payload) = packet.split_at_mut(header_len);
        header[ID].copy_from_slice(&self.id.0.get().to_be_bytes());
        header[VERSION_AT] = if is_hkdf { hkdf::ENCRYPTED } else { ENCRYPTED };
        *trailer = self.cipher(is_hkdf, by).encrypt(&nonce, header, payload);
        Some(out)
    }

    #[inline(always)]
    fn cipher(&self, is_hkdf: bool, by: Sender) -> &Cipher {
        let ciphers = if is_hkdf { &self.expanded.hkdf.ciphers } else { &self.expanded.ciphers };
        &ciphers[by as usize]
    }

    /// Like [`Self::check`], for an encrypted packet.
    #[doc(hidden)]
    #[inline(always)]
    pub fn decrypt<'a>(
        &self,
        by: Sender,
        datagram: &[u8],
        out: &'a mut Buffer,
    ) -> Option<&'a [u8]> {
        let (packet, tag) = datagram.split_last_chunk::<MAC_LEN>()?;
        let (header_len, nonce) = layout(packet)?;
        let is_named = packet[ID] == self.id.0.get().to_be_bytes();
        if !is_named || !is_encrypted(packet) || datagram.len() > DATAGRAM_MAX {
            return None;
        }
        let (header, payload) = packet.split_at(header_len);
        let out = &mut out[..packet.len()];
        // The header is written first. A parser that reads it right after these stores would stall.
        let (clear_header, clear_payload) = out.split_at_mut(header_len);
        copy_short(clear_header, header);
        clear_header[ID].fill(0);
        clear_header[VERSION_AT] = VERSION;
        let cipher = self.cipher(packet[VERSION_AT] == hkdf::ENCRYPTED, by);
        cipher.decrypt(&nonce, (header, payload, tag), clear_payload).then_some(out)
    }
}

impl ClientAddress {
    /// This address, which has a key, marked as that of a client that encrypts (E3).
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn encrypting(self) -> Self {
        debug_assert!(self.key().is_some());
        self.with_prefix(self.prefix() | u32::from_le_bytes([0, ENCRYPTS, 0, 0]))
    }

    /// Whether packets to this client are encrypted.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn encrypts(&self) -> bool {
        self.key().is_some() && self.ip[1] & ENCRYPTS != 0
    }
}

#[cfg(test)]
mod tests {
    use core::net::SocketAddr;

    use super::*;
    use crate::signed::challenge;

    const BODY: &[u8] = b"a confidential body";

    #[test]
    fn e1_only_the_very_packet_of_that_key_and_side_decrypts() {
        let (key, head, out) = (ClientKey::new([1; 16]), challenge(7), &mut [0; DATAGRAM_MAX]);
        let packet = key.encrypt(Sender::Server, [&head, BODY], out).unwrap().to_vec();
        assert_eq!(packet.len(), head.len() + BODY.len() + MAC_LEN);
        assert_eq!(packet[..VERSION_AT], head[..VERSION_AT], "a switch can read the header");
        assert!(!packet.windows(4).any(|part| BODY.windows(4).any(|it| it == part)));
        assert_eq!(key.decrypt(Sender::Server, &packet, out).unwrap(), [&head, BODY].concat());
        assert_eq!(key.decrypt(Sender::Client, &packet, out), None, "reflected");
        assert_eq!(ClientKey::new([2; 16]).decrypt(Sender::Server, &packet, out), None);
        for bit in 0..8 * packet.len() {
            let mut damaged = packet.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(key.decrypt(Sender::Server, &damaged, out), None, "bit {bit}");
            assert_eq!(key.decrypt(Sender::Server, &packet[..bit / 8], out), None);
        }
        let mut downgraded = packet;
        downgraded[VERSION_AT] = VERSION;
        assert_eq!(key.check(Sender::Server, &downgraded, out), None);
        let signed = key.sign(Sender::Server, [&head, BODY], out).unwrap().to_vec();
        assert_eq!(key.decrypt(Sender::Server, &signed, out), None);
    }

    #[test]
    fn e3_the_mark_survives_the_socket_address_and_leaves_with_the_key() {
        let (id, server) = (ClientKey::new([1; 16]).id(), "fd00:1:2::1".parse().ok());
        for client in ["10.0.0.1:7", "[fd00:1:9::9]:7", "[::1]:7"] {
            let client = ClientAddress::from(client.parse::<SocketAddr>().unwrap());
            let marked = ClientAddress::from(client.with_key(id).encrypting().socket());
            assert!(marked.encrypts() && !client.encrypts() && !client.with_key(id).encrypts());
            assert_eq!((marked.key(), marked.without_key_near(server)), (Some(id), client));
        }
    }
}
