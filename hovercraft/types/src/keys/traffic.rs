//! The keys of messages between nodes and switches from protocol level 8 on (wire.md 2 and 11).
//!
//! HKDF derives a MAC key and a cipher key for each cluster. AES-GCM-SIV derives its subkeys from those and a nonce. The
//! MAC's nonce is the *key period*, which follows from the log time in the header.
//!
//! Invariant:
//! - N1. A message's keys depend only on its header. A receiver keeps the keys of its own cluster and period. It derives
//!   any others on the stack and forgets them, so a forged header changes nothing.
//! - N2. A key that [verifies only its own cluster](MacKey::only_own_cluster) derives nothing to verify a message. Nodes
//!   and switches use such keys, and limit the derivations for other clusters.

use std::sync::Arc;

use r2p2_mac::cipher::Cipher;
use r2p2_mac::nonce::{Cache, NonceMac};
use zeroize::Zeroizing;

use super::{CLUSTER_KEY_LEN, MacKey, are_equal};
use crate::{HKDF_ENCRYPTED_VERSION, HKDF_VERSION, MAC_LEN, kdf};

/// The offset of the cluster ID in a message.
pub const CLUSTER_ID_AT: usize = 16;

/// The offset of the log time in a message.
pub const LOG_TIME_AT: usize = 80;

/// A key period lasts 2²² µs, or 4.2 s.
const PERIOD_BITS: u32 = 22;

/// The keys that follow from one cluster key.
#[derive(Clone)]
pub(super) struct TrafficKeys {
    cluster_key: Zeroizing<[u8; CLUSTER_KEY_LEN]>,
    own: Option<Own>,
    /// N2.
    verifies_others: bool,
}

#[derive(Clone)]
struct Own {
    cluster_id: u64,
    keys: Arc<OfCluster>,
    cache: Arc<Cache>,
}

struct OfCluster {
    mac: NonceMac,
    cipher: Cipher,
}

impl TrafficKeys {
    pub(super) fn new(cluster_key: &[u8; CLUSTER_KEY_LEN]) -> Self {
        Self { cluster_key: Zeroizing::new(*cluster_key), own: None, verifies_others: true }
    }

    #[inline(always)]
    fn own(&self, message: &[u8]) -> Option<&Own> {
        self.own.as_ref().filter(|own| own.cluster_id == field(message, CLUSTER_ID_AT))
    }

    #[cold]
    fn derive(&self, cluster_id: u64) -> OfCluster {
        let keys: Zeroizing<[u8; 32]> = Zeroizing::new(kdf::derive(
            &*self.cluster_key,
            "node traffic",
            &cluster_id.to_be_bytes(),
        ));
        let half = |from: usize| core::array::from_fn(|at| keys[from + at]);
        OfCluster { mac: NonceMac::new(half(0)), cipher: Cipher::new(half(16)) }
    }

    /// Lends `work` the keys of another cluster. It keeps their space on the stack out of the callers.
    #[cold]
    #[inline(never)]
    fn with_other<T>(&self, message: &[u8], work: impl FnOnce(&OfCluster) -> T) -> T {
        work(&self.derive(field(message, CLUSTER_ID_AT)))
    }

    #[inline(always)]
    pub(super) fn mac(&self, message: &[u8]) -> [u8; MAC_LEN] {
        let period = period(field(message, LOG_TIME_AT));
        match self.own(message) {
            Some(own) => own.keys.mac.mac(&own.cache, period, message),
            None => self.mac_of_other(period, message),
        }
    }

    #[inline(always)]
    fn verifies(&self, message: &[u8], tag: &[u8; MAC_LEN]) -> bool {
        let period = period(field(message, LOG_TIME_AT));
        match self.own(message) {
            Some(own) => are_equal(&own.keys.mac.mac(&own.cache, period, message), tag),
            None => self.verifies_others && are_equal(&self.mac_of_other(period, message), tag),
        }
    }

    #[cold]
    #[inline(never)]
    fn mac_of_other(&self, period: u128, message: &[u8]) -> [u8; MAC_LEN] {
        self.with_other(message, |keys| keys.mac.uncached_mac(period, message))
    }
}

impl MacKey {
    /// The same key, except that [`Self::verifies`] and [`Self::decrypts`] refuse a message that needs a derivation (N2).
    #[doc(hidden)]
    #[must_use]
    pub fn only_own_cluster(mut self) -> Self {
        if let Some(traffic) = &mut self.traffic {
            traffic.verifies_others = false;
        }
        self
    }

