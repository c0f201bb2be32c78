//! Cluster keys: two accepted, one of them sent under; the hash key wrapped under the new one (design HC6b, HC13).
//!
//! Invariants:
//! - K1. A packet is checked under the first key; under the second only when that fails.
//! - K2. The hash key is taken out of a configuration by the cluster key that its check value names, or not at all: whoever has not got
//!   that one adopts no configuration, keeps the hash key that it has, counts it, and says so; it goes on once it has the key.
//! - K3. A leader wraps the hash key under its first key once all that answered its rounds, in three of the largest election timeouts,
//!   did so under that key: then every member that lives sends under it, and whoever can read the packet that brings the
//!   configuration has the key to unwrap it. Only answers to fresh rounds count, so that nothing recorded delays it.

use core::time::Duration;

use r2p2::Instant;
use raft_core::entry::Configuration;
use raft_core::ids::LogIndex;
use raft_core::message::Message;

use super::{Replica, Settings, is_leader};
use crate::wire::{
    self, BodyHashKey, ClusterKeys, Encoder, GroupConfig, Head, KeyCheck, MacKey, NodeMessage,
    WireError, WrappedHashKey,
};

/// A node's cluster keys by their check values.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct KeysStatus {
    /// The one that it sends under.
    pub sends: KeyCheck,
    /// The other that it accepts.
    pub accepts: Option<KeyCheck>,
    /// The one that wraps the hash key in the newest configuration that it knows to be committed.
    pub wraps: Option<KeyCheck>,
    /// The one that it lacks to take the hash key out of a configuration that it was told.
    pub lacks: Option<KeyCheck>,
}

/// What a node has of cluster keys beside the one that it sends under.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    /// The other key under which packets are accepted.
    second_mac: Option<MacKey>,
    /// Writes for those who understand the faster MAC.
    fast: Encoder,
    /// When this leader tries to wrap the hash key anew; never = nothing to do (K3).
    rewrap_at: Instant,
    /// What the hash key is wrapped under, when this node cannot unwrap it.
    sealed_under: Option<KeyCheck>,
    /// Of the bodies' hashes (HC6b).
    hash_key: BodyHashKey,
}

impl Keys {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            second_mac: settings.keys.as_ref().and_then(ClusterKeys::second_mac),
            fast: Encoder::fast(settings.keys.as_ref().map(ClusterKeys::first_mac)),
            rewrap_at: Instant::MAX,
            sealed_under: None,
            hash_key: initial_hash_key(settings, 0),
        }
    }

    /// The key of body hashes (HC6b).
    #[inline]
    pub(super) fn hash_key(&self) -> &BodyHashKey {
        &self.hash_key
    }

    /// The encoder for peers that support the faster MAC.
    #[inline]
    pub(super) fn fast(&self) -> &Encoder {
        &self.fast
    }

    /// The second key under which packets are accepted.
    #[inline]
    pub(super) fn second_mac(&self) -> Option<&MacKey> {
        self.second_mac.as_ref()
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
        self.hash_key = initial_hash_key(settings, cluster_id);
    }

    #[cfg(test)]
    pub(super) fn set_hash_key(&mut self, key: BodyHashKey) {
        self.hash_key = key;
    }
}

/// Largest election timeouts for which everybody has to answer under the new key (K3).
const QUIET: u32 = 3;

impl Replica {
    /// From now on these keys; what is on its way under others may be lost. A cluster's hash key stays what it is.
    ///
    /// # Panics
    ///
    /// When this node has none: a cluster is born with a key or without.
    pub fn set_keys(&mut self, now: Instant, keys: ClusterKeys) {
        assert!(self.settings.keys.is_some(), "a cluster is born with a key or without");
        self.encoder.set_key(keys.first_mac());
        self.keys.fast = Encoder::fast(Some(keys.first_mac()));
        self.keys.second_mac = keys.second_mac();
        self.settings.keys = Some(keys);
        self.keys.sealed_under = None;
        self.follow_configuration(now);
    }

    pub(super) fn keys_status(&self) -> Option<KeysStatus> {
        let keys = self.settings.keys.as_ref()?;
        let committed = self.core.committed_configuration();
        let wraps = Some(committed).filter(|configuration| configuration.epoch > LogIndex::ZERO);
        Some(KeysStatus {
            sends: KeyCheck::of(keys.first()),
            accepts: keys.second().map(KeyCheck::of),
            wraps: wraps.map(|configuration| configuration.data.wrapped_hash_key.under),
            lacks: self.keys.sealed_under,
        })
    }

