//! Authenticates and decrypts the messages between nodes, under all keys of a node or switch (design HC13, HC30).
//!
//! The parser itself checks a MAC under the first key, which is the common case and needs no copy. Every other message
//! is opened here, and then parsed like that of a cluster without a key.
//!
//! Invariants:
//! - V1. Where encryption is required, no other message is opened, even with a valid MAC.
//! - V2. A message counts as unauthenticated only after both keys have failed, and only while the key file lists `none`.
//!   A parser would otherwise take its MAC for payload.
//! - V3. A message that names another cluster costs one derivation for each key. After a few such messages have failed,
//!   only a fixed share is tried. A flood therefore delays a new cluster by a few retries, and never affects the own one.

use core::mem::offset_of;
use core::time::Duration;

use hovercraft_types::keys::{CLUSTER_ID_AT, Cipher, Encryption, LOG_TIME_AT, are_equal};
use hovercraft_types::{HKDF_ENCRYPTED_VERSION, HKDF_VERSION, is_encrypted_version};
use r2p2::Instant;

use super::layout::RawHead;
use super::{ClusterKeys, HEAD_LEN, MAC_LEN, MacKey, PACKET_MAX, Packet, VERSION, WireError};

const VERSION_AT: usize = offset_of!(RawHead, version);

const _: () = assert!(CLUSTER_ID_AT == offset_of!(RawHead, cluster_id));
const _: () = assert!(LOG_TIME_AT == offset_of!(RawHead, log_time));

/// So many messages of other clusters may fail within [`BUDGET_PERIOD`] before some are skipped (V3).
const FAILURES_MAX: u32 = 32;
const BUDGET_PERIOD: Duration = Duration::from_millis(100);

/// One in so many further messages is tried.
const TRY_EVERY: u32 = 16;

/// The keys under which messages are accepted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Verifier {
    /// The first key and the second. `None` stands for the line `none`.
    keys: Vec<Option<MacKey>>,
    encryption: Encryption,
    /// Whether the parser may check a message in clear text under the first key.
    parser_checks: bool,
    /// The messages of other clusters that failed or were skipped in this period (V3).
    failures: u32,
    period_start: Option<Instant>,
}

/// A message without its MAC or tag, in clear text.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Opened<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) by_second: bool,
    pub(crate) was_encrypted: bool,
}

/// Why a message was not opened.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Rejected {
    Invalid(WireError),
    /// V1.
    NotEncrypted,
}

/// The sender's incarnation and log time, so that few messages of a cluster share a nonce.
pub(super) fn nonce(header: &[u8]) -> [u8; 12] {
    let (time, incarnation) = (offset_of!(RawHead, log_time), offset_of!(RawHead, incarnation));
    core::array::from_fn(|at| header[if at < 8 { time + at } else { incarnation + at - 4 }])
}

/// The log time of a message under the keys of protocol level 8. `None` for any other message.
#[inline]
pub(crate) fn hkdf_log_time(message: &[u8]) -> Option<u64> {
    let time = message.get(LOG_TIME_AT..)?.first_chunk()?;
    (message[VERSION_AT] >= HKDF_VERSION).then(|| u64::from_be_bytes(*time))
}

#[inline(always)]
fn is_encrypted(packet: &[u8]) -> bool {
    packet.get(VERSION_AT).is_some_and(|&version| is_encrypted_version(version))
}

impl Verifier {
    pub(crate) fn new(keys: Option<&ClusterKeys>) -> Self {
        let Some(keys) = keys else { return Self { parser_checks: true, ..Self::default() } };
        let encryption = keys.encryption();
        let parser_checks = encryption == Encryption::Off && !keys.accepts_none();
        let keys = keys.accepted().map(|key| key.map(MacKey::only_own_cluster)).collect();
        Self { keys, encryption, parser_checks, ..Self::default() }
    }

    /// The key for the encoder and the parser. With it, the parser leaves other clusters to [`Self::open`] (V3).
    pub(crate) fn first_key(keys: &ClusterKeys) -> Option<MacKey> {
        keys.sending_key().map(MacKey::only_own_cluster)
    }

