//! The keys for message authentication (HC13) and for the hashes that identify request bodies (HC6b).
//!
//! From protocol level 8 on, HKDF derives both from the 32-byte cluster key. Before that, SipHash-2-4-128 does. The hash
//! key is then derived once, at bootstrap, and the replicated configuration stores it wrapped with the cluster key.
//!
//! A node can hold two cluster keys, which allows rotation without downtime. It sends with the first and accepts both.
//! A key is identified by its check value, which reveals nothing else about it.
//!
//! A cluster without a key derives its hash key from zeros. That protects only against accidents.
//!
//! While such a cluster gets its first key, one of a node's two keys is `none`. It stands for messages without a MAC,
//! and for zeros wherever a key is derived. The first key then arrives by the steps of a rotation.
//!
//! Keys carry the setting `encryption` of the file that names them (HC30), so no user of a key can overlook it.

use core::fmt;
use core::hash::Hasher;
use std::sync::Arc;

use r2p2::signed::ClientKey;
use r2p2_mac::FastMac;
#[doc(hidden)]
pub use r2p2_mac::cipher::Cipher;
use siphasher::sip::SipHasher24;
use siphasher::sip128::{Hash128, Hasher128, SipHasher24 as SipHasher24Wide};

use crate::{FAST_VERSION, HKDF_VERSION, MAC_LEN};

mod hash_key;
mod traffic;

#[doc(hidden)]
pub use hash_key::DerivedHasher;
use traffic::TrafficKeys;
#[doc(hidden)]
pub use traffic::{CLUSTER_ID_AT, LOG_TIME_AT};

/// The length of a cluster key, in bytes.
pub const CLUSTER_KEY_LEN: usize = 32;

/// The cluster keys of one node. `Debug` does not show them.
#[derive(Clone, Eq, PartialEq)]
pub struct ClusterKeys {
    first: [u8; CLUSTER_KEY_LEN],
    second: Option<[u8; CLUSTER_KEY_LEN]>,
    /// Whether the first key, and whether the second, is `none`.
    is_none: [bool; 2],
    encryption: Encryption,
}

/// Whether traffic is encrypted (HC30). A node that has a key accepts encrypted traffic with every setting.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub enum Encryption {
    /// Send in clear text.
    #[default]
    Off,
    /// Encrypt, and still serve the nodes and clients that do not.
    Preferred,
    /// Encrypt, and refuse clear text.
    Required,
}

/// A 32-bit hash that identifies a cluster key, for operators and for unwrapping.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct KeyCheck(u32);

/// The body hash key as stored in the replicated configuration (HC6b).
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct WrappedHashKey {
    /// The cluster key that wraps it.
    pub under: KeyCheck,
    /// The key, XORed with a pad derived from that cluster key and the cluster ID.
    pub bytes: [u8; 16],
}

/// The key that authenticates messages between the nodes of a cluster.
#[derive(Clone)]
pub struct MacKey {
    key: zeroize::Zeroizing<[u8; 16]>,
    expanded: Arc<(FastMac, Cipher)>,
    /// `None` unless it is from a cluster key.
    traffic: Option<TrafficKeys>,
    encrypts: bool,
}

/// The key of the hashes that identify request bodies.
#[derive(Clone, Copy, Eq, PartialEq)]
pub struct BodyHashKey([u8; 16]);

/// A [`BodyHashKey`], expanded for both hash functions of HC6b.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct BodyHasher {
    key: BodyHashKey,
    fast: Arc<FastMac>,
}

impl ClusterKeys {
    /// The all-zero key of a node without a key file.
    pub const NONE: Self = Self::new([0; CLUSTER_KEY_LEN], None);

    /// A key for sending, and an optional second key that is also accepted.
    #[must_use]
    pub const fn new(first: [u8; CLUSTER_KEY_LEN], second: Option<[u8; CLUSTER_KEY_LEN]>) -> Self {
        Self { first, second, is_none: [false; 2], encryption: Encryption::Off }
    }