    /// K1, for a packet that the first key did not let through.
    #[cold]
    #[inline(never)]
    pub(super) fn parse_by_second<'a>(
        &mut self,
        bytes: &'a [u8],
        error: WireError,
    ) -> Result<(Head, NodeMessage<'a>), WireError> {
        let Some(second) = self.keys.second_mac.as_ref().filter(|_| error == WireError::Mac) else {
            return Err(error);
        };
        let parsed = wire::parse(bytes, Some(second))?;
        self.counters.second_key += 1;
        Ok(parsed)
    }

    /// An answer to a fresh round under the second key: its sender may not know that the first is to be used (K3).
    #[cold]
    pub(super) fn on_raft_by_second(&mut self, now: Instant, head: &Head, message: Message) {
        let answered = |it: &Self| it.core.counters().rounds_answered;
        let before = answered(self);
        self.on_raft(now, head, message);
        if answered(self) > before {
            self.consider_rewrap(now);
        }
    }

    /// The hash key as a configuration of this node carries it.
    pub(super) fn wrapped_hash_key(&self) -> WrappedHashKey {
        self.keys.hash_key.wrap(self.cluster_keys().first(), self.membership.cluster_id())
    }

    /// K2.
    pub(super) fn take_hash_key(&mut self, wrapped: &WrappedHashKey) {
        match BodyHashKey::unwrap(wrapped, self.cluster_keys(), self.membership.cluster_id()) {
            Some(key) => {
                self.keys.hash_key = key;
                self.keys.sealed_under = None;
                self.follow_access();
            }
            None => self.lack(wrapped.under),
        }
    }

    /// K2: whether a configuration that a report brings cannot be adopted.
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

    /// Another configuration came into the log, or other keys to this node.
    pub(super) fn follow_configuration(&mut self, now: Instant) {
        let core = &self.core;
        let newest = core.configuration();
        if newest.epoch > LogIndex::ZERO {
            let wrapped = newest.data.wrapped_hash_key;
            self.take_hash_key(&wrapped);
        }
        self.consider_rewrap(now);
    }

    /// K3: begins to wait, when this node leads and the hash key is not wrapped under its first key.
    pub(super) fn consider_rewrap(&mut self, now: Instant) {
        let newest = self.core.configuration();
        let under = newest.data.wrapped_hash_key.under;
        let led = is_leader(&self.core) && newest.epoch > LogIndex::ZERO;
        let keys = self.settings.keys.as_ref().filter(|_| led);
        let lacks = keys.is_some_and(|keys| under != KeyCheck::of(keys.first()));
        let quiet: Duration = self.settings.election_timeout_max * QUIET;
        self.keys.rewrap_at = if lacks { now + quiet } else { Instant::MAX };
    }

    /// K3, when the time has come. What stands in the way now, another configuration or a transfer, is over the next time.
    pub(super) fn rewrap(&mut self, now: Instant) {
        self.consider_rewrap(now);
        let wrapped_hash_key = self.wrapped_hash_key();
        if self.keys.rewrap_at == Instant::MAX {
            return;
        }
        let newest = self.core.configuration();
        let data = GroupConfig { wrapped_hash_key, ..newest.data.clone() };
        let configuration = Configuration { data, ..newest.clone() };
        if self.core.propose_configuration(now, configuration).is_ok() {
            self.counters.hash_keys_rewrapped += 1;
            self.keys.rewrap_at = Instant::MAX;
        }
    }

    fn lack(&mut self, under: KeyCheck) {
        self.counters.sealed_hash_keys += 1;
        self.keys.sealed_under = Some(under);
    }

    fn cluster_keys(&self) -> &ClusterKeys {
        self.settings.keys.as_ref().unwrap_or(&ClusterKeys::NONE)
    }
}

/// HC6b: the key of the bodies' hashes, made from the cluster key; without one it guards against accidents only.
fn initial_hash_key(settings: &Settings, cluster_id: u64) -> BodyHashKey {
    let keys = settings.keys.as_ref().unwrap_or(&ClusterKeys::NONE);
    BodyHashKey::at_birth(keys.first(), cluster_id)
}
