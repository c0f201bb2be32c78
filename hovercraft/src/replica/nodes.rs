//! What other nodes send, and appends with their missing bodies (design HC1, HC11, HC13).

use core::net::SocketAddr;

use planted::Plant;
use r2p2::Instant;
use raft_core::entry::{Configuration, Entry, Payload};
use raft_core::ids::{LogIndex, Member, Term};
use raft_core::message::{Append, Message};

use super::{Arrival, Life, Mode, Replica};
use crate::entry::Request;
use crate::parked::{Came, ParkedAppend};
use crate::spans::Span;
use crate::store::BodyKey;
use crate::wire::{self, Bodies, GroupConfig, Head, NodeMessage, WireError, body_hash};

impl Replica {
    #[inline(never)]
    pub(super) fn receive_node(&mut self, now: Instant, arrival: &Arrival<'_>) {
        if self.receive_usual_message(now, arrival).is_none() {
            self.receive_any_message(now, arrival);
        }
    }

    #[inline(never)]
    fn receive_any_message(&mut self, now: Instant, arrival: &Arrival<'_>) {
        let bytes = arrival.bytes;
        match wire::parse(bytes, self.encoder.key()) {
            Ok((ref head, ref message)) => self.on_node_message(now, arrival, head, message, false),
            Err(error) => match self.parse_by_second(bytes, error) {
                Ok((head, message)) => self.on_node_message(now, arrival, &head, &message, true),
                Err(WireError::Kind(_)) if self.receive_notice(now, arrival) => {}
                Err(error) => self.count_wire_error(arrival.from, error),
            },
        }
    }

    fn on_node_message(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
        head: &Head,
        message: &NodeMessage<'_>,
        by_second: bool,
    ) {
        let Arrival { from, not_before, .. } = *arrival;
        if head.sender.id == self.settings.me {
            return self.counters.own_packets += 1;
        }
        match *message {
            NodeMessage::Report(report) => return self.on_report(now, head, &report),
            NodeMessage::Question { nonce } => return self.on_question(now, head, nonce, arrival),
            _ => self.senders.protocols.hear(head),
        }
        if self.life != Life::Member || head.cluster_id != self.cluster_id {
            self.ask_stranger(now, head, arrival.from);
            if self.life == Life::Member && matches!(message, NodeMessage::Append { .. }) {
                self.noticed.other_leader = Some((head.sender.id, head.cluster_id));
            }
            return self.counters.other_cluster += 1;
        }
        if self.is_from_wrong_address(head, from) {
            return self.note_wrong_address(now, head.sender.id, from);
        }
        self.heard.hear(head.log_time_us);
        self.senders.at_hand = Some((head.sender.id, from));
        match *message {
            NodeMessage::Raft(message) if by_second => self.on_raft_by_second(now, head, message),
            NodeMessage::Raft(message) => self.on_raft(now, head, message),
            NodeMessage::Append { append, entries, configuration, bodies } => {
                self.heard.hear_leader(append.term, head.log_time_us);
                self.senders.hear_leader(head, from, &append);
                let configuration = configuration.map(wire::configuration::decode).transpose();
                let Ok(configuration) = configuration else {
                    return self.counters.bad_packets += 1;
                };
                let mut scratch = core::mem::take(&mut self.scratch);
                scratch.clear();
                entries.append_to(&mut scratch);
                self.mark_inline(&mut scratch);
                if !bodies.is_empty() {
                    self.take_inline(now, &scratch, &bodies);
                }
                let arrived = ParkedAppend {
                    from: head.sender,
                    append,
                    came: Came::of(from, head.way, &append),
                    // HC3c: what waited while this process stood still came before it was read.
                    arrived: not_before.min(now),
                    entries: scratch,
                    configuration,
                };
                self.scratch = self.on_append(now, arrived);
            }
            NodeMessage::BodyRequest { question, list } => {
                for wanted in list.iter() {
                    self.give_body(now, head.sender, &question, &wanted);
                }
            }
            NodeMessage::NoBody { question, wanted } => {
                self.on_no_body(now, head, &question, &wanted)
            }
            NodeMessage::BodyChunk(chunk) => self.on_chunk(now, &chunk),
            NodeMessage::Forward(forward) => self.on_forward(now, not_before, &forward),
            NodeMessage::Applied { term } => self.on_applied(head, term),
            NodeMessage::HeldByAll { term, index } => {
                self.on_held_by_all(head.sender.id, term, index)
            }
            NodeMessage::RequestsWait(said) => {
                self.on_requests_wait(now, not_before.min(now), head.sender, &said);
            }
            NodeMessage::WantsLeave { term } => self.on_wants_leave(now, head, term),
            NodeMessage::Leave(ref leave) => self.on_leave(head.sender, leave),
            NodeMessage::SnapshotRequest(_)
            | NodeMessage::SnapshotChunk(_)
            | NodeMessage::NoSnapshot { .. }
            | NodeMessage::SnapshotNeeded { .. } => {
                self.on_snapshot_message(now, head.sender, message);
            }
            NodeMessage::Aggregate(ref said) => self.on_aggregate(now, said),
            NodeMessage::Configured(ref in_force) => self.on_configured(now, head, in_force),
            NodeMessage::Configure(_) | NodeMessage::InSystem(_) => {
                self.counters.unexpected_packets += 1
            }
            NodeMessage::Question { .. } | NodeMessage::Report(_) => {}
        }
    }

