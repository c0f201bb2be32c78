//! Cluster keys and their rotation (design HC6b, HC13, HC30).
//!
//! A node accepts packets under two keys and sends under the first. Each configuration names the key of body
//! hashes, and the cluster key that it depends on. Below protocol level 8, that cluster key wraps a hash key that never
//! changes. From level 8 on the hash key is derived from it, so a rewrap replaces the hash key (`hash_keys.rs`).
//!
//! Invariants:
//! - K1. A packet is verified under the first key, and under the second only if that fails.
//! - K2. The hash key is unwrapped only with the cluster key that its check value names. A node without that key adopts
//!   no configuration, keeps its current hash key, and counts and reports the problem. It continues once it has the
//!   key.
//! - K3. A leader rewraps the hash key under its first key after all answers to its rounds have used that key for three
//!   maximum election timeouts. Every live member then sends under that key, and any node that can verify the new
//!   configuration can also unwrap the hash key. Only answers to new rounds count, so a replay cannot delay this.
//! - K4. If the replicated state records that encryption is required, every node encrypts, and refuses clients that do
//!   not. A node with another setting still accepts clear text from nodes, which may bring the entry that ends this.
//! - K5. Once the state has an access list, the key `none` is ignored.
//! - K6. A node sends under the keys from HKDF once it has decided the upgrade to level 8. It always accepts both kinds.

use core::time::Duration;

use hovercraft_types::keys::{BodyHasher, Encryption};
use r2p2::Instant;
use raft_core::entry::Configuration;
use raft_core::ids::LogIndex;
use raft_core::message::Message;

use super::hash_keys::HashKeys;
use super::{Replica, Settings, is_leader};
use crate::access::AccessList;
use crate::wire::{
    self, BodyHashKey, ClusterKeys, Encoder, GroupConfig, HKDF_KEYS, Head, KeyCheck, MacKey,
    Verifier, WrappedHashKey,
};

/// A node's cluster keys, identified by their check values.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct KeysStatus {
    /// The key under which the node sends.
    pub sends: KeyCheck,
    /// The second key that the node accepts.
    pub accepts: Option<KeyCheck>,
    /// The key that wraps the hash key in the last configuration known to be committed. If that is the key under which
    /// the node sends, and another one seals the access list, it is that other key.
    pub wraps: Option<KeyCheck>,
    /// A key that the node lacks, and needs to unwrap the hash key of a configuration.
    pub lacks: Option<KeyCheck>,
}

/// The keys other than the one in the replica's encoder.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    verifier: Verifier,
    /// The setting in force (K4).
    encryption: Encryption,
    /// [`ONLY_PREFERS`] or 0.
    advertised: u64,
    /// The encoder for peers that support the faster MAC.
    fast: Encoder,
    /// When this leader next tries to rewrap the hash key, or `Instant::MAX` (K3).
    rewrap_at: Instant,
    /// The missing cluster key, if this node cannot unwrap the hash key.
    sealed_under: Option<KeyCheck>,
    /// The wrapped key of body hashes (HC6b).
    hasher: BodyHasher,
    pub(super) hashes: HashKeys,
}