    /// Keeps the keys of this cluster, so that its messages need no derivation.
    pub(crate) fn set_cluster(&mut self, cluster_id: u64) {
        self.keys.iter_mut().flatten().for_each(|key| key.set_cluster(cluster_id));
    }

    /// Keeps the MAC's subkeys for this log time.
    #[inline]
    pub(crate) fn set_log_time(&mut self, log_time_us: u64) {
        self.keys.iter_mut().flatten().for_each(|key| key.set_log_time(log_time_us));
    }

    /// Whether to try the parser first. If that reports [`WireError::Mac`], the message may still [open](Self::open).
    #[inline(always)]
    pub(crate) fn leaves_to_parser(&self, packet: &[u8]) -> bool {
        self.parser_checks && !is_encrypted(packet)
    }

    /// Whether this node's setting asks for encryption.
    pub(crate) fn expects_encryption(&self) -> bool {
        self.encryption != Encryption::Off
    }

    /// Writes the message to `out` as a cluster without a key would send it.
    pub(crate) fn open<'a>(
        &mut self,
        now: Instant,
        packet: &[u8],
        out: &'a mut Packet,
    ) -> Result<Opened<'a>, Rejected> {
        if !(HEAD_LEN..=PACKET_MAX).contains(&packet.len()) {
            return Err(Rejected::Invalid(WireError::Length(packet.len())));
        }
        let version = packet[VERSION_AT];
        if self.keys.is_empty() || !(VERSION..=HKDF_ENCRYPTED_VERSION).contains(&version) {
            return Err(Rejected::Invalid(WireError::Version(version)));
        }
        let was_encrypted = is_encrypted_version(version);
        if !was_encrypted && self.encryption == Encryption::Required {
            return Err(Rejected::NotEncrypted);
        }
        let by_key = self.keys.iter().position(|key| {
            key.as_ref().is_some_and(|key| is_authentic::<false>(key, packet, &mut out[HEAD_LEN..]))
        });
        let (place, len) = match by_key.or_else(|| self.open_other(now, packet, out)) {
            Some(place) => (place, packet.len() - MAC_LEN),
            None => {
                let none =
                    self.keys.iter().position(Option::is_none).filter(|_| version == VERSION);
                (none.ok_or(Rejected::Invalid(WireError::Mac))?, packet.len())
            }
        };
        Ok(Opened { bytes: complete(&packet[..len], out), by_second: place > 0, was_encrypted })
    }

    /// The place of the key that authenticates a message of another cluster (V3).
    #[cold]
    #[inline(never)]
    fn open_other(&mut self, now: Instant, packet: &[u8], out: &mut Packet) -> Option<usize> {
        if !self.keys.iter().flatten().any(|key| key.needs_derivation(packet[VERSION_AT], packet)) {
            return None;
        }
        if self.period_start.is_none_or(|start| now >= start + BUDGET_PERIOD) {
            (self.failures, self.period_start) = (0, Some(now));
        }
        let is_tried = self.failures < FAILURES_MAX || self.failures.is_multiple_of(TRY_EVERY);
        let mut opens = |key: &MacKey| is_authentic::<true>(key, packet, &mut out[HEAD_LEN..]);
        let place =
            self.keys.iter().position(|key| is_tried && key.as_ref().is_some_and(&mut opens));
        self.failures = self.failures.wrapping_add(place.is_none().into());
        place
    }
}

/// An encrypted message as a cluster without a key would send it. `None` for any other packet.
#[doc(hidden)]
pub fn decrypt<'a>(packet: &[u8], key: &MacKey, out: &'a mut Packet) -> Option<&'a [u8]> {
    (is_encrypted(packet)
        && packet.len() <= PACKET_MAX
        && is_authentic::<true>(key, packet, &mut out[HEAD_LEN..]))
    .then(|| complete(&packet[..packet.len() - MAC_LEN], out))
}

