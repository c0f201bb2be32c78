//! The keys that HKDF derives from a client's secret, for sessions of protocol level 8 (wire.md 9).
//!
//! Invariants:
//! - H1. The version of the extension names the keys, and every MAC or tag covers it.
//! - H2. The nonce of a MAC follows from the packet's session and number, so that no subkey nears its usage limit.
//! - H3. Only an authentic packet changes [`MacCaches`]. No packet's validity depends on them.
//! - H4. Whether a client uses these keys is part of its address, so every node answers with them.

use alloc::vec::Vec;

use r2p2_mac::cipher::Cipher;
use r2p2_mac::kdf;
use r2p2_mac::nonce::{Cache, NonceMac};

use super::{Buffer, ClientKey, HKDF, MAC_LEN, Sender, are_equal};
use crate::extension::VERSION_AT;
use crate::header::HEADER_LEN;
use crate::request_id::ClientAddress;

/// The bit by which an open request asks whether the nodes accept these keys. See [`crate::ordered::OPTION`].
#[doc(hidden)]
pub const HKDF_OPTION: u16 = 4;

/// The bit in the window field of a reply that grants [`HKDF_OPTION`].
#[doc(hidden)]
pub const HKDF_GRANTED: u32 = (HKDF_OPTION as u32) << 16;

/// The versions of the extension under these keys (H1).
pub(super) const SIGNED: u8 = 3;
pub(super) const ENCRYPTED: u8 = 4;

/// Sessions that were opened within 2¹² log entries share a nonce, and with it a place in the caches.
const SESSION_BITS: u32 = 12;

/// A nonce serves 2¹⁶ requests of each of those sessions.
const NUMBER_BITS: u32 = 16;

/// One in so many misses replaces a cache's subkeys, so that nonces which share a place cost little more than a miss.
const FILL_EVERY: u8 = 8;

pub(super) struct Keys {
    /// Both are indexed by [`Sender`].
    macs: [NonceMac; 2],
    pub(super) ciphers: [Cipher; 2],
}

/// The subkeys of recent nonces. The default caches nothing until [`Self::reserve`].
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct MacCaches {
    caches: Vec<Cache>,
    /// One less than a power of two.
    last_place: u8,
    misses: u8,
}

/// Whether a packet with the extension claims to be under these keys.
#[doc(hidden)]
#[inline]
#[must_use]
pub fn has_hkdf_keys(datagram: &[u8]) -> bool {
    matches!(datagram.get(VERSION_AT), Some(&(SIGNED | ENCRYPTED)))
}

/// H2.
#[inline(always)]
fn nonce(packet: &[u8]) -> u128 {
    let Some(ids) = packet.get(HEADER_LEN..HEADER_LEN + 16) else { return 0 };
    let field = |at: usize| u64::from_be_bytes(ids.as_chunks().0[at]);
    u128::from(field(1) >> NUMBER_BITS & u64::from(u32::MAX)) << 64
        | u128::from(field(0) >> SESSION_BITS)
}

impl Keys {
    pub(super) fn new(secret: &[u8; 16]) -> Self {
        let keys: [u8; 64] = kdf::derive(secret, "client traffic", &[]);
        let key = |place: usize| keys.as_chunks().0[place];
        let macs = [0, 1].map(|place| NonceMac::new(key(place)));
        Self { macs, ciphers: [2, 3].map(|place| Cipher::new(key(place))) }
    }

    /// The MAC of a packet, without a cache.
    pub(super) fn mac(&self, by: Sender, packet: &[u8]) -> [u8; MAC_LEN] {
        self.macs[by as usize].uncached_mac(nonce(packet), packet)
    }
}

impl Default for MacCaches {
    fn default() -> Self {
        Self { caches: Vec::new(), last_place: u8::MAX, misses: 0 }
    }
}

impl MacCaches {
    /// Allocates the places, which take 350 kB by default. Repeating the call is harmless.
    pub fn reserve(&mut self) {
        self.caches.resize_with(usize::from(self.last_place) + 1, Cache::default);
    }

    /// For the packets of one session, in one direction.
    pub(crate) fn single() -> Self {
        Self { caches: alloc::vec![Cache::default()], last_place: 0, misses: 0 }
    }

    #[inline(always)]
    #[expect(clippy::cast_possible_truncation, reason = "the halves are folded")]
    fn place(&self, nonce: u128) -> usize {
        let folded = nonce as u64 ^ ((nonce >> 64) as u64) << 32;
        usize::from((folded.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 56) as u8 & self.last_place)
    }

    /// The MAC of a packet, if its subkeys are here.
    #[inline(always)]
    fn mac(&self, key: &NonceMac, packet: &[u8]) -> Option<[u8; MAC_LEN]> {
        let nonce = nonce(packet);
        let cache = self.caches.get(self.place(nonce)).filter(|it| it.has(key, nonce))?;
        Some(key.mac(cache, nonce, packet))
    }

