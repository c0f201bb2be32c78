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
//! - S1. A logged body (pins > 0) is never released (HC1d). The limits refuse new work instead.
//! - S2. A logged body is not waiting (HC8). A body is stored once, however many entries refer to it.
//! - S3. A body that arrived only by recovery can be bound by appends, but is not ordered until the client's copy
//!   arrives.
//! - S4. Waiting bodies are bounded in number and bytes. All slots are allocated at startup.

use core::slice::from_ref;
use core::time::Duration;

use planted::Plant;
use prefetch_index::prefetch_index;
use r2p2::Instant;
use r2p2::buffer::{Body, Pool};
use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::ids::LogIndex;
use std::collections::VecDeque;

use crate::QUEUE_MIN;
use crate::entry::{EntryKind, Request};
use crate::spare::SpareBoxes;
use crate::totals::totals;

mod kept;
mod origin;
mod places;
mod protocol_state;
mod retries;
mod waiting;

pub use origin::{BodyKey, Origin};
use places::Places;
pub(crate) use protocol_state::BodyState;
use retries::UNCHECKED;
use waiting::WaitingList;

/// A handle to a body. It is valid while the body is pinned, or right after a lookup.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct BodyRef(u32);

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

const NONE: u32 = u32::MAX;

/// An insertion prefetches the slot of the one that comes so much later.
const AHEAD: usize = 3;

#[derive(Clone, Debug)]
struct Slot {
    key: BodyKey,
    body: Body,
    len: u32,
    origin: Origin,
    /// Entries of the log, not yet applied here, that name it.
    pins: u32,
    /// Index of the last such entry.
    logged_at: LogIndex,
    /// Whether the client's own copy came (S3).
    from_client: bool,
    waiting: bool,
    /// A retry that arrived while a decided entry referred to the body. It starts waiting once that entry is applied
    /// (HC5).
    again: Option<Box<Origin>>,
    /// Index of the last entry applied; with `pins` 0 and not waiting the body is kept under it.
    kept_at: LogIndex,
    older: u32,
    younger: u32,
    used: bool,
    /// Burst in which the client's copy came as the first, or [`UNCHECKED`].
    burst: u64,
}

impl Slot {
    /// Fills a free slot, which has no pins. `burst` is set if the body comes from its client.
    #[inline(always)]
    fn occupy(&mut self, key: BodyKey, origin: Origin, len: u32, burst: Option<u64>) {
        debug_assert!(self.pins == 0 && self.again.is_none(), "S1: a free slot is in no entry");
        self.key = key;
        self.origin = origin;
        self.len = len;
        self.from_client = burst.is_some();
        self.kept_at = LogIndex::ZERO;
        self.used = true;
        self.burst = burst.unwrap_or(0);
    }

    /// A free slot was last used thousands of requests ago, and spans three cache lines.
    #[inline(always)]
    fn prefetch(&self) {
        prefetch_index(from_ref(&self.key), 0);
        prefetch_index(from_ref(&self.origin), 0);
        prefetch_index(from_ref(&self.body), 0);
        prefetch_index(from_ref(&self.used), 0);
    }

    /// Whether it is kept for laggards since the entry at `index`.
    fn is_kept_at(&self, index: LogIndex) -> bool {
        self.used && self.pins == 0 && !self.waiting && self.kept_at == index
    }
}

/// The bodies of one node.
#[derive(Clone, Debug)]
pub struct Store {
    settings: StoreSettings,
    slots: Vec<Slot>,
    free: Vec<u32>,
    places: Places,
    waiting: WaitingList,
    kept: VecDeque<(LogIndex, u32)>,
    burst: u64,
    spare: SpareBoxes<Origin>,
    /// Expired retries of reads. The leader drops those on purpose, so they indicate no overload (HC5a).
    pub(crate) retries_expired: u64,
    /// Totals.
    pub counters: StoreCounters,
}

impl Store {
    /// An empty store; every slot is made here.
    #[must_use]
    pub fn new(settings: StoreSettings) -> Self {
        let slots = settings.bodies_max as usize;
        let empty = Slot {
            key: BodyKey { id: RequestId::default(), hash: 0 },
            body: Body::default(),
            len: 0,
            origin: Origin {
                client: ClientAddress::default(),
                plain: false,
                kind: EntryKind::Write,
                above_floor: 0,
                age_from: Instant::ZERO,
                age_log_us: 0,
            },
            pins: 0,
            logged_at: LogIndex::ZERO,
            from_client: false,
            waiting: false,
            again: None,
            kept_at: LogIndex::ZERO,
            older: NONE,
            younger: NONE,
            used: false,
            burst: 0,
        };
        Self {
            settings,
            spare: SpareBoxes::new(empty.origin),
            slots: vec![empty; slots],
            free: (0..settings.bodies_max).rev().collect(),
            places: Places::new(slots),
            waiting: WaitingList::EMPTY,
            kept: VecDeque::with_capacity(QUEUE_MIN.min(2 * slots)),
            burst: 1,
            retries_expired: 0,
            counters: StoreCounters::default(),
        }
    }