/// Copies what [`is_authentic`] has not written.
fn complete<'a>(message: &[u8], out: &'a mut Packet) -> &'a [u8] {
    let copied = if is_encrypted(message) { HEAD_LEN } else { message.len() };
    out[..copied].copy_from_slice(&message[..copied]);
    out[VERSION_AT] = VERSION;
    &out[..message.len()]
}

/// An encrypted message's payload is written to `payload`. `DERIVES` overrides [`MacKey::only_own_cluster`].
fn is_authentic<const DERIVES: bool>(key: &MacKey, packet: &[u8], payload: &mut [u8]) -> bool {
    let Some((message, tag)) = packet.split_last_chunk::<MAC_LEN>() else { return false };
    let Some((header, rest)) = message.split_at_checked(HEAD_LEN) else { return false };
    let decrypt = |cipher: &Cipher| {
        cipher.decrypt(&nonce(header), (header, rest, tag), &mut payload[..rest.len()])
    };
    let version = header[VERSION_AT];
    match (is_encrypted_version(version), DERIVES) {
        (true, false) => key.decrypts(version, header, decrypt),
        (true, true) => key.with_cipher(version, header, decrypt),
        (false, false) => key.verifies(version, message, tag),
        (false, true) => are_equal(&key.of_version(version, message), tag),
    }
}

#[cfg(test)]
mod tests {
    use raft_core::ids::{Incarnation, Member, NodeId};

    use super::*;
    use crate::wire::{Encoder, Head, SnapshotChunk};

    const BYTES: &[u8] = b"a confidential snapshot";

    fn keys(first: u8, second: Option<u8>, encryption: Encryption) -> ClusterKeys {
        let key = |byte| (byte > 0).then_some([byte; 32]);
        ClusterKeys::listed(key(first), second.map(key), encryption)
    }

    fn message(keys: Option<&ClusterKeys>) -> Vec<u8> {
        encoded(&Encoder::new(keys.and_then(ClusterKeys::sending_key)))
    }

    fn encoded(encoder: &Encoder) -> Vec<u8> {
        let sender = Member { id: NodeId::new(2).unwrap(), incarnation: Incarnation::from_wire(9) };
        let head = Head { sender, log_time_us: 5, ..Head::default() };
        let chunk = SnapshotChunk { stream: 3, number: 1, last: true, bytes: BYTES };
        let mut packet = [0; PACKET_MAX];
        let len = encoder.snapshot_chunk(&mut packet, &head, &chunk);
        packet[..len].to_vec()
    }

    /// Whether the second key opened it.
    fn open(keys: &ClusterKeys, packet: &[u8]) -> Result<bool, Rejected> {
        let mut out = [0; PACKET_MAX];
        let opened = Verifier::new(Some(keys)).open(Instant::ZERO, packet, &mut out)?;
        assert_eq!(opened.bytes, message(None));
        Ok(opened.by_second)
    }

    #[test]
    fn an_encrypted_message_shows_only_its_header_and_fails_after_any_change() {
        let required = keys(1, None, Encryption::Required);
        let (packet, clear) = (message(Some(&required)), message(None));
        assert_eq!((packet.len(), packet[8]), (clear.len() + MAC_LEN, 3));
        assert_eq!(packet[9..HEAD_LEN], clear[9..HEAD_LEN]);
        assert_eq!(nonce(&packet), [0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 9]);
        assert!(!packet.windows(4).any(|part| BYTES.windows(4).any(|it| it == part)));
        for encryption in [Encryption::Off, Encryption::Required] {
            let receiver = keys(1, None, encryption);
            assert_eq!(open(&receiver, &packet), Ok(false));
            for bit in 0..8 * packet.len() {
                let mut damaged = packet.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert!(open(&receiver, &damaged).is_err(), "bit {bit}");
                assert!(open(&receiver, &packet[..bit / 8]).is_err());
            }
        }
        assert_eq!(open(&keys(2, Some(1), Encryption::Required), &packet), Ok(true));
        let wrong = Err(Rejected::Invalid(WireError::Mac));
        assert_eq!(open(&keys(2, None, Encryption::Required), &packet), wrong);
    }

