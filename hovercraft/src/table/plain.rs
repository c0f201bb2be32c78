//! Ids without a session, and opening nonces, for one window of log time (HC7c).
//!
//! IDs are stored in timestamp order, which is the order in which they expire. An ID that a standard R2P2 client has
//! reused is stored once per use, and a lookup finds the last one.
//!
//! Memory follows the request rate, not the limit. When the ring is full, new ids go into one of twice the size, and
//! the full one is dropped when its ids have expired. No id is moved, because rehashing millions of them would take
//! longer than an election timeout.

use r2p2::request_id::ClientAddress;

use super::index::hash_words;
use super::plain_ring::Ring;
use super::slots::{Slot, Slots};
use super::{Asked, places};
use crate::entry::EntryKind;

/// The key of an ID. For an opening request it is only the nonce, regardless of address and body.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct PlainKey {
    pub(super) opening: bool,
    pub(super) client: ClientAddress,
    pub(super) number: u64,
    pub(super) hash: u64,
}

/// An id, from the entry on that was executed.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlainId {
    pub(super) key: PlainKey,
    /// The timestamp of that entry. Retries do not extend it.
    pub(super) stamp_us: u64,
    pub(super) slot: Slot,
    /// The session opened; 0 = none.
    pub(super) session: u64,
}

#[derive(Clone, Debug)]
pub(super) struct PlainWindow {
    /// Rings that take no more ids, oldest first. None of them is empty.
    draining: Vec<Ring>,
    current: Ring,
    /// Ids in all rings.
    len: usize,
    seed: u64,
}

/// The largest first ring. Its memory is reserved at the start, and the system provides it when first touched.
const FIRST_RING_MAX: usize = 1 << 18;

impl PlainWindow {
    pub(super) fn new(ids_max: u32, seed: u64) -> Self {
        let current = Ring::new(places(ids_max).min(FIRST_RING_MAX), true, seed);
        Self { draining: Vec::new(), current, len: 0, seed }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The last use of an id that is in the window at `now_us`.
    pub(super) fn find(&self, key: &PlainKey, now_us: u64, window_us: u64) -> Option<&PlainId> {
        let earlier = || self.draining.iter().rev().find_map(|ring| ring.find(key));
        let id = self.current.find(key).or_else(earlier)?;
        (now_us.saturating_sub(id.stamp_us) <= window_us).then_some(id)
    }

    /// Adds an id, or another use of it.
    pub(super) fn insert(&mut self, id: PlainId) {
        if self.current.len() == self.current.capacity() {
            self.grow();
        }
        self.current.insert(id);
        self.len += 1;
    }

    #[cold]
    fn grow(&mut self) {
        let larger = Ring::new(2 * self.current.capacity(), false, self.seed);
        self.draining.push(core::mem::replace(&mut self.current, larger));
    }

    /// Stamp of the id that goes first.
    pub(super) fn oldest_us(&self) -> Option<u64> {
        self.draining.first().unwrap_or(&self.current).oldest_us()
    }

    /// The oldest id whose timestamp is at least `from_us`.
    pub(super) fn first_from(&self, from_us: u64) -> Option<&PlainId> {
        let (mut low, mut high) = (0, self.len);
        while low < high {
            let middle = low.midpoint(high);
            if self.nth(middle).stamp_us < from_us { low = middle + 1 } else { high = middle }
        }
        (low < self.len).then(|| self.nth(low))
    }

    /// Forgets the ids whose window is over.
    pub(super) fn expire(&mut self, now_us: u64, window_us: u64, slots: &mut Slots) {
        loop {
            let oldest = self.draining.first_mut().unwrap_or(&mut self.current);
            self.len -= oldest.len();
            oldest.expire(now_us, window_us, slots);
            self.len += oldest.len();
            if oldest.len() > 0 || self.draining.is_empty() {
                return;
            }
            self.draining.remove(0);
        }
    }

    /// Whether the window is full at `now_us`, counting `unapplied` further IDs.
    pub(super) fn is_full(
        &self,
        now_us: u64,
        window_us: u64,
        unapplied: usize,
        ids_max: u32,
    ) -> bool {
        let wanted = self.len.saturating_add(unapplied).saturating_add(1);
        let Some(last_to_go) = wanted.saturating_sub(places(ids_max)).checked_sub(1) else {
            return false;
        };
        // As many as are too many must have gone by then; the oldest go first.
        last_to_go >= self.len || now_us.saturating_sub(self.nth(last_to_go).stamp_us) <= window_us
    }

    /// Oldest first.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &PlainId> {
        (0..self.len).map(|place| self.nth(place))
    }