    /// The keys as a key file lists them. An inner `None` is the line `none`.
    #[doc(hidden)]
    #[must_use]
    pub fn listed(
        first: Option<[u8; CLUSTER_KEY_LEN]>,
        second: Option<Option<[u8; CLUSTER_KEY_LEN]>>,
        encryption: Encryption,
    ) -> Self {
        let is_none = [first.is_none(), second == Some(None)];
        let keys = Self::new(first.unwrap_or_default(), second.map(Option::unwrap_or_default));
        Self { is_none, encryption, ..keys }
    }

    /// The setting under which these keys are used.
    #[doc(hidden)]
    #[must_use]
    pub const fn encryption(&self) -> Encryption {
        self.encryption
    }

    /// The same keys with [`Encryption::Required`], and without `none`.
    #[doc(hidden)]
    #[must_use]
    pub fn requiring_encryption(&self) -> Self {
        Self { encryption: Encryption::Required, ..self.without_none() }
    }

    /// The same keys without `none`.
    #[doc(hidden)]
    #[must_use]
    pub fn without_none(&self) -> Self {
        let keys = match (self.is_none, self.second) {
            ([true, _], Some(second)) => Self::new(second, None),
            ([_, true], _) => Self::new(self.first, None),
            _ => Self::new(self.first, self.second),
        };
        Self { encryption: self.encryption, ..keys }
    }

    /// Whether one of the keys is `none`, so that nothing is authenticated yet.
    #[doc(hidden)]
    #[must_use]
    pub fn accepts_none(&self) -> bool {
        self.is_none != [false; 2]
    }

    /// The key of outgoing messages. `None` if they have no MAC.
    #[doc(hidden)]
    #[must_use]
    pub fn sending_key(&self) -> Option<MacKey> {
        self.accepted().next().flatten()
    }

    /// The keys of incoming messages, in order. `None` stands for messages without a MAC.
    #[doc(hidden)]
    pub fn accepted(&self) -> impl Iterator<Item = Option<MacKey>> + use<> {
        let keys = [Some(self.first_mac()), self.second_mac()].into_iter().flatten();
        keys.zip(self.is_none).map(|(key, is_none)| (!is_none).then_some(key))
    }

    /// For each key in order, its check value and the key with which it seals this cluster's access lists.
    #[doc(hidden)]
    pub fn for_sealing(&self, cluster_id: u64) -> impl Iterator<Item = (KeyCheck, MacKey)> {
        let keys = [Some(&self.first), self.second.as_ref()].into_iter().flatten();
        keys.map(move |key| (KeyCheck::of(key), MacKey::new(derive(key, b"access", cluster_id))))
    }

    fn mac_key(&self, key: &[u8; CLUSTER_KEY_LEN], is_none: bool) -> MacKey {
        MacKey { encrypts: self.encryption != Encryption::Off && !is_none, ..MacKey::derive(key) }
    }

    /// The key that the node sends with.
    #[must_use]
    pub const fn first(&self) -> &[u8; CLUSTER_KEY_LEN] {
        &self.first
    }

    /// The additional key that the node accepts.
    #[must_use]
    pub const fn second(&self) -> Option<&[u8; CLUSTER_KEY_LEN]> {
        self.second.as_ref()
    }

    /// The MAC key for outgoing messages.
    #[must_use]
    pub fn first_mac(&self) -> MacKey {
        self.mac_key(&self.first, self.is_none[0])
    }

    /// The additional MAC key for incoming messages.
    #[must_use]
    pub fn second_mac(&self) -> Option<MacKey> {
        self.second.as_ref().map(|key| self.mac_key(key, self.is_none[1]))
    }

    /// The key whose check value is `check`.
    fn named(&self, check: KeyCheck) -> Option<&[u8; CLUSTER_KEY_LEN]> {
        let mut all = [Some(&self.first), self.second.as_ref()].into_iter().flatten();
        all.find(|key| KeyCheck::of(key) == check)
    }
}

impl KeyCheck {
    /// The check value of a key.
    #[must_use]
    pub fn of(cluster_key: &[u8; CLUSTER_KEY_LEN]) -> Self {
        let [a, b, c, d, ..] = derive(cluster_key, b"check", 0);
        Self(u32::from_be_bytes([a, b, c, d]))
    }

