//! A follower's handling of appends. An entry enters the log only with its body, so the rest of an append is parked
//! until the body arrives (design HC1a).

use planted::Plant;
use r2p2::Instant;
use raft_core::entry::{Configuration, Entry, Payload};
use raft_core::ids::{LogIndex, Member, Term};
use raft_core::message::Append;

use super::{CHUNK_BYTES_PER_TURN, Replication};
use crate::access::CLUSTER;
use crate::entry::Request;
use crate::parked::ParkedAppend;
use crate::replica::log::key_of;
use crate::replica::{Replica, body_hashes};
use crate::store::BodyKey;
use crate::wire::{Bodies, GroupConfig};

/// The interval at which parked appends are retried.
const CHECK_PARKED_EVERY: Instant = Instant::from_millis(10);

impl Replica {
    /// Handles a new or a parked append. Returns its vector of entries for reuse.
    pub(super) fn on_append(
        &mut self,
        now: Instant,
        arrived: ParkedAppend<GroupConfig>,
    ) -> Vec<Entry<Request>> {
        self.replication.aggregation.came = arrived.came;
        let entries = self.take_append(now, arrived);
        self.replication.aggregation.came = None;
        entries
    }

    fn take_append(
        &mut self,
        now: Instant,
        arrived: ParkedAppend<GroupConfig>,
    ) -> Vec<Entry<Request>> {
        let ParkedAppend { from, append, arrived: at, entries, configuration, .. } = arrived;
        let core = &self.core;
        if append.term < core.term() {
            self.feed(now, at, from, Append { count: 0, ..append }, &[], None);
            return entries;
        }
        let beyond = append.previous_index > core.last_index();
        let last = core.last_index();
        if beyond && self.replication.parked.covers(append.term, last, append.previous_index) {
            // The append continues a parked one, so it is not a mismatch (HC1a). Acknowledge the verified prefix.
            let rest = entries.iter().copied();
            let came = self.replication.aggregation.came;
            self.replication.parked.park(from, append, came, at, rest, configuration);
            self.answer_with_verified(now, at, from, append);
            self.want_missing(now, from, append.previous_index, &entries);
            return entries;
        }
        let mut present = self.present(append.previous_index, &entries);
        while let Some(Payload::Command(request)) = entries.get(present).map(|entry| &entry.payload)
            && (request.client, request.len) == (CLUSTER, 0)
            && self.log_matches(append.previous_index, append.previous_term)
        {
            // No client sent the body of an upgrade entry or a tick, but it is empty and needs no recovery. For a
            // rejected append it would only take the place of a request until it expires (HC12).
            self.take_inline_body(now, BodyKey { id: request.id, hash: request.hash }, &[]);
            let before =
                core::mem::replace(&mut present, self.present(append.previous_index, &entries));
            if present <= before {
                break;
            }
        }
        let cut = Append { count: u16::try_from(present).unwrap_or(u16::MAX), ..append };
        let whole = present == entries.len();
        let carried = if whole { configuration.as_ref() } else { None };
        self.feed(now, at, from, cut, &entries[..present], carried);
        if !whole {
            if planted::is(Plant::H2) {
                self.core.append_parked(now, from, append);
                self.drain_core(now, at);
            }
            self.park_rest(now, at, from, append, present, &entries, configuration);
        }
        entries
    }

    /// Whether the core accepts an append that follows the entry at `index` of `term`.
    fn log_matches(&self, index: LogIndex, term: Term) -> bool {
        index <= self.core.commit() || self.core.term_at(index) == Some(term)
    }

    /// The number of leading entries that are already in the log or whose bodies are in the store (HC1a).
    pub(super) fn present(&mut self, previous: LogIndex, entries: &[Entry<Request>]) -> usize {
        if planted::is(Plant::H27) {
            return entries.len();
        }
        let Self { core, store, replication: Replication { found, .. }, .. } = self;
        found.clear();
        let (mut index, mut agrees) = (previous, true);
        // Requests mostly arrive here in the same order as at the leader.
        let mut next = store.next_waiting(None);
        let missing = entries.iter().position(|entry| {
            index = index.next();
            // The log will be truncated at the first entry that differs, whatever a forged append claims after it.
            agrees = index <= core.commit() || (agrees && core.term_at(index) == Some(entry.term));
            let (Payload::Command(request), false) = (&entry.payload, agrees) else { return false };
            let expected = next.filter(|&at| store.is_of(at, request));
            let Some(body) = expected.or_else(|| store.find_to_bind(&key_of(entry)?)) else {
                return true;
            };
            next = store.waiting_behind(body);
            found.push((index, body));
            false
        });
        missing.unwrap_or(entries.len())
    }

