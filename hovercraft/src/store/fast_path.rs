//! The store's fast path, which writes and reads a body's record in place.

use core::slice::from_ref;

use prefetch_index::prefetch_index;
use r2p2::buffer::{Body, Pool};
use raft_core::ids::LogIndex;

use super::{BodyKey, BodyRef, NONE, Origin, Store};
use crate::entry::Request;

/// An insertion prefetches the slot of the one that comes so much later.
const AHEAD: usize = 3;

impl Store {
    /// Whether any body waits. Callers check this before they compute how long one may wait.
    #[inline(always)]
    pub(crate) fn has_waiting(&self) -> bool {
        self.oldest != NONE
    }

    /// [`Self::insert`] of a copy of these bytes. False, with nothing changed, where anything is full.
    #[inline(always)]
    pub(crate) fn insert_copy(
        &mut self,
        key: BodyKey,
        origin: Origin,
        bytes: &[u8],
        from_client: bool,
        pool: &mut Pool,
    ) -> bool {
        let Some(&at) = self.free.last().filter(|_| self.has_room(bytes.len())) else {
            return false;
        };
        if !pool.copy_into(&mut self.slots[at as usize].body, bytes) {
            return false;
        }
        self.free.pop();
        if let Some(&later) = self.free.get(self.free.len().wrapping_sub(AHEAD)) {
            self.prefetch(later);
        }
        self.occupy(at, key, origin, from_client);
        true
    }

    /// A free slot was last used thousands of requests ago, and spans three cache lines.
    #[inline(always)]
    fn prefetch(&self, at: u32) {
        let Some(slot) = self.slots.get(at as usize) else { return };
        prefetch_index(from_ref(&slot.key), 0);
        prefetch_index(from_ref(&slot.origin), 0);
        prefetch_index(from_ref(&slot.body), 0);
        prefetch_index(from_ref(&slot.used), 0);
    }

    /// [`Self::pin`] for the body that [`Self::oldest_fresh`] has returned.
    #[inline(always)]
    pub(crate) fn pin_oldest(&mut self, index: LogIndex) {
        let slot = &mut self.slots[self.oldest as usize];
        (slot.waiting, slot.logged_at, self.oldest) = (false, index, slot.younger);
        slot.pins += 1;
        self.waiting -= 1;
        self.waiting_bytes -= slot.body.size() as usize;
        self.spare.take(&mut slot.again);
        match self.slots.get_mut(self.oldest as usize) {
            Some(next) => next.older = NONE,
            None => self.youngest = NONE,
        }
    }

    /// Whether this is the body that an entry names.
    #[inline(always)]
    pub(crate) fn is_of(&self, at: BodyRef, request: &Request) -> bool {
        let key = &self.slots[at.0 as usize].key;
        key.hash == request.hash && key.id == request.id
    }

    /// What came next, if both still wait.
    #[inline(always)]
    pub(crate) fn waiting_behind(&self, at: BodyRef) -> Option<BodyRef> {
        let slot = &self.slots[at.0 as usize];
        (slot.waiting && slot.younger != NONE).then_some(BodyRef(slot.younger))
    }

    /// The oldest that waits, if its client sent it in this burst.
    #[inline(always)]
    pub(crate) fn oldest_fresh(&self) -> Option<(BodyRef, &BodyKey, &Origin, &Body)> {
        let slot = self.slots.get(self.oldest as usize).filter(|slot| slot.burst == self.burst)?;
        Some((BodyRef(self.oldest), &slot.key, &slot.origin, &slot.body))
    }
}
