//! The hash functions that name bodies (design HC6b). `hash_keys.rs` decides which key is in force.
//!
//! A derived key has one function. The wrapped key has two: SipHash, and the fast hash of protocol level 6. Each node
//! switches between those two when it decides the upgrade entry, so for a moment nodes hash the same request
//! differently. A follower then lacks the body that an entry names, and recovers it like any other.
//!
//! Invariants:
//! - B1. A node makes a fast hash only after the upgrade entry is committed. No member of an earlier release sees one.
//! - B2. A body from another node is accepted only under the key of its entry. A node that lacks this key accepts it only
//!   from its leader.
//! - B3. The hash of a request without a session is part of the ID that detects duplicates (HC7c). Under the wrapped key
//!   it is therefore always SipHash. After a change of the key, the leader also looks for its earlier hashes.
//! - B4. A retry is recognized as the same body although its first attempt had another hash (HC7f). Without the key of
//!   that attempt, a node takes it for the same body.

use r2p2::Instant;
use r2p2::request_id::RequestId;
use raft_core::ids::LogIndex;

use super::Replica;
use super::hash_keys::Period;
use super::keys::Keys;
use crate::entry::{EntryKind, Request};
use crate::store::{BodyKey, BodyRef};
use crate::table::{Kept, Known, Table};
use crate::wire::{FAST_HASHES, body_hash};

impl Replica {
    /// The hash under which this node stores a request (B1, B3).
    #[inline]
    pub(super) fn hash_body(&self, id: &RequestId, body: &[u8]) -> u64 {
        hash_body(self.dispatch.table(), &self.keys, id, body)
    }

    /// Whether `kept` is the reply to another body than that of this entry (B4).
    pub(super) fn is_of_other_body(&self, kept: Kept, request: &Request) -> bool {
        let is_same = |hash| !self.dispatch.table().is_of_other_body(kept.slot, hash);
        if is_same(request.hash) {
            return false;
        }
        // Mode `unreplicated` has no store, and only one hash function.
        let stored = self.store.find(&BodyKey { id: request.id, hash: request.hash });
        stored.map(|at| self.store.body(at)).is_none_or(|body| {
            let period = self.keys.hashes.known_at(kept.index);
            period.is_some_and(|it| !has_hash(&self.keys, it, (&request.id, body), is_same))
        })
    }

    /// Whether this node cannot check the body of the entry at `index`, and must take it from its leader (B2).
    #[inline(never)]
    pub(super) fn lacks_hash_key_at(&self, index: LogIndex) -> bool {
        // A rewrap or a reload still brings the wrapped key, unless a derived one has replaced it.
        self.keys.hashes.known_at(index).is_none() && self.has_derived_hash_key()
    }

    /// What the tables know of a waiting request under the hash keys that were replaced within the deduplication window
    /// (B3). `None` if this leader lacks one of those keys. J3 ensures that their entries are decided.
    #[inline]
    pub(super) fn known_under_earlier_keys(&self, now: Instant, at: BodyRef) -> Option<Known> {
        if !self.dispatch.table().has_plain_id_before(self.keys.hashes.current.since) {
            return Some(Known::New);
        }
        self.look_up_earlier_hashes(now, at)
    }

    #[cold]
    fn look_up_earlier_hashes(&self, now: Instant, at: BodyRef) -> Option<Known> {
        let (id, origin, body) =
            (self.store.key(at).id, self.store.origin(at), self.store.body(at));
        let (table, limits, hashes) =
            (self.dispatch.table(), self.dispatch.limits(), &self.keys.hashes);
        let stamp_us = self.log_time_us(now);
        let is_affected = id.session == 0 && origin.kind == EntryKind::Write;
        let oldest = table.oldest_plain_index(stamp_us, limits);
        let Some(oldest) = oldest.filter(|&it| is_affected && it < hashes.current.since) else {
            return Some(Known::New);
        };
        for period in hashes.periods().skip(1).take_while(|it| hashes.is_known(it)) {
            let hash = match &period.derived {
                Some(key) => key.hasher.hash(0, id.number, body),
                None => body_hash(self.keys.hash_key(), body),
            };
            let asked = self.asked(now, &BodyKey { id, hash }, &origin);
            let known = table.lookup(&asked, stamp_us, limits);
            if known != Known::New || period.since < oldest {
                return Some(known);
            }
        }
        None
    }
}

/// [`Replica::hash_body`] for a stage that borrows parts of the replica.
#[inline(always)]
pub(super) fn hash_body(table: &Table, keys: &Keys, id: &RequestId, body: &[u8]) -> u64 {
    if let Some(key) = &keys.hashes.current.derived {
        key.hasher.hash(id.session, id.number, body)
    } else if id.session != 0 && table.level() >= FAST_HASHES {
        keys.hasher().fast_hash(body)
    } else {
        body_hash(keys.hash_key(), body)
    }
}

/// Whether `key` names this body in the entry at `index` (B2).
#[inline(always)]
pub(super) fn names(keys: &Keys, index: LogIndex, key: &BodyKey, body: &[u8]) -> bool {
    let period = keys.hashes.at(index);
    period.is_some_and(|it| has_hash(keys, it, (&key.id, body), |hash| hash == key.hash))
}

/// Whether `key` names the body of a forwarded request. Its sender may lag, and the leader hashes the body again.
pub(super) fn names_forward(keys: &Keys, key: &BodyKey, body: &[u8]) -> bool {
    keys.hashes.periods().any(|it| has_hash(keys, it, (&key.id, body), |hash| hash == key.hash))
}

/// Whether `is_it` accepts one of the hashes that a request can have in this period.
#[inline(always)]
fn has_hash(
    keys: &Keys,
    period: &Period,
    (id, body): (&RequestId, &[u8]),
    is_it: impl Fn(u64) -> bool,
) -> bool {
    match &period.derived {
        Some(key) => is_it(key.hasher.hash(id.session, id.number, body)),
        None => {
            (id.session != 0 && is_it(keys.hasher().fast_hash(body)))
                || is_it(body_hash(keys.hash_key(), body))
        }
    }
}
