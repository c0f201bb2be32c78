//! What the core wants done: packets of elections and appends, entries that are new in the log or cut off it, a new role.

use core::net::SocketAddr;

use r2p2::Instant;
use r2p2::request_id::RequestId;
use raft_core::entry::Payload;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Seq, Term};
use raft_core::message::{Append, Message};
use raft_core::output::Output as CoreOutput;

use super::{Mode, Replica, is_leader, nodes};
use crate::entry::Request;
use crate::log_meta::{EntryMeta, LogMeta, Unapplied};
use crate::log_time::LastStamp;
use crate::store::BodyRef;
use crate::trace::Phase;
use crate::wire::{Head, Ticket, Way};

/// Where a message of the core goes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Route {
    Node(NodeId),
    Address(SocketAddr),
    Switch(SocketAddr, Ticket),
}

impl Replica {
    /// Does what the core wants, until it wants nothing more. Entries that are new in the log came at `arrived`.
    #[inline(always)]
    pub(super) fn drain_core(&mut self, now: Instant, arrived: Instant) {
        let is_drained = !self.core.has_output()
            && self.disk.is_none()
            && !self.wants_configuration
            && now < self.keys.rewrap_at
            && self.meta.last() >= self.core.last_index();
        if !is_drained {
            self.drain_outputs(now, arrived);
        }
        self.hand_over();
    }

    #[inline(never)]
    fn drain_outputs(&mut self, now: Instant, arrived: Instant) {
        loop {
            let wants = self.core.has_output();
            let durable = if wants { self.perform_outputs(now, arrived) } else { Seq::ZERO };
            self.sync_meta(now, arrived);
            if self.disk.is_some() {
                self.hand_to_disk();
            }
            let core = &mut self.core;
            if durable > Seq::ZERO {
                // Memory mode: what stands in memory is as durable as it gets (HC1c).
                core.persisted(now, durable);
            } else if core::mem::take(&mut self.wants_configuration) {
                self.propose_configuration(now);
            } else if self.keys.rewrap_at <= now {
                self.rewrap(now);
            } else {
                break;
            }
        }
    }

