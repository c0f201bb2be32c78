//! Node-local metadata for each log entry: where its body is, when it arrived, and any pending retry.
//!
//! It is a ring beside the log that covers the entries above the applied index. Of applied entries, only the last
//! timestamp is needed, as the base for the next one.

use core::num::NonZeroU32;

use r2p2::Instant;
use raft_core::ids::{LogIndex, Term};

use crate::QUEUE_MIN;
use crate::command::AnswerTo;
use crate::entry::{EntryKind, Request};
use crate::fifo::Fifo;
use crate::log_time::LastStamp;
use crate::store::{BodyRef, Store};

/// Counts of entries that will need space in the tables.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Unapplied {
    /// Writes without a session, openings among them.
    pub plain: u32,
    /// Openings of sessions.
    pub openings: u32,
}

impl Unapplied {
    /// Counts a new entry, and returns what it adds.
    #[inline(always)]
    pub(crate) fn reserve(&mut self, request: &Request) -> Self {
        if request.id.session != 0 {
            return Self::default();
        }
        let opens = request.kind == EntryKind::Open;
        let plain = opens || request.kind == EntryKind::Write;
        self.plain += u32::from(plain);
        self.openings += u32::from(opens);
        Self { plain: plain.into(), openings: opens.into() }
    }

    /// One decided, or cut off.
    pub(crate) fn subtract(&mut self, other: Self) {
        self.plain -= other.plain;
        self.openings -= other.openings;
    }
}

/// One entry's.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EntryMeta {
    /// Its body; none for no-ops and configurations.
    pub body: Option<BodyRef>,
    /// Own time at which the append that brought it came, parked or not (HC3c).
    pub arrived: Instant,
    /// The stamp of this entry, or of the last one before it that has one.
    pub stamp: LastStamp,
    /// The space that it will need in the tables (HC7c).
    pub adds: Unapplied,
    /// A retry that arrived before the entry was applied, which the leader answers (HC7d).
    pub asked_again: Option<Retry>,
}

/// A place in [`LogMeta::retries`], plus one. Retries are kept apart, because they are rare and large.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retry(NonZeroU32);

impl Retry {
    fn place(self) -> usize {
        self.0.get() as usize - 1
    }
}

/// Memory for so many retries is reserved at the start.
const RETRIES_RESERVED: usize = 64;

/// An entry's, as a model checker sees it.
pub(crate) type MetaState = (Unapplied, Option<AnswerTo>, (u64, Term));

/// Meta of the entries that are not applied.
#[derive(Clone, Debug)]
pub(crate) struct LogMeta {
    /// Before the first one.
    applied: LogIndex,
    entries: Fifo<EntryMeta>,
    /// At most one for each entry.
    retries: Vec<AnswerTo>,
    free_retries: Vec<Retry>,
    /// The stamp in force before the first one.
    base: LastStamp,
}

impl LogMeta {
    /// For an empty log of at most `capacity` unapplied entries.
    #[must_use]
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            applied: LogIndex::ZERO,
            entries: Fifo::with_capacity(capacity.min(QUEUE_MIN)),
            retries: Vec::with_capacity(RETRIES_RESERVED),
            free_retries: Vec::with_capacity(RETRIES_RESERVED),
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
    #[inline(always)]
    #[must_use]
    pub(crate) fn last(&self) -> LogIndex {
        LogIndex::from_wire(self.applied.to_wire().wrapping_add(self.entries.len() as u64))
    }

    /// Adds the entry after the last.
    #[inline(always)]
    pub(crate) fn push(&mut self, meta: EntryMeta) {
        self.entries.push(meta);
    }

    /// Free places for the entries after the last, at least one. [`Self::advance`] adds those that were written.
    #[inline(always)]
    pub(crate) fn free_run(&mut self) -> &mut [EntryMeta] {
        self.entries.free_run()
    }

