//! Node-local metadata for each log entry: where its body is, when it arrived, and any pending retry.
//!
//! It is a ring beside the log that covers the entries above the applied index. Of applied entries, only the last
//! timestamp is needed, as the base for the next one.

use std::collections::VecDeque;

use r2p2::Instant;
use raft_core::ids::{LogIndex, Term};

use crate::QUEUE_MIN;
use crate::command::AnswerTo;
use crate::entry::{EntryKind, Request};
use crate::log_time::LastStamp;
use crate::store::BodyRef;

/// Counts of entries that will need space in the tables.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Unapplied {
    /// Writes without a session, openings among them.
    pub plain: u32,
    /// Openings of sessions.
    pub openings: u32,
}

impl Unapplied {
    /// What the entry of `request` adds.
    pub(crate) fn of(request: &Request) -> Self {
        let opens = request.kind == EntryKind::Open;
        let plain = opens || (request.id.session == 0 && request.kind == EntryKind::Write);
        Self { plain: plain.into(), openings: opens.into() }
    }

    /// One more in the log.
    pub(crate) fn add(&mut self, other: Self) {
        self.plain += other.plain;
        self.openings += other.openings;
    }

    /// One decided, or cut off.
    pub(crate) fn subtract(&mut self, other: Self) {
        self.plain -= other.plain;
        self.openings -= other.openings;
    }
}

/// One entry's.
#[derive(Clone, Debug, Default)]
pub(crate) struct EntryMeta {
    /// Its body; none for no-ops and configurations.
    pub body: Option<BodyRef>,
    /// Own time at which the append that brought it came, parked or not (HC3c).
    pub arrived: Instant,
    /// The stamp of this entry, or of the last one before it that has one.
    pub stamp: LastStamp,
    /// The space that it will need in the tables (HC7c).
    pub adds: Unapplied,
    /// A retry that arrived before the entry was applied, which the leader answers (HC7d). It is boxed because it is
    /// rare and every request walks this ring.
    pub asked_again: Option<Box<AnswerTo>>,
}

/// An entry's, as a model checker sees it.
pub(crate) type MetaState = (Unapplied, Option<AnswerTo>, (u64, Term));

/// Meta of the entries that are not applied.
#[derive(Clone, Debug)]
pub(crate) struct LogMeta {
    /// Before the first one.
    applied: LogIndex,
    entries: VecDeque<EntryMeta>,
    /// The stamp in force before the first one.
    base: LastStamp,
}

impl LogMeta {
    /// For an empty log of at most `capacity` unapplied entries.
    #[must_use]
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            applied: LogIndex::ZERO,
            entries: VecDeque::with_capacity(capacity.min(QUEUE_MIN)),
            base: LastStamp::default(),
        }
    }

    /// Index of the first entry that is not applied.
    pub(crate) fn first(&self) -> LogIndex {
        self.applied.next()
    }

    /// Nothing is in the log but what is behind `index`; `base` is the last stamp by then.
    pub(crate) fn restart(&mut self, index: LogIndex, base: LastStamp) {
        assert!(self.entries.is_empty(), "what was in the log is cut off or applied");
        (self.applied, self.base) = (index, base);
    }

    /// Index of the last entry.
    #[must_use]
    pub(crate) fn last(&self) -> LogIndex {
        self.applied.plus(self.entries.len() as u64)
    }

    /// Adds the entry after the last.
    #[inline(always)]
    pub(crate) fn push(&mut self, meta: EntryMeta) {
        self.entries.push_back(meta);
    }

    /// The entry's, unless it is applied or not there.
    #[inline(always)]
    #[must_use]
    pub(crate) fn get(&self, index: LogIndex) -> Option<&EntryMeta> {
        self.entries.get(self.place(index)?)
    }

    /// The entry's, to change.
    pub(crate) fn get_mut(&mut self, index: LogIndex) -> Option<&mut EntryMeta> {
        let place = self.place(index)?;
        self.entries.get_mut(place)
    }

    /// Cuts off the last entry, if it is at `from` or above.
    pub(crate) fn pop_from(&mut self, from: LogIndex) -> Option<EntryMeta> {
        if self.last() < from { None } else { self.entries.pop_back() }
    }

    /// Forgets the first entry, if it is at `up_to` or below: applied.
    pub(crate) fn pop_applied(&mut self, up_to: LogIndex) -> Option<EntryMeta> {
        if self.applied >= up_to {
            return None;
        }
        let meta = self.entries.pop_front()?;
        self.base = meta.stamp;
        self.applied = self.applied.next();
        Some(meta)
    }

    /// The last stamp in the log, and when this node appended it (HC7e).
    #[must_use]
    pub(crate) fn last_stamp(&self) -> &LastStamp {
        self.entries.back().map_or(&self.base, |meta| &meta.stamp)
    }

    /// Each entry's state for a model checker: its table space, its pending retry, and the current timestamp with its
    /// term.
    pub(crate) fn protocol_state(&self) -> Vec<MetaState> {
        let stamp = |stamp: &LastStamp| (stamp.stamp_us, stamp.term);
        let base = (Unapplied::default(), None, stamp(&self.base));
        let state = |meta: &EntryMeta| {
            let also = meta.asked_again.as_deref();
            let also = also.map(|&to| AnswerTo { asked: Instant::ZERO, ..to });
            (meta.adds, also, stamp(&meta.stamp))
        };
        core::iter::once(base).chain(self.entries.iter().map(state)).collect()
    }

    /// The bodies that the entries name.
    pub(crate) fn bodies(&self) -> impl Iterator<Item = BodyRef> {
        self.entries.iter().filter_map(|meta| meta.body)
    }

    /// As [`Self::pop_applied`] until it has no more; `each` gets their bodies.
    #[inline(always)]
    pub(crate) fn drain_applied(
        &mut self,
        up_to: LogIndex,
        mut each: impl FnMut(BodyRef, LogIndex),
    ) {
        let count = usize::try_from(up_to.since(self.applied))
            .unwrap_or(usize::MAX)
            .min(self.entries.len());
        let Some(last) = count.checked_sub(1) else { return };
        self.base = self.entries[last].stamp;
        let mut index = self.applied;
        self.entries.range(..count).for_each(|meta| {
            index = index.next();
            if let Some(body) = meta.body {
                each(body, index);
            }
        });
        if count == self.entries.len() {
            // They begin anew where memory is warm.
            self.entries.clear();
        } else {
            self.entries.drain(..count);
        }
        self.applied = index;
    }

    fn place(&self, index: LogIndex) -> Option<usize> {
        // An applied index wraps to a place beyond the end.
        usize::try_from(index.to_wire().wrapping_sub(self.applied.to_wire()).wrapping_sub(1)).ok()
    }
}
