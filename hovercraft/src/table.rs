//! At-most-once execution: the table that decides on apply whether an entry is executed (design HC7).
//!
//! Every node passes the committed entries to [`Table::decide`] in log order. Nothing else changes the table, so all
//! nodes make the same decisions. [`Table::lookup`] and [`Table::is_plain_full`] serve the checks during ordering,
//! which only save work. They use the timestamp that a request would get now, and change nothing.
//!
//! The application half stores replies in an array indexed by [`Slot`]. A freed slot goes to a later entry. Commands
//! reach the application half in log order, so it may overwrite the slot. A *plain ID* is the ID of a request without a
//! session.
//!
//! Invariants:
//! - T1. Log time is the greatest applied timestamp and never decreases. IDs and sessions expire before an entry is
//!   decided.
//! - T2. A session's floor never decreases. Every executed write at or above it has a slot, and no number below it has
//!   one.
//! - T3. A plain ID expires only by log time, never because the window is full.
//! - T4. A slot belongs to one number or ID, or is free.
//! - T5. Two tables that were given the same entries have the same [`Table::image`], whatever their seeds.
//! - T6. An ordered session executes its writes in the order of their numbers (`ordered.rs`).
//!
//! An entry costs one lookup, plus one step for each number, ID or session that it releases. A plain ID takes at most
//! 64 bytes, and a session's number at most 24. Their memory is committed on first use.

use core::hash::Hasher;
use core::time::Duration;
use std::sync::Arc;

use planted::Plant;
use r2p2::refusal::Reason;
use raft_core::ids::LogIndex;

use crate::access::CLUSTER;
use crate::copies::Reach;
use crate::entry::{EntryKind, Request};
use crate::limits::Limits;
use crate::log_time::micros;
use crate::restore::Restores;
use crate::verdict::Verdict;

mod decision;
mod expiry;
mod free_slots;
pub mod image;
mod in_session;
mod index;
#[cfg(test)]
mod model;
mod order;
mod ordered;
mod plain;
mod plain_ring;
mod restores;
mod session;
mod sessions;
mod slots;
#[cfg(test)]
mod tests;

pub use decision::{Asked, Decision, Kept, Known};
pub use slots::Slot;

use plain::{PlainId, PlainKey, PlainWindow};
use sessions::Sessions;
use slots::{Slots, fingerprint};

/// The replicated table of sessions, numbers and plain ids.
#[derive(Clone, Debug)]
pub struct Table {
    log_time_us: u64,
    quiet: Quiet,
    plain: PlainWindow,
    sessions: Sessions,
    slots: Slots,
    /// The sealed access list (HC16). `None` until an entry sets it.
    pub(crate) access: Option<Arc<[u8]>>,
    /// The protocol level of the last upgrade entry (HC14), or 0.
    level: u16,
    /// It is no part of the image. A snapshot has it after the replies.
    pub(crate) restores: Box<Restores>,
}

/// Until when nothing expires, under which limits.
#[derive(Clone, Copy, Debug, Default)]
struct Quiet {
    until_us: u64,
    plain_window: Duration,
    session_expiry: Duration,
}

/// A table as it was when a snapshot was taken. It can be read sequentially on any thread.
#[derive(Clone, Debug)]
pub struct Frozen(Table);

impl Frozen {
    /// As [`Table::image`] was.
    #[must_use]
    pub fn image(&self) -> Vec<u8> {
        self.0.image()
    }

    /// As [`Table::slot_indexes`] were, one by one.
    pub(crate) fn index_at(&self, place: usize) -> Option<LogIndex> {
        let number = u32::try_from(place).ok().filter(|_| place < self.0.slots())?;
        Some(self.0.slots.index(Slot::from_u32(number)))
    }

    pub(crate) fn restores(&mut self) -> &mut Restores {
        &mut self.0.restores
    }

    /// The fingerprint of the body whose reply is in the slot; zero = not known.
    pub(crate) fn fingerprint(&self, slot: Slot) -> u64 {
        self.0.slots.fingerprint(slot)
    }
}

impl Table {
    /// Creates an empty table with the capacity that `limits` allow. `seed` prevents clients from choosing IDs whose
    /// hashes collide, and has no visible effect.
    #[must_use]
    pub fn new(limits: &Limits, seed: u64) -> Self {
        Self {
            log_time_us: 0,
            quiet: Quiet::default(),
            plain: PlainWindow::new(limits.plain_ids_max, seed),
            sessions: Sessions::new(limits.sessions_max, seed),
            slots: Slots::default(),
            access: None,
            level: 0,
            restores: Box::default(),
        }
    }

