//! The log: entries in a ring of fixed size (design HC12).
//!
//! Index `i` is stored in slot `i & mask`. All memory is allocated in [`Log::new`]. When the ring is full, a new entry
//! overwrites the oldest entry that the caller has released. Until then, released entries are retained for lagging
//! followers.
//!
//! Invariants:
//! - L1. Indexes `base + 1 ..= last` are held, without a gap, and `last - base` is at most the capacity.
//! - L2. `base <= released <= last`: nothing is overwritten before it is released.
//! - L3. Terms never decrease along the log.

use alloc::boxed::Box;
use alloc::vec;

use crate::entry::{Entry, Payload};
use crate::ids::{LogIndex, Term};

/// The entries.
#[derive(Clone, Debug)]
pub(crate) struct Log<E> {
    ring: Box<[Entry<E>]>,
    /// One less than the capacity, a power of two.
    mask: usize,
    /// Before the first entry held.
    base: LogIndex,
    base_term: Term,
    last: LogIndex,
    last_term: Term,
    released: LogIndex,
}

impl<E: Copy> Log<E> {
    /// An empty log that starts after `base`; `capacity` is a power of two.
    pub(crate) fn new(capacity: u32, base: LogIndex, base_term: Term) -> Self {
        assert!(capacity.is_power_of_two(), "a ring of {capacity} entries");
        let capacity = capacity as usize;
        let unused = Entry { term: Term::ZERO, payload: Payload::NoOp };
        Self {
            ring: vec![unused; capacity].into_boxed_slice(),
            mask: capacity - 1,
            base,
            base_term,
            last: base,
            last_term: base_term,
            released: base,
        }
    }

    /// Adds `entry`. The log must not be full.
    #[inline(always)]
    pub(crate) fn push(&mut self, entry: Entry<E>) -> LogIndex {
        let (index, payload) = self.push_in_place(entry.term);
        *payload = entry.payload;
        index
    }

    /// Like [`Self::push`], but the caller overwrites the slot's payload in place.
    #[inline(always)]
    pub(crate) fn push_in_place(&mut self, term: Term) -> (LogIndex, &mut Payload<E>) {
        assert!(term >= self.last_term, "L3: a term before the last one");
        let index = self.last.next();
        let (place, is_full) = (self.place(index), self.held() == self.ring.len());
        let entry = &mut self.ring[place];
        if is_full {
            // This entry overwrites the oldest one.
            assert!(self.base < self.released, "L2: no room after {}", self.last);
            self.base = self.base.next();
            // The oldest entry is not in the CPU's cache. By L3, its term need not be read if the log has only one.
            if self.base_term != term {
                self.base_term = entry.term;
            }
        }
        (self.last, self.last_term, entry.term) = (index, term, term);
        (index, &mut entry.payload)
    }

    /// Offers `write` between one and `most` places after the last entry. It writes entries of `term` to the first of
    /// them, and returns their number. `most` entries must fit.
    #[inline(always)]
    pub(crate) fn fill(
        &mut self,
        term: Term,
        most: usize,
        write: impl FnOnce(&mut [Entry<E>]) -> usize,
    ) {
        assert!(term >= self.last_term, "L3: a term before the last one");
        assert!((1..=self.room()).contains(&most), "L2: {most} entries after {}", self.last);
        let (first, unused) = (self.place(self.last.next()), self.ring.len() - self.held());
        let places = &mut self.ring[first..];
        let (mut len, mut oldest_term) = (most.min(places.len()), self.base_term);
        if unused > 0 {
            len = len.min(unused);
        } else if oldest_term != term {
            // The overwritten entries must have one term, which becomes that of the base. They are not in the CPU's
            // cache. By L3, they need not be read if the log has only one term.
            oldest_term = places[0].term;
            len = if places[len - 1].term == oldest_term { len } else { 1 };
        }
        let count = write(&mut places[..len]);
        assert!(count <= len, "only the offered places are written");
        if count > 0 {
            (self.last, self.last_term) = (self.last.plus(count as u64), term);
            if unused == 0 {
                (self.base, self.base_term) = (self.base.plus(count as u64), oldest_term);
            }
        }
    }

    /// Adds `entries`. All of them must fit.
    pub(crate) fn extend(&mut self, entries: &[Entry<E>]) {
        let newest = match entries {
            [] => return,
            [one] => {
                self.push(*one);
                return;
            }
            [.., newest] => newest,
        };
        let rises = entries.is_sorted_by_key(|entry| entry.term);
        assert!(rises && entries[0].term >= self.last_term, "L3: terms after {}", self.last_term);
        assert!(entries.len() <= self.room(), "L2: {} entries after {}", entries.len(), self.last);
        let dropped = (self.held() + entries.len()).saturating_sub(self.ring.len());
        if dropped > 0 {
            let base = self.base.plus(dropped as u64);
            self.base_term = self.term_at(base).unwrap_or(self.base_term);
            self.base = base;
        }
        let first = self.place(self.last.next());
        let to_the_end = entries.len().min(self.ring.len() - first);
        let (here, wrapped) = entries.split_at(to_the_end);
        self.ring[first..first + here.len()].copy_from_slice(here);
        if !wrapped.is_empty() {
            self.ring[..wrapped.len()].copy_from_slice(wrapped);
        }
        self.last = self.last.plus(entries.len() as u64);
        self.last_term = newest.term;
    }