impl Keys {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            verifier: Verifier::new(settings.keys.as_ref()),
            encryption: settings.keys.as_ref().map(ClusterKeys::encryption).unwrap_or_default(),
            fast: Encoder::fast(settings.keys.as_ref().and_then(ClusterKeys::sending_key)),
            advertised: 0,
            rewrap_at: Instant::MAX,
            sealed_under: None,
            hasher: BodyHasher::new(initial_hash_key(settings, 0)),
            hashes: HashKeys::default(),
        }
    }

    /// The wrapped key of body hashes (HC6b).
    #[inline]
    pub(super) fn hash_key(&self) -> &BodyHashKey {
        self.hasher.key()
    }

    /// The same key, for both hash functions.
    #[inline]
    pub(super) fn hasher(&self) -> &BodyHasher {
        &self.hasher
    }

    /// The encoder for peers that support the faster MAC.
    #[inline]
    pub(super) fn fast(&self) -> &Encoder {
        &self.fast
    }

    /// The bits for the field of a message that has the protocol level.
    #[inline]
    pub(super) fn advertised(&self) -> u64 {
        self.advertised
    }

    /// The keys under which messages are accepted.
    #[inline]
    pub(super) fn verifier(&self) -> &Verifier {
        &self.verifier
    }

    #[inline]
    pub(super) fn verifier_mut(&mut self) -> &mut Verifier {
        &mut self.verifier
    }

    /// When this leader next tries to rewrap the hash key, or `Instant::MAX` (K3).
    #[inline]
    pub(super) fn rewrap_at(&self) -> Instant {
        self.rewrap_at
    }

    /// The missing cluster key, if this node cannot unwrap the hash key.
    #[inline]
    pub(super) fn sealed_under(&self) -> Option<KeyCheck> {
        self.sealed_under
    }

    /// Derives the hash key as the first members of the cluster did.
    #[inline]
    pub(super) fn derive_hash_key(&mut self, settings: &Settings, cluster_id: u64) {
        self.set_hash_key(initial_hash_key(settings, cluster_id));
    }

    pub(super) fn set_hash_key(&mut self, key: BodyHashKey) {
        if key != *self.hash_key() {
            self.hasher = BodyHasher::new(key);
        }
    }
}

/// The bit by which a node says that its file has `preferred`, while its state records `required` (HC30c).
pub(super) const ONLY_PREFERS: u64 = 1 << 33;

/// The number of maximum election timeouts for which all answers must use the new key (K3).
const QUIET: u32 = 3;

/// The interval at which a leader tries to replace the wrapped hash key after the upgrade to level 8.
const DERIVE_EVERY: Duration = Duration::from_millis(10);

impl Replica {
    /// Replaces the cluster keys. Packets in flight under other keys may be lost. From protocol level 8 on, a
    /// new first key also replaces the hash key, once all members use it.
    ///
    /// # Panics
    ///
    /// If this node was started without a cluster key.
    pub fn set_keys(&mut self, now: Instant, keys: ClusterKeys) {
        assert!(self.settings.keys.is_some(), "a node needs a restart for its first key file");
        self.settings.keys = Some(keys);
        self.follow_encryption();
        self.keys.sealed_under = None;
        self.follow_configuration(now);
    }

    /// The encryption setting in force. It is stricter than this node's own setting if the cluster's state records
    /// that encryption is required.
    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn encryption(&self) -> Encryption {
        self.keys.encryption
    }

    /// Whether every message that this node accepts from a node has a valid MAC.
    pub(super) fn is_authenticated(&self) -> bool {
        self.settings.keys.as_ref().is_some_and(|keys| !keys.accepts_none())
    }

    /// Chooses the keys in use, after a change of the key file, the access list or the level (K4, K5, K6).
    pub(super) fn follow_encryption(&mut self) {
        let Some(own) = &mut self.settings.keys else { return };
        let sealed = self.dispatch.table().access.as_ref();
        if sealed.is_some() {
            *own = own.without_none();
        }
        let own = &*own;
        let is_overruled = sealed.is_some_and(|sealed| AccessList::requires_encryption(sealed));
        let is_preferred = own.encryption() == Encryption::Preferred;
        self.keys.advertised = if is_overruled && is_preferred { ONLY_PREFERS } else { 0 };
        let keys = if is_overruled { &own.requiring_encryption() } else { own };
        self.keys.verifier = Verifier::new(Some(own));
        self.keys.encryption = keys.encryption();
        self.encoder.replace_key(Verifier::first_key(keys));
        self.keys.fast = Encoder::fast(keys.sending_key());
        let cluster_id = self.membership.cluster_id();
        self.keys.verifier.set_cluster(cluster_id);
        for encoder in [&mut self.encoder, &mut self.keys.fast] {
            encoder.use_hkdf_keys(self.dispatch.table().level() >= HKDF_KEYS); // K6
            encoder.key_mut().into_iter().for_each(|key| key.set_cluster(cluster_id));
        }
        self.follow_key_period(self.heard.in_term_us());
    }