    /// Log time goes on from here: an empty table behind a state that has seen as much.
    pub(crate) fn begin_at(&mut self, log_time_us: u64) {
        self.log_time_us = self.log_time_us.max(log_time_us);
    }

    /// Applies the entry at `index`; `limits` are those of the configuration at that index (HC7a).
    pub fn decide(
        &mut self,
        index: LogIndex,
        request: &Request,
        limits: &Limits,
        cluster_id: u64,
    ) -> Decision {
        self.follow_limits(limits);
        self.expire(request.stamp_us, limits);
        if request.id.session == 0 || request.kind == EntryKind::Open {
            return self.without_session(index, request, limits, cluster_id);
        }
        self.in_session(index, request, limits)
    }

    #[cold]
    fn without_session(
        &mut self,
        index: LogIndex,
        request: &Request,
        limits: &Limits,
        cluster_id: u64,
    ) -> Decision {
        let asked = Asked::from(request);
        match request.kind {
            EntryKind::Open if request.client == CLUSTER => {
                self.raise_level(request.upgrade_level().unwrap_or(0));
                if Verdict::of(request).is_some_and(|verdict| verdict.renews) {
                    self.renew_sessions(request.stamp_us);
                }
                Decision::Dropped
            }
            EntryKind::Open => {
                self.open(index, &asked, limits, cluster_id ^ request.client.session_mask())
            }
            EntryKind::Write => self.write_plain(index, &asked, limits),
            EntryKind::Read if planted::is(Plant::Hc5Table) => {
                self.write_plain(index, &asked, limits)
            }
            EntryKind::Read => Decision::ExecuteRead,
            EntryKind::Close => Decision::Refused(Reason::UnknownSession),
        }
    }

    /// Looks up a request. `stamp_us` is the timestamp that it would get now, and `limits` are the newest committed
    /// limits.
    #[must_use]
    pub fn lookup(&self, asked: &Asked, stamp_us: u64, limits: &Limits) -> Known {
        let now = self.log_time_us.max(stamp_us);
        match (asked.kind, asked.id.session) {
            (EntryKind::Open, _) | (EntryKind::Write, 0) => {
                let window_us = micros(limits.plain_window);
                let found = self.plain.find(&PlainKey::from(asked), now, window_us);
                found.map_or(Known::New, |last| match self.compare(last, asked, now, limits) {
                    Compared::Another => Known::New,
                    Compared::Copy => Known::Copy,
                    Compared::Repetition(kept) => Known::Applied(kept),
                })
            }
            (EntryKind::Read, 0) => Known::New,
            _ => self.lookup_in_session(asked, now, limits),
        }
    }

    /// Whether a write with this number is neither applied nor abandoned by its client, so that it can be ordered at
    /// any timestamp.
    #[inline(always)]
    #[must_use]
    pub fn is_new(&self, session: u64, number: u64) -> bool {
        self.sessions
            .held(session)
            .is_none_or(|held| number >= held.floor() && held.slot_of(number).is_none())
    }

    /// HC7f: whether the slot holds the reply to another body than the one with this hash.
    pub(crate) fn is_of_other_body(&self, slot: Slot, hash: u64) -> bool {
        ![0, fingerprint(hash)].contains(&self.slots.fingerprint(slot))
    }

    /// Fingerprints are no part of the image: a snapshot has them beside the replies.
    pub(crate) fn restore_fingerprint(&mut self, slot: Slot, fingerprint: u64) {
        self.slots.set_fingerprint(slot, fingerprint);
    }

    /// Index of the last entry with this id and body that was executed without a session, if it is remembered.
    #[must_use]
    pub fn last_use(&self, asked: &Asked) -> Option<LogIndex> {
        let last = self.plain.find(&PlainKey::from(asked), 0, u64::MAX)?;
        Some(self.slots.index(last.slot))
    }

    /// Whether a plain ID from an entry before `index` is stored. It may have expired.
    #[inline]
    pub(crate) fn has_plain_id_before(&self, index: LogIndex) -> bool {
        index > LogIndex::ZERO
            && self.plain.iter().next().is_some_and(|id| self.slots.index(id.slot) < index)
    }

