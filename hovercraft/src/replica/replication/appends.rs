//! A follower's handling of appends. An entry enters the log only with its body, so the rest of an append is parked
//! until the body arrives (design HC1a).

use core::hint::cold_path;

use planted::Plant;
use r2p2::Instant;
use raft_core::entry::{Configuration, Entry, Payload};
use raft_core::ids::{LogIndex, Member, Term};
use raft_core::message::Append;

use super::CHUNK_BYTES_PER_TURN;
use super::binding::BodyLookup;
use super::messages::Verified;
use crate::access::CLUSTER;
use crate::entry::Request;
use crate::parked::{Came, ParkedAppend};
use crate::replica::log::key_of;
use crate::replica::{Arrival, Replica, body_hashes};
use crate::store::BodyKey;
use crate::wire::{self, AppendMessage, Bodies, GroupConfig, Head, Way};

/// The interval at which parked appends are retried.
const CHECK_PARKED_EVERY: Instant = Instant::from_millis(10);

/// A new or a parked append, with borrowed contents.
struct Received<'a> {
    from: Member,
    append: &'a Append,
    /// Its earliest possible arrival (HC3c).
    arrived: Instant,
    entries: &'a [Entry<Request>],
    /// The value of its last entry, if that is a configuration.
    configuration: Option<&'a Configuration<GroupConfig>>,
}

impl<'a> Received<'a> {
    fn of(parked: &'a ParkedAppend<GroupConfig>) -> Self {
        let ParkedAppend { from, ref append, arrived, ref entries, ref configuration, .. } =
            *parked;
        Self { from, append, arrived, entries, configuration: configuration.as_ref() }
    }
}

impl Replica {
    /// Handles a packet that claims to be an append.
    #[inline(never)]
    pub(super) fn receive_append(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
        verified: Verified,
    ) {
        let mut entries = core::mem::take(&mut self.replication.scratch);
        match wire::parse_append(arrival.bytes, self.parser_key(verified), &mut entries) {
            Ok((ref head, ref message)) if self.hear_member(head, arrival).is_some() => {
                self.on_append_message(now, arrival, head, message, &mut entries);
            }
            Ok(_) => self.on_stranger(now, arrival),
            Err(error) => {
                // The packet may come back here under another key.
                self.replication.scratch = entries;
                return self.on_wire_error(now, arrival, verified, error);
            }
        }
        self.replication.scratch = entries;
    }

    /// Stores the bodies that a member's append carries, and handles it.
    #[inline(always)]
    fn on_append_message(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
        head: &Head,
        message: &AppendMessage<'_>,
        entries: &mut [Entry<Request>],
    ) {
        let AppendMessage { append, configuration, bodies, .. } = message;
        self.heard.hear_leader(append.term, head.log_time_us);
        self.membership.hear_leader(head, &arrival.from, append);
        let decoded;
        let configuration = if let Some(bytes) = configuration {
            cold_path();
            decoded = wire::configuration::decode(bytes);
            let Ok(configuration) = &decoded else { return self.counters.bad_packets += 1 };
            Some(configuration)
        } else {
            None
        };
        self.mark_inline(entries);
        // J2: a deposed leader may still use an earlier hash key.
        if !bodies.is_empty() && append.term >= self.core.term() {
            self.take_inline(now, append.previous_index, entries, *bodies);
        }
        if head.way != Way::Direct {
            self.replication.aggregation.came = Came::of(arrival.from, head.way, append);
        }
        // HC3c: if this process was paused, the packet arrived long before it was read.
        let arrived = arrival.not_before.min(now);
        self.on_append(
            now,
            &Received { from: head.sender, append, arrived, entries, configuration },
        );
    }

    /// Handles a new or a parked append. The caller has noted whether it came through an aggregator.
    #[inline(always)]
    fn on_append(&mut self, now: Instant, arrived: &Received<'_>) {
        let Received { append, entries, .. } = *arrived;
        let last = self.core.last_index();
        if append.term < self.core.term() {
            self.feed_part(now, arrived, Append { count: 0, ..*append });
        } else if append.previous_index > last
            && self.replication.parked.covers(append.term, last, append.previous_index)
        {
            self.park_behind(now, arrived);
        } else {
            let present = self.present(append.previous_index, entries);
            if present == entries.len() {
                self.feed(now, arrived, *append);
            } else {
                self.cut_at_missing_body(now, arrived, present);
            }
        }
        self.replication.found.clear();
        self.replication.aggregation.came = None;
    }

