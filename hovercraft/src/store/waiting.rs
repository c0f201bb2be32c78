//! The bodies that wait to be ordered, as a doubly linked list in the order of their arrival.

use core::time::Duration;

use r2p2::Instant;
use r2p2::buffer::Body;

use super::{BodyKey, BodyRef, NONE, Origin, Slot, Store};

/// The ends and the totals of the list. The links are in the slots.
#[derive(Clone, Debug)]
pub(super) struct WaitingList {
    pub(super) oldest: u32,
    pub(super) youngest: u32,
    /// S4 bounds both totals, so they cannot overflow.
    pub(super) count: u32,
    pub(super) bytes: usize,
}

/// A stored body, read in place.
#[derive(Clone, Copy)]
pub(crate) struct Stored<'a>(&'a Slot);

impl WaitingList {
    pub(super) const EMPTY: Self = Self { oldest: NONE, youngest: NONE, count: 0, bytes: 0 };

    /// Inserts the slot `at` between two neighbours.
    #[inline(always)]
    pub(super) fn link(&mut self, slots: &mut [Slot], at: u32, older: u32, younger: u32) {
        let slot = &mut slots[at as usize];
        (slot.waiting, slot.older, slot.younger) = (true, older, younger);
        self.count = self.count.wrapping_add(1);
        self.bytes = self.bytes.wrapping_add(slot.len as usize);
        match older {
            NONE => self.oldest = at,
            older => slots[older as usize].younger = at,
        }
        match younger {
            NONE => self.youngest = at,
            younger => slots[younger as usize].older = at,
        }
    }

    #[inline(always)]
    pub(super) fn push_back(&mut self, slots: &mut [Slot], at: u32) {
        self.link(slots, at, self.youngest, NONE);
    }

    #[inline(always)]
    pub(super) fn unlink(&mut self, slots: &mut [Slot], at: u32) {
        let slot = &mut slots[at as usize];
        assert!(slot.waiting, "S2: only a waiting body is in the list");
        let (older, younger) = (slot.older, slot.younger);
        slot.waiting = false;
        self.count = self.count.wrapping_sub(1);
        self.bytes = self.bytes.wrapping_sub(slot.len as usize);
        match older {
            NONE => self.oldest = younger,
            older => slots[older as usize].younger = younger,
        }
        match younger {
            NONE => self.youngest = older,
            younger => slots[younger as usize].older = older,
        }
    }
}

impl<'a> Stored<'a> {
    #[inline(always)]
    pub(crate) fn key(self) -> &'a BodyKey {
        &self.0.key
    }

    #[inline(always)]
    pub(crate) fn origin(self) -> &'a Origin {
        &self.0.origin
    }

    #[inline(always)]
    pub(crate) fn body(self) -> &'a Body {
        &self.0.body
    }

    #[inline(always)]
    pub(crate) fn len(self) -> u32 {
        self.0.len
    }
}

impl Store {
    #[inline(always)]
    pub(crate) fn get(&self, at: BodyRef) -> Stored<'_> {
        Stored(&self.slots[at.0 as usize])
    }

    /// Whether any body waits. Callers check this before they compute how long one may wait.
    #[inline(always)]
    pub(crate) fn has_waiting(&self) -> bool {
        self.waiting.oldest != NONE
    }

    /// The waiting body that came first, or the one after `after`.
    #[inline(always)]
    #[must_use]
    pub fn next_waiting(&self, after: Option<BodyRef>) -> Option<BodyRef> {
        let next = after.map_or(self.waiting.oldest, |at| self.slots[at.0 as usize].younger);
        (next != NONE).then_some(BodyRef(next))
    }

    /// The body that came next, if both still wait.
    #[inline(always)]
    pub(crate) fn waiting_behind(&self, at: BodyRef) -> Option<BodyRef> {
        self.next_waiting(Some(at)).filter(|_| self.is_waiting(at))
    }

    /// Bodies waiting.
    #[inline]
    #[must_use]
    pub fn unordered(&self) -> u32 {
        self.waiting.count
    }

    /// When the oldest waiting body expires by own time; `None` when none waits.
    #[must_use]
    pub fn expires_at(&self, expiry: Duration) -> Option<Instant> {
        self.next_waiting(None).map(|at| self.origin(at).age_from + expiry)
    }

    /// Whether one more request of `len` bytes may wait.
    #[inline]
    #[must_use]
    pub fn has_room(&self, len: usize) -> bool {
        self.waiting.count < self.settings.unordered_max
            && self.waiting.bytes + len <= self.settings.unordered_bytes
    }

    /// Whether the waiting requests take half of their count or bytes.
    pub(crate) fn is_half_full(&self) -> bool {
        self.waiting.count >= self.settings.unordered_max / 2
            || self.waiting.bytes >= self.settings.unordered_bytes / 2
    }
}
