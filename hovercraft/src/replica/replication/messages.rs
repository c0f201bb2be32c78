//! Parses and authenticates messages from other nodes, and routes each to its handler (design HC11, HC13).

use core::net::SocketAddr;

use r2p2::Instant;
use raft_core::ids::NodeId;
use raft_core::message::Message;

use crate::parked::{Came, ParkedAppend};
use crate::replica::{Arrival, Replica, Stage};
use crate::spans::Span;
use crate::wire::{self, Head, MacKey, NodeMessage, PACKET_MAX, Rejected, WireError};

/// How far a message is authenticated.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Verified {
    /// The parser checks it, if the cluster has a key.
    NotYet,
    ByFirstKey,
    BySecondKey,
}

impl Replica {
    #[inline(never)]
    pub(in crate::replica) fn receive_node(&mut self, now: Instant, arrival: &Arrival<'_>) {
        if self.keys.verifier().leaves_to_parser(arrival.bytes) {
            self.receive_message(now, arrival, Verified::NotYet);
        } else {
            self.open_message(now, arrival);
        }
    }

    /// Handles a message that is encrypted, or is not under the first key.
    #[inline(never)]
    fn open_message(&mut self, now: Instant, arrival: &Arrival<'_>) {
        let (verifier, mut copy) = (self.keys.verifier(), [0; PACKET_MAX]);
        match verifier.open(arrival.bytes, &mut copy) {
            Ok(opened) => {
                let is_clear = !opened.was_encrypted && verifier.expects_encryption();
                self.intake.access_counters().peers_in_clear_text += u64::from(is_clear);
                self.counters.second_key += u64::from(opened.by_second);
                let by =
                    if opened.by_second { Verified::BySecondKey } else { Verified::ByFirstKey };
                self.receive_message(now, &Arrival { bytes: opened.bytes, ..*arrival }, by);
            }
            Err(Rejected::Invalid(error)) => self.count_wire_error(arrival.from, error),
            Err(Rejected::NotEncrypted) => self.intake.access_counters().peers_not_encrypted += 1,
        }
    }

    /// Each caller gets its own copy, so that the parser's key is known when it is compiled.
    #[inline(always)]
    fn receive_message(&mut self, now: Instant, arrival: &Arrival<'_>, verified: Verified) {
        if verified == Verified::BySecondKey
            || self.receive_fast_message(now, arrival, verified).is_none()
        {
            self.receive_general_message(now, arrival, verified);
        }
    }

    /// The key under which the parser must check a message.
    #[inline(always)]
    pub(super) fn parser_key(&self, verified: Verified) -> Option<&MacKey> {
        self.encoder.key().filter(|_| verified == Verified::NotYet)
    }

    #[inline(never)]
    fn receive_general_message(&mut self, now: Instant, arrival: &Arrival<'_>, verified: Verified) {
        let (bytes, by_second) = (arrival.bytes, verified == Verified::BySecondKey);
        // These are frequent, and would otherwise have their MAC checked twice.
        if wire::is_about_reads(bytes) && self.receive_notice(now, arrival, verified) {
            return;
        }
        match wire::parse(bytes, self.parser_key(verified)) {
            Ok((ref head, ref message)) => {
                self.on_node_message(now, arrival, head, message, by_second);
            }
            // Only a parser with a key reports this, so an opened message does not come back here.
            Err(WireError::Mac) => self.open_message(now, arrival),
            Err(WireError::Kind(_)) if self.receive_notice(now, arrival, verified) => {}
            Err(error) => self.count_wire_error(arrival.from, error),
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
            _ => self.membership.hear_protocol(head),
        }
        if self.membership.stage() != Stage::Member
            || head.cluster_id != self.membership.cluster_id()
        {
            return self.on_other_cluster(now, from, head, message);
        }
        if self.is_from_wrong_address(head, from) {
            return self.note_wrong_address(now, head.sender.id, from);
        }
        self.heard.hear(head.log_time_us);
        self.membership.set_sender(head.sender.id, from);
        match *message {
            NodeMessage::Raft(message) if by_second => self.on_raft_by_second(now, head, message),
            NodeMessage::Raft(message) => self.on_raft(now, head, message),
            NodeMessage::Append { append, entries, configuration, bodies } => {
                self.heard.hear_leader(append.term, head.log_time_us);
                self.membership.hear_leader(head, from, &append);
                let configuration = configuration.map(wire::configuration::decode).transpose();
                let Ok(configuration) = configuration else {
                    return self.counters.bad_packets += 1;
                };
                let mut scratch = core::mem::take(&mut self.replication.scratch);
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
                    // HC3c: if this process was paused, the packet arrived long before it was read.
                    arrived: not_before.min(now),
                    entries: scratch,
                    configuration,
                };
                self.replication.scratch = self.on_append(now, arrived);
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
            NodeMessage::Forward(forward) => {
                self.on_forward(now, not_before, head.sender.id, &forward)
            }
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

    /// Handles a message from another cluster, or one that arrives before this node is in a cluster.
    #[inline(always)]
    fn on_other_cluster(
        &mut self,
        now: Instant,
        from: SocketAddr,
        head: &Head,
        message: &NodeMessage<'_>,
    ) {
        self.ask_unlisted_member(now, head, from);
        if self.membership.stage() == Stage::Member && matches!(message, NodeMessage::Append { .. })
        {
            self.replication.other_leader = Some((head.sender.id, head.cluster_id));
        }
        self.counters.other_cluster += 1;
    }

    fn count_wire_error(&mut self, from: SocketAddr, error: WireError) {
        match error {
            WireError::Mac => self.counters.bad_mac += 1,
            WireError::Version(version) => {
                self.counters.other_version += 1;
                self.replication.other_version = Some((from, version));
            }
            _ => self.counters.bad_packets += 1,
        }
    }

    #[inline(always)]
    pub(in crate::replica) fn on_raft(&mut self, now: Instant, head: &Head, message: Message) {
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
            // Only an answer to a new round shows that a member is alive. Anything else may be a replay (HC11b, HC13).
            self.membership.hear_round_answer(now, head.sender);
            let (newest, opened) = core.newest_round();
            self.hear_space(head);
            if self.storage.is_on_disk() {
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

    /// Notes the protocol level and log time in a message's header. Returns `None` if the sender is not another member.
    #[inline(always)]
    pub(in crate::replica) fn hear_member(
        &mut self,
        head: &Head,
        arrival: &Arrival<'_>,
    ) -> Option<()> {
        let is_member =
            head.sender.id != self.settings.me && head.cluster_id == self.membership.cluster_id();
        (is_member && !self.is_from_wrong_address(head, arrival.from)).then(|| {
            self.membership.hear_protocol(head);
            self.heard.hear(head.log_time_us);
        })
    }

    /// The last peer that used another version of the messages between nodes, and that version. Its messages are
    /// dropped.
    #[must_use]
    pub fn other_version(&self) -> Option<(SocketAddr, u8)> {
        self.replication.other_version
    }

    /// The leader of another cluster that sends appends to this node, and the ID of that cluster. `None` while this
    /// node has a leader.
    #[must_use]
    pub fn other_leader(&self) -> Option<(NodeId, u64)> {
        self.replication.other_leader.filter(|_| self.core.leader().is_none())
    }
}