    fn on_applied(&mut self, head: &Head, term: Term) {
        if self.core.term() != term {
            return self.counters.unexpected_packets += 1;
        }
        self.counters.reports_received += 1;
        self.report_of(head.sender, head.applied);
        self.report_own();
    }

    fn count_wire_error(&mut self, from: SocketAddr, error: WireError) {
        match error {
            WireError::Mac => self.counters.bad_mac += 1,
            WireError::Version(version) => {
                self.counters.other_version += 1;
                self.noticed.other_version = Some((from, version));
            }
            _ => self.counters.bad_packets += 1,
        }
    }

    #[inline(always)]
    pub(super) fn on_raft(&mut self, now: Instant, head: &Head, message: Message) {
        let term = match message {
            Message::Ack { term, .. } => {
                self.counters.acks_received += 1;
                Some(term)
            }
            Message::Reject { term, .. } => Some(term),
            Message::RequestVote { .. } | Message::Vote { .. } => {
                self.hear_moved(head.sender);
                None
            }
            _ => None,
        };
        let core = &mut self.core;
        let (matched, rounds) = (core.match_index(head.sender.id), core.counters().rounds_answered);
        core.receive(now, head.sender, message);
        if core.counters().rounds_answered > rounds
            && let Message::Ack { round, .. } | Message::Reject { round, .. } = message
        {
            // Nothing else is a sign of life: what was recorded may come again at any time (HC11b, HC13).
            self.roster.heard(now, head.sender);
            let (newest, opened) = core.newest_round();
            self.hear_room(head);
            if self.disk.is_some() {
                self.watch_for_rollback(now, head.sender, &message);
            }
            if round == newest {
                self.record_span(Span::RoundTrip(head.sender.id), opened);
            }
        }
        let core = &mut self.core;
        let news = core.match_index(head.sender.id) > matched;
        self.counters.append_acks_received += u64::from(news && term.is_some());
        let reports = term == Some(core.term());
        if matches!(message, Message::Reject { .. }) {
            self.refused_an_append(now, head.sender.id);
        }
        self.drain_core(now, now);
        if reports {
            self.report_of(head.sender, head.applied);
            if !news {
                self.report_own();
            }
        }
    }

    /// HC4: how far a member applied, in its newest life: a learner's, where another life of its number has yet to lose its vote.
    pub(super) fn report_of(&mut self, sender: Member, applied: LogIndex) {
        let configuration = self.core.configuration();
        let mut all = configuration.learners.iter().chain(&configuration.voters);
        if all.find(|member| member.id == sender.id) == Some(&sender) {
            self.report_applied(sender, applied);
        }
    }

