//! Performs the outputs of the Raft core: messages, appended and truncated entries, and role changes.

use core::hint::cold_path;
use core::net::SocketAddr;

use r2p2::Instant;
use r2p2::request_id::RequestId;
use raft_core::entry::Payload;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Seq, Term};
use raft_core::message::{Append, Message};
use raft_core::output::Output as CoreOutput;

use super::append_source::AppendSource;
use super::binding::BodyBinder;
use crate::replica::{Replica, is_leader};
use crate::spans::nanoseconds;
use crate::trace::Phase;
use crate::wire::{Ack, Head, Ticket, Way};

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
        if self.core.has_output()
            || self.meta.last() < self.core.last_index()
            || self.storage.has_requests()
            || self.is_rewrap_due(now)
        {
            self.drain_outputs(now, arrived);
        }
        self.follow_commit();
    }

    /// Traces a new commit index, and dispatches the committed entries.
    #[inline(always)]
    pub(super) fn follow_commit(&mut self) {
        let commit = self.core.commit();
        if commit > self.replication.commit_traced {
            self.replication.commit_traced = commit;
            self.trace.record(Phase::Committed, commit, &RequestId::default());
        }
        self.dispatch_committed();
    }

    #[inline(never)]
    pub(super) fn drain_outputs(&mut self, now: Instant, arrived: Instant) {
        loop {
            let durable = self.perform_outputs(now, arrived);
            self.sync_meta(now, arrived);
            if self.storage.has_requests() {
                self.hand_to_disk();
            }
            let is_drained = durable == Seq::ZERO
                && !self.replication.wants_configuration
                && !self.is_rewrap_due(now);
            if is_drained {
                return;
            }
            self.give_follow_up(now, durable);
        }
    }

    /// Gives the core one input that has waited until its outputs were drained.
    #[cold]
    fn give_follow_up(&mut self, now: Instant, durable: Seq) {
        if durable > Seq::ZERO {
            // In memory mode, a write counts as durable at once (HC1c).
            self.core.persisted(now, durable);
        } else if core::mem::take(&mut self.replication.wants_configuration) {
            self.propose_configuration(now);
        } else {
            self.rewrap(now);
        }
    }

    #[inline(always)]
    pub(super) fn is_rewrap_due(&self, now: Instant) -> bool {
        // Most turns have no such timer, and the seconds show that with one comparison.
        let at = self.keys.rewrap_at();
        if at.as_secs() > now.as_secs() {
            return false;
        }
        cold_path();
        at <= now
    }

    /// Performs the core's current outputs. In memory mode, returns the last sequence number that it wants persisted.
    #[inline(always)]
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
                CoreOutput::BecameFollower { term, .. } => self.on_became_follower(term),
                // `follow_commit` reads the index.
                CoreOutput::Committed(_) => {}
                CoreOutput::Send {
                    to,
                    message: Message::Ack { epoch, term, index, round },
                    needs,
                } => {
                    self.route_ack(now, to, Ack { epoch, term, index, round }, needs);
                }
                CoreOutput::Send { to, message, needs } => {
                    self.route_message(now, to, message, needs)
                }
                CoreOutput::Append { to, append, needs } => {
                    self.sync_meta(now, arrived);
                    if self.storage.is_on_disk() && self.replication.uses_aggregator() {
                        self.append_when_durable(now, to, append);
                    } else {
                        self.route_append(now, to, append, needs);
                    }
                }
            }
        }
        durable
    }

    /// Sends an acknowledgement of the core, or holds it until the write `needs` is durable.
    #[inline(never)]
    fn route_ack(&mut self, now: Instant, to: NodeId, ack: Ack, needs: Seq) {
        self.replication.applied_sent = (self.dispatch.applied(), nanoseconds(now));
        if let Some((at, ticket)) = self.answers_aggregator(ack.epoch, ack.index) {
            self.send_or_hold(now, Route::Switch(at, ticket), ack.into(), needs);
        } else if self.storage.is_on_disk() {
            self.send_when_durable(now, Route::Node(to), ack.into(), needs);
        } else {
            self.send_ack(to, &self.head(now), ack, needs);
        }
    }

    /// The same for the core's other messages.
    #[cold]
    fn route_message(&mut self, now: Instant, to: NodeId, message: Message, needs: Seq) {
        let route = match (message, self.membership.sender()) {
            // A candidate that joined while this voter was partitioned has no known address, and may need this vote.
            (Message::Vote { .. }, Some((id, at)))
                if id == to && self.address_of(id) != Some(at) =>
            {
                Route::Address(at)
            }
            _ => Route::Node(to),
        };
        self.send_or_hold(now, route, message, needs);
        if matches!(message, Message::Reject { .. }) {
            self.replication.applied_sent = (self.dispatch.applied(), nanoseconds(now));
        }
    }

    #[inline(never)]
    fn send_or_hold(&mut self, now: Instant, route: Route, message: Message, needs: Seq) {
        if self.storage.is_on_disk() {
            self.send_when_durable(now, route, message, needs);
        } else {
            self.send_message(route, self.head(now), &message, needs);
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
        if let (Route::Node(to), Message::Ack { epoch, term, index, round }) = (route, *message) {
            return self.send_ack(to, &head, Ack { epoch, term, index, round }, needs);
        }
        if let Route::Switch(_, ticket) = route {
            head.way = Way::Switch(ticket);
        }
        let len = self.encoder.raft(self.outbox.next_message(), &head, message);
        match route {
            Route::Node(to) => self.outbox.written_to_nodes(NodeSet::only(to), len, needs),
            Route::Address(at) | Route::Switch(at, _) => self.outbox.written_to(at, len),
        }
    }

    /// Only acknowledgements use the faster MAC, so that an election does not depend on earlier messages.
    #[inline(always)]
    fn send_ack(&mut self, to: NodeId, head: &Head, ack: Ack, needs: Seq) {
        let to = NodeSet::only(to);
        let encoder =
            if self.membership.understand_fast_mac(to) { self.keys.fast() } else { &self.encoder };
        let len = encoder.ack(self.outbox.next_message(), head, ack);
        self.outbox.written_to_nodes(to, len, needs);
    }

    /// Sends an append through the aggregator, directly, or both.
    #[inline(always)]
    pub(in crate::replica) fn route_append(
        &mut self,
        now: Instant,
        to: NodeSet,
        append: Append,
        needs: Seq,
    ) {
        if self.replication.uses_aggregator() {
            self.route_with_aggregator(now, to, append, needs);
        } else {
            self.send_append(now, to, append, needs);
        }
    }

    #[inline(never)]
    fn route_with_aggregator(&mut self, now: Instant, to: NodeSet, append: Append, needs: Seq) {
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
        let Self { core, meta, store, unapplied, replication, .. } = self;
        let (before, found) = (meta.last(), &replication.found);
        let are_all_requests =
            BodyBinder { core, found, meta, unapplied, store }.bind(now, arrived);
        replication.found.clear();
        let phase = if is_leader(core) { Phase::Ordered } else { Phase::Appended };
        if are_all_requests && !self.keys.hashes.is_stale {
            self.trace_entries(phase, before);
        } else {
            self.on_mixed_entries(phase, before, arrived);
        }
    }

    /// Traces the requests among the new entries after `before`, and follows a configuration among them.
    #[cold]
    fn on_mixed_entries(&mut self, phase: Phase, before: LogIndex, arrived: Instant) {
        let (mut index, mut is_configured) = (before, false);
        let (older, newer) = self.core.entries(before.next(), self.core.last_index());
        for entry in older.iter().chain(newer) {
            index = index.next();
            match &entry.payload {
                Payload::Command(request) => {
                    self.trace.record_more(phase, index, &request.id, request.replier, 0);
                }
                Payload::Configuration => is_configured = true,
                Payload::NoOp => {}
            }
        }
        if is_configured || self.keys.hashes.is_stale {
            self.follow_configuration(arrived);
        }
    }

    /// Returns the bodies of truncated entries to the unordered set. They keep their age (HC8).
    #[cold]
    fn on_truncated(&mut self, from: LogIndex) {
        self.replication.found.clear();
        self.keys.hashes.truncate(from);
        while let Some(meta) = self.meta.pop_from(from) {
            self.unapplied.subtract(meta.adds);
            if let Some(body) = meta.body {
                self.store.unpin_truncated(body);
            }
        }
    }

    #[cold]
    fn on_became_follower(&mut self, term: Term) {
        self.planted_at_new_role();
        self.ordering.reset_repliers();
        self.replication.tail_probe.reset();
        self.enter_term(term);
    }

    #[cold]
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
        self.resume_first_upgrade();
        self.consider_rewrap(now);
        self.replication.tail_probe.reset();
        self.announce_leadership();
    }

    #[inline(never)]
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
    #[inline(always)]
    pub(super) fn write_append(
        &mut self,
        now: Instant,
        way: Way,
        fast: bool,
        append: &Append,
    ) -> usize {
        let head = Head { way, ..self.head(now) };
        let encoder = if fast { self.keys.fast() } else { &self.encoder };
        let writer = encoder.append(self.outbox.next_message(), &head, append);
        let source = AppendSource {
            core: &self.core,
            meta: &self.meta,
            store: &self.store,
            configuration_bytes: &mut self.replication.configuration_bytes,
            inlines: self.inlining.is_on(),
        };
        source.write(append, writer)
    }

    /// Drops the parked appends of earlier terms, and ends the recovery of their bodies.
    #[inline]
    pub(super) fn enter_term(&mut self, term: Term) {
        if self.replication.parked.enter(term) {
            self.replication.recovery.clear(&mut self.pool);
        }
    }
}
