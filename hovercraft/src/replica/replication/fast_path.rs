//! The fast path of replication: acknowledgements, aggregates, and appends of requests.
//!
//! The general path parses every kind of message, and prepares each append for parking. The fast path passes these
//! three kinds straight to the core. In memory mode it uses the core's steady-state methods, which need no output
//! queue. The invariants U1 and U2 of the replica's `fast_path.rs` hold.

use r2p2::Instant;
use r2p2::request_id::RequestId;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::{LogIndex, Member, NodeSet, Seq};
use raft_core::message::{Append, Message};

use super::messages::Verified;
use crate::entry::Request;
use crate::parked::{Came, ParkedAppend};
use crate::replica::log::bind;
use crate::replica::{Arrival, Replica, Stage};
use crate::store::BodyKey;
use crate::trace::Phase;
use crate::wire::{self, Aggregate, Head};

impl Replica {
    /// Returns `None` if the message needs the general path.
    #[inline(always)]
    pub(super) fn receive_fast_message(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
        verified: Verified,
    ) -> Option<()> {
        if !self.fast_path || self.membership.stage() != Stage::Member {
            return None;
        }
        if let Some((head, said)) = wire::parse_aggregate(arrival.bytes, self.parser_key(verified))
        {
            return self.hear_member(&head, arrival).map(|()| self.on_aggregate(now, &said));
        }
        if self.leads() {
            let (head, ack) = wire::parse_ack(arrival.bytes, self.parser_key(verified))?;
            self.hear_member(&head, arrival)?;
            if self.take_steady_ack(now, &head, ack).is_none() {
                self.on_general_ack(now, &head, ack);
            }
            return Some(());
        }
        let mut entries = core::mem::take(&mut self.replication.scratch);
        let taken = self.receive_requests(now, arrival, verified, &mut entries);
        self.replication.scratch = entries;
        taken
    }

    #[inline(always)]
    fn receive_requests(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
        verified: Verified,
        entries: &mut Vec<Entry<Request>>,
    ) -> Option<()> {
        let (head, append, bodies) =
            wire::parse_requests(arrival.bytes, self.parser_key(verified), entries)?;
        if append.term != self.core.term() || append.previous_index > self.core.last_index() {
            return None;
        }
        self.hear_member(&head, arrival)?;
        self.heard.hear_leader(append.term, head.log_time_us);
        self.membership.hear_leader(&head, arrival.from, &append);
        self.mark_inline(entries);
        if let Some(bodies) = bodies {
            self.take_all_inline(now, entries, bodies);
        }
        let (from, arrived) = (head.sender, arrival.not_before.min(now));
        let came = Came::of(arrival.from, head.way, &append);
        if self.present(append.previous_index, entries) < entries.len() {
            let cut = ParkedAppend {
                from,
                append,
                came,
                arrived,
                entries: core::mem::take(entries),
                configuration: None,
            };
            *entries = self.on_append(now, cut);
            return Some(());
        }
        self.replication.aggregation.came = came;
        if self.take_steady_append(now, arrived, from, &append, entries).is_none() {
            self.feed(now, arrived, from, append, entries, None);
        }
        self.replication.aggregation.came = None;
        Some(())
    }

    /// Stores the bodies of an append in mode `raft`. `bodies` has one for each entry, concatenated.
    #[inline(never)]
    fn take_all_inline(&mut self, now: Instant, entries: &[Entry<Request>], mut bodies: &[u8]) {
        for entry in entries {
            let Payload::Command(request) = &entry.payload else { continue };
            let Some(body) = bodies.split_off(..request.len as usize) else { return };
            self.take_inline_body(now, BodyKey { id: request.id, hash: request.hash }, body);
        }
    }

    #[inline(always)]
    fn take_steady_ack(&mut self, now: Instant, head: &Head, ack: Message) -> Option<()> {
        let Message::Ack { term, index, round, .. } = ack else { return None };
        // A learner may be a voter's new incarnation, whose reports replace the voter's.
        if self.storage.is_on_disk() || !self.core.configuration().learners.is_empty() {
            return None;
        }
        let acknowledged = self.core.steady_ack(head.sender, term, index, round)?;
        self.counters.acks_received += 1;
        self.counters.append_acks_received += u64::from(acknowledged.is_news);
        self.trace_commit(acknowledged.committed);
        self.drain_core(now, now);
        self.report_applied(head.sender, head.applied);
        if !acknowledged.is_news {
            self.report_own();
        }
        Some(())
    }

    #[inline(never)]
    fn on_general_ack(&mut self, now: Instant, head: &Head, ack: Message) {
        self.on_raft(now, head, ack);
    }

    /// Appends entries in the steady state. `present` must have just found their bodies.
    #[inline(always)]
    fn take_steady_append(
        &mut self,
        now: Instant,
        arrived: Instant,
        from: Member,
        append: &Append,
        entries: &[Entry<Request>],
    ) -> Option<()> {
        if self.storage.is_on_disk() || self.replication.found.len() != entries.len() {
            return None;
        }
        let appended = self.core.steady_append(from, append, entries)?;
        let Append { epoch, term, round, .. } = *append;
        self.enter_term(term);
        self.trace_commit(appended.committed);
        if let Some(needs) = appended.needs {
            let ack = Message::Ack { epoch, term, index: append.last_index(), round };
            self.send_message(self.route_of(from.id, &ack), self.head(now), &ack, needs);
            self.replication.applied_sent = (self.dispatch.applied(), now);
        }
        for (entry, &(index, body)) in entries.iter().zip(&self.replication.found) {
            let Payload::Command(request) = &entry.payload else { unreachable!("it has a body") };
            self.heard.hear(request.stamp_us);
            self.store.pin(body, index);
            bind(&mut self.meta, &mut self.unapplied, request, body, term, (now, arrived));
        }
        self.trace_entries(Phase::Appended, append.previous_index);
        self.drain_core(now, arrived);
        Some(())
    }

    /// Passes to the core an aggregator's report that the members in `set` have acknowledged an index.
    #[inline(always)]
    pub(super) fn hear_quorum(&mut self, now: Instant, said: &Aggregate, set: NodeSet) {
        let Aggregate { epoch, term, index, .. } = *said;
        let is_fast = self.fast_path && !self.storage.is_on_disk();
        match is_fast.then(|| self.core.steady_quorum_ack(epoch, term, index, set)).flatten() {
            Some(committed) => self.trace_commit(committed),
            None => {
                self.core.receive(now, self.me(), Message::QuorumAck { epoch, term, index, set })
            }
        }
    }

    /// Ends the core's burst, which sends the appends for newly ordered entries.
    #[inline(always)]
    pub(in crate::replica) fn send_ordered(&mut self, now: Instant) {
        let is_fast = self.fast_path && !self.storage.is_on_disk();
        match is_fast.then(|| self.core.steady_send()).flatten() {
            Some((to, append)) if self.replication.aggregation.takes_appends() => {
                self.route_append(now, to, append, Seq::ZERO)
            }
            Some((to, append)) => self.send_append(now, to, append, Seq::ZERO),
            None => self.core.end_burst(now),
        }
    }

    #[inline(always)]
    fn trace_commit(&mut self, committed: Option<LogIndex>) {
        if let Some(index) = committed {
            self.trace.record(Phase::Committed, index, &RequestId::default());
        }
    }
}
