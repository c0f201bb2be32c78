//! Tracks which writes were submitted to storage and which are durable (design HC1c, HC11d).
//!
//! Invariants:
//! - D1. Sequence numbers are issued in order, and `persisted(seq)` covers all up to `seq`.
//! - D2. `index` never exceeds the durable index or `written`. An entry that was truncated and replaced counts again
//!   only under its new sequence number.
//! - D3. In a volatile log, an entry is durable as soon as it is submitted, and gets no sequence number.

use alloc::collections::VecDeque;

use crate::ids::{LogIndex, Seq};

/// Maximum number of pending entry writes that are tracked separately. Further ones are merged with the last.
const PENDING_MAX: usize = 64;

/// The state of writes to stable storage.
#[derive(Clone, Debug)]
pub(crate) struct Durability {
    /// D3.
    pub(crate) is_volatile: bool,
    issued: Seq,
    durable: Seq,
    /// Number of the newest term and vote.
    vote: Seq,
    /// Number of the newest entries.
    entries: Seq,
    /// Entries up to here were submitted to storage.
    written: LogIndex,
    /// Entries up to here are durable.
    index: LogIndex,
    /// Pending writes: once the sequence number is persisted, entries up to the index are durable.
    pending: VecDeque<(Seq, LogIndex)>,
}

impl Durability {
    /// Everything up to `found` was on stable storage at the start.
    pub(crate) fn new(found: LogIndex) -> Self {
        Self {
            is_volatile: false,
            issued: Seq::ZERO,
            durable: Seq::ZERO,
            vote: Seq::ZERO,
            entries: Seq::ZERO,
            written: found,
            index: found,
            pending: VecDeque::with_capacity(PENDING_MAX),
        }
    }

    /// The entry at `index` was on stable storage at the start, and none behind it.
    pub(crate) fn found(&mut self, index: LogIndex) {
        (self.written, self.index) = (index, index);
    }

    /// Issues the sequence number for a write of term and vote.
    pub(crate) fn hand_over_vote(&mut self) -> Seq {
        self.issued = self.issued.next();
        self.vote = self.issued;
        self.vote
    }

    /// Issues the sequence number for a write of the entries up to `to`.
    pub(crate) fn hand_over_entries(&mut self, to: LogIndex) -> Seq {
        self.issued = self.issued.next();
        self.entries = self.issued;
        self.written = to;
        if self.pending.len() == PENDING_MAX {
            self.pending.pop_back();
        }
        self.pending.push_back((self.entries, to));
        self.entries
    }

    /// Marks the entries up to `to` as submitted and durable (D3).
    #[inline]
    pub(crate) fn write_at_once(&mut self, to: LogIndex) {
        (self.written, self.index) = (to, to);
    }

    /// Whether every submitted write is durable.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.durable == self.issued
    }

    /// Issues the sequence number for a snapshot up to `index`. The log continues after it.
    pub(crate) fn hand_over_snapshot(&mut self, index: LogIndex) -> Seq {
        self.pending.clear();
        self.index = self.index.min(index);
        self.hand_over_entries(index)
    }

    /// Everything up to `seq` is durable.
    pub(crate) fn persisted(&mut self, seq: Seq) {
        assert!(seq <= self.issued, "D1: {seq:?} was never handed over");
        self.durable = self.durable.max(seq);
        if seq == self.issued {
            // No write is pending. This is always so in memory mode.
            self.index = self.written;
            self.pending.clear();
            return;
        }
        while let Some((_, to)) = self.pending.pop_front_if(|(number, _)| *number <= seq) {
            self.index = self.index.max(to);
        }
    }

    /// Entries from `from` on are gone.
    pub(crate) fn truncate(&mut self, from: LogIndex) {
        let last = from.prev();
        self.written = self.written.min(last);
        self.index = self.index.min(last);
        for (_, to) in &mut self.pending {
            *to = (*to).min(last); // D2
        }
    }

    pub(crate) const fn written(&self) -> LogIndex {
        self.written
    }

    pub(crate) const fn index(&self) -> LogIndex {
        self.index
    }

    /// The sequence number that must be durable before a message that depends on term and vote is sent.
    pub(crate) fn needs_vote(&self) -> Seq {
        if self.vote > self.durable { self.vote } else { Seq::ZERO }
    }

    /// The sequence number that must be durable before `index` is acknowledged. It covers the entries and the term in
    /// which they were accepted.
    #[inline]
    pub(crate) fn needs_entries(&self, index: LogIndex) -> Seq {
        if index > self.index { self.needs_vote().max(self.entries) } else { self.needs_vote() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(number: u64) -> LogIndex {
        LogIndex::from_wire(number)
    }

    #[test]
    fn hc1c_an_acknowledgement_waits_for_its_entries_and_its_term() {
        let mut disk = Durability::new(index(5));
        assert_eq!(disk.needs_entries(index(5)), Seq::ZERO);
        let term = disk.hand_over_vote();
        assert_eq!(disk.needs_entries(index(5)), term);
        let entries = disk.hand_over_entries(index(7));
        assert_eq!(disk.needs_entries(index(6)), entries);
        disk.persisted(term);
        assert_eq!((disk.index(), disk.needs_vote()), (index(5), Seq::ZERO));
        disk.persisted(entries);
        assert_eq!((disk.index(), disk.needs_entries(index(7))), (index(7), Seq::ZERO));
    }

    #[test]
    fn d2_an_entry_cut_off_and_replaced_counts_only_by_its_own_number() {
        let mut disk = Durability::new(index(0));
        let old = disk.hand_over_entries(index(9));
        disk.truncate(index(4));
        let new = disk.hand_over_entries(index(6));
        disk.persisted(old);
        assert_eq!(disk.index(), index(3));
        assert_eq!(disk.needs_entries(index(4)), new);
        disk.persisted(new);
        assert_eq!(disk.index(), index(6));
        disk.truncate(index(5));
        let newer = disk.hand_over_entries(index(5));
        assert_eq!((disk.index(), disk.needs_entries(index(5))), (index(4), newer));
    }

    #[test]
    fn more_writes_on_their_way_than_are_told_apart_count_with_the_last() {
        let mut disk = Durability::new(index(0));
        let numbers: [Seq; 100] =
            core::array::from_fn(|nth| disk.hand_over_entries(index(nth as u64 + 1)));
        disk.persisted(numbers[62]);
        assert_eq!(disk.index(), index(63));
        disk.persisted(numbers[98]);
        assert_eq!(disk.index(), index(63));
        disk.persisted(numbers[99]);
        assert_eq!(disk.index(), index(100));
    }
}