    /// Finds a body in any state.
    #[inline(always)]
    #[must_use]
    pub fn find(&self, key: &BodyKey) -> Option<BodyRef> {
        let is_it = |at: u32| {
            let slot = &self.slots[at as usize];
            slot.key.id == key.id && slot.key.hash == key.hash
        };
        self.places.find(key, is_it).map(BodyRef)
    }

    /// The body that an entry of this name binds (HC6c).
    #[inline(never)]
    #[must_use]
    pub fn find_to_bind(&self, key: &BodyKey) -> Option<BodyRef> {
        if planted::is(Plant::H8) {
            let same_id = |slot: &Slot| slot.used && slot.key.id == key.id;
            let at = || self.slots.iter().position(same_id).and_then(|at| u32::try_from(at).ok());
            return self.find(key).or_else(|| at().map(BodyRef));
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
        if from_client && !self.has_room(body.size() as usize) {
            self.counters.unordered_full += 1;
            pool.give_back(body);
            return Err(StoreFull);
        }
        if self.free.is_empty() {
            self.evict_kept(pool);
        }
        let Some(at) = self.free.pop() else {
            self.counters.unordered_full += 1;
            pool.give_back(body);
            return Err(StoreFull);
        };
        debug_assert!(self.find(&key).is_none(), "S2: a body is stored once");
        self.places.insert(&key, at);
        let slot = &mut self.slots[at as usize];
        slot.occupy(key, origin, body.size(), from_client.then_some(self.burst));
        slot.body = body;
        self.waiting.push_back(&mut self.slots, at);
        Ok(BodyRef(at))
    }

    /// Inserts a copy of a body that is not stored. Returns false, and changes nothing, if anything is full.
    #[inline(always)]
    pub(crate) fn insert_new(
        &mut self,
        key: BodyKey,
        origin: Origin,
        bytes: &[u8],
        from_client: bool,
        pool: &mut Pool,
    ) -> bool {
        let Ok(len) = u32::try_from(bytes.len()) else { return false };
        if !self.has_room(bytes.len()) {
            return false;
        }
        debug_assert!(self.find(&key).is_none(), "S2: a body is stored once");
        let Some(at) = self.free.pop() else { return false };
        let slots = &mut self.slots[..];
        if let Some(&later) = self.free.get(self.free.len().wrapping_sub(AHEAD)) {
            slots[later as usize].prefetch();
        }
        let slot = &mut slots[at as usize];
        slot.occupy(key, origin, len, from_client.then_some(self.burst));
        if !pool.copy_into(&mut slot.body, bytes) {
            slot.used = false;
            self.free.push(at);
            return false;
        }
        self.places.insert(&slot.key, at);
        self.waiting.push_back(slots, at);
        true
    }

    /// Ends the burst. Bodies that have arrived so far are no longer fresh.
    pub fn end_burst(&mut self) {
        self.burst += 1;
    }

    /// Whether the client's copy came in this burst.
    #[must_use]
    pub fn is_fresh(&self, at: BodyRef) -> bool {
        self.slots[at.0 as usize].burst == self.burst
    }

    /// Records the client's copy of a body that is already stored. A recovered body may now be ordered (S3). With
    /// `again`, a body whose entries are all decided waits again once they are applied. This handles a retried read
    /// (HC5).
    pub fn client_copy(&mut self, at: BodyRef, origin: Origin, again: bool) {
        let slot = &mut self.slots[at.0 as usize];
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
            if slot.pins == 0 {
                self.wait_again(at.0);
            }
        }
    }

    /// Makes a retry wait, if there is capacity. Returns whether it does.
    #[cold]
    fn wait_again(&mut self, at: u32) -> bool {
        let again = self.spare.take(&mut self.slots[at as usize].again);
        let Some(origin) = again.filter(|_| self.has_room(0)) else { return false };
        self.slots[at as usize].origin = origin;
        self.waiting.push_back(&mut self.slots, at);
        true
    }

    /// The entry at `index` of the log now names this body (S1, S2).
    #[inline(always)]
    pub fn pin(&mut self, at: BodyRef, index: LogIndex) {
        let slots = &mut self.slots[..];
        let slot = &mut slots[at.0 as usize];
        assert!(slot.used, "S1: only a body that is here can be pinned");
        slot.pins += 1;
        slot.logged_at = index;
        self.spare.take(&mut slot.again);
        if slot.waiting {
            self.waiting.unlink(slots, at.0);
        }
    }

