//! The bodies that wait to be ordered, as a circular doubly linked list in the order of their arrival.
//!
//! A body that is never ordered stays in its place until it expires, and blocks no later one.

use core::time::Duration;

use r2p2::Instant;
use r2p2::buffer::Pool;
use raft_core::ids::LogIndex;

use super::slot::{ENDS, place_of};
use super::{BodyKey, BodyRef, Bound, Origin, Slot, Store, StoreSettings, Stored};
use crate::fifo::Writer;
use crate::spare::SpareBoxes;

/// [`Store::make_room`] looks at so many requests.
const DISPLACED_MAX: usize = 64;

/// The totals of the list. The links are in the slots. S4 bounds both totals, so they cannot overflow.
#[derive(Clone, Debug)]
pub(super) struct WaitingList {
    count: u32,
    count_max: u32,
    bytes: usize,
    bytes_max: usize,
}

impl WaitingList {
    pub(super) fn new(settings: &StoreSettings) -> Self {
        Self {
            count: 0,
            count_max: settings.unordered_max,
            bytes: 0,
            bytes_max: settings.unordered_bytes,
        }
    }

    #[inline(always)]
    fn has_room(&self, len: usize) -> bool {
        self.count < self.count_max && self.bytes + len <= self.bytes_max
    }

    /// Makes the retry in the slot `at` wait, if there is capacity.
    #[cold]
    pub(super) fn wait_again(
        &mut self,
        slots: &mut [Slot],
        spare: &mut SpareBoxes<Origin>,
        at: BodyRef,
    ) {
        let again = spare.take(&mut slots[at.place()].again);
        let Some(origin) = again.filter(|_| self.has_room(0)) else { return };
        slots[at.place()].origin = origin;
        self.push_back(slots, at);
    }

    /// Inserts the slot `at` between two neighbours.
    #[inline(always)]
    fn link(
        &mut self,
        slots: &mut [Slot],
        at: BodyRef,
        older: Option<BodyRef>,
        younger: Option<BodyRef>,
    ) {
        let slot = &mut slots[at.place()];
        (slot.waiting, slot.older, slot.younger) = (true, older, younger);
        self.count = self.count.wrapping_add(1);
        self.bytes = self.bytes.wrapping_add(slot.body.size() as usize);
        slots[place_of(older)].younger = Some(at);
        slots[place_of(younger)].older = Some(at);
    }

    #[inline(always)]
    pub(super) fn push_back(&mut self, slots: &mut [Slot], at: BodyRef) {
        self.link(slots, at, slots[ENDS].older, None);
    }

    pub(super) fn push_front(&mut self, slots: &mut [Slot], at: BodyRef) {
        self.link(slots, at, None, slots[ENDS].younger);
    }

    #[inline(always)]
    pub(super) fn unlink(&mut self, slots: &mut [Slot], at: BodyRef) {
        let slot = &mut slots[at.place()];
        let (older, younger) = (slot.older, slot.younger);
        self.leave(slot);
        join(slots, older, younger);
    }

    /// Takes a slot out of the totals. The caller joins its neighbours.
    #[inline(always)]
    fn leave(&mut self, slot: &mut Slot) {
        assert!(slot.waiting, "S2: only a waiting body is in the list");
        slot.waiting = false;
        self.count = self.count.wrapping_sub(1);
        self.bytes = self.bytes.wrapping_sub(slot.body.size() as usize);
    }
}

#[inline(always)]
fn join(slots: &mut [Slot], older: Option<BodyRef>, younger: Option<BodyRef>) {
    slots[place_of(older)].younger = younger;
    slots[place_of(younger)].older = older;
}

/// Pins consecutive waiting bodies to consecutive entries. The list is joined once, by [`Self::finish`].
pub(crate) struct PinRun<'a> {
    slots: &'a mut [Slot],
    waiting: &'a mut WaitingList,
    entries: Writer<'a, Bound>,
    /// The waiting body before the run.
    older: Option<BodyRef>,
    next: Option<BodyRef>,
}