    /// The entry of the oldest plain ID that is in the window at `stamp_us`.
    pub(crate) fn oldest_plain_index(&self, stamp_us: u64, limits: &Limits) -> Option<LogIndex> {
        let from_us = self.log_time_us.max(stamp_us).saturating_sub(micros(limits.plain_window));
        self.plain.first_from(from_us).map(|id| self.slots.index(id.slot))
    }

    /// Whether `session` is open at `stamp_us`, as far as was applied.
    #[must_use]
    pub fn is_open(&self, session: u64, stamp_us: u64, limits: &Limits) -> bool {
        let now = self.log_time_us.max(stamp_us);
        self.sessions.find(session, now, micros(limits.session_expiry)).is_some()
    }

    /// Whether the table of plain IDs is full at `stamp_us`. `unapplied` is the number of sessionless writes and
    /// opening requests in the log above the applied index (HC7c).
    #[must_use]
    pub fn is_plain_full(&self, stamp_us: u64, unapplied: usize, limits: &Limits) -> bool {
        let now = self.log_time_us.max(stamp_us);
        self.plain.is_full(now, micros(limits.plain_window), unapplied, limits.plain_ids_max)
    }

    /// Whether no more sessions can be opened at `stamp_us`, were the `unapplied` openings in the log applied.
    #[must_use]
    pub fn are_sessions_full(&self, stamp_us: u64, unapplied: usize, limits: &Limits) -> bool {
        let now = self.log_time_us.max(stamp_us);
        self.sessions.is_full(now, micros(limits.session_expiry), unapplied, limits.sessions_max)
    }

    /// The greatest stamp applied, in microseconds.
    #[must_use]
    pub fn log_time_us(&self) -> u64 {
        self.log_time_us
    }

    /// Open sessions.
    #[must_use]
    pub fn sessions(&self) -> usize {
        self.sessions.len()
    }

    /// Ids in the plain window.
    #[must_use]
    pub fn plain_ids(&self) -> usize {
        self.plain.len()
    }

    /// The number of slots that the application half must provide.
    #[must_use]
    pub fn slots(&self) -> usize {
        self.slots.len()
    }

    /// For each slot the index of the entry whose reply is there; zero = free.
    pub(crate) fn slot_indexes(&self) -> impl Iterator<Item = LogIndex> {
        self.slots.indexes()
    }

    /// Captures the table for a snapshot. This copies eight bytes per session, and no page.
    pub fn freeze(&mut self) -> Frozen {
        Frozen(Self {
            log_time_us: self.log_time_us,
            quiet: Quiet::default(),
            plain: self.plain.freeze(),
            sessions: self.sessions.freeze(),
            slots: self.slots.freeze(),
            access: self.access.clone(),
            level: self.level,
            restores: self.restores.clone(),
        })
    }

    /// Whether the reply in `slot` is stored. The lowest slots store replies, as many as fit into the byte limit at the
    /// maximum reply length.
    #[must_use]
    pub fn keeps_reply(slot: Slot, limits: &Limits) -> bool {
        slot.place() < Self::slots_with_reply(limits)
    }

    /// The number of slots that store their replies.
    #[inline]
    pub(crate) fn slots_with_reply(limits: &Limits) -> usize {
        let slots = limits.replies_bytes_max / u64::from(limits.reply_keep_max.max(1));
        usize::try_from(slots).unwrap_or(usize::MAX)
    }

    /// Hashes the state that determines decisions, with times as ages. Tables that differ only by a shift in log time
    /// hash equally.
    pub fn hash_protocol_state(&self, state: &mut impl Hasher) {
        let age = |stamp_us| self.log_time_us - stamp_us;
        image::walk(self, age, &mut |word| state.write_u64(word));
    }

    /// T1.
    #[inline(always)]
    fn expire(&mut self, stamp_us: u64, limits: &Limits) {
        self.log_time_us = self.log_time_us.max(stamp_us);
        if self.log_time_us > self.quiet.until_us {
            self.expire_now(limits);
        }
    }

    /// Makes the next entry check the expiries again if `limits` differ from those of the last one.
    #[inline]
    pub(crate) fn follow_limits(&mut self, limits: &Limits) {
        let Quiet { plain_window, session_expiry, .. } = self.quiet;
        if plain_window != limits.plain_window || session_expiry != limits.session_expiry {
            self.quiet.until_us = 0;
        }
    }

