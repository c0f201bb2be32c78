//! The hash key in force, its predecessors, and its replacement through the log (design HC6b).
//!
//! From protocol level 8 on, a configuration names a key that is derived from a cluster key. It applies to the entries
//! after that configuration. A rotation of the cluster key appends such a configuration, and so does the upgrade.
//!
//! Invariants:
//! - J1. The key in force is that of the last configuration in this node's log, committed or not.
//! - J2. Every waiting body has its hash under the key in force. A configuration ends its append, so no entry binds a body
//!   that was hashed under an earlier key. The holder of such a key could give any body the entry's hash.
//! - J3. A leader orders no request before it has decided the configuration that introduced the key, or while it lacks
//!   the key.
//! - J4. The periods are consecutive. Each one ends where the next one begins.

use hovercraft_types::keys::DerivedHasher;
use raft_core::ids::LogIndex;

use super::Replica;
use super::body_hashes::hash_body;
use super::membership::newest_configuration;
use crate::wire::{ClusterKeys, HKDF_KEYS, KeyCheck, WrappedHashKey};

/// A node remembers so many replaced keys.
const EARLIER_MAX: usize = 4;

/// A hash key, and the entries that it applies to.
#[derive(Clone, Debug, Default)]
pub(super) struct Period {
    /// The key applies to the entries after this index.
    pub(super) since: LogIndex,
    /// `None` for the wrapped key of the levels below 8.
    pub(super) derived: Option<Derived>,
}

/// A key of protocol level 8.
#[derive(Clone, Debug)]
pub(super) struct Derived {
    under: KeyCheck,
    /// Whether this node has had the cluster key `under`. If not, `hasher` is from its first key, and matches no entry.
    is_known: bool,
    pub(super) hasher: DerivedHasher,
}

/// The hash keys of one node.
#[derive(Clone, Debug, Default)]
pub(super) struct HashKeys {
    pub(super) current: Period,
    /// Oldest first (J4).
    earlier: Vec<Period>,
    /// Whether a configuration has confirmed this node's wrapped key.
    pub(super) has_wrapped_key: bool,
    /// Whether a truncation has removed the key in force, so that waiting bodies may have other hashes (J2).
    pub(super) is_stale: bool,
    /// A leader orders requests once it has decided this index (J3).
    pub(super) orders_from: LogIndex,
}

impl Period {
    fn is_named_by(&self, named: &WrappedHashKey) -> bool {
        match &self.derived {
            Some(key) => *named == WrappedHashKey::derived(key.under, self.since.to_wire()),
            None => named.derived_since().is_none(),
        }
    }
}

impl HashKeys {
    /// All periods that this node remembers, newest first.
    pub(super) fn periods(&self) -> impl Iterator<Item = &Period> {
        core::iter::once(&self.current).chain(self.earlier.iter().rev())
    }

    /// The period of the entry at `index`.
    #[inline(always)]
    pub(super) fn at(&self, index: LogIndex) -> Option<&Period> {
        if self.current.since < index { Some(&self.current) } else { self.earlier_at(index) }
    }

    #[cold]
    fn earlier_at(&self, index: LogIndex) -> Option<&Period> {
        self.earlier.iter().rfind(|it| it.since < index)
    }

    /// The period of the entry at `index`, if this node has its key.
    pub(super) fn known_at(&self, index: LogIndex) -> Option<&Period> {
        self.at(index).filter(|it| self.is_known(it))
    }

    pub(super) fn is_known(&self, period: &Period) -> bool {
        period.derived.as_ref().map_or(self.has_wrapped_key, |key| key.is_known)
    }

    /// Whether a configuration with this key would replace the one in force.
    pub(super) fn is_replaced_by(&self, named: &WrappedHashKey) -> bool {
        !self.current.is_named_by(named)
    }