    /// Prepares the MAC's subkeys for this log time. Messages of another key period only take longer.
    pub(super) fn follow_key_period(&mut self, log_time_us: u64) {
        self.keys.verifier.set_log_time(log_time_us);
        let keys = [self.encoder.key_mut(), self.keys.fast.key_mut()];
        keys.into_iter().flatten().for_each(|key| key.set_log_time(log_time_us));
    }

    /// The key that seals access lists under this cluster key, or under the hash key. `None` if this node lacks that
    /// cluster key, or if the hash key is public because the cluster was bootstrapped without a key.
    pub(super) fn sealing_key(&self, under: Option<KeyCheck>) -> Option<MacKey> {
        let (keys, cluster_id) = (self.cluster_keys(), self.membership.cluster_id());
        let Some(under) = under else {
            let zeros = ClusterKeys::NONE.first();
            let is_public = *self.keys.hash_key() == BodyHashKey::at_birth(zeros, cluster_id)
                && keys.first() != zeros;
            return (!is_public).then(|| self.keys.hash_key().for_sealing());
        };
        keys.for_sealing(cluster_id).find_map(|(check, key)| (check == under).then_some(key))
    }

    /// Decrypts an access list. Also returns the cluster key that sealed it, unless the hash key did.
    pub(super) fn unseal(&self, sealed: &[u8]) -> Option<(AccessList, Option<KeyCheck>)> {
        let keys = self.cluster_keys().for_sealing(self.membership.cluster_id());
        let keys = keys.map(|(check, key)| (Some(check), key));
        let mut keys = keys.chain([(None, self.keys.hash_key().for_sealing())]);
        keys.find_map(|(check, key)| Some((AccessList::unseal(sealed, &key)?, check)))
    }

    pub(super) fn keys_status(&self) -> Option<KeysStatus> {
        let keys = self.settings.keys.as_ref()?;
        let committed = self.core.committed_configuration();
        let wraps = Some(committed).filter(|configuration| configuration.epoch > LogIndex::ZERO);
        let wraps = wraps.map(|configuration| configuration.data.wrapped_hash_key.under);
        let sends = KeyCheck::of(keys.first());
        let seals = self.intake.access_sealed_under().filter(|_| wraps == Some(sends));
        Some(KeysStatus {
            sends,
            accepts: keys.second().map(KeyCheck::of),
            wraps: seals.or(wraps),
            lacks: self.keys.sealed_under,
        })
    }

    /// Handles a Raft message under the second key. If it answers a new round, its sender may not have switched keys
    /// yet, so the wait starts again (K3).
    #[cold]
    pub(super) fn on_raft_by_second(&mut self, now: Instant, head: &Head, message: Message) {
        let answered = |it: &Self| it.core.counters().rounds_answered;
        let before = answered(self);
        self.on_raft(now, head, message);
        if answered(self) > before {
            self.consider_rewrap(now);
        }
    }

    /// The hash key, wrapped under this node's first key.
    pub(super) fn wrapped_hash_key(&self) -> WrappedHashKey {
        self.keys.hash_key().wrap(self.cluster_keys().first(), self.membership.cluster_id())
    }

    /// K2.
    pub(super) fn take_hash_key(&mut self, wrapped: &WrappedHashKey) {
        match BodyHashKey::unwrap(wrapped, self.cluster_keys(), self.membership.cluster_id()) {
            Some(key) => {
                if wrapped.derived_since().is_none() {
                    self.keys.set_hash_key(key);
                    self.keys.hashes.has_wrapped_key = true;
                }
                self.keys.sealed_under = None;
                self.follow_access();
            }
            None => self.lack(wrapped.under),
        }
    }

