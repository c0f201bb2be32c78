//! One session: its floor, and the slots of its numbers above the floor (HC7b).

use planted::{Bug, Plant};

use super::sessions::{FIRST_NUMBER, to_place, to_u64};
use super::slots::{Slot, Slots};
use crate::entry::EntryKind;

/// The length of the ring inside a session.
const NARROW: usize = 4;

/// The least length of a ring on the heap.
const WIDE_MIN: usize = 16;

/// A session with few requests in flight is one cache line.
///
/// Its ring has the slot plus one of the number `n` at `n` modulo the length, or 0. The length is a power of two, and
/// the ring covers as many numbers from the floor on.
#[derive(Clone, Debug, Default)]
#[repr(align(64))]
pub(super) struct Session {
    number: u64,
    floor: u64,
    /// In an ordered session, one above the last number that took effect. 0 in other sessions.
    pub(super) next: u64,
    /// Stamp of its last applied entry.
    pub(super) touched_us: u64,
    /// The ring, until it needs to be wider.
    narrow: [u32; NARROW],
    /// The second box keeps the length out of the cache line.
    wide: Option<Box<Box<[u32]>>>,
    /// How many numbers have a slot.
    kept: usize,
}

const _: () = assert!(size_of::<Session>() == 64);

impl Session {
    /// Turns a new or closed session into an open one. It keeps its ring.
    pub(super) fn open(&mut self, number: u64, now_us: u64) {
        self.number = number;
        self.floor = FIRST_NUMBER;
        self.touched_us = now_us;
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    pub(super) fn floor(&self) -> u64 {
        self.floor
    }

    pub(super) fn touched_us(&self) -> u64 {
        self.touched_us
    }

    pub(super) fn kept(&self) -> usize {
        self.kept
    }

    /// Whether `number` is one of the first `window` numbers from the floor on.
    #[inline(always)]
    pub(super) fn is_in_window(&self, number: u64, window: u32) -> bool {
        number.checked_sub(self.floor).is_some_and(|above| above < window.into())
    }

    /// The expected number, if the session is ordered. The floor skips the numbers that the client abandoned.
    #[inline(always)]
    pub(super) fn expected(&self) -> Option<u64> {
        (self.next != 0).then(|| self.next.max(self.floor))
    }

    /// Whether a request without a slot may take effect now (T6). The expected number then advances. A read
    /// below that number may be executed again, because its reply is not kept.
    #[inline(always)]
    pub(super) fn accept_in_order(&mut self, number: u64, kind: EntryKind) -> bool {
        let Some(expected) = self.expected() else { return true };
        if number == expected {
            self.next = number.saturating_add(1);
        }
        number == expected
            || (number < expected && kind == EntryKind::Read)
            || Bug::OutOfOrder.is_planted()
    }

    /// Releases the numbers below `floor`. A lower floor than before changes nothing (T2). The caller must reuse or give
    /// back the returned slot.
    #[inline(always)]
    #[must_use]
    pub(super) fn raise_floor(&mut self, floor: u64, slots: &mut Slots) -> Option<Slot> {
        if floor <= self.floor {
            if planted::is(Plant::Hc7bFloor) {
                self.floor = floor;
            }
            return None;
        }
        let count = floor - self.floor;
        let released = self.take_slot(self.floor);
        if count > 1 {
            self.release(count, slots);
        }
        self.floor = floor;
        released
    }

    /// Gives back the slots of the `count` lowest numbers from the floor on.
    #[inline(never)]
    pub(super) fn release(&mut self, count: u64, slots: &mut Slots) {
        for above in 0..count.min(to_u64(self.ring().len())) {
            if self.kept == 0 {
                return;
            }
            // Beyond the last number that there is nothing is kept, so wrapping meets empty places.
            if let Some(slot) = self.take_slot(self.floor.wrapping_add(above)) {
                slots.give_back(slot);
            }
        }
    }

    #[inline(always)]
    fn take_slot(&mut self, number: u64) -> Option<Slot> {
        let slot = core::mem::take(self.cell(number)).checked_sub(1)?;
        self.kept = self.kept.wrapping_sub(1);
        Some(Slot::from_u32(slot))
    }

    #[inline(always)]
    pub(super) fn slot_of(&self, number: u64) -> Option<Slot> {
        let above = number.checked_sub(self.floor)?;
        let find = |ring: &[u32]| {
            let is_covered = above < to_u64(ring.len());
            if is_covered { ring[place(ring, number)].checked_sub(1) } else { None }
        };
        match &self.wide {
            None => find(&self.narrow),
            Some(wide) => find(wide),
        }
        .map(Slot::from_u32)
    }

    /// Keeps `slot` for `number`, at or above the floor and without a slot yet.
    #[inline(always)]
    pub(super) fn keep(&mut self, number: u64, slot: Slot) {
        let above = to_place(number.wrapping_sub(self.floor));
        if above >= NARROW && above >= self.ring().len() {
            self.widen(above + 1);
        }
        let earlier = core::mem::replace(self.cell(number), slot.to_u32().wrapping_add(1));
        assert!(earlier == 0, "T2: a number has one slot");
        self.kept = self.kept.wrapping_add(1);
    }

    /// Numbers with a slot, lowest first, each as its distance from the floor.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, Slot)> + '_ {
        let above = (0..self.ring().len()).map(to_u64);
        above.filter_map(|above| Some((above, self.slot_of(self.floor.checked_add(above)?)?)))
    }

    #[cold]
    fn widen(&mut self, len: usize) {
        let mut ring = vec![0; len.next_power_of_two().max(WIDE_MIN)];
        for (above, slot) in self.iter() {
            let place = place(&ring, self.floor + above);
            ring[place] = slot.to_u32() + 1;
        }
        self.wide = Some(Box::new(ring.into()));
    }

    #[inline(always)]
    fn ring(&self) -> &[u32] {
        self.wide.as_deref().map_or(&self.narrow, |wide| wide)
    }

    #[inline(always)]
    fn cell(&mut self, number: u64) -> &mut u32 {
        match &mut self.wide {
            None => &mut self.narrow[place(&self.narrow, number)],
            Some(wide) => &mut wide[place(wide, number)],
        }
    }
}

#[inline(always)]
fn place(ring: &[u32], number: u64) -> usize {
    to_place(number & to_u64(ring.len().wrapping_sub(1)))
}
