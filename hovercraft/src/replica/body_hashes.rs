//! The two hash functions that name bodies, and the switch from SipHash to the fast hash (design HC6b).
//!
//! Each node switches when it decides the upgrade entry, so for a moment nodes hash the same request differently. A
//! follower then lacks the body that an entry names, and recovers it like any other.
//!
//! Invariants:
//! - B1. A node makes a fast hash only after the upgrade entry is committed. No member of an earlier release sees one.
//! - B2. A body from another node is accepted under either hash, whatever this node has decided so far.
//! - B3. A request without a session keeps SipHash. Its hash is part of the ID that detects duplicates (HC7c), so a
//!   duplicate with another hash would be executed again. A session detects duplicates by their numbers.
//! - B4. A retry is recognized as the same body although its first attempt had the other hash (HC7f).

use hovercraft_types::keys::BodyHasher;

use super::Replica;
use crate::entry::Request;
use crate::store::BodyKey;
use crate::table::{Slot, Table};
use crate::wire::{FAST_HASHES, body_hash};

impl Replica {
    /// The hash under which this node stores a client's request. `session` is 0 without a session (B1, B3).
    #[inline]
    pub(super) fn hash_body(&self, session: u64, body: &[u8]) -> u64 {
        hash_body(self.dispatch.table(), self.keys.hasher(), session, body)
    }

    /// Whether `slot` holds the reply to another body than that of this entry (B4).
    pub(super) fn is_of_other_body(&self, slot: Slot, request: &Request) -> bool {
        let differs = |hash| self.dispatch.table().is_of_other_body(slot, hash);
        if !differs(request.hash) {
            return false;
        }
        // Mode `unreplicated` has no store, and only one hash function.
        let stored = self.store.find(&BodyKey { id: request.id, hash: request.hash });
        let hasher = self.keys.hasher();
        stored.map(|at| self.store.body(at)).is_none_or(|body| {
            differs(body_hash(hasher.key(), body)) && differs(hasher.fast_hash(body))
        })
    }
}

/// [`Replica::hash_body`] for a stage that borrows parts of the replica.
#[inline(always)]
pub(super) fn hash_body(table: &Table, hasher: &BodyHasher, session: u64, body: &[u8]) -> u64 {
    if session != 0 && table.level() >= FAST_HASHES {
        hasher.fast_hash(body)
    } else {
        body_hash(hasher.key(), body)
    }
}

/// Whether `key` names this body (B2, B3).
#[inline]
pub(super) fn names(key: &BodyKey, hasher: &BodyHasher, body: &[u8]) -> bool {
    (key.id.session != 0 && hasher.fast_hash(body) == key.hash)
        || body_hash(hasher.key(), body) == key.hash
}