    /// Whether the message with this version and header is under keys that are not kept.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_derivation(&self, version: u8, header: &[u8]) -> bool {
        version >= HKDF_VERSION && self.traffic.as_ref().is_some_and(|it| it.own(header).is_none())
    }

    /// Whether `tag` is the MAC of a message with this version.
    #[doc(hidden)]
    #[inline(always)]
    #[must_use]
    pub fn verifies(&self, version: u8, message: &[u8], tag: &[u8; MAC_LEN]) -> bool {
        match &self.traffic {
            Some(traffic) if version == HKDF_VERSION => traffic.verifies(message, tag),
            _ => are_equal(&self.of_version(version, message), tag),
        }
    }

    /// Whether `decrypt` succeeds with the cipher of the message with this version and header.
    #[doc(hidden)]
    #[inline(always)]
    pub fn decrypts(
        &self,
        version: u8,
        header: &[u8],
        decrypt: impl FnOnce(&Cipher) -> bool,
    ) -> bool {
        let cipher = match &self.traffic {
            Some(traffic) if version == HKDF_ENCRYPTED_VERSION => match traffic.own(header) {
                Some(own) => &own.keys.cipher,
                None => {
                    return traffic.verifies_others
                        && traffic.with_other(header, |keys| decrypt(&keys.cipher));
                }
            },
            _ => self.cipher(),
        };
        decrypt(cipher)
    }

    /// Keeps the keys of this cluster, so that its messages need no derivation.
    #[doc(hidden)]
    pub fn set_cluster(&mut self, cluster_id: u64) {
        if let Some(traffic) = &mut self.traffic
            && traffic.own.as_ref().is_none_or(|own| own.cluster_id != cluster_id)
        {
            let keys = Arc::new(traffic.derive(cluster_id));
            traffic.own = Some(Own { cluster_id, keys, cache: Arc::default() });
        }
    }

    /// Keeps the MAC's subkeys for this log time. It allocates only in a new period, and only if a clone shares them.
    #[doc(hidden)]
    #[inline]
    pub fn set_log_time(&mut self, log_time_us: u64) {
        if let Some(TrafficKeys { own: Some(own), .. }) = &mut self.traffic
            && !own.cache.has(&own.keys.mac, period(log_time_us))
        {
            Arc::make_mut(&mut own.cache).fill(&own.keys.mac, period(log_time_us));
        }
    }

    /// Lends `work` the cipher of the message with this version and header.
    #[doc(hidden)]
    #[inline(always)]
    pub fn with_cipher<T>(&self, version: u8, header: &[u8], work: impl FnOnce(&Cipher) -> T) -> T {
        let cipher = match &self.traffic {
            Some(traffic) if version == HKDF_ENCRYPTED_VERSION => match traffic.own(header) {
                Some(own) => &own.keys.cipher,
                None => return traffic.with_other(header, |keys| work(&keys.cipher)),
            },
            _ => self.cipher(),
        };
        work(cipher)
    }
}

#[inline(always)]
fn period(log_time_us: u64) -> u128 {
    (log_time_us >> PERIOD_BITS).into()
}

#[inline(always)]
fn field(message: &[u8], at: usize) -> u64 {
    let bytes = message.get(at..at + 8).and_then(|bytes| bytes.try_into().ok());
    bytes.map_or(0, u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn n2_a_key_for_its_own_cluster_verifies_no_other() {
        let (any, header) = (MacKey::derive(&[7; 32]), [0; 112]);
        let (mut own, tag) =
            (any.clone().only_own_cluster(), any.of_version(HKDF_VERSION, &header));
        assert!(any.verifies(HKDF_VERSION, &header, &tag));
        for cluster_id in [1, 0] {
            own.set_cluster(cluster_id);
            assert_eq!(own.verifies(HKDF_VERSION, &header, &tag), cluster_id == 0);
            assert_eq!(own.decrypts(HKDF_ENCRYPTED_VERSION, &header, |_| true), cluster_id == 0);
            assert_eq!(own.of_version(HKDF_VERSION, &header), tag);
        }
    }

    /// The expected values are from Python's `cryptography`.
    #[test]
    fn n1_mac_and_cipher_are_those_of_independent_code_whichever_keys_are_kept() {
        let (mut key, mut header) = (MacKey::derive(&[7; 32]), [0; 112]);
        header[16..24].copy_from_slice(&9_u64.to_be_bytes());
        header[80..88].copy_from_slice(&(5_u64 << 22 | 77).to_be_bytes());
        for kept in [None, Some((8, 5 << 22)), Some((9, 4 << 22)), Some((9, 5 << 22))] {
            if let Some((cluster_id, log_time_us)) = kept {
                key.set_cluster(cluster_id);
                key.set_log_time(log_time_us);
            }
            let mac = u128::from_be_bytes(key.of_version(HKDF_VERSION, &header));
            assert_eq!(mac, 0x3100_6789_f5e7_e149_9e74_3ca4_8a8f_b417);
            let mut text = *b"text";
            let encrypt = |cipher: &Cipher| cipher.encrypt(&[2; 12], &header, &mut text);
            let tag =
                u128::from_be_bytes(key.with_cipher(HKDF_ENCRYPTED_VERSION, &header, encrypt));
            assert_eq!(
                (u32::from_be_bytes(text), tag),
                (0x960f_68d2, 0x7775_b0e2_8650_d3a9_9736_095f_153c_1887)
            );
        }
    }
}
