//! The body store: unordered requests, bodies in the log, and bodies retained for lagging nodes, each keyed by ID and
//! hash (design HC6c, HC8).
//!
//! A body is in one of these states:
//!
//! ```text
//!   arrives ──► waiting ──ordered / named by an append──► logged ──applied here──► kept ──released──► gone
//!                 │  ▲                                       │
//!       expires ──┘  └────────────── truncated ──────────────┘
//! ```
//!
//! Invariants:
//! - S1. A logged body, which an unapplied entry names, is never released (HC1d). The limits refuse new work instead.
//! - S2. A logged body is not waiting (HC8). A body is stored once, however many entries refer to it.
//! - S3. A body that arrived only by recovery can be bound by appends, but is not ordered until the client's copy
//!   arrives.
//! - S4. Waiting bodies are bounded in number and bytes. All slots are allocated at startup.
//! - S5. The ring has every entry after `released` that names a body, in order. A slot is freed only when the ring has no
//!   entry for it.

use core::time::Duration;

use planted::Plant;
use r2p2::Instant;
use r2p2::buffer::{Body, Pool};
use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::ids::LogIndex;

use crate::QUEUE_MIN;
use crate::entry::Request;
use crate::fifo::Fifo;
use crate::spare::SpareBoxes;
use crate::totals::totals;

mod entries;
mod origin;
mod places;
mod protocol_state;
mod rehash;
mod retries;
mod slot;
mod waiting;

use entries::Bound;
pub use origin::{BodyKey, Origin};
use places::Places;
pub(crate) use protocol_state::BodyState;
use retries::UNCHECKED;
pub use slot::BodyRef;
use slot::Slot;
pub(crate) use slot::Stored;
use waiting::WaitingList;

/// Bounds.
#[derive(Clone, Copy, Debug)]
pub struct StoreSettings {
    /// Bodies of all states.
    pub bodies_max: u32,
    /// Waiting bodies.
    pub unordered_max: u32,
    /// Bytes of waiting bodies.
    pub unordered_bytes: usize,
}

totals! {
    /// Counters of the bodies that the store rejected or evicted.
    pub StoreCounters {
        /// Refused: the waiting set is full, in number or bytes.
        unordered_full,
        /// Waited longer than the expiry.
        unordered_expired,
        /// Retained bodies that were evicted before every member had them.
        kept_evicted,
    }
}

/// The waiting set or the whole store is full.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct StoreFull;

/// An insertion prefetches the slot of the one that comes so much later.
const AHEAD: usize = 3;

/// The number of slots by which the free list is extended. They fill one page of it.
const LISTED_AT_ONCE: u32 = 1_024;

/// The bodies of one node.
#[derive(Clone, Debug)]
pub struct Store {
    /// The first one holds no body.
    slots: Box<[Slot]>,
    free: Vec<BodyRef>,
    /// The slots above this one have never been in `free`, so that an idle node touches little of that list.
    listed: u32,
    places: Places,
    waiting: WaitingList,
    entries: Fifo<Bound>,
    /// The length at which `entries` loses its oldest ones. It is twice the number of slots.
    entries_max: usize,
    /// The cursors of `entries`.
    released: LogIndex,
    applied: LogIndex,
    burst: u64,
    spare: SpareBoxes<Origin>,
    /// Expired retries of reads. The leader drops those on purpose, so they indicate no overload (HC5a).
    pub(crate) retries_expired: u64,
    /// Second copies that a change of the hash key has dropped (HC8).
    pub(crate) duplicates: u64,
    /// Totals.
    pub counters: StoreCounters,
}

impl Store {
    /// An empty store; every slot is made here.
    #[must_use]
    pub fn new(settings: StoreSettings) -> Self {
        let slots = settings.bodies_max as usize;
        let empty = Slot::free();
        let mut store = Self {
            spare: SpareBoxes::new(empty.origin),
            slots: vec![empty; slots + 1].into(),
            free: Vec::with_capacity(slots),
            listed: 0,
            places: Places::new(slots),
            waiting: WaitingList::new(&settings),
            entries: Fifo::with_capacity(QUEUE_MIN.min(2 * slots)),
            entries_max: 2 * slots,
            released: LogIndex::ZERO,
            applied: LogIndex::ZERO,
            burst: 1,
            retries_expired: 0,
            duplicates: 0,
            counters: StoreCounters::default(),
        };
        store.list_more_slots();
        store
    }

    /// Adds slots that were never used to the free list. Returns false if there are none.
    #[cold]
    fn list_more_slots(&mut self) -> bool {
        let slots_max = u32::try_from(self.slots.len() - 1).unwrap_or(u32::MAX);
        let before = self.listed;
        self.listed = before.saturating_add(LISTED_AT_ONCE).min(slots_max);
        self.free.extend((before..self.listed).rev().filter_map(|below| BodyRef::new(below + 1)));
        self.listed > before
    }

