//! The stages that give new log entries their bodies (design HC1a).
//!
//! [`BodyLookup`] finds the bodies before an append's entries enter the log. [`BodyBinder`] then advances the end of
//! the entries' metadata to the end of the log. [`Found`] saves it a second lookup.
//!
//! Invariant:
//! - F1. [`Found`] is empty except between the lookup and the end of the core's input for that append. The store drops
//!   no body in that time, unless the log is truncated, which empties the list.

use core::hint::cold_path;

use planted::Plant;
use r2p2::Instant;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::LogIndex;

use crate::entry::{ENTRY_LEN, Request};
use crate::log_meta::{EntryMeta, LogMeta, Unapplied};
use crate::log_time::LastStamp;
use crate::replica::Core;
use crate::replica::log::{bind, key_of};
use crate::store::{BodyRef, Store};
use crate::wire::PACKET_MAX;

/// The bodies of consecutive entries of one append.
#[derive(Clone, Debug)]
pub(super) struct Found {
    /// The index before the first of those entries.
    previous: LogIndex,
    len: usize,
    /// `None` for an entry that is not a request.
    bodies: [Option<BodyRef>; PACKET_MAX / ENTRY_LEN],
}

impl Found {
    pub(super) fn new() -> Self {
        Self { previous: LogIndex::ZERO, len: 0, bodies: [None; PACKET_MAX / ENTRY_LEN] }
    }

    /// The bodies of the entries after `previous`. Empty if they were not looked up.
    #[inline(always)]
    fn after(&self, previous: LogIndex) -> &[Option<BodyRef>] {
        let skipped = previous.to_wire().checked_sub(self.previous.to_wire());
        skipped.and_then(|it| self.bodies.get(usize::try_from(it).ok()?..self.len)).unwrap_or(&[])
    }

    /// F1.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        self.len = 0;
    }
}

/// The state that the lookup reads and writes.
pub(super) struct BodyLookup<'a> {
    pub(super) store: &'a Store,
    pub(super) found: &'a mut Found,
}

impl BodyLookup<'_> {
    /// Notes the bodies of `entries`, which follow `previous`. Returns the number of entries before the first missing
    /// body.
    #[inline(never)]
    pub(super) fn find(self, previous: LogIndex, entries: &[Entry<Request>]) -> usize {
        let Self { store, found } = self;
        // Requests mostly arrive here in the same order as at the leader.
        let mut next = store.next_waiting(None);
        let mut places = entries.iter().zip(&mut found.bodies[..entries.len()]);
        let missing = places.position(|(entry, place)| {
            let Payload::Command(request) = &entry.payload else {
                *place = None;
                return false;
            };
            if let Some(body) = next.filter(|&at| store.is_of(at, request)) {
                (*place, next) = (Some(body), store.next_waiting(Some(body)));
                return false;
            }
            cold_path();
            *place = look_up(store, entry);
            next = place.and_then(|body| store.waiting_behind(body));
            place.is_none()
        });
        (found.previous, found.len) = (previous, missing.unwrap_or(entries.len()));
        found.len
    }
}

/// The state that binding reads and writes.
pub(super) struct BodyBinder<'a> {
    pub(super) core: &'a Core,
    pub(super) found: &'a Found,
    pub(super) meta: &'a mut LogMeta,
    pub(super) unapplied: &'a mut Unapplied,
    pub(super) store: &'a mut Store,
}

