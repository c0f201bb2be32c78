//! Packet authentication with a client key (wire.md 9). The extension carries the key ID, and a MAC of the whole packet
//! follows the payload.
//!
//! A packet is signed when it is sent and verified when it arrives. In between, a client is identified by its address
//! *and* its key. The key ID replaces the first four bytes of a [`ClientAddress`], so it travels with the address into
//! the log and to the replier. IPv4 leaves those bytes unused. An IPv6 client must have them in common with the servers.
//!
//! Invariants:
//! - S1. The MAC covers the UDP payload but no address, because switches and NATs rewrite addresses.
//! - S2. Each direction has its own key, so a reflected packet is invalid.
//! - S3. No packet can come from an address that carries a key, because such addresses are in the IPv6 multicast range.
//! - S4. A client's packet may have either of two MACs. A client uses the faster one only in a session that was granted
//!   it, and never for a retry. A cluster of an earlier release that has replaced this one can so refuse the session.
//!   A session of protocol level 8 has other keys, which `signed/hkdf.rs` describes.

use alloc::sync::Arc;
use core::fmt;
use core::net::{Ipv6Addr, SocketAddr};
use core::num::NonZeroU16;

use r2p2_mac::FastMac;
use r2p2_mac::cipher::Cipher;
use siphasher::sip128::SipHasher24;
use zeroize::Zeroizing;

use crate::buffer::copy_short;
use crate::extension::{EXTENDED_LEN, Extension, Flags, VERSION, VERSION_AT};
use crate::fragment::{EXTENDED_RESPONSE_PAYLOAD, Head, low_16};
use crate::header::{DATAGRAM_MAX, Header, MessageKind, PACKETS_MAX, Policy};
use crate::request_id::ClientAddress;

mod encrypted;
mod hkdf;

#[doc(hidden)]
pub use encrypted::is_encrypted;
#[doc(hidden)]
pub use hkdf::{HKDF_GRANTED, HKDF_OPTION, MacCaches, has_hkdf_keys};

/// Length of the MAC in bytes. It reduces the payload of a signed packet.
pub const MAC_LEN: usize = 16;

/// Bytes of the longest reply in signed packets.
pub const REPLY_MAX: usize = PACKETS_MAX as usize * (EXTENDED_RESPONSE_PAYLOAD - MAC_LEN);

/// The bit by which an open request asks whether the nodes accept the faster MAC (S4). See [`crate::ordered::OPTION`].
#[doc(hidden)]
pub const FAST_OPTION: u16 = 2;

/// The bit in the window field of a reply that grants [`FAST_OPTION`].
#[doc(hidden)]
pub const FAST_GRANTED: u32 = (FAST_OPTION as u32) << 16;

/// A buffer for signing or verifying a packet.
pub type Buffer = [u8; DATAGRAM_MAX];

/// The last two bytes of the extension.
const ID: core::ops::Range<usize> = EXTENDED_LEN - 2..EXTENDED_LEN;

/// First byte of an address with a key (S3).
const KEYED: u8 = 0xFF;

/// Bits of its second byte: the address has lost an IPv6 prefix, its client has keys from HKDF, and it encrypts.
const HAS_PREFIX: u8 = 1;
pub(crate) const HKDF: u8 = 0x20;
const ENCRYPTS: u8 = 0x80;
/// One more bit of that byte, which only log entries have: the key may operate.
const OPERATES: u8 = 0x40;

/// Identifies a key within a cluster. It is a hash of the key.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct KeyId(NonZeroU16);

/// Who sends a packet.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Sender {
    /// A holder of the key.
    Client,
    /// A node that sends to a holder of the key.
    Server,
}

/// A secret that a client shares with all nodes; `Debug` shows its id alone.
#[derive(Clone)]
pub struct ClientKey {
    secret: Zeroizing<[u8; 16]>,
    id: KeyId,
    /// By [`Sender`] (S2).
    keys: Zeroizing<[[u8; 16]; 2]>,
    expanded: Arc<Expanded>,
    encrypts: bool,
}

struct Expanded {
    /// For packets from the client (S4).
    fast: FastMac,
    /// By [`Sender`] (S2).
    ciphers: [Cipher; 2],
    hkdf: hkdf::Keys,
}