    /// Returns to the key that was in force before the entry at `from` (J1).
    pub(super) fn truncate(&mut self, from: LogIndex) {
        while self.current.since >= from
            && let Some(earlier) = self.earlier.pop()
        {
            (self.current, self.is_stale) = (earlier, true);
        }
    }
}

impl Replica {
    /// Puts the key of the log's last configuration in force (J1). Call it only when every entry has its body.
    #[cold]
    pub(super) fn follow_hash_key(&mut self) {
        let named = self.core.configuration().data.wrapped_hash_key;
        let is_replaced = self.keys.hashes.is_replaced_by(&named);
        let mut has_changed = core::mem::take(&mut self.keys.hashes.is_stale) || is_replaced;
        let lacks =
            |it: &Self| it.keys.hashes.current.derived.as_ref().is_some_and(|key| !key.is_known);
        if is_replaced {
            self.begin_period(self.period_of(&named));
        } else if lacks(self) {
            self.keys.hashes.current = self.period_of(&named);
            has_changed |= !lacks(self);
        }
        let never = LogIndex::from_wire(u64::MAX);
        self.keys.hashes.orders_from =
            if lacks(self) { never } else { self.keys.hashes.current.since };
        if has_changed {
            let Self { store, pool, keys, dispatch, .. } = self;
            store.rehash(pool, |id, body| hash_body(dispatch.table(), keys, id, body)); // J2
        }
    }

    fn period_of(&self, named: &WrappedHashKey) -> Period {
        let Some(since) = named.derived_since() else { return Period::default() };
        let (keys, cluster_id) = (self.cluster_keys(), self.membership.cluster_id());
        let hasher = keys.hasher(named.under, cluster_id, since);
        let derived = Derived {
            under: named.under,
            is_known: hasher.is_some(),
            hasher: hasher.unwrap_or_else(|| DerivedHasher::new(keys.first(), cluster_id, since)),
        };
        Period { since: LogIndex::from_wire(since), derived: Some(derived) }
    }

    fn begin_period(&mut self, next: Period) {
        let hashes = &mut self.keys.hashes;
        let follows = hashes.current.since < next.since && self.core.entry(next.since).is_some();
        let ended = core::mem::replace(&mut hashes.current, next);
        if follows {
            if hashes.earlier.len() == EARLIER_MAX {
                hashes.earlier.remove(0);
            }
            hashes.earlier.push(ended);
        } else {
            // A snapshot may have skipped other keys (J4). It also retains bodies of entries that never committed (J2).
            hashes.earlier.clear();
            self.store.release(self.core.last_index(), &mut self.pool);
        }
    }

    /// Whether the newest configuration that this node knows names a derived key.
    pub(super) fn has_derived_hash_key(&self) -> bool {
        newest_configuration(&self.core).data.wrapped_hash_key.derived_since().is_some()
    }

    /// Whether the log has level 8, and its hash key is still the wrapped one.
    pub(super) fn awaits_derived_hash_key(&self) -> bool {
        !self.has_derived_hash_key()
            && self.first_key_check().is_some()
            && self.level_in_log() >= HKDF_KEYS
    }

    /// The check value of the first key. `None` without a key, because a derived key would then be public too.
    pub(super) fn first_key_check(&self) -> Option<KeyCheck> {
        let first = self.cluster_keys().first();
        (first != ClusterKeys::NONE.first()).then(|| KeyCheck::of(first))
    }

    /// The derived key for a configuration that this leader appends now, if the cluster can use one. The wrapped key
    /// stays while it seals the access list.
    pub(super) fn next_derived_hash_key(&self) -> Option<WrappedHashKey> {
        let is_ready = self.awaits_derived_hash_key()
            && self.dispatch.table().level() >= HKDF_KEYS
            && !self.intake.is_access_sealed_by_hash_key();
        let under = KeyCheck::of(self.cluster_keys().first());
        let since = self.core.last_index().next().to_wire();
        (is_ready || self.has_derived_hash_key()).then(|| WrappedHashKey::derived(under, since))
    }
}