    /// Unpins the body of a truncated entry. Call it for the newest entry first. The body waits again with its original
    /// age (HC8), in its old order and ahead of later arrivals.
    pub fn unpin_truncated(&mut self, at: BodyRef) {
        let slot = &mut self.slots[at.0 as usize];
        assert!(slot.pins > 0, "S1: every entry of the log pins its body");
        slot.pins -= 1;
        if planted::is(Plant::Hc8Age) {
            slot.origin.age_from += Duration::from_secs(3_600);
            slot.origin.age_log_us += 3_600_000_000;
        }
        if slot.pins == 0 {
            self.waiting.link(&mut self.slots, at.0, NONE, self.waiting.oldest);
        } else {
            slot.again = Some(Box::new(slot.origin));
        }
    }

    /// The entry at `index` that named this body is applied: kept from now on, until released.
    #[inline(always)]
    pub fn applied(&mut self, at: BodyRef, index: LogIndex) {
        let slot = &mut self.slots[at.0 as usize];
        assert!(slot.pins > 0, "S1: every entry of the log pins its body");
        slot.pins -= 1;
        if slot.pins == 0 {
            slot.kept_at = index;
            if slot.again.is_none() || !self.wait_again(at.0) {
                self.keep(index, at.0);
            }
        }
    }

    /// Drops waiting bodies whose age has reached `expiry`, oldest arrivals first.
    #[inline]
    pub fn expire(&mut self, now: Instant, passed_us: u64, expiry: Duration, pool: &mut Pool) {
        while self.waiting.oldest != NONE {
            let at = self.waiting.oldest;
            if self.slots[at as usize].origin.age(now, passed_us) < expiry {
                return;
            }
            self.drop_expired(BodyRef(at), pool);
        }
    }

    /// Removes a body that has waited for too long, and counts it.
    pub(crate) fn drop_expired(&mut self, at: BodyRef, pool: &mut Pool) {
        if self.slots[at.0 as usize].burst == UNCHECKED {
            self.retries_expired += 1;
        } else {
            self.counters.unordered_expired += 1;
        }
        self.drop_waiting(at, pool);
    }

    /// Removes a body from the waiting set. If an applied entry referred to it, it is retained for lagging nodes
    /// (HC1d).
    pub fn drop_waiting(&mut self, at: BodyRef, pool: &mut Pool) {
        self.waiting.unlink(&mut self.slots, at.0);
        self.spare.take(&mut self.slots[at.0 as usize].again);
        let applied_at = self.slots[at.0 as usize].kept_at;
        if applied_at == LogIndex::ZERO {
            self.let_go(at.0, pool);
        } else {
            self.keep(applied_at, at.0);
        }
    }

    /// Whether this is the body that an entry names.
    #[inline(always)]
    pub(crate) fn is_of(&self, at: BodyRef, request: &Request) -> bool {
        let key = &self.slots[at.0 as usize].key;
        key.hash == request.hash && key.id == request.id
    }

    /// The bytes.
    #[must_use]
    pub fn body(&self, at: BodyRef) -> &Body {
        &self.slots[at.0 as usize].body
    }

    /// The body's key.
    #[must_use]
    pub fn key(&self, at: BodyRef) -> BodyKey {
        self.slots[at.0 as usize].key
    }

    /// The metadata that came with the body.
    #[must_use]
    pub fn origin(&self, at: BodyRef) -> Origin {
        self.slots[at.0 as usize].origin
    }

    /// Where the client's own packets came from, if they came here.
    #[must_use]
    pub fn sender(&self, at: BodyRef) -> Option<ClientAddress> {
        let slot = &self.slots[at.0 as usize];
        slot.from_client.then_some(slot.origin.client)
    }

    /// Index of the last entry, not yet applied here, that names it.
    #[must_use]
    pub fn logged_at(&self, at: BodyRef) -> Option<LogIndex> {
        let slot = &self.slots[at.0 as usize];
        (slot.pins > 0).then_some(slot.logged_at)
    }

    /// Whether it waits to be ordered.
    #[must_use]
    pub fn is_waiting(&self, at: BodyRef) -> bool {
        self.slots[at.0 as usize].waiting
    }

    /// Whether the client's own copy came (S3).
    #[must_use]
    pub fn is_orderable(&self, at: BodyRef) -> bool {
        let slot = &self.slots[at.0 as usize];
        slot.waiting && slot.from_client && slot.burst != UNCHECKED
    }

    #[inline(always)]
    fn let_go(&mut self, at: u32, pool: &mut Pool) {
        let slot = &mut self.slots[at as usize];
        assert!(slot.pins == 0, "S1: a logged body is never let go");
        slot.used = false;
        pool.take_buffer(&mut slot.body);
        self.places.remove(&slot.key, at);
        self.free.push(at);
    }
}

#[cfg(test)]
mod tests;