    /// Whether the configuration in a report cannot be adopted, because its hash key cannot be unwrapped (K2).
    pub(super) fn is_sealed(&mut self, head: &Head, bytes: &[u8]) -> bool {
        let Ok(configuration) = wire::configuration::decode(bytes) else { return false };
        let wrapped = configuration.data.wrapped_hash_key;
        let sealed = configuration.epoch > LogIndex::ZERO
            && BodyHashKey::unwrap(&wrapped, self.cluster_keys(), head.cluster_id).is_none();
        if sealed {
            self.lack(wrapped.under);
        }
        sealed
    }

    /// Unwraps the hash key again, after a new configuration or new cluster keys.
    pub(super) fn follow_configuration(&mut self, now: Instant) {
        let core = &self.core;
        let newest = core.configuration();
        if newest.epoch > LogIndex::ZERO {
            let wrapped = newest.data.wrapped_hash_key;
            self.take_hash_key(&wrapped);
            self.follow_hash_key();
        }
        self.consider_rewrap(now);
    }

    /// Starts the wait of K3, if this node is the leader and the hash key is not wrapped under its first key. A
    /// derived key under the same cluster key needs no such wait.
    pub(super) fn consider_rewrap(&mut self, now: Instant) {
        let newest = self.core.configuration();
        let under = newest.data.wrapped_hash_key.under;
        let led = is_leader(&self.core) && newest.epoch > LogIndex::ZERO;
        let keys = self.settings.keys.as_ref().filter(|_| led);
        let lacks = keys.is_some_and(|keys| under != KeyCheck::of(keys.first()));
        let quiet: Duration = self.settings.election_timeout_max * QUIET;
        self.keys.rewrap_at = if lacks {
            now + quiet
        } else if led && self.awaits_derived_hash_key() {
            let pending = Some(self.keys.rewrap_at).filter(|&at| at > now);
            pending.unwrap_or(Instant::MAX).min(now + DERIVE_EVERY)
        } else {
            Instant::MAX
        };
    }

    /// Proposes a configuration with the rewrapped hash key (K3). If another change or a leadership transfer prevents
    /// that, it is retried after the next wait.
    pub(super) fn rewrap(&mut self, now: Instant) {
        self.consider_rewrap(now);
        let wrapped_hash_key =
            self.next_derived_hash_key().unwrap_or_else(|| self.wrapped_hash_key());
        let newest = self.core.configuration();
        if self.keys.rewrap_at == Instant::MAX || wrapped_hash_key == newest.data.wrapped_hash_key {
            return;
        }
        let is_rotation = wrapped_hash_key.under != newest.data.wrapped_hash_key.under;
        let data = GroupConfig { wrapped_hash_key, ..newest.data.clone() };
        let configuration = Configuration { data, ..newest.clone() };
        if self.core.propose_configuration(now, configuration).is_ok() {
            self.counters.hash_keys_rewrapped += u64::from(is_rotation);
            self.keys.rewrap_at = Instant::MAX;
        }
    }

    fn lack(&mut self, under: KeyCheck) {
        self.counters.sealed_hash_keys += 1;
        self.keys.sealed_under = Some(under);
    }

    pub(super) fn cluster_keys(&self) -> &ClusterKeys {
        self.settings.keys.as_ref().unwrap_or(&ClusterKeys::NONE)
    }
}

/// Derives the key of body hashes from the cluster key (HC6b). Without a cluster key, the hash protects only against
/// accidents.
fn initial_hash_key(settings: &Settings, cluster_id: u64) -> BodyHashKey {
    let keys = settings.keys.as_ref().unwrap_or(&ClusterKeys::NONE);
    BodyHashKey::at_birth(keys.first(), cluster_id)
}
