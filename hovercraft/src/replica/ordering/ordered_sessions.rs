//! The leader appends the requests of an ordered session in the order of their numbers (design HC22b).

use planted::Bug;
use r2p2::Instant;
use r2p2::ordered::gap_report;
use raft_core::entry::Payload;

use super::sequencer::{Held, expected_after, is_cancellation};
use crate::replica::{Replica, Stage};
use crate::store::{BodyKey, BodyRef, Origin};

/// Held requests are checked this often within `limits.unordered_expiry`.
const SWEEPS: u32 = 4;

impl Replica {
    /// Whether a request belongs to an ordered session and must wait for an earlier one.
    pub(in crate::replica) fn is_early(&mut self, key: &BodyKey, origin: &Origin) -> bool {
        let (session, core) = (key.id.session, &self.core);
        let Some(decided) = self.dispatch.table().expected_number(session) else { return false };
        let undecided = self.dispatch.dispatched().next();
        let replay = || {
            let indexes = core::iter::successors(Some(undecided), |index| Some(index.next()));
            let entries = indexes.map_while(|index| core.entry(index));
            entries.fold(decided, |expected, entry| match &entry.payload {
                Payload::Command(request) if request.id.session == session => {
                    expected_after(expected, request.id.number, request.floor())
                }
                _ => expected,
            })
        };
        self.ordering.sequenced_in = core.term();
        let expected = self.ordering.sequencer.expected(session, decided, replay);
        // A request at its own floor is never early. The tables refuse one above the window.
        key.id.number > expected
            && (1..self.dispatch.limits().session_window).contains(&origin.above_floor.into())
            && !Bug::OutOfOrder.is_planted()
    }

    /// Holds an early request, and reports to its client which requests are missing before it.
    pub(in crate::replica) fn hold(&mut self, request: Held) {
        let (session, client) = (request.key.id.session, request.origin.client);
        let missing = self.ordering.sequencer.hold(request, &self.settings.store, &mut self.pool);
        if let Ok(count @ 1..) = u16::try_from(missing.end.saturating_sub(missing.start)) {
            self.outbox.to_client(client.socket(), &[&gap_report(session, missing.start, count)]);
        }
    }

    /// Moves a waiting request to the sequencer if it is early. Returns whether it was.
    #[inline(never)]
    pub(super) fn hold_if_early(&mut self, at: BodyRef) -> bool {
        let (key, origin) = (self.store.key(at), self.store.origin(at));
        if !self.is_early(&key, &origin) || is_cancellation(&origin, self.store.body(at)) {
            return false;
        }
        // The store may retain its buffer for lagging nodes, and a buffer has one owner.
        match self.pool.copy(self.store.body(at)) {
            Some(body) => self.hold(Held { key, origin, body }),
            None => self.ordering.sequencer.counters.early_requests_dropped += 1,
        }
        self.store.drop_waiting(at, &mut self.pool);
        true
    }

    /// Returns released requests to the unordered set, while it has space. Returns whether there were any.
    #[inline(never)]
    pub(super) fn requeue_released(&mut self) -> bool {
        let mut any = false;
        while let Some(Held { key, origin, body }) =
            self.ordering.sequencer.pop_released(|len| self.store.has_room(len))
        {
            any = true;
            // The hash key may have changed while the request was held.
            let key = BodyKey { hash: self.hash_body(&key.id, &body), ..key };
            if let Some(at) = self.store.find(&key) {
                self.store.client_copy(at, origin, self.store.logged_at(at).is_none());
                self.pool.give_back(body);
            } else {
                self.store_from_client(key, origin, body);
            }
        }
        any
    }

    /// Expires held requests, and passes on the released ones. Called at the end of each burst.
    #[inline(always)]
    pub(in crate::replica) fn service_sequencer(&mut self, now: Instant) {
        if !self.ordering.sequencer.is_empty() {
            self.service_lanes(now);
        }
    }

    #[inline(never)]
    fn service_lanes(&mut self, now: Instant) {
        if now >= self.ordering.sweep_at {
            let (expiry, passed_us) =
                (self.dispatch.limits().unordered_expiry, self.heard.passed_us());
            self.ordering.sweep_at = now + expiry / SWEEPS;
            let table = self.dispatch.table();
            self.ordering.sequencer.sweep(
                |origin| origin.age(now, passed_us) >= expiry,
                |session| table.expected_number(session).is_some(),
                &mut self.pool,
            );
        }
        if self.membership.stage() == Stage::Unreplicated {
            return self.dispatch_released(now);
        }
        // HC8: the next leader's entries bind these bodies.
        if !self.leads() || self.ordering.sequenced_in != self.core.term() {
            self.ordering.sequencer.release_all();
        }
        self.requeue_released();
    }
}