impl KeyId {
    /// The key ID that a packet claims, not yet verified.
    #[inline]
    #[must_use]
    pub fn of_packet(datagram: &[u8]) -> Option<Self> {
        let head = datagram.first_chunk::<EXTENDED_LEN>()?;
        let extended = usize::from(head[1]) >= EXTENDED_LEN;
        Self::from_wire([head[ID.start], head[ID.start + 1]]).filter(|_| extended)
    }

    /// The mask that is XORed into this key's session IDs. It isolates them from other keys' sessions in the same way
    /// as from other clusters'.
    #[must_use]
    pub fn session_mask(self) -> u64 {
        u64::from(self.0.get()) << 48
    }

    fn from_wire(bytes: [u8; 2]) -> Option<Self> {
        NonZeroU16::new(u16::from_be_bytes(bytes)).map(Self)
    }
}

impl ClientKey {
    /// The key of this secret.
    #[must_use]
    pub fn new(secret: [u8; 16]) -> Self {
        let [high, low, ..] = mac(&secret, b"id");
        let id = KeyId::from_wire([high, low]).unwrap_or(KeyId(NonZeroU16::MIN));
        let keys = [mac(&secret, b"client"), mac(&secret, b"server")];
        let fast = FastMac::new(mac(&secret, b"client fast"));
        let ciphers = [b"client cipher", b"server cipher"].map(|it| Cipher::new(mac(&secret, it)));
        let expanded = Arc::new(Expanded { fast, ciphers, hkdf: hkdf::Keys::new(&secret) });
        Self { secret: secret.into(), id, keys: keys.into(), expanded, encrypts: false }
    }

    /// The secret from which the key was derived.
    #[must_use]
    pub fn secret(&self) -> &[u8; 16] {
        &self.secret
    }

    /// The key's ID in packets.
    #[must_use]
    pub fn id(&self) -> KeyId {
        self.id
    }

    /// Joins the two parts and signs the packet. `None` if it has no extension or no space for the MAC.
    pub fn sign<'a>(&self, by: Sender, parts: [&[u8]; 2], out: &'a mut Buffer) -> Option<&'a [u8]> {
        self.sign_with(VERSION, |packet| mac(&self.keys[by as usize], packet), parts, out)
    }

    /// Like [`Self::sign`] by a client, with the faster MAC (S4).
    pub(crate) fn sign_fast<'a>(&self, parts: [&[u8]; 2], out: &'a mut Buffer) -> Option<&'a [u8]> {
        self.sign_with(VERSION, |packet| self.expanded.fast.mac(packet), parts, out)
    }

    fn sign_with<'a>(
        &self,
        version: u8,
        mac: impl FnOnce(&[u8]) -> [u8; MAC_LEN],
        parts: [&[u8]; 2],
        out: &'a mut Buffer,
    ) -> Option<&'a [u8]> {
        let out = join(parts, out)?;
        let (packet, trailer) = out.split_last_chunk_mut()?;
        packet.get_mut(ID)?.copy_from_slice(&self.id.0.get().to_be_bytes());
        KeyId::of_packet(packet)?;
        if version != VERSION {
            packet[VERSION_AT] = version;
        }
        *trailer = mac(packet);
        Some(out)
    }

    /// Verifies a packet and returns its unsigned form. `None` unless the given side signed it with this key.
    pub fn check<'a>(&self, by: Sender, datagram: &[u8], out: &'a mut Buffer) -> Option<&'a [u8]> {
        let is_valid = |packet: &[u8], sent: &_| {
            if packet[VERSION_AT] == hkdf::SIGNED {
                return are_equal(self.expanded.hkdf.mac(by, packet), sent);
            }
            (by == Sender::Client && are_equal(self.expanded.fast.mac(packet), sent))
                || are_equal(mac(&self.keys[by as usize], packet), sent)
        };
        self.check_with(is_valid, datagram, out)
    }

    #[inline(always)]
    fn check_with<'a>(
        &self,
        is_valid: impl FnOnce(&[u8], &[u8; MAC_LEN]) -> bool,
        datagram: &[u8],
        out: &'a mut Buffer,
    ) -> Option<&'a [u8]> {
        let (packet, trailer) = datagram.split_last_chunk::<MAC_LEN>()?;
        let named = KeyId::of_packet(packet) == Some(self.id) && datagram.len() <= DATAGRAM_MAX;
        if !named || !is_valid(packet, trailer) {
            return None;
        }
        let out = &mut out[..packet.len()];
        out.copy_from_slice(packet);
        out[ID].fill(0);
        if packet[VERSION_AT] == hkdf::SIGNED {
            out[VERSION_AT] = VERSION;
        }
        Some(out)
    }
}