    /// Does what the core wants now; what is to be made durable.
    pub(super) fn perform_outputs(&mut self, now: Instant, arrived: Instant) -> Seq {
        let mut durable = Seq::ZERO;
        while let Some(output) = self.core.poll_output() {
            match *output {
                CoreOutput::Persist { seq, what } => match &mut self.disk {
                    Some(disk) => disk.ask(now, seq, what),
                    None => durable = durable.max(seq),
                },
                CoreOutput::Truncated { from } => self.on_truncated(from),
                CoreOutput::BecameLeader { .. } => self.on_became_leader(now),
                CoreOutput::BecameFollower { term, .. } => {
                    self.planted_at_new_role();
                    self.repliers.reset();
                    self.tail_probe.reset();
                    self.enter_term(term);
                }
                CoreOutput::Committed(index) => {
                    self.trace.record(Phase::Committed, index, &RequestId::default());
                }
                CoreOutput::Send { to, message, needs } => {
                    let route = self.route_of(to, &message);
                    if self.disk.is_some() {
                        self.send_when_durable(now, route, message, needs);
                    } else {
                        self.send_message(route, self.head(now), &message, needs);
                    }
                    if matches!(message, Message::Ack { .. } | Message::Reject { .. }) {
                        self.applied_sent = (self.applied, now);
                    }
                }
                CoreOutput::Append { to, append, needs } => {
                    self.sync_meta(now, arrived);
                    if self.disk.is_some() {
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
        match (*message, self.senders.at_hand) {
            (Message::Ack { epoch, index, .. }, _) => {
                let switch = self.answers_aggregator(epoch, index);
                switch.map_or(Route::Node(to), |(at, ticket)| Route::Switch(at, ticket))
            }
            // A voter may know nothing of a candidate that came while it was cut off, and be the one that is missing.
            (Message::Vote { .. }, Some((id, at)))
                if id == to && self.address_of(id) != Some(at) =>
            {
                Route::Address(at)
            }
            _ => Route::Node(to),
        }
    }

    #[inline(always)]
    pub(super) fn send_message(
        &mut self,
        route: Route,
        mut head: Head,
        message: &Message,
        needs: Seq,
    ) {
        if let Route::Switch(_, ticket) = route {
            head.way = Way::Switch(ticket);
        }
        // An election needs nothing that was heard before.
        let is_fast = |to| self.senders.protocols.are_fast(NodeSet::only(to));
        let fast =
            matches!((route, message), (Route::Node(to), Message::Ack { .. }) if is_fast(to));
        let encoder = if fast { &self.keys.fast } else { &self.encoder };
        let len = encoder.raft(self.outbox.next_message(), &head, message);
        match route {
            Route::Node(to) => self.outbox.written_to_nodes(NodeSet::only(to), len, needs),
            Route::Address(at) | Route::Switch(at, _) => self.outbox.written_to(at, len),
        }
    }

    /// Through the aggregator, directly, or both.
    #[inline]
    pub(super) fn route_append(&mut self, now: Instant, to: NodeSet, append: Append, needs: Seq) {
        let ways = self.ways_of(now, to, &append);
        if let Some((switch, ticket)) = ways.switch {
            let len = self.write_append(now, Way::Switch(ticket), false, &append);
            self.outbox.written_to(switch, len);
            self.counters.appends_aggregated += 1;
        }
        if !ways.direct.is_empty() {
            let append = self.direct(now, append);
            self.send_append(now, ways.direct, append, needs);
        }
    }

    /// Gives every entry that is new in the log its meta, and pins its body (HC1a, S1).
    #[inline(always)]
    fn sync_meta(&mut self, now: Instant, arrived: Instant) {
        if self.meta.last() < self.core.last_index() {
            self.bind_appended(now, arrived);
        }
    }

    #[inline(never)]
    fn bind_appended(&mut self, now: Instant, arrived: Instant) {
        let Self { core, meta, store, unapplied, trace, found, .. } = self;
        let mut found = found.iter();
        let phase = if is_leader(core) { Phase::Ordered } else { Phase::Appended };
        let mut configured = false;
        let mut index = meta.last();
        let (older, newer) = core.entries(index.next(), core.last_index());
        for entry in older.iter().chain(newer) {
            index = index.next();
            if let Payload::Command(request) = &entry.payload {
                let body = found.find(|(at, _)| *at >= index).filter(|(at, _)| *at == index);
                let body = body.map(|(_, body)| *body).filter(|body| store.is_of(*body, request));
                let body = body.or_else(|| store.find_to_bind(&nodes::key_of(entry)?));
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

    /// The entry at `index`, which this leader has just appended, is this request, with this body.
    #[inline(always)]
    pub(super) fn bind_own(
        &mut self,
        index: LogIndex,
        request: &Request,
        body: BodyRef,
        term: Term,
        now: Instant,
    ) {
        self.trace.record_more(Phase::Ordered, index, &request.id, request.replier, 0);
        self.store.pin(body, index);
        bind(&mut self.meta, &mut self.unapplied, request, body, term, (now, now));
    }

    /// HC8: truncation returns bodies to the unordered set, with their age.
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
        self.elected_at = now;
        self.held_by_all_sent.0 = LogIndex::ZERO;
        self.planted_at_new_role();
        self.repliers.reset();
        self.roster.reset();
        self.leavers.reset();
        self.suspects.forget_rollbacks();
        self.find_newest_access();
        self.parked.clear();
        self.report_applied(self.me(), self.applied);
        self.wants_configuration = self.core.configuration().epoch == LogIndex::ZERO;
        self.consider_rewrap(now);
        self.tail_probe.reset();
        self.announce_leadership();
    }

    pub(super) fn send_append(&mut self, now: Instant, to: NodeSet, append: Append, needs: Seq) {
        let len = self.write_append(now, Way::Direct, self.senders.protocols.are_fast(to), &append);
        self.outbox.written_to_nodes(to, len, needs);
        self.repliers.sent(self.settings.me, len, to);
        if append.count > 0 {
            self.counters.appends_sent += u64::from(to.len());
        } else {
            self.counters.empty_appends_sent += u64::from(to.len());
        }
    }

    /// Its length, as the outbox's next message.
    pub(super) fn write_append(
        &mut self,
        now: Instant,
        way: Way,
        fast: bool,
        append: &Append,
    ) -> usize {
        let head = Head { way, ..self.head(now) };
        let core = &self.core;
        let encoder = if fast { &self.keys.fast } else { &self.encoder };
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
            self.configuration_bytes.clear();
            let encoded =
                crate::wire::configuration::encode(configuration, &mut self.configuration_bytes);
            encoded.expect("a configuration in the log was checked");
            writer.configuration(&self.configuration_bytes);
        }
        if self.settings.mode == Mode::Raft {
            for (place, entry) in older.iter().chain(newer).enumerate() {
                if !matches!(entry.payload, Payload::Command(request) if request.inline) {
                    continue;
                }
                let meta = self.meta.get(append.previous_index.plus(1 + place as u64));
                let applied = || self.store.find(&nodes::key_of(entry)?);
                // A body that was let go is recovered by whoever needs it.
                if let Some(body) = meta.and_then(|meta| meta.body).or_else(applied) {
                    writer.body(place, self.store.body(body));
                }
            }
        }
        writer.finish()
    }

    /// Appends of earlier terms are void, and with them what they missed.
    #[inline]
    pub(super) fn enter_term(&mut self, term: Term) {
        if self.parked.enter(term) {
            self.recovery.clear(&mut self.pool);
        }
    }
}

/// The next entry of the log is this request, with this body, which is pinned. Its age counts from when it surely had not arrived (HC3c),
/// log time from when it was here (HC7e): a node that stood still would else be ahead by that.
#[inline(always)]
pub(super) fn bind(
    meta: &mut LogMeta,
    unapplied: &mut Unapplied,
    request: &Request,
    body: BodyRef,
    term: Term,
    (now, arrived): (Instant, Instant),
) {
    let adds = Unapplied::of(request);
    unapplied.add(adds);
    let stamp = LastStamp { stamp_us: request.stamp_us, appended_at: now, term };
    meta.push(EntryMeta { arrived, stamp, body: Some(body), adds, ..EntryMeta::default() });
}