    /// Encodes the value for the replicated configuration.
    #[must_use]
    pub const fn to_wire(self) -> u32 {
        self.0
    }

    /// Decodes the value from the replicated configuration.
    #[must_use]
    pub const fn from_wire(value: u32) -> Self {
        Self(value)
    }
}

/// Eight hex digits, or `none` for a cluster without a key.
impl fmt::Display for KeyCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::of(ClusterKeys::NONE.first()) {
            return f.write_str("none");
        }
        write!(f, "{:08x}", self.0)
    }
}

impl MacKey {
    /// The MAC that authenticates an admin request. It covers a fixed label, the challenge, and the path with its query.
    #[must_use]
    pub fn command_mac(&self, challenge: &[u8; 16], path: &str) -> [u8; 16] {
        // No message between nodes has this prefix, because those start with R2P2's magic byte.
        self.mac(&[b"hovercraft admin command\0", &challenge[..], path.as_bytes()].concat())
    }

    /// Derives the MAC key from a cluster key.
    #[must_use]
    pub fn derive(cluster_key: &[u8; CLUSTER_KEY_LEN]) -> Self {
        let traffic = Some(TrafficKeys::new(cluster_key));
        Self { traffic, ..Self::new(derive(cluster_key, b"mac", 0)) }
    }

    fn new(key: [u8; 16]) -> Self {
        let fast = FastMac::new(wide_hash(&key, [b"hovercraft fast"]));
        let cipher = Cipher::new(wide_hash(&key, [b"hovercraft cipher"]));
        Self { key: key.into(), expanded: Arc::new((fast, cipher)), traffic: None, encrypts: false }
    }

    /// Whether what is sent under this key must be encrypted.
    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn encrypts(&self) -> bool {
        self.encrypts
    }

    /// The cipher of messages between nodes, below protocol level 8.
    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn cipher(&self) -> &Cipher {
        &self.expanded.1
    }

    /// The MAC of a message of this version.
    #[doc(hidden)]
    #[must_use]
    #[inline(always)]
    pub fn of_version(&self, version: u8, bytes: &[u8]) -> [u8; MAC_LEN] {
        match &self.traffic {
            Some(traffic) if version == HKDF_VERSION => traffic.mac(bytes),
            _ if version == FAST_VERSION => self.expanded.0.mac(bytes),
            _ => self.mac(bytes),
        }
    }

    /// The MAC of `bytes`.
    #[must_use]
    pub fn mac(&self, bytes: &[u8]) -> [u8; MAC_LEN] {
        wide_bytes(SipHasher24Wide::new_with_key(&self.key).hash(bytes))
    }

    /// Verifies the MAC of `bytes` with a constant-time comparison.
    #[must_use]
    pub fn is_mac_of(&self, bytes: &[u8], mac: &[u8; MAC_LEN]) -> bool {
        are_equal(&self.mac(bytes), mac)
    }
}

/// Compares two MACs in constant time.
#[doc(hidden)]
#[must_use]
#[inline]
pub fn are_equal(one: &[u8; MAC_LEN], other: &[u8; MAC_LEN]) -> bool {
    core::hint::black_box(u128::from_le_bytes(*one) ^ u128::from_le_bytes(*other)) == 0
}

impl PartialEq for MacKey {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl Eq for MacKey {}

/// A client key file has the format of a cluster key file. The client's secret is the MAC key derived from it.
impl From<MacKey> for ClientKey {
    fn from(key: MacKey) -> Self {
        let client = Self::new(*key.key);
        if key.encrypts { client.encrypting() } else { client }
    }
}

/// Authenticates a client's commands at the admin port.
impl From<&ClientKey> for MacKey {
    fn from(key: &ClientKey) -> Self {
        Self { encrypts: key.encrypts(), ..Self::new(*key.secret()) }
    }
}

impl BodyHashKey {
    /// Derives the key at bootstrap. In a cluster without a key, `cluster_key` is all zero and the result is public.
    #[must_use]
    pub fn at_birth(cluster_key: &[u8; CLUSTER_KEY_LEN], cluster_id: u64) -> Self {
        Self(derive(cluster_key, b"body hash", cluster_id))
    }