    /// Notes that the subkeys of an authentic packet were missing (H3).
    #[cold]
    fn miss(&mut self, key: &NonceMac, packet: &[u8]) {
        let place = self.place(nonce(packet));
        if self.misses == 0
            && let Some(cache) = self.caches.get_mut(place)
        {
            cache.fill(key, nonce(packet));
        }
        self.misses = (self.misses + 1) % FILL_EVERY;
    }
}

impl ClientKey {
    /// Like [`Self::sign`], under these keys.
    #[doc(hidden)]
    pub fn sign_hkdf<'a>(
        &self,
        (by, caches): (Sender, &mut MacCaches),
        parts: [&[u8]; 2],
        out: &'a mut Buffer,
    ) -> Option<&'a [u8]> {
        let key = &self.expanded.hkdf.macs[by as usize];
        let mac = |packet: &[u8]| {
            caches.mac(key, packet).unwrap_or_else(|| {
                caches.miss(key, packet);
                self.expanded.hkdf.mac(by, packet)
            })
        };
        self.sign_with(SIGNED, mac, parts, out)
    }

    /// Like [`Self::check`], and faster under these keys.
    #[doc(hidden)]
    pub fn check_cached<'a>(
        &self,
        (by, caches): (Sender, &mut MacCaches),
        datagram: &[u8],
        out: &'a mut Buffer,
    ) -> Option<&'a [u8]> {
        if datagram.get(VERSION_AT) != Some(&SIGNED) {
            return self.check(by, datagram, out);
        }
        let key = &self.expanded.hkdf.macs[by as usize];
        let is_valid = |packet: &[u8], sent: &_| {
            if let Some(mac) = caches.mac(key, packet) {
                return are_equal(mac, sent);
            }
            let is_valid = are_equal(self.expanded.hkdf.mac(by, packet), sent);
            if is_valid {
                caches.miss(key, packet);
            }
            is_valid
        };
        self.check_with(is_valid, datagram, out)
    }
}

impl ClientAddress {
    /// This address, which has a key, marked as that of a client with these keys (H4).
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn with_hkdf_keys(self) -> Self {
        debug_assert!(self.key().is_some());
        self.with_prefix(self.prefix() | u32::from_le_bytes([0, HKDF, 0, 0]))
    }