impl PartialEq for ClientKey {
    fn eq(&self, other: &Self) -> bool {
        self.secret == other.secret
    }
}

impl Eq for ClientKey {}

impl ClientAddress {
    /// This address, marked as authenticated with `key`. An IPv6 address loses its first 32 bits.
    #[inline]
    #[must_use]
    pub fn with_key(self, key: KeyId) -> Self {
        let [high, low] = key.0.get().to_be_bytes();
        let has_prefix =
            if self.key().is_some() { self.ip[1] & HAS_PREFIX != 0 } else { self.prefix() != 0 };
        self.with_prefix(u32::from_le_bytes([KEYED, has_prefix.into(), high, low]))
    }

    /// The first four bytes, as a little-endian number.
    #[inline(always)]
    fn prefix(&self) -> u32 {
        self.ip.first_chunk().map_or(0, |first| u32::from_le_bytes(*first))
    }

    /// Replaces [`Self::prefix`]. A number stays in two registers, whereas the compiler would split an array.
    #[inline(always)]
    fn with_prefix(self, prefix: u32) -> Self {
        let ip = u128::from_le_bytes(self.ip) & !u128::from(u32::MAX) | u128::from(prefix);
        Self { ip: ip.to_le_bytes(), port: self.port }
    }

    /// The key with which the client authenticated.
    #[inline]
    #[must_use]
    pub fn key(&self) -> Option<KeyId> {
        match self.ip {
            // No multicast group in use has one of these two scopes.
            [KEYED, bits, high, low, ..] if bits & !(HAS_PREFIX | HKDF | ENCRYPTS) == 0 => {
                KeyId::from_wire([high, low])
            }
            _ => None,
        }
    }

    /// The network address without the key. An IPv6 address gets its first 32 bits from the server's address.
    #[inline(always)]
    #[must_use]
    pub fn without_key_near(self, server: Option<Ipv6Addr>) -> Self {
        if let (Some(server), [KEYED, bits, ..]) = (server, self.ip)
            && bits & !(HKDF | ENCRYPTS) == HAS_PREFIX
        {
            return self.with_prefix(Self { ip: server.octets(), port: 0 }.prefix());
        }
        self.without_key()
    }

    /// The network address without the key. The first 32 bits of an IPv6 address are zero if it had a key.
    #[inline]
    #[must_use]
    pub fn without_key(self) -> Self {
        if self.key().is_some() { self.with_prefix(0) } else { self }
    }

    /// This address, which has a key, as a log entry records it for an operator (design HC16f). The other methods need
    /// the [`unmarked`](Self::unmarked) address.
    #[doc(hidden)]
    #[must_use]
    pub fn marked_as_operator(mut self) -> Self {
        debug_assert!(self.key().is_some());
        self.ip[1] |= OPERATES;
        self
    }

    /// Whether this is a result of [`Self::marked_as_operator`].
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn is_marked_as_operator(&self) -> bool {
        self.ip[0] == KEYED && self.ip[1] & OPERATES != 0
    }

    /// Undoes [`Self::marked_as_operator`].
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn unmarked(mut self) -> Self {
        if self.is_marked_as_operator() {
            self.ip[1] &= !OPERATES;
        }
        self
    }

    /// [`KeyId::session_mask`] of its key; 0 without one.
    #[inline]
    #[must_use]
    pub fn session_mask(&self) -> u64 {
        self.key().map_or(0, KeyId::session_mask)
    }
}

/// Bytes that each packet to this client leaves free for a MAC.
#[inline]
#[must_use]
pub fn trailer_to(client: SocketAddr) -> usize {
    if client.is_ipv6() && ClientAddress::from(client).key().is_some() { MAC_LEN } else { 0 }
}

/// The header of a *challenge*. The client must resend the opening request with this nonce, using the eight bytes after
/// this header as its body.
#[must_use]
pub fn challenge(nonce: u64) -> Head {
    let header = Header::single(MessageKind::Ack, Policy::Fixed, low_16(nonce));
    let flags = Flags { opens: true, ..Flags::NONE };
    Head::new(
        &header,
        Some(&Extension { number: nonce, packets: 1, flags, ..Extension::default() }),
    )
}