    #[expect(clippy::too_many_arguments, reason = "the parts of one append")]
    fn park_rest(
        &mut self,
        now: Instant,
        arrived: Instant,
        from: Member,
        append: Append,
        present: usize,
        entries: &[Entry<Request>],
        configuration: Option<Configuration<GroupConfig>>,
    ) {
        let cut_at = append.previous_index.plus(present as u64);
        let cut_term = present.checked_sub(1).map_or(append.previous_term, |at| entries[at].term);
        // A rejected append is not parked, because its entries may belong to another history.
        if self.core.term() != append.term || !self.log_matches(cut_at, cut_term) {
            return;
        }
        let rest = &entries[present..];
        let append = Append {
            previous_index: cut_at,
            previous_term: cut_term,
            count: u16::try_from(rest.len()).unwrap_or(u16::MAX),
            ..append
        };
        self.counters.appends_parked += 1;
        let came = self.replication.aggregation.came;
        self.replication.parked.park(
            from,
            append,
            came,
            arrived,
            rest.iter().copied(),
            configuration,
        );
        self.want_missing(now, from, cut_at, rest);
    }

    /// Passes the round, commit index and epoch of a parked append to the core, as an empty append at the verified
    /// index.
    fn answer_with_verified(&mut self, now: Instant, at: Instant, from: Member, append: Append) {
        let core = &self.core;
        if core.term() != append.term {
            return;
        }
        let verified = core.verified();
        let Some(term) = core.term_at(verified) else { return };
        let head = Append { previous_index: verified, previous_term: term, count: 0, ..append };
        self.feed(now, at, from, head, &[], None);
    }

    pub(super) fn feed(
        &mut self,
        now: Instant,
        arrived: Instant,
        from: Member,
        mut append: Append,
        mut entries: &[Entry<Request>],
        configuration: Option<&Configuration<GroupConfig>>,
    ) {
        if self.storage.is_on_disk() {
            if self.stops_at_conflict(from, &append, entries) {
                return;
            }
            entries = &entries[..self.disk_takes(entries)];
            append.count = u16::try_from(entries.len()).unwrap_or(u16::MAX);
        }
        self.enter_term(append.term);
        let core = &mut self.core;
        core.append(now, from, append, entries, configuration);
        for entry in entries {
            if let Payload::Command(request) = &entry.payload {
                self.heard.hear(request.stamp_us);
            }
        }
        self.drain_core(now, arrived);
    }

    /// Renews the budget for body chunks, and resumes the parked appends whose bodies arrived in this burst.
    #[inline(always)]
    pub(in crate::replica) fn end_recovery_burst(&mut self, now: Instant) {
        self.replication.chunk_bytes_left = CHUNK_BYTES_PER_TURN;
        if core::mem::take(&mut self.replication.unpark_due) {
            self.unpark(now);
        }
    }

    /// Resumes the parked appends whose bodies have arrived, as if they had just been received (HC1a).
    fn unpark(&mut self, now: Instant) {
        while let Some(parked) = self.replication.parked.take_ready(self.core.last_index()) {
            let previous = parked.append.previous_index;
            if !parked.entries.is_empty() && self.present(previous, &parked.entries) == 0 {
                // A body that was present when the append was parked may have expired since.
                self.want_missing(now, parked.from, previous, &parked.entries);
                return self.replication.parked.put_back(parked);
            }
            let entries = self.on_append(now, parked);
            self.replication.parked.done(entries);
        }
    }

    /// Retries parked appends periodically, because one of their bodies may have expired. Ends all body recovery if no
    /// append is parked.
    pub(in crate::replica) fn check_parked(&mut self, now: Instant) {
        if self.replication.parked.is_empty() {
            self.replication.recovery.clear(&mut self.pool);
        } else if now >= self.replication.parked_check {
            self.replication.parked_check = now + CHECK_PARKED_EVERY;
            self.unpark(now);
        }
    }

    /// Stores the bodies that an append carries in mode `raft`.
    pub(super) fn take_inline(
        &mut self,
        now: Instant,
        entries: &[Entry<Request>],
        bodies: &Bodies<'_>,
    ) {
        for (entry, body) in entries.iter().zip(bodies.iter()) {
            let (Some(key), Some(body)) = (key_of(entry), body) else { continue };
            self.take_inline_body(now, key, body);
        }
    }

    /// Stores one inline body, if it is new and matches its hash.
    #[inline(always)]
    pub(super) fn take_inline_body(&mut self, now: Instant, key: BodyKey, body: &[u8]) {
        if self.store.find(&key).is_some() || !body_hashes::names(&key, self.keys.hasher(), body) {
            return;
        }
        self.counters.body_bytes_copied += body.len() as u64;
        let origin = self.origin_of_recovered(now, &key);
        if self.store.insert_new(key, origin, body, false, &mut self.pool) {
            return;
        }
        if let Some(body) = self.pool.copy(body).or_else(|| {
            self.store.evict_kept(&mut self.pool);
            self.pool.copy(body)
        }) {
            self.take_body(now, key, body);
        }
    }
}