    #[test]
    fn a_message_under_hkdf_keys_opens_in_any_cluster_and_period_and_fails_after_any_change() {
        for (encryption, version) in [(Encryption::Off, 4), (Encryption::Required, 5)] {
            let mut encoder = Encoder::new(keys(1, None, encryption).sending_key());
            encoder.use_hkdf_keys(true);
            let packet = encoded(&encoder);
            assert_eq!(packet[8], version);
            assert_eq!(open(&keys(2, Some(1), encryption), &packet), Ok(true));
            let (mut verifier, out) =
                (Verifier::new(Some(&keys(1, None, encryption))), &mut [0; PACKET_MAX]);
            for (cluster_id, log_time_us) in [(1, 5), (0, 1 << 40), (0, 5)] {
                verifier.set_cluster(cluster_id);
                verifier.set_log_time(log_time_us);
                assert_eq!(
                    verifier.open(Instant::ZERO, &packet, out).unwrap().bytes,
                    message(None)
                );
            }
            for bit in 0..8 * packet.len() {
                let mut damaged = packet.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert!(verifier.open(Instant::ZERO, &damaged, out).is_err(), "bit {bit}");
            }
            encoder.question(out, &crate::wire::head_of(&packet).unwrap(), 7);
            assert!(out[8] < 4, "every release reads a question");
        }
    }

    #[test]
    fn v3_forged_messages_only_delay_those_of_another_cluster() {
        for encryption in [Encryption::Off, Encryption::Required] {
            let (keys, out) = (keys(1, Some(2), encryption), &mut [0; PACKET_MAX]);
            let mut encoder = Encoder::new(keys.sending_key());
            encoder.use_hkdf_keys(true);
            let packet = encoded(&encoder);
            let mut forged = packet.clone();
            forged[CLUSTER_ID_AT] = 1;
            let mut verifier = Verifier::new(Some(&keys));
            let mut opens =
                |it: &mut Verifier, now, packet: &[u8]| it.open(now, packet, out).is_ok();
            let mut flood = |it: &mut Verifier, now| {
                assert!((0..=10 * FAILURES_MAX).all(|_| !opens(it, Instant::ZERO, &forged)));
                (0..TRY_EVERY).position(|_| opens(it, now, &packet))
            };
            assert_eq!(flood(&mut verifier.clone(), Instant::ZERO), Some(15));
            assert_eq!(flood(&mut verifier.clone(), Instant::ZERO + BUDGET_PERIOD), Some(0));
            verifier.set_cluster(0);
            assert_eq!(flood(&mut verifier, Instant::ZERO), Some(0));
        }
    }

    #[test]
    fn v1_a_valid_mac_is_not_enough_where_encryption_is_required() {
        let signed = message(Some(&keys(1, None, Encryption::Off)));
        assert_eq!(open(&keys(1, None, Encryption::Preferred), &signed), Ok(false));
        let required = keys(1, None, Encryption::Required);
        assert_eq!(open(&required, &signed), Err(Rejected::NotEncrypted));
        assert_eq!(open(&required, &message(None)), Err(Rejected::NotEncrypted));
    }

    #[test]
    fn v2_each_step_to_the_first_key_understands_its_neighbours() {
        for encryption in [Encryption::Off, Encryption::Preferred] {
            let [added, swapped, alone] =
                [(0, Some(1)), (1, Some(0)), (1, None)].map(|(a, b)| keys(a, b, encryption));
            assert_eq!(message(Some(&added)), message(None));
            assert_eq!(open(&added, &message(None)), Ok(false));
            assert_eq!(open(&added, &message(Some(&swapped))), Ok(true));
            assert_eq!(open(&swapped, &message(Some(&added))), Ok(true));
            assert_eq!(open(&swapped, &message(Some(&alone))), Ok(false));
            assert_eq!(open(&alone, &message(None)), Err(Rejected::Invalid(WireError::Mac)));
        }
    }
}