    /// Whether packets to this client, which has a key, are under these keys.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn has_hkdf_keys(&self) -> bool {
        self.ip[1] & HKDF != 0
    }

    /// This address without that mark. A client's open request lacks it, so it is no part of the client's identity.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn without_hkdf_keys(self) -> Self {
        let mark = if self.ip[0] == super::KEYED { HKDF } else { 0 };
        self.with_prefix(self.prefix() & !u32::from_le_bytes([0, mark, 0, 0]))
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;
    use crate::Instant;
    use crate::ack::{Wanted, emit_wanted};
    use crate::buffer::Pool;
    use crate::extension::Flags;
    use crate::fragment::Form;
    use crate::header::{DATAGRAM_MAX, Policy};
    use crate::pacing::{self, LongSends};
    use crate::packet::Packet;
    use crate::reassembly::{self, Arrived, Progress, Reassembly};

    #[rustfmt::skip]
    const HEAD: [u8; 32] = [
        0xCC, 32, 0x02, 0xC0, 0x0E, 0x0F, 0, 1,
        1, 2, 3, 4, 5, 6, 7, 8,
        0, 0, 0x0A, 0x0B, 0x0C, 0x0D, 0x0E, 0x0F,
        0, 1, 0, 0, 1, 0, 0, 0,
    ];
    const PARTS: [&[u8]; 2] = [&HEAD, b"body"];

    /// The expected values are from Python's `cryptography`. OpenSSL's SipHash gave the key ID.
    #[test]
    fn h1_each_packet_is_that_of_independent_code_and_fails_after_any_change() {
        let (key, out) = (ClientKey::new([1; 16]), &mut [0; DATAGRAM_MAX]);
        let cases = [
            (Sender::Client, SIGNED, 0x2785_10a7_4494_7420_f602_d3fb_23bb_a0a3),
            (Sender::Server, SIGNED, 0x9033_c5b4_e56e_d115_f006_db2d_3714_c069),
            (Sender::Client, ENCRYPTED, 0x17b5_7d88_ce5c_ab5a_8ecc_e739_9fe6_66f9),
            (Sender::Server, ENCRYPTED, 0x2517_7141_c7e1_fb69_f776_2edf_882f_d0e6),
        ];
        for (by, version, tag) in cases {
            let packet = match version {
                SIGNED => key.sign_hkdf((by, &mut MacCaches::single()), PARTS, out),
                _ => key.encrypt_under(true, by, PARTS, out),
            };
            let packet = packet.unwrap().to_vec();
            assert_eq!((packet[28], &packet[36..]), (version, &u128::to_be_bytes(tag)[..]));
            let open = if version == SIGNED { ClientKey::check } else { ClientKey::decrypt };
            assert_eq!(open(&key, by, &packet, out).unwrap(), PARTS.concat());
            for bit in 0..8 * packet.len() {
                let mut damaged = packet.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(open(&key, by, &damaged, out), None, "bit {bit}");
            }
        }
    }

    #[test]
    fn h3_only_authentic_packets_fill_a_cache() {
        let (key, out) = (ClientKey::new([1; 16]), &mut [0; DATAGRAM_MAX]);
        let packet =
            key.sign_hkdf((Sender::Client, &mut MacCaches::single()), PARTS, out).unwrap().to_vec();
        let mut caches = MacCaches::default();
        assert!(key.check_cached((Sender::Client, &mut caches), &packet, out).is_some());
        assert_eq!(caches.caches.capacity(), 0, "a packet allocates nothing");
        caches.reserve();
        let is_cached = |caches: &MacCaches| {
            caches.caches.iter().any(|it| it.has(&key.expanded.hkdf.macs[0], nonce(&HEAD)))
        };
        for was_sent in [false, true] {
            for bit in 0..8 * packet.len() {
                let mut damaged = packet.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(
                    key.check_cached((Sender::Client, &mut caches), &damaged, out),
                    None,
                    "bit {bit}"
                );
            }
            assert_eq!(is_cached(&caches), was_sent);
            for _ in 0..FILL_EVERY {
                assert_eq!(
                    key.check_cached((Sender::Client, &mut caches), &packet, out).unwrap(),
                    PARTS.concat()
                );
            }
        }
    }

    /// A client's address without and with the mark, in both orders.
    fn both_orders() -> [[ClientAddress; 2]; 2] {
        let client = ClientAddress::from(core::net::SocketAddr::from(([10, 0, 0, 1], 7)));
        let keyed = client.with_key(ClientKey::new([1; 16]).id());
        [[keyed, keyed.with_hkdf_keys()], [keyed.with_hkdf_keys(), keyed]]
    }

    #[test]
    fn a_long_reply_is_repaired_under_either_keys() {
        let mut payload = [0; 4];
        let len = emit_wanted(core::iter::once(0..1), &mut payload);
        let wanted = Wanted::parse(&payload[..len]).unwrap();
        for [first, second] in both_orders() {
            let mut sends = LongSends::new(pacing::Settings::default(), 1);
            let (now, body) = (Instant::ZERO, Pool::new(1 << 20).copy(&[0; 4_000]).unwrap());
            sends
                .push(
                    now,
                    first.socket(),
                    Form::Response { session: 5, number: 6, executed: 7 },
                    body,
                    1,
                )
                .unwrap();
            assert!(sends.wanted(now, second.socket(), 5, 6, wanted));
            let sent = core::iter::from_fn(|| sends.poll(now).map(|it| it.to));
            assert_eq!(sent.collect::<Vec<_>>(), [second.socket(); 3]);
        }
    }

    #[test]
    fn a_long_request_is_completed_under_either_keys() {
        let (policy, flags) = (Policy::Replicated, Flags::NONE);
        let form = Form::Request { session: 5, number: 6, above_floor: 0, policy, flags };
        for senders in both_orders() {
            let mut reassembly = Reassembly::new(reassembly::Settings::default(), 1);
            let (now, mut pool) = (Instant::ZERO, Pool::new(1 << 20));
            let [_, last] = [0, 1].map(|index| {
                let fragment = form.fragment_before(MAC_LEN, index, 2_000).unwrap();
                let bytes = [&fragment.head[..], &[0; 2_000][fragment.range]].concat();
                let arrived = Arrived { now, not_before: now, from: senders[usize::from(index)] };
                reassembly.request(arrived, &Packet::parse(&bytes).unwrap(), &mut pool)
            });
            assert_matches!(last, Progress::Whole(request) if request.client == senders[1]);
        }
    }

    #[test]
    fn h4_the_mark_leaves_with_the_key() {
        let (id, server) = (ClientKey::new([1; 16]).id(), "fd20:1:2::1".parse().ok());
        for client in ["10.0.0.1:7", "[fd20:1:9::9]:7"] {
            let client = ClientAddress::from(client.parse::<core::net::SocketAddr>().unwrap());
            let (keyed, marked) = (client.with_key(id), client.with_key(id).with_hkdf_keys());
            assert!(marked.has_hkdf_keys() && !keyed.has_hkdf_keys());
            assert_eq!((marked.key(), marked.without_key_near(server)), (Some(id), client));
            assert_eq!([marked, client].map(ClientAddress::without_hkdf_keys), [keyed, client]);
        }
    }
}