/// The two parts of a packet, followed by space for its MAC. `None` if that is too long.
#[inline(always)]
fn join<'a>([head, tail]: [&[u8]; 2], out: &'a mut Buffer) -> Option<&'a mut [u8]> {
    let len = head.len() + tail.len();
    let out = out.get_mut(..len + MAC_LEN)?;
    copy_short(&mut out[..head.len()], head);
    out[head.len()..len].copy_from_slice(tail);
    Some(out)
}

/// Compares two MACs in constant time.
#[inline(always)]
fn are_equal(mac: [u8; MAC_LEN], sent: &[u8; MAC_LEN]) -> bool {
    core::hint::black_box(u128::from_le_bytes(mac) ^ u128::from_le_bytes(*sent)) == 0
}

/// SipHash-2-4-128.
fn mac(key: &[u8; 16], bytes: &[u8]) -> [u8; MAC_LEN] {
    SipHasher24::new_with_key(key).hash(bytes).as_u128().to_le_bytes()
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04x}", self.0)
    }
}

impl fmt::Debug for ClientKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClientKey({})", self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mac_is_siphash_as_published() {
        let key = core::array::from_fn(|at| u8::try_from(at).unwrap());
        assert_eq!(u128::from_be_bytes(mac(&key, &[])), 0xa381_7f04_ba25_a8e6_6df6_7214_c755_0293);
    }

    #[test]
    fn only_the_very_packet_of_that_key_and_side_is_good() {
        let (key, head, out) = (ClientKey::new([1; 16]), challenge(7), &mut [0; DATAGRAM_MAX]);
        let signed = key.sign(Sender::Server, [&head, b"body"], out).unwrap().to_vec();
        assert_eq!(key.check(Sender::Server, &signed, out).unwrap(), [&head[..], b"body"].concat());
        assert_eq!(key.check(Sender::Client, &signed, out), None, "S2");
        assert_eq!(ClientKey::new([2; 16]).check(Sender::Server, &signed, out), None);
        for bit in 0..8 * signed.len() {
            let mut damaged = signed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(key.check(Sender::Server, &damaged, out), None, "bit {bit}");
            assert_eq!(key.check(Sender::Server, &signed[..bit / 8], out), None);
        }
    }

    /// The expected MAC is from OpenSSL's SipHash and AES-GCM-SIV.
    #[test]
    fn s4_the_faster_mac_is_good_only_from_a_client_and_for_the_very_packet() {
        let (key, head, out) = (ClientKey::new([1; 16]), challenge(7), &mut [0; DATAGRAM_MAX]);
        let signed = key.sign_fast([&head, b"body"], out).unwrap().to_vec();
        assert_eq!(
            u128::from_be_bytes(key.expanded.fast.mac(b"packet")),
            0x229b_b7e4_e446_ac44_82d1_a797_4515_72b5
        );
        assert_eq!(key.check(Sender::Client, &signed, out).unwrap(), [&head[..], b"body"].concat());
        assert_eq!(key.check(Sender::Server, &signed, out), None, "S2");
        for bit in 0..8 * signed.len() {
            let mut damaged = signed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(key.check(Sender::Client, &damaged, out), None, "bit {bit}");
        }
    }

    #[test]
    fn an_address_keeps_its_key_as_a_socket_address() {
        let (id, at) = (ClientKey::new([1; 16]).id(), SocketAddr::from(([255, 0, 0, 1], 9)));
        let server = "fd00:1:2::1".parse().ok();
        for client in ["10.0.0.1:7", "[fd00:1:9::9]:7", "[fd00:1::ffff:a00:1]:7", "[::1]:7"] {
            let client = ClientAddress::from(client.parse::<SocketAddr>().unwrap());
            assert_eq!(client.with_key(id).with_key(id).without_key_near(server), client);
        }
        let keyed = ClientAddress::from(ClientAddress::from(at).with_key(id).socket());
        assert_eq!((keyed.key(), keyed.without_key().socket()), (Some(id), at));
        assert_eq!(ClientAddress::from(at).key(), None);
        assert_eq!(trailer_to("[ff3e:30:2001:db8::1]:8000".parse().unwrap()), 0);
    }
}
