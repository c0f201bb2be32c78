//! The hash key of protocol level 8 (design HC6b, wire.md 2).
//!
//! HKDF derives it from a cluster key, the cluster ID and the index of the configuration that introduces it. That
//! configuration holds no secret. In place of a wrapped key it has a marker and the index, so its layout is unchanged.

use std::sync::Arc;

use r2p2_mac::FastMac;

use super::{ClusterKeys, KeyCheck, WrappedHashKey};
use crate::kdf;

/// A wrapped key begins with these bytes with a probability of 2⁻⁶⁴.
const MARKER: [u8; 8] = *b"HKDF-KEY";

/// The body hash under a derived key.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct DerivedHasher(Arc<FastMac>);

impl WrappedHashKey {
    /// Names the key that is derived from the cluster key `under`, for the entries after the index `since`.
    #[doc(hidden)]
    #[must_use]
    pub fn derived(under: KeyCheck, since: u64) -> Self {
        let bytes = u128::from(u64::from_be_bytes(MARKER)) << 64 | u128::from(since);
        Self { under, bytes: bytes.to_be_bytes() }
    }

    /// The index of [`Self::derived`]. `None` for a wrapped key.
    #[doc(hidden)]
    #[must_use]
    pub fn derived_since(&self) -> Option<u64> {
        self.bytes.strip_prefix(&MARKER)?.try_into().ok().map(u64::from_be_bytes)
    }
}

impl ClusterKeys {
    /// The hasher that [`WrappedHashKey::derived`] names. `None` if this node lacks the cluster key `under`.
    #[doc(hidden)]
    #[must_use]
    pub fn hasher(&self, under: KeyCheck, cluster_id: u64, since: u64) -> Option<DerivedHasher> {
        Some(DerivedHasher::new(self.named(under)?, cluster_id, since))
    }
}

impl DerivedHasher {
    /// Derives and expands the key.
    #[must_use]
    pub fn new(cluster_key: &[u8; super::CLUSTER_KEY_LEN], cluster_id: u64, since: u64) -> Self {
        let context = [cluster_id, since].map(u64::to_be_bytes);
        Self(Arc::new(FastMac::new(kdf::derive(cluster_key, "body hash", context.as_flattened()))))
    }

    /// The hash of a request's session, number and body. Two bodies that collide under one ID do not collide under
    /// another. A client can still try many bodies under one ID (threat-model.md, "The hash key").
    #[inline(always)]
    #[must_use]
    #[expect(clippy::cast_possible_truncation, reason = "the low half has the first eight bytes")]
    pub fn hash(&self, session: u64, number: u64, body: &[u8]) -> u64 {
        self.0.masked_mac(u128::from(number) << 64 | u128::from(session), body) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::BodyHashKey;

    /// The expected values are from Python's `cryptography`, with POLYVAL as in section 3 of RFC 8452.
    #[test]
    fn the_hash_is_that_of_independent_code() {
        let hasher = DerivedHasher::new(&[7; 32], 9, 5);
        assert_eq!(hasher.hash(3, 4, b"body"), 0x198c_87a3_f53c_2016);
        assert_eq!(hasher.hash(0, 4, &[1; 200]), 0x1bc8_f488_a0b3_c9a3);
    }

    #[test]
    fn a_configuration_tells_a_derived_key_from_a_wrapped_one() {
        let derived = WrappedHashKey::derived(KeyCheck::of(&[7; 32]), 0x0102);
        assert_eq!(derived.bytes, *b"HKDF-KEY\0\0\0\0\0\0\x01\x02");
        assert_eq!(derived.derived_since(), Some(0x0102));
        assert_eq!(BodyHashKey::at_birth(&[7; 32], 9).wrap(&[7; 32], 9).derived_since(), None);
    }
}