impl PinRun<'_> {
    /// The number of bodies that the run can still pin. It is at least one at first.
    #[inline(always)]
    pub(crate) fn capacity(&self) -> usize {
        self.entries.capacity()
    }

    /// The waiting body that follows those that are pinned.
    #[inline(always)]
    pub(crate) fn next(&self) -> Option<Stored<'_>> {
        self.next.map(|at| Stored(&self.slots[at.place()]))
    }

    /// Whether that body is `at`.
    #[inline(always)]
    pub(crate) fn continues_with(&self, at: BodyRef) -> bool {
        self.next == Some(at)
    }

    /// Pins that body to the entry at `index` (S1, S2), and returns it.
    #[inline(always)]
    pub(crate) fn pin_next(&mut self, index: LogIndex) -> (BodyRef, Stored<'_>) {
        let Some(at) = self.next else { unreachable!("a run has only waiting bodies") };
        let slot = &mut self.slots[at.place()];
        self.waiting.leave(slot);
        debug_assert!(slot.again.is_none(), "S2: a waiting body has no retry to wait for");
        self.entries.push(slot.bind(at, index));
        self.next = slot.younger;
        (at, Stored(slot))
    }

    /// Ends the run, and returns the waiting body after it.
    #[inline(always)]
    pub(crate) fn finish(self) -> Option<BodyRef> {
        join(self.slots, self.older, self.next);
        self.next
    }
}

impl Store {
    /// Begins a run at the waiting body `first`.
    #[inline(always)]
    pub(crate) fn pin_run(&mut self, first: BodyRef) -> PinRun<'_> {
        let Self { slots, waiting, entries, .. } = self;
        let entries = entries.writer();
        PinRun { older: slots[first.place()].older, next: Some(first), slots, waiting, entries }
    }

    /// The waiting bodies from `first` on, as long as their clients' copies came in this burst.
    #[inline(always)]
    pub(crate) fn fresh_from(&self, first: BodyRef) -> impl Iterator<Item = Stored<'_>> {
        let (slots, burst, mut next) = (&*self.slots, self.burst, Some(first));
        core::iter::from_fn(move || {
            let slot = &slots[next?.place()];
            next = slot.younger;
            (slot.burst == burst).then_some(Stored(slot))
        })
    }

    /// Whether any body waits. Callers check this before they compute how long one may wait.
    #[inline(always)]
    pub(crate) fn has_waiting(&self) -> bool {
        self.waiting.count > 0
    }

    /// The waiting body that came first, or the one after `after`.
    #[inline(always)]
    #[must_use]
    pub fn next_waiting(&self, after: Option<BodyRef>) -> Option<BodyRef> {
        self.slots[place_of(after)].younger
    }

    /// The body that came next, if both still wait.
    #[inline(always)]
    pub(crate) fn waiting_behind(&self, at: BodyRef) -> Option<BodyRef> {
        self.next_waiting(Some(at)).filter(|_| self.is_waiting(at))
    }

    /// Makes this body the next one to be ordered, if it waits. Older ones expire only after it has left.
    #[cold]
    pub(crate) fn move_to_front(&mut self, key: &BodyKey) {
        if let Some(at) = self.find(key).filter(|&at| self.is_waiting(at)) {
            self.waiting.unlink(&mut self.slots, at);
            self.waiting.push_front(&mut self.slots, at);
        }
    }

    /// Drops the youngest requests that are not the oldest of their sessions, until one of `len` bytes may wait. Their
    /// clients have other requests in flight, and retry.
    #[cold]
    pub(crate) fn make_room(&mut self, len: usize, pool: &mut Pool) {
        let mut next = self.slots[ENDS].older;
        for _ in 0..DISPLACED_MAX {
            let Some(at) = next.filter(|_| !self.has_room(len)) else { return };
            next = self.slots[at.place()].older;
            if self.key(at).id.session != 0 && self.origin(at).above_floor > 0 {
                self.counters.unordered_full += 1;
                self.drop_waiting(at, pool);
            }
        }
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
        self.waiting.has_room(len)
    }

    /// Whether the waiting requests take half of their count or bytes.
    pub(crate) fn is_half_full(&self) -> bool {
        self.waiting.count >= self.waiting.count_max / 2
            || self.waiting.bytes >= self.waiting.bytes_max / 2
    }
}