impl BodyBinder<'_> {
    /// Creates the metadata of every new log entry, and pins its body (S1). Returns whether all of them are requests.
    #[inline(always)]
    pub(super) fn bind(mut self, now: Instant, arrived: Instant) -> bool {
        let mut are_all_requests = true;
        while self.meta.last() < self.core.last_index() {
            if self.bind_run(now, arrived) == 0 {
                are_all_requests &= self.bind_one(now, arrived);
            }
        }
        are_all_requests
    }

    /// Binds the next entries, as long as their bodies were found and wait in the same order. Returns their number.
    #[inline(always)]
    fn bind_run(&mut self, now: Instant, arrived: Instant) -> usize {
        let (before, term) = (self.meta.last(), self.core.term());
        let found = self.found.after(before);
        let Some(first) = found.first().and_then(|it| it.filter(|&at| self.store.is_waiting(at)))
        else {
            return 0;
        };
        let (mut waiting, mut count) = (self.store.pin_run(first), 0);
        let found = &found[..found.len().min(waiting.capacity())];
        let entries = self.core.entries_after(before).iter().zip(found);
        for ((entry, &body), place) in entries.zip(self.meta.free_run()) {
            let Payload::Command(request) = &entry.payload else { break };
            if !body.is_some_and(|body| waiting.continues_with(body)) {
                break;
            }
            count += 1;
            let index = LogIndex::from_wire(before.to_wire().wrapping_add(count as u64));
            let (_, stored) = waiting.pin_next(index);
            debug_assert!(Some(*stored.key()) == key_of(entry) || planted::is(Plant::H8), "F1");
            let stamp = LastStamp { stamp_us: request.stamp_us, appended_at: now, term };
            let adds = self.unapplied.reserve(request);
            *place = EntryMeta { body, arrived, stamp, adds, ..EntryMeta::default() };
        }
        waiting.finish();
        self.meta.advance(count);
        count
    }

    /// Binds the next entry, of any kind. Returns whether it is a request.
    #[inline(always)]
    fn bind_one(&mut self, now: Instant, arrived: Instant) -> bool {
        cold_path();
        let before = self.meta.last();
        let entry = self.core.entry(before.next()).expect("the log holds every unapplied entry");
        let Payload::Command(request) = &entry.payload else {
            let stamp = *self.meta.last_stamp();
            self.meta.push(EntryMeta { arrived, stamp, ..EntryMeta::default() });
            return false;
        };
        let found = self.found.after(before).first().copied().flatten();
        let body = found.or_else(|| look_up(self.store, entry));
        let body = body.expect("HC1a: no entry without its body");
        debug_assert!(self.store.is_of(body, request) || planted::is(Plant::H8), "F1");
        self.store.pin(body, before.next());
        bind(self.meta, self.unapplied, request, body, self.core.term(), (now, arrived));
        true
    }
}

/// Finds an entry's body by its key.
#[inline(never)]
fn look_up(store: &Store, entry: &Entry<Request>) -> Option<BodyRef> {
    store.find_to_bind(&key_of(entry)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::{Replica, fixtures};

    fn waiting(store: &Store) -> Vec<BodyRef> {
        let next = |after| store.next_waiting(after);
        core::iter::successors(next(None), |&at| next(Some(at))).collect()
    }

    #[test]
    fn hc1a_each_entry_gets_its_own_body_in_any_order_and_with_duplicates() {
        let (mut replica, now) = (fixtures::replica(Instant::ZERO), Instant::from_millis(205));
        (10..15).for_each(|number| fixtures::request(&mut replica, now, number, b"new", 0));
        let Replica { core, meta, unapplied, store, .. } = &mut replica;
        let (bodies, before) = (waiting(store), core.last_index());
        let Payload::Command(model) = core.entry(before).unwrap().payload else { panic!() };
        // Body 2 is bound before the run that leads to it.
        let named = [Some(2), Some(0), Some(1), Some(2), Some(3), None, Some(4)];
        let named = named.map(|place| place.map(|place: usize| bodies[place]));
        for body in named {
            match body.map(|at| *store.get(at).key()) {
                Some(key) => core.propose(now, Request { id: key.id, hash: key.hash, ..model }),
                None => core.propose_no_op(),
            }
            .unwrap();
        }
        let found = &mut Found::new();
        assert_eq!(BodyLookup { store, found }.find(before, core.entries_after(before)), 7);
        assert!(!BodyBinder { core, found, meta, unapplied, store }.bind(now, now), "a no-op");
        let bound = (1..=7).map(|offset| meta.get(before.plus(offset)).unwrap().body);
        assert_eq!(bound.collect::<Vec<_>>(), named);
        assert_eq!(waiting(store), bodies[5..]);
    }
}