    /// Advances log time to an entry's timestamp. Returns false instead if that may expire anything, under the limits
    /// that the table follows.
    #[inline(always)]
    pub(crate) fn advance_without_expiry(&mut self, stamp_us: u64) -> bool {
        let now_us = self.log_time_us.max(stamp_us);
        let is_quiet = now_us <= self.quiet.until_us;
        if is_quiet {
            self.log_time_us = now_us;
        }
        is_quiet
    }

    #[cold]
    fn expire_now(&mut self, limits: &Limits) {
        let shorter = if planted::is(Plant::Hc7cWindow) { 1_000 } else { 1 };
        let window_us = micros(limits.plain_window) / shorter;
        self.plain.expire(self.log_time_us, window_us, &mut self.slots);
        let expiry_us = micros(limits.session_expiry);
        self.sessions.expire(self.log_time_us, expiry_us, &mut self.slots);
        // Items that are added or refreshed later also expire later.
        let next = |oldest: Option<u64>, after: u64| {
            oldest.unwrap_or(self.log_time_us).saturating_add(after)
        };
        let until_us =
            next(self.plain.oldest_us(), window_us).min(next(self.sessions.oldest_us(), expiry_us));
        let until_us = until_us.min(self.restores.expire(self.log_time_us));
        let Limits { plain_window, session_expiry, .. } = *limits;
        self.quiet = Quiet { until_us, plain_window, session_expiry };
    }

    fn open(
        &mut self,
        index: LogIndex,
        asked: &Asked,
        limits: &Limits,
        cluster_id: u64,
    ) -> Decision {
        if let Some(last) = self.last_plain(asked) {
            return Decision::Repetition(self.kept(last));
        }
        let session = index.to_wire() ^ cluster_id;
        let full = self.plain.len() >= places(limits.plain_ids_max)
            || self.sessions.len() >= places(limits.sessions_max);
        // 0 is "no session": the one index in 2^64 that would give it opens nothing.
        if full || session == 0 {
            return Decision::Refused(Reason::Overload);
        }
        let slot = self.slots.take(index, 0);
        self.keep_plain(asked, slot, session);
        let place = self.sessions.open(session, self.log_time_us);
        self.grant_options(place, asked.above_floor);
        Decision::Opened { session, slot }
    }

    fn write_plain(&mut self, index: LogIndex, asked: &Asked, limits: &Limits) -> Decision {
        if let Some(last) = self.last_plain(asked) {
            match self.compare(last, asked, self.log_time_us, limits) {
                Compared::Another => {}
                Compared::Copy => return Decision::Dropped,
                Compared::Repetition(kept) => return Decision::Repetition(kept),
            }
        }
        if self.plain.len() >= places(limits.plain_ids_max) {
            return Decision::Refused(Reason::Overload);
        }
        let slot = self.slots.take(index, 0);
        self.keep_plain(asked, slot, 0);
        Decision::Execute { slot }
    }

    /// What was expired is gone already, so whatever is found counts.
    fn last_plain(&self, asked: &Asked) -> Option<&PlainId> {
        self.plain.find(&PlainKey::from(asked), self.log_time_us, u64::MAX)
    }

    fn keep_plain(&mut self, asked: &Asked, slot: Slot, session: u64) {
        let (key, stamp_us) = (PlainKey::from(asked), self.log_time_us);
        self.plain.insert(PlainId { key, stamp_us, slot, session });
    }

    fn kept(&self, id: &PlainId) -> Kept {
        let opened = (id.session != 0).then_some(id.session);
        Kept { slot: id.slot, index: self.slots.index(id.slot), opened }
    }

    /// HC7c: what a request without a session, stamped `stamp_us`, is to the last one with its id and body.
    fn compare(&self, last: &PlainId, asked: &Asked, stamp_us: u64, limits: &Limits) -> Compared {
        if !asked.is_copied_only(limits) {
            return Compared::Repetition(self.kept(last));
        }
        let reach = Reach::from_wire(asked.above_floor);
        if reach.covers(last.stamp_us, stamp_us) { Compared::Copy } else { Compared::Another }
    }
}

/// Equal in all that decides, log time included.
impl PartialEq for Table {
    fn eq(&self, other: &Self) -> bool {
        self.image() == other.image()
    }
}

impl Eq for Table {}

/// What a request without a session is to an earlier one with its id and body (HC7c).
enum Compared {
    /// The client retried the earlier request.
    Repetition(Kept),
    /// A network duplicate of the earlier request.
    Copy,
    /// Another request.
    Another,
}

fn places(limit: u32) -> usize {
    usize::try_from(limit).unwrap_or(usize::MAX)
}