    /// Parks an append that continues a parked one, and is therefore not a mismatch (HC1a). Acknowledges the verified
    /// prefix.
    #[cold]
    fn park_behind(&mut self, now: Instant, arrived: &Received<'_>) {
        let Received { from, append: &append, entries, .. } = *arrived;
        self.park(arrived, append, entries);
        self.answer_with_verified(now, arrived);
        // Bodies under a later hash key cannot be checked yet, and would take the places of those that can.
        let replaces_key = |it: &Configuration<GroupConfig>| {
            it.epoch <= append.previous_index
                && self.keys.hashes.is_replaced_by(&it.data.wrapped_hash_key)
        };
        if !self.replication.parked.configurations().any(replaces_key) {
            self.want_missing(now, from, append.previous_index, entries);
        }
    }

    /// Appends the `present` entries before the first missing body, and parks the rest.
    #[cold]
    fn cut_at_missing_body(&mut self, now: Instant, arrived: &Received<'_>, mut present: usize) {
        let Received { from, append: &append, entries, .. } = *arrived;
        while let Some(Payload::Command(request)) = entries.get(present).map(|entry| &entry.payload)
            && (request.client, request.len) == (CLUSTER, 0)
            && self.log_matches(append.previous_index, append.previous_term)
        {
            // No client sent the body of an upgrade entry or a tick, but it is empty and needs no recovery. For a
            // rejected append it would only take the place of a request until it expires (HC12).
            let key = BodyKey { id: request.id, hash: request.hash };
            self.take_inline_body(now, append.previous_index.plus(present as u64 + 1), key, &[]);
            let before =
                core::mem::replace(&mut present, self.present(append.previous_index, entries));
            if present <= before {
                break;
            }
        }
        let count = u16::try_from(present).unwrap_or(u16::MAX);
        self.feed_part(now, arrived, Append { count, ..append });
        if present < entries.len() {
            if planted::is(Plant::H2) {
                self.core.append_parked(now, from, append);
                self.drain_core(now, arrived.arrived);
            }
            self.park_rest(now, arrived, present);
        }
    }

    /// Whether the core accepts an append that follows the entry at `index` of `term`.
    fn log_matches(&self, index: LogIndex, term: Term) -> bool {
        index <= self.core.commit() || self.core.term_at(index) == Some(term)
    }

    /// The number of leading entries that are already in the log or whose bodies are in the store (HC1a). Notes those
    /// bodies for the entries that are new.
    #[inline(always)]
    fn present(&mut self, previous: LogIndex, entries: &[Entry<Request>]) -> usize {
        if planted::is(Plant::H27) {
            return entries.len();
        }
        let held =
            if previous < self.core.last_index() { self.count_held(previous, entries) } else { 0 };
        let lookup = BodyLookup { store: &self.store, found: &mut self.replication.found };
        held + lookup.find(previous.plus(held as u64), &entries[held..])
    }

    /// The number of leading entries that are already in the log. It will be truncated at the first entry that
    /// differs, whatever a forged append claims after it.
    #[cold]
    fn count_held(&self, previous: LogIndex, entries: &[Entry<Request>]) -> usize {
        let is_held = |&(offset, entry): &(u64, &Entry<Request>)| {
            self.log_matches(previous.plus(offset), entry.term)
        };
        (1..).zip(entries).take_while(is_held).count()
    }

    /// Parks the entries after the first `present`, and asks for their missing bodies.
    fn park_rest(&mut self, now: Instant, arrived: &Received<'_>, present: usize) {
        let Received { from, append: &append, entries, .. } = *arrived;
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
        self.park(arrived, append, rest);
        self.want_missing(now, from, cut_at, rest);
    }

    /// Parks the end of `whole`, which has the header `append` and the entries `rest`.
    fn park(&mut self, whole: &Received<'_>, append: Append, rest: &[Entry<Request>]) {
        let Received { from, arrived, configuration, .. } = *whole;
        let (came, rest) = (self.replication.aggregation.came, rest.iter().copied());
        self.replication.parked.park(from, append, came, arrived, rest, configuration.cloned());
    }