    /// The key that seals client keys in the log before protocol level 6. It survives a rotation of the cluster key.
    #[doc(hidden)]
    #[must_use]
    pub fn for_sealing(&self) -> MacKey {
        MacKey::new(wide_hash(&self.0, [b"hovercraft access"]))
    }

    /// Wraps the key for the replicated configuration.
    #[must_use]
    pub fn wrap(&self, cluster_key: &[u8; CLUSTER_KEY_LEN], cluster_id: u64) -> WrappedHashKey {
        let bytes = masked(&self.0, cluster_key, cluster_id);
        WrappedHashKey { under: KeyCheck::of(cluster_key), bytes }
    }

    /// Unwraps the key from a configuration. Returns `None` if none of `keys` wrapped it. The MAC of the message that
    /// carried it protects its integrity.
    #[must_use]
    pub fn unwrap(wrapped: &WrappedHashKey, keys: &ClusterKeys, cluster_id: u64) -> Option<Self> {
        let cluster_key = keys.named(wrapped.under)?;
        Some(Self(masked(&wrapped.bytes, cluster_key, cluster_id)))
    }
}

impl BodyHasher {
    /// Expands the key.
    #[must_use]
    pub fn new(key: BodyHashKey) -> Self {
        Self { key, fast: Arc::new(FastMac::new(wide_hash(&key.0, [b"hovercraft fast body"]))) }
    }

    /// The key, for [`body_hash`].
    #[inline]
    #[must_use]
    pub fn key(&self) -> &BodyHashKey {
        &self.key
    }

    /// The hash of protocol level 6: the first eight bytes of the body's [`FastMac`] tag.
    #[inline]
    #[must_use]
    pub fn fast_hash(&self, body: &[u8]) -> u64 {
        #[expect(
            clippy::cast_possible_truncation,
            reason = "the low half has the first eight bytes"
        )]
        let hash = u128::from_le_bytes(self.fast.mac(body)) as u64;
        hash
    }
}

/// Wraps and unwraps.
fn masked(bytes: &[u8; 16], cluster_key: &[u8; CLUSTER_KEY_LEN], cluster_id: u64) -> [u8; 16] {
    let pad = derive(cluster_key, b"wrap", cluster_id);
    core::array::from_fn(|at| bytes[at] ^ pad[at])
}

/// The SipHash that, together with the request ID, identifies a body (HC6b). From protocol level 6 on, a session's
/// requests have a faster hash.
#[must_use]
pub fn body_hash(key: &BodyHashKey, body: &[u8]) -> u64 {
    SipHasher24::new_with_key(&key.0).hash(body)
}

/// Derives an independent key for each label and number.
fn derive(cluster_key: &[u8; CLUSTER_KEY_LEN], label: &[u8], number: u64) -> [u8; 16] {
    let (first, second) = cluster_key.split_at(16);
    let mut key = [0; 16];
    key.copy_from_slice(first);
    wide_hash(&key, [b"hovercraft ", label, b":", second, &number.to_be_bytes()])
}

fn wide_hash<const N: usize>(key: &[u8; 16], parts: [&[u8]; N]) -> [u8; 16] {
    let mut hasher = SipHasher24Wide::new_with_key(key);
    for part in parts {
        hasher.write(part);
    }
    wide_bytes(hasher.finish128())
}

#[inline]
fn wide_bytes(hash: Hash128) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&hash.h1.to_le_bytes());
    bytes[8..].copy_from_slice(&hash.h2.to_le_bytes());
    bytes
}

impl fmt::Debug for ClusterKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKeys(secret)")
    }
}

impl fmt::Debug for MacKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MacKey(secret)")
    }
}

impl fmt::Debug for BodyHashKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BodyHashKey(secret)")
    }
}

mod admin;
#[cfg(test)]
mod tests;