    /// Empties the log and continues after `base`, which counts as released.
    pub(crate) fn restart(&mut self, base: LogIndex, base_term: Term) {
        assert!(base > self.released, "L2: {base} is behind what is released");
        (self.base, self.last, self.released) = (base, base, base);
        (self.base_term, self.last_term) = (base_term, base_term);
    }

    /// Cuts off `from` and what follows it.
    pub(crate) fn truncate(&mut self, from: LogIndex) {
        assert!(from > self.released && from <= self.last, "L2: cut at {from}");
        let last = from.prev();
        // The term of the new last entry, before `last` moves.
        self.last_term = self.term_at(last).unwrap_or(self.base_term);
        self.last = last;
    }

    /// Allows the slots up to `index` to be reused once the ring is full.
    pub(crate) fn release(&mut self, index: LogIndex) {
        assert!(index <= self.last, "L2: {index} released beyond {}", self.last);
        self.released = self.released.max(index);
    }

    /// How many entries can be added now.
    pub(crate) fn room(&self) -> usize {
        // At most the capacity, a u32, by L1 and L2.
        let capacity = self.ring.len();
        capacity - usize::try_from(self.last.since(self.released)).unwrap_or(capacity)
    }

    /// The entry at `index`, when held.
    pub(crate) fn get(&self, index: LogIndex) -> Option<&Entry<E>> {
        if index <= self.base || index > self.last {
            None
        } else {
            Some(&self.ring[self.place(index)])
        }
    }

    /// The entries held from `from` to `to`, in two runs: the second begins where the ring does.
    #[inline(always)]
    pub(crate) fn runs(&self, from: LogIndex, to: LogIndex) -> (&[Entry<E>], &[Entry<E>]) {
        let (from, to) = (from.max(self.first()), to.min(self.last));
        if from > to {
            return (&[], &[]);
        }
        let (first, last) = (self.place(from), self.place(to));
        if let Some(run) = self.ring.get(first..last.wrapping_add(1)).filter(|_| first <= last) {
            return (run, &[]);
        }
        core::hint::cold_path();
        (&self.ring[first..], &self.ring[..=last])
    }

    /// The entries after `previous`, up to the end of the log or of the ring. Empty if the first is not held.
    #[inline(always)]
    pub(crate) fn run_after(&self, previous: LogIndex) -> &[Entry<E>] {
        if previous < self.base || previous >= self.last {
            return &[];
        }
        let rest = &self.ring[self.place(previous.next())..];
        let held = usize::try_from(self.last.to_wire() - previous.to_wire()).unwrap_or(usize::MAX);
        &rest[..held.min(rest.len())]
    }

    /// Term of the entry at `index`: known from the one before the first held on.
    pub(crate) fn term_at(&self, index: LogIndex) -> Option<Term> {
        if index == self.last {
            Some(self.last_term)
        } else if index == self.base {
            Some(self.base_term)
        } else {
            self.get(index).map(|entry| entry.term)
        }
    }

    /// The highest index at or below `limit` whose term passes `early`, or the base if there is none. If a term fails
    /// the test, all later terms must fail it too.
    pub(crate) fn newest(&self, limit: LogIndex, early: impl Fn(Term) -> bool) -> LogIndex {
        let (mut fits, mut above) = (self.base, limit.min(self.last).next());
        // L3: everything up to `fits` is early enough (or the base), nothing from `above` on.
        while above.since(fits) > 1 {
            let middle = fits.plus(above.since(fits) / 2);
            if self.term_at(middle).is_some_and(&early) {
                fits = middle;
            } else {
                above = middle;
            }
        }
        fits
    }

    /// The index of the first entry, if there is any. No log comes near the greatest index.
    const fn first(&self) -> LogIndex {
        LogIndex::from_wire(self.base.to_wire().wrapping_add(1))
    }

    pub(crate) const fn base(&self) -> LogIndex {
        self.base
    }

    pub(crate) const fn last(&self) -> LogIndex {
        self.last
    }

    pub(crate) const fn last_term(&self) -> Term {
        self.last_term
    }

    pub(crate) const fn released(&self) -> LogIndex {
        self.released
    }

    /// The entries held behind `index`, oldest first.
    pub(crate) fn iter_after(&self, index: LogIndex) -> impl Iterator<Item = &Entry<E>> {
        let (first, second) = self.runs(index.next(), self.last);
        first.iter().chain(second)
    }

    fn held(&self) -> usize {
        usize::try_from(self.last.since(self.base)).unwrap_or(usize::MAX)
    }

    #[allow(
        clippy::cast_possible_truncation,
        reason = "masked by a capacity that fits in 32 bits just after"
    )]
    const fn place(&self, index: LogIndex) -> usize {
        index.to_wire() as usize & self.mask
    }
}

#[cfg(test)]
mod tests;