    /// The ids as they are now, to be read in order: none is found there.
    pub(super) fn freeze(&mut self) -> Self {
        let draining = self.draining.iter_mut().map(Ring::freeze).collect();
        Self { draining, current: self.current.freeze(), len: self.len, seed: self.seed }
    }

    fn nth(&self, mut distance: usize) -> &PlainId {
        for ring in &self.draining {
            if distance < ring.len() {
                return ring.nth(distance);
            }
            distance -= ring.len();
        }
        self.current.nth(distance)
    }
}

impl PlainKey {
    pub(super) fn hash(&self, seed: u64) -> u64 {
        let [high, low] = self.ip_words();
        let form = u64::from(self.client.port) << 1 | u64::from(self.opening);
        hash_words(seed, [high, low, form, self.number, self.hash])
    }

    /// The address as two numbers.
    pub(super) fn ip_words(&self) -> [u64; 2] {
        let ip = u128::from_be_bytes(self.client.ip);
        [ip >> 64, ip & u128::from(u64::MAX)].map(|half| u64::try_from(half).unwrap_or(u64::MAX))
    }
}

impl From<&Asked> for PlainKey {
    fn from(asked: &Asked) -> Self {
        let number = asked.id.number;
        if asked.kind == EntryKind::Open {
            Self { opening: true, client: ClientAddress::default(), number, hash: 0 }
        } else {
            Self { opening: false, client: asked.id.client, number, hash: asked.hash }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use raft_core::ids::LogIndex;

    use super::*;

    fn key(number: u64) -> PlainKey {
        PlainKey { opening: false, client: ClientAddress::default(), number, hash: 0 }
    }

    #[test]
    fn a_high_limit_takes_no_more_memory_at_the_start() {
        assert_eq!(PlainWindow::new(1 << 24, 1).current.capacity(), 262_144);
    }

    /// Against a list, at a rate that rises and then stays level, with ids that are used again.
    #[test]
    fn ids_are_found_and_expire_in_order_while_the_window_grows() {
        const WINDOW_US: u64 = 10;
        let (mut window, mut slots) = (PlainWindow::new(4, 1), Slots::default());
        let (mut list, mut count) = (VecDeque::<(u64, u64)>::new(), 0);
        let mut most_rings = 0;
        for now in 0..100 {
            window.expire(now, WINDOW_US, &mut slots);
            list.retain(|&(_, stamp_us)| now - stamp_us <= WINDOW_US);
            for _ in 0..now.min(20) {
                count += 1;
                let (number, slot) =
                    (count * count % 101, slots.take(LogIndex::from_wire(count), 0));
                window.insert(PlainId { key: key(number), stamp_us: now, slot, session: 0 });
                list.push_back((number, now));
            }
            for number in 0..101 {
                let last = list.iter().rev().find(|id| id.0 == number).map(|id| id.1);
                assert_eq!(window.find(&key(number), now, WINDOW_US).map(|id| id.stamp_us), last);
            }
            let frozen = window.freeze();
            assert!(frozen.iter().map(|id| (id.key.number, id.stamp_us)).eq(list.iter().copied()));
            assert_eq!(window.oldest_us(), list.front().map(|id| id.1));
            most_rings = most_rings.max(window.draining.len() + 1);
        }
        assert!(most_rings > 2);
        assert_eq!((window.draining.len(), window.current.capacity()), (0, 256));
    }
}
