//! Performs the outputs of the Raft core: messages, appended and truncated entries, and role changes.

use core::net::SocketAddr;

use r2p2::Instant;
use r2p2::request_id::RequestId;
use raft_core::entry::Payload;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Seq, Term};
use raft_core::message::{Append, Message};
use raft_core::output::Output as CoreOutput;

use crate::log_meta::EntryMeta;
use crate::replica::log::{bind, key_of};
use crate::replica::{Mode, Replica, is_leader};
use crate::trace::Phase;
use crate::wire::{Head, Ticket, Way};

/// The destination of a message from the core.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::replica) enum Route {
    Node(NodeId),
    Address(SocketAddr),
    Switch(SocketAddr, Ticket),
}

impl Replica {
    /// Performs all outputs of the core, then dispatches committed entries. `arrived` is the arrival time of new
    /// entries.
    #[inline(always)]
    pub(in crate::replica) fn drain_core(&mut self, now: Instant, arrived: Instant) {
        let is_drained = !self.core.has_output()
            && !self.storage.is_on_disk()
            && !self.replication.wants_configuration
            && now < self.keys.rewrap_at()
            && self.meta.last() >= self.core.last_index();
        if !is_drained {
            self.drain_outputs(now, arrived);
        }
        self.dispatch_committed();
    }

    #[inline(never)]
    fn drain_outputs(&mut self, now: Instant, arrived: Instant) {
        loop {
            let wants = self.core.has_output();
            let durable = if wants { self.perform_outputs(now, arrived) } else { Seq::ZERO };
            self.sync_meta(now, arrived);
            if self.storage.is_on_disk() {
                self.hand_to_disk();
            }
            let core = &mut self.core;
            if durable > Seq::ZERO {
                // In memory mode, a write counts as durable at once (HC1c).
                core.persisted(now, durable);
            } else if core::mem::take(&mut self.replication.wants_configuration) {
                self.propose_configuration(now);
            } else if self.keys.rewrap_at() <= now {
                self.rewrap(now);
            } else {
                break;
            }
        }
    }

    /// Performs the core's current outputs. In memory mode, returns the last sequence number that it wants persisted.
    pub(in crate::replica) fn perform_outputs(&mut self, now: Instant, arrived: Instant) -> Seq {
        let mut durable = Seq::ZERO;
        while let Some(output) = self.core.poll_output() {
            match *output {
                CoreOutput::Persist { seq, what } => {
                    if !self.storage.persist(now, seq, what) {
                        durable = durable.max(seq);
                    }
                }
                CoreOutput::Truncated { from } => self.on_truncated(from),
                CoreOutput::BecameLeader { .. } => self.on_became_leader(now),
                CoreOutput::BecameFollower { term, .. } => {
                    self.planted_at_new_role();
                    self.ordering.reset_repliers();
                    self.replication.tail_probe.reset();
                    self.enter_term(term);
                }
                CoreOutput::Committed(index) => {
                    self.trace.record(Phase::Committed, index, &RequestId::default());
                }
                CoreOutput::Send { to, message, needs } => {
                    let route = self.route_of(to, &message);
                    if self.storage.is_on_disk() {
                        self.send_when_durable(now, route, message, needs);
                    } else {
                        self.send_message(route, self.head(now), &message, needs);
                    }
                    if matches!(message, Message::Ack { .. } | Message::Reject { .. }) {
                        self.replication.applied_sent = (self.dispatch.applied(), now);
                    }
                }
                CoreOutput::Append { to, append, needs } => {
                    self.sync_meta(now, arrived);
                    if self.storage.is_on_disk() {
                        self.append_when_durable(now, to, append);
                    } else {
                        self.route_append(now, to, append, needs);
                    }
                }
            }
        }
        durable
    }

    #[inline]
    pub(super) fn route_of(&self, to: NodeId, message: &Message) -> Route {
        match (*message, self.membership.sender()) {
            (Message::Ack { epoch, index, .. }, _) => {
                let switch = self.answers_aggregator(epoch, index);
                switch.map_or(Route::Node(to), |(at, ticket)| Route::Switch(at, ticket))
            }
            // A candidate that joined while this voter was partitioned has no known address, and may need this vote.
            (Message::Vote { .. }, Some((id, at)))
                if id == to && self.address_of(id) != Some(at) =>
            {
                Route::Address(at)
            }
            _ => Route::Node(to),
        }
    }

    #[inline(always)]
    pub(in crate::replica) fn send_message(
        &mut self,
        route: Route,
        mut head: Head,
        message: &Message,
        needs: Seq,
    ) {
        if let Route::Switch(_, ticket) = route {
            head.way = Way::Switch(ticket);
        }
        // Only acknowledgements use the faster MAC, so that an election does not depend on earlier messages.
        let is_fast = |to| self.membership.understand_fast_mac(NodeSet::only(to));
        let fast =
            matches!((route, message), (Route::Node(to), Message::Ack { .. }) if is_fast(to));
        let encoder = if fast { self.keys.fast() } else { &self.encoder };
        let len = encoder.raft(self.outbox.next_message(), &head, message);
        match route {
            Route::Node(to) => self.outbox.written_to_nodes(NodeSet::only(to), len, needs),
            Route::Address(at) | Route::Switch(at, _) => self.outbox.written_to(at, len),
        }
    }