    /// Passes the round, commit index and epoch of a parked append to the core, as an empty append at the verified
    /// index.
    fn answer_with_verified(&mut self, now: Instant, arrived: &Received<'_>) {
        let (core, append) = (&self.core, *arrived.append);
        if core.term() != append.term {
            return;
        }
        let verified = core.verified();
        let Some(term) = core.term_at(verified) else { return };
        let head = Append { previous_index: verified, previous_term: term, count: 0, ..append };
        self.feed_part(now, arrived, head);
    }

    /// [`Self::feed`] for the rare callers, which share one copy of its code.
    #[cold]
    fn feed_part(&mut self, now: Instant, arrived: &Received<'_>, append: Append) {
        self.feed(now, arrived, append);
    }

    /// Passes the first `append.count` entries of `arrived` to the core, under the header `append`.
    #[inline(always)]
    fn feed(&mut self, now: Instant, arrived: &Received<'_>, mut append: Append) {
        let mut entries = &arrived.entries[..append.count.into()];
        let is_whole = entries.len() == arrived.entries.len();
        let configuration = arrived.configuration.filter(|_| is_whole);
        if self.storage.is_on_disk() {
            if self.stops_at_conflict(arrived.from, &append, entries) {
                return;
            }
            entries = &entries[..self.disk_takes(entries)];
            append.count = u16::try_from(entries.len()).unwrap_or(u16::MAX);
        }
        self.enter_term(append.term);
        self.core.append(now, arrived.from, append, entries, configuration);
        // Timestamps in a log never decrease.
        let last_stamp = entries.iter().rev().find_map(|entry| match &entry.payload {
            Payload::Command(request) => Some(request.stamp_us),
            Payload::NoOp | Payload::Configuration => None,
        });
        self.heard.hear(last_stamp.unwrap_or(0));
        self.drain_core(now, arrived.arrived);
    }

    /// Renews the budget for body chunks, and resumes the parked appends whose bodies arrived in this burst.
    #[inline(always)]
    pub(in crate::replica) fn end_recovery_burst(&mut self, now: Instant) {
        self.replication.chunk_bytes_left = CHUNK_BYTES_PER_TURN;
        if self.replication.unpark_due {
            self.replication.unpark_due = false;
            self.unpark(now);
        }
    }

    /// Resumes the parked appends whose bodies have arrived, as if they had just been received (HC1a).
    #[cold]
    fn unpark(&mut self, now: Instant) {
        while let Some(parked) = self.replication.parked.take_ready(self.core.last_index()) {
            let previous = parked.append.previous_index;
            if !parked.entries.is_empty() && self.present(previous, &parked.entries) == 0 {
                // A body that was present when the append was parked may have expired since.
                self.want_missing(now, parked.from, previous, &parked.entries);
                return self.replication.parked.put_back(parked);
            }
            self.replication.aggregation.came = parked.came;
            self.on_append(now, &Received::of(&parked));
            self.replication.parked.done(parked.entries);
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

    /// Stores the bodies that an append carries. Its entries follow the index `previous`.
    #[inline(never)]
    fn take_inline(
        &mut self,
        now: Instant,
        previous: LogIndex,
        entries: &[Entry<Request>],
        bodies: Bodies<'_>,
    ) {
        let mut index = previous;
        for (entry, body) in entries.iter().zip(bodies.iter()) {
            index = index.next();
            let (Some(key), Some(body)) = (key_of(entry), body) else { continue };
            self.take_inline_body(now, index, key, body);
        }
    }

    /// Stores one inline body, if it is new and matches its hash.
    #[inline(always)]
    fn take_inline_body(&mut self, now: Instant, index: LogIndex, key: BodyKey, body: &[u8]) {
        if self.store.find(&key).is_some()
            || !(body_hashes::names(&self.keys, index, &key, body) || self.lacks_hash_key_at(index))
        {
            return;
        }
        self.counters.body_bytes_copied += body.len() as u64;
        let origin = self.origin_of_recovered(now, &key);
        if self
            .store
            .insert_new(key.id, || key.hash, || origin, body, false, &mut self.pool)
            .is_some()
        {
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