    /// Adds to the empty free list. While a member is down, retained bodies fill the store, and each new one evicts one.
    #[cold]
    fn free_a_slot(&mut self, pool: &mut Pool) -> bool {
        self.list_more_slots() || self.evict_kept(pool)
    }

    /// Finds a body in any state.
    #[inline(always)]
    #[must_use]
    pub fn find(&self, key: &BodyKey) -> Option<BodyRef> {
        self.places.find(key, |at| self.slots[at.place()].key == *key)
    }

    #[inline(always)]
    pub(crate) fn get(&self, at: BodyRef) -> Stored<'_> {
        Stored(&self.slots[at.place()])
    }

    /// The body that an entry of this name binds (HC6c).
    #[inline(never)]
    #[must_use]
    pub fn find_to_bind(&self, key: &BodyKey) -> Option<BodyRef> {
        if planted::is(Plant::H8) {
            let same_id = |slot: &Slot| slot.is_used() && slot.key.id == key.id;
            let at = || self.slots.iter().position(same_id).and_then(|at| u32::try_from(at).ok());
            return self.find(key).or_else(|| at().and_then(BodyRef::new));
        }
        self.find(key)
    }

    /// Inserts a waiting body, from the client or by recovery (`from_client` is false).
    ///
    /// # Errors
    ///
    /// [`StoreFull`], counted: the buffer goes back to `pool`.
    pub fn insert(
        &mut self,
        key: BodyKey,
        origin: Origin,
        body: Body,
        from_client: bool,
        pool: &mut Pool,
    ) -> Result<BodyRef, StoreFull> {
        debug_assert!(self.find(&key).is_none(), "S2: a body is stored once");
        let may_wait = !from_client || self.has_room(body.size() as usize);
        if !may_wait || (self.free.is_empty() && !self.free_a_slot(pool)) {
            self.counters.unordered_full += 1;
            pool.give_back(body);
            return Err(StoreFull);
        }
        let fill = |empty: &mut Body, _: &mut Pool| {
            *empty = body;
            true
        };
        self.admit(key.id, || key.hash, || origin, fill, from_client, pool).ok_or(StoreFull)
    }

    /// Inserts a copy of a body. Returns `None` if it is stored already or anything is full. It may then have evicted a
    /// retained body, and has changed nothing else.
    #[inline(always)]
    pub(crate) fn insert_new(
        &mut self,
        id: RequestId,
        hash: impl Fn() -> u64,
        origin: impl FnOnce() -> Origin,
        bytes: &[u8],
        from_client: bool,
        pool: &mut Pool,
    ) -> Option<BodyRef> {
        if !self.has_room(bytes.len()) {
            return None;
        }
        self.admit(
            id,
            hash,
            origin,
            #[inline(always)]
            |empty, pool| pool.copy_into(empty, bytes),
            from_client,
            pool,
        )
    }

    /// Puts a body into a free slot, at the end of the waiting list. Every body enters the store here. `fill` writes its
    /// bytes, or returns false.
    #[inline(always)]
    fn admit(
        &mut self,
        id: RequestId,
        hash: impl Fn() -> u64,
        origin: impl FnOnce() -> Origin,
        fill: impl FnOnce(&mut Body, &mut Pool) -> bool,
        from_client: bool,
        pool: &mut Pool,
    ) -> Option<BodyRef> {
        if self.free.is_empty() && !self.free_a_slot(pool) {
            return None;
        }
        let (at, home) = (self.free.pop()?, self.places.home(&id));
        let slots = &mut self.slots[..];
        if let Some(later) = self.free.get(self.free.len().wrapping_sub(AHEAD)) {
            slots[later.place()].prefetch();
        }
        let slot = &mut slots[at.place()];
        (slot.key.id, slot.home) = (id, home);
        slot.occupy(origin(), from_client.then_some(self.burst));
        if !fill(&mut slot.body, pool) {
            core::hint::cold_path();
            self.free.push(at);
            return None;
        }
        self.waiting.push_back(slots, at);
        // This call comes last, because the registers would otherwise be saved around it.
        slots[at.place()].key.hash = hash();
        if self.places.insert_if_unused(home, at) {
            return Some(at);
        }
        self.insert_unless_stored(at, pool)
    }

    /// Completes [`Self::admit`] for a body whose place has another one. Undoes it if that is the same body.
    #[cold]
    fn insert_unless_stored(&mut self, at: BodyRef, pool: &mut Pool) -> Option<BodyRef> {
        let Slot { key, home, .. } = self.slots[at.place()];
        let is_kept = self.find(&key).is_none();
        self.places.insert(home, &key, at);
        if !is_kept {
            self.drop_waiting(at, pool);
        }
        is_kept.then_some(at)
    }

    /// Ends the burst. Bodies that have arrived so far are no longer fresh.
    pub fn end_burst(&mut self) {
        self.burst += 1;
    }

    /// Whether the client's copy came in this burst.
    #[must_use]
    pub fn is_fresh(&self, at: BodyRef) -> bool {
        self.slots[at.place()].burst == self.burst
    }

    /// Records the client's copy of a body that is already stored. A recovered body may now be ordered (S3). With
    /// `again`, a body whose entries are all decided waits again once they are applied. This handles a retried read
    /// (HC5).
    pub fn client_copy(&mut self, at: BodyRef, origin: Origin, again: bool) {
        let slot = &mut self.slots[at.place()];
        let was_unchecked = slot.burst == UNCHECKED;
        let recovered = !slot.from_client || was_unchecked;
        if recovered {
            slot.burst = 0;
        }
        slot.from_client = true;
        if slot.waiting {
            if recovered {
                slot.origin = origin;
            }
            if was_unchecked {
                self.move_to_end(at);
            }
        } else if again {
            self.spare.put(&mut slot.again, origin);
            if slot.last_entry <= self.applied {
                self.waiting.wait_again(&mut self.slots, &mut self.spare, at);
            }
        }
    }

    /// Makes a waiting body as young as its client's retry.
    pub(crate) fn renew(&mut self, at: BodyRef, origin: Origin) {
        assert!(self.is_waiting(at), "S2: only a waiting body has an age");
        assert!(self.key(at).id.session != 0, "HC8: only a session catches a late copy");
        self.slots[at.place()].origin = origin;
        self.move_to_end(at);
    }

    /// Drops waiting bodies whose age has reached `expiry`, oldest arrivals first.
    #[inline]
    pub fn expire(&mut self, now: Instant, passed_us: u64, expiry: Duration, pool: &mut Pool) {
        while let Some(at) = self.next_waiting(None) {
            if self.slots[at.place()].origin.age(now, passed_us) < expiry {
                return;
            }
            self.drop_expired(at, pool);
        }
    }

    /// Removes a body that has waited for too long, and counts it.
    fn drop_expired(&mut self, at: BodyRef, pool: &mut Pool) {
        if self.slots[at.place()].burst == UNCHECKED {
            self.retries_expired += 1;
        } else {
            self.counters.unordered_expired += 1;
        }
        self.drop_waiting(at, pool);
    }

    /// Removes a body from the waiting set. If an applied entry referred to it, it is retained for lagging nodes
    /// (HC1d).
    pub fn drop_waiting(&mut self, at: BodyRef, pool: &mut Pool) {
        self.waiting.unlink(&mut self.slots, at);
        if self.slots[at.place()].last_entry <= self.released {
            self.let_go(at, pool);
        }
    }

    /// Whether this is the body that an entry names.
    #[inline(always)]
    pub(crate) fn is_of(&self, at: BodyRef, request: &Request) -> bool {
        let key = &self.slots[at.place()].key;
        key.hash == request.hash && key.id == request.id
    }

    /// The bytes.
    #[must_use]
    pub fn body(&self, at: BodyRef) -> &Body {
        &self.slots[at.place()].body
    }

    /// The body's key.
    #[must_use]
    pub fn key(&self, at: BodyRef) -> BodyKey {
        self.slots[at.place()].key
    }

    /// The metadata that came with the body.
    #[must_use]
    pub fn origin(&self, at: BodyRef) -> Origin {
        self.slots[at.place()].origin
    }

    /// Where the client's own packets came from, if they came here.
    #[must_use]
    pub fn sender(&self, at: BodyRef) -> Option<ClientAddress> {
        self.get(at).sender().copied()
    }

    /// Index of the last entry, not yet applied here, that names it.
    #[must_use]
    pub fn logged_at(&self, at: BodyRef) -> Option<LogIndex> {
        Some(self.slots[at.place()].last_entry).filter(|&index| index > self.applied)
    }

    /// Whether it waits to be ordered.
    #[must_use]
    pub fn is_waiting(&self, at: BodyRef) -> bool {
        self.slots[at.place()].waiting
    }

    /// Whether the client's own copy came (S3).
    #[must_use]
    pub fn is_orderable(&self, at: BodyRef) -> bool {
        let slot = &self.slots[at.place()];
        slot.waiting && slot.from_client && slot.burst != UNCHECKED
    }

    fn let_go(&mut self, at: BodyRef, pool: &mut Pool) {
        assert!(self.logged_at(at).is_none(), "S1: a logged body is never let go");
        Self::let_go_of(&mut self.slots[at.place()], at, &mut self.places, &mut self.free, pool);
    }

    /// Frees the slot of `at`, and returns its buffer to the pool.
    #[inline(always)]
    fn let_go_of(
        slot: &mut Slot,
        at: BodyRef,
        places: &mut Places,
        free: &mut Vec<BodyRef>,
        pool: &mut Pool,
    ) {
        slot.last_entry = LogIndex::ZERO;
        pool.take_buffer(&mut slot.body);
        places.remove(slot.home, at);
        free.push(at);
    }
}

#[cfg(test)]
mod tests;