    /// Sends an append through the aggregator, directly, or both.
    #[inline]
    pub(in crate::replica) fn route_append(
        &mut self,
        now: Instant,
        to: NodeSet,
        append: Append,
        needs: Seq,
    ) {
        let routes = self.append_routes(now, to, &append);
        if let Some((switch, ticket)) = routes.switch {
            let len = self.write_append(now, Way::Switch(ticket), false, &append);
            self.outbox.written_to(switch, len);
            self.counters.appends_aggregated += 1;
        }
        if !routes.direct.is_empty() {
            let append = self.direct(now, append);
            self.send_append(now, routes.direct, append, needs);
        }
    }

    /// Creates the metadata of every new log entry, and pins its body (HC1a, S1).
    #[inline(always)]
    fn sync_meta(&mut self, now: Instant, arrived: Instant) {
        if self.meta.last() < self.core.last_index() {
            self.bind_appended(now, arrived);
        }
    }

    #[inline(never)]
    fn bind_appended(&mut self, now: Instant, arrived: Instant) {
        let Self { core, meta, store, unapplied, trace, replication, .. } = self;
        let mut found = replication.found.iter();
        let phase = if is_leader(core) { Phase::Ordered } else { Phase::Appended };
        let mut configured = false;
        let mut index = meta.last();
        let (older, newer) = core.entries(index.next(), core.last_index());
        for entry in older.iter().chain(newer) {
            index = index.next();
            if let Payload::Command(request) = &entry.payload {
                let body = found.find(|(at, _)| *at >= index).filter(|(at, _)| *at == index);
                let body = body.map(|(_, body)| *body).filter(|body| store.is_of(*body, request));
                let body = body.or_else(|| store.find_to_bind(&key_of(entry)?));
                let body = body.expect("HC1a: no entry without its body");
                trace.record_more(phase, index, &request.id, request.replier, 0);
                store.pin(body, index);
                bind(meta, unapplied, request, body, core.term(), (now, arrived));
            } else {
                configured |= entry.payload == Payload::Configuration;
                let stamp = *meta.last_stamp();
                meta.push(EntryMeta { arrived, stamp, ..EntryMeta::default() });
            }
        }
        if configured {
            self.follow_configuration(arrived);
        }
    }

    /// Returns the bodies of truncated entries to the unordered set. They keep their age (HC8).
    fn on_truncated(&mut self, from: LogIndex) {
        while let Some(meta) = self.meta.pop_from(from) {
            self.unapplied.subtract(meta.adds);
            if let Some(body) = meta.body {
                self.store.unpin_truncated(body);
            }
        }
    }

    fn on_became_leader(&mut self, now: Instant) {
        self.counters.elections_won += 1;
        self.ordering.set_elected_at(now);
        self.replication.held_by_all_sent.0 = LogIndex::ZERO;
        self.planted_at_new_role();
        self.ordering.reset_repliers();
        self.membership.reset_for_new_leader();
        self.find_newest_access();
        self.replication.parked.clear();
        self.report_applied(self.me(), self.dispatch.applied());
        self.replication.wants_configuration = self.core.configuration().epoch == LogIndex::ZERO;
        self.consider_rewrap(now);
        self.replication.tail_probe.reset();
        self.announce_leadership();
    }

    pub(in crate::replica) fn send_append(
        &mut self,
        now: Instant,
        to: NodeSet,
        append: Append,
        needs: Seq,
    ) {
        let len =
            self.write_append(now, Way::Direct, self.membership.understand_fast_mac(to), &append);
        self.outbox.written_to_nodes(to, len, needs);
        self.ordering.sent(self.settings.me, len, to);
        if append.count > 0 {
            self.counters.appends_sent += u64::from(to.len());
        } else {
            self.counters.empty_appends_sent += u64::from(to.len());
        }
    }

    /// Encodes an append as the outbox's next message, and returns its length.
    pub(super) fn write_append(
        &mut self,
        now: Instant,
        way: Way,
        fast: bool,
        append: &Append,
    ) -> usize {
        let head = Head { way, ..self.head(now) };
        let core = &self.core;
        let encoder = if fast { self.keys.fast() } else { &self.encoder };
        let mut writer = encoder.append(self.outbox.next_message(), &head, append);
        let (older, newer) = core.entries(append.previous_index.next(), append.last_index());
        writer.entries(older);
        if !newer.is_empty() {
            writer.entries(newer);
        }
        let configures = newer
            .last()
            .or(older.last())
            .is_some_and(|last| matches!(last.payload, Payload::Configuration));
        if configures {
            let configuration = core.configuration_at(append.last_index());
            self.replication.configuration_bytes.clear();
            let encoded = crate::wire::configuration::encode(
                configuration,
                &mut self.replication.configuration_bytes,
            );
            encoded.expect("a configuration in the log was checked");
            writer.configuration(&self.replication.configuration_bytes);
        }
        if self.settings.mode == Mode::Raft {
            for (place, entry) in older.iter().chain(newer).enumerate() {
                if !matches!(entry.payload, Payload::Command(request) if request.inline) {
                    continue;
                }
                let meta = self.meta.get(append.previous_index.plus(1 + place as u64));
                let applied = || self.store.find(&key_of(entry)?);
                // A released body is left out. A follower that needs it recovers it.
                if let Some(body) = meta.and_then(|meta| meta.body).or_else(applied) {
                    writer.body(place, self.store.body(body));
                }
            }
        }
        writer.finish()
    }

    /// Drops the parked appends of earlier terms, and ends the recovery of their bodies.
    #[inline]
    pub(super) fn enter_term(&mut self, term: Term) {
        if self.replication.parked.enter(term) {
            self.replication.recovery.clear(&mut self.pool);
        }
    }
}