    /// Handles an append, fresh or parked before; returns its list of entries for further use.
    pub(super) fn on_append(
        &mut self,
        now: Instant,
        arrived: ParkedAppend<GroupConfig>,
    ) -> Vec<Entry<Request>> {
        self.aggregation.came = arrived.came;
        let entries = self.take_append(now, arrived);
        self.aggregation.came = None;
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
        if beyond && self.parked.covers(append.term, last, append.previous_index) {
            // It continues what is parked: no mismatch (HC1a). What is known to match answers for now.
            let rest = entries.iter().copied();
            let came = self.aggregation.came;
            self.parked.park(from, append, came, at, rest, configuration);
            self.answer_with_verified(now, at, from, append);
            self.want_missing(now, from, append.previous_index, &entries);
            return entries;
        }
        let present = self.present(append.previous_index, &entries);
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

    /// How many of the entries, from the first on, are in the log already or have their body here (HC1a).
    pub(super) fn present(&mut self, previous: LogIndex, entries: &[Entry<Request>]) -> usize {
        if planted::is(Plant::H27) {
            return entries.len();
        }
        let Self { core, store, found, .. } = self;
        found.clear();
        let (mut index, mut agrees) = (previous, true);
        // Requests mostly came here in the order in which they came to the leader.
        let mut next = store.next_waiting(None);
        let missing = entries.iter().position(|entry| {
            index = index.next();
            // Behind the first entry that differs the log will be cut, whatever a forged append says of later ones.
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
        let core = &self.core;
        let cut_at = append.previous_index.plus(present as u64);
        let cut_term = present.checked_sub(1).map_or(append.previous_term, |at| entries[at].term);
        // A refused append is not parked: its entries may be of another history.
        let fits = core.term() == append.term && core.last_index() >= cut_at;
        if !fits || (core.term_at(cut_at) != Some(cut_term) && cut_at > core.commit()) {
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
        let came = self.aggregation.came;
        self.parked.park(from, append, came, arrived, rest.iter().copied(), configuration);
        self.want_missing(now, from, cut_at, rest);
    }

    /// The round, the commit and the epoch of an append that cannot be taken yet, on what is known to match.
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
        if self.disk.is_some() {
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

    /// Bodies came: parked appends go on as if they came at this moment (HC1a).
    pub(super) fn unpark(&mut self, now: Instant) {
        while let Some(parked) = self.parked.take_ready(self.core.last_index()) {
            let previous = parked.append.previous_index;
            if !parked.entries.is_empty() && self.present(previous, &parked.entries) == 0 {
                // What was here when it was parked may have expired since.
                self.want_missing(now, parked.from, previous, &parked.entries);
                return self.parked.put_back(parked);
            }
            let entries = self.on_append(now, parked);
            self.parked.done(entries);
        }
    }

    /// Tries parked appends again, now and then: a body that they had may have expired. Without any, no body is missed.
    pub(super) fn check_parked(&mut self, now: Instant) {
        if self.parked.is_empty() {
            self.recovery.clear(&mut self.pool);
        } else if now >= self.parked_check {
            self.parked_check = now + CHECK_PARKED_EVERY;
            self.unpark(now);
        }
    }

    /// Bodies that travelled with their entries (mode `raft`).
    fn take_inline(&mut self, now: Instant, entries: &[Entry<Request>], bodies: &Bodies<'_>) {
        for (entry, body) in entries.iter().zip(bodies.iter()) {
            let (Some(key), Some(body)) = (key_of(entry), body) else { continue };
            self.take_inline_body(now, key, body);
        }
    }

    /// One of them, if it is the body of that name and not here yet.
    #[inline(always)]
    pub(super) fn take_inline_body(&mut self, now: Instant, key: BodyKey, body: &[u8]) {
        if self.store.find(&key).is_some() || body_hash(&self.keys.hash_key, body) != key.hash {
            return;
        }
        self.counters.body_bytes_copied += body.len() as u64;
        let origin = self.origin_of_recovered(now, &key);
        if self.store.insert_copy(key, origin, body, false, &mut self.pool) {
            return;
        }
        if let Some(body) = self.pool.copy(body).or_else(|| {
            self.store.evict_kept(&mut self.pool);
            self.pool.copy(body)
        }) {
            self.take_body(now, key, body);
        }
    }

    pub(super) fn mark_inline(&self, entries: &mut [Entry<Request>]) {
        if self.settings.mode != Mode::Raft {
            return;
        }
        for entry in entries {
            if let Payload::Command(request) = &mut entry.payload {
                request.inline = is_inline(request.len);
            }
        }
    }
}

/// How often parked appends are tried again.
const CHECK_PARKED_EVERY: Instant = Instant::from_millis(10);

/// Whether mode `raft` sends a body of this length inside its append.
pub(super) fn is_inline(len: u32) -> bool {
    len as usize <= super::ordering::INLINE_MAX
}

/// The body that an entry names.
pub(super) fn key_of(entry: &Entry<Request>) -> Option<BodyKey> {
    match entry.payload {
        Payload::Command(request) => Some(BodyKey { id: request.id, hash: request.hash }),
        Payload::NoOp | Payload::Configuration => None,
    }
}