    #[inline(always)]
    pub(crate) fn advance(&mut self, count: usize) {
        self.entries.advance(count);
    }

    /// The metadata of the entry at `index` and of some that follow it.
    #[inline(always)]
    pub(crate) fn run(&self, index: LogIndex) -> &[EntryMeta] {
        self.place(index).map_or(&[], |place| self.entries.run(place))
    }

    /// The entry's, unless it is applied or not there.
    #[inline(always)]
    #[must_use]
    pub(crate) fn get(&self, index: LogIndex) -> Option<&EntryMeta> {
        self.entries.get(self.place(index)?)
    }

    /// Notes a retry of the entry at `index`, in place of an earlier one. Returns false if the entry is not here.
    pub(crate) fn put_retry(&mut self, index: LogIndex, asker: AnswerTo) -> bool {
        let Some(meta) = self.place(index).and_then(|place| self.entries.get_mut(place)) else {
            return false;
        };
        meta.asked_again = meta.asked_again.or_else(|| self.free_retries.pop());
        if let Some(retry) = meta.asked_again {
            self.retries[retry.place()] = asker;
        } else {
            self.retries.push(asker);
            let number = u32::try_from(self.retries.len()).ok();
            meta.asked_again = number.and_then(NonZeroU32::new).map(Retry);
        }
        true
    }

    /// Removes the retry of the entry at `index`.
    pub(crate) fn take_retry(&mut self, index: LogIndex) -> Option<AnswerTo> {
        let retry = self.entries.get_mut(self.place(index)?)?.asked_again.take()?;
        self.free_retries.push(retry);
        Some(self.retries[retry.place()])
    }

    /// Cuts off the last entry, if it is at `from` or above.
    pub(crate) fn pop_from(&mut self, from: LogIndex) -> Option<EntryMeta> {
        if self.last() < from {
            return None;
        }
        self.take_retry(self.last());
        self.entries.pop_back()
    }

    /// Forgets the first entry, if it is at `up_to` or below: applied.
    pub(crate) fn pop_applied(&mut self, up_to: LogIndex) -> Option<EntryMeta> {
        if self.applied >= up_to {
            return None;
        }
        self.take_retry(self.first());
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
            let also = meta.asked_again.map(|retry| self.retries[retry.place()]);
            let also = also.map(|to| AnswerTo { asked: Instant::ZERO, ..to });
            (meta.adds, also, stamp(&meta.stamp))
        };
        core::iter::once(base).chain(self.entries.iter().map(state)).collect()
    }

    /// Forgets the entries up to `up_to`, which are applied, and tells the store.
    #[inline(always)]
    pub(crate) fn drain_applied(&mut self, up_to: LogIndex, store: &mut Store) {
        while self.applied < up_to && !self.entries.is_empty() {
            let run = self.entries.run(0);
            let due = usize::try_from(up_to.since(self.applied)).unwrap_or(usize::MAX);
            let run = &run[..run.len().min(due)];
            if store.has_retries() {
                report_each(store, self.applied, run);
            }
            if self.free_retries.len() < self.retries.len() {
                self.free_retries.extend(run.iter().filter_map(|meta| meta.asked_again));
            }
            self.base = run[run.len() - 1].stamp;
            self.applied = self.applied.plus(run.len() as u64);
            self.entries.skip(run.len());
        }
        store.set_applied(self.applied);
    }

    #[inline(always)]
    fn place(&self, index: LogIndex) -> Option<usize> {
        // An applied index wraps to a place beyond the end.
        usize::try_from(index.to_wire().wrapping_sub(self.applied.to_wire()).wrapping_sub(1)).ok()
    }
}

/// Tells the store about the body of each applied entry after `before`.
#[cold]
fn report_each(store: &mut Store, before: LogIndex, applied: &[EntryMeta]) {
    for (meta, offset) in applied.iter().zip(1..) {
        if let Some(body) = meta.body {
            store.applied(body, before.plus(offset));
        }
    }
}
