//! Parses and authenticates messages from other nodes, and routes each to its handler (design HC11, HC13).

use core::net::SocketAddr;

use r2p2::Instant;
use raft_core::ids::NodeId;

use crate::replica::{Arrival, Replica, Stage};
use crate::wire::{
    self, Frequent, Head, MacKey, NodeMessage, PACKET_MAX, Packet, Rejected, WireError,
};

/// How far a message is authenticated.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Verified {
    /// The parser checks it, if the cluster has a key.
    NotYet,
    ByFirstKey,
    BySecondKey,
}

impl Replica {
    #[inline(always)]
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
        let Some(mut buffer) = self.replication.clear_text.take() else {
            // The buffer holds the half that has completed this message.
            return self.open_into(now, arrival, &mut [0; PACKET_MAX]);
        };
        self.open_into(now, arrival, &mut buffer);
        self.replication.clear_text = Some(buffer);
    }

    fn open_into(&mut self, now: Instant, arrival: &Arrival<'_>, buffer: &mut Packet) {
        let verifier = self.keys.verifier_mut();
        match verifier.open(now, arrival.bytes, buffer) {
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

    /// Chooses the handler by the kind that the packet claims. Each handler parses and authenticates it.
    #[inline(always)]
    fn receive_message(&mut self, now: Instant, arrival: &Arrival<'_>, verified: Verified) {
        match Frequent::of(arrival.bytes) {
            Some(Frequent::Ack) => self.receive_ack(now, arrival, verified),
            Some(Frequent::Append) => self.receive_append(now, arrival, verified),
            Some(Frequent::Aggregate) => self.receive_aggregate(now, arrival, verified),
            None => self.receive_other(now, arrival, verified),
        }
    }

    /// The key under which the parser must check a message.
    #[inline(always)]
    pub(super) fn parser_key(&self, verified: Verified) -> Option<&MacKey> {
        self.encoder.key().filter(|_| verified == Verified::NotYet)
    }

    #[inline(never)]
    fn receive_other(&mut self, now: Instant, arrival: &Arrival<'_>, verified: Verified) {
        let (bytes, by_second) = (arrival.bytes, verified == Verified::BySecondKey);
        // These are frequent, and would otherwise have their MAC checked twice.
        if wire::is_about_reads(bytes) && self.receive_notice(now, arrival, verified) {
            return;
        }
        match wire::parse(bytes, self.parser_key(verified)) {
            Ok((ref head, ref message)) => {
                self.on_node_message(now, arrival, head, message, by_second);
            }
            Err(error) => self.on_wire_error(now, arrival, verified, error),
        }
    }

    /// Handles a packet that the parser has refused. It may still be valid under another key, or be a notice.
    #[cold]
    pub(super) fn on_wire_error(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
        verified: Verified,
        error: WireError,
    ) {
        match error {
            // Only a parser with a key reports this, so an opened message does not come back here.
            WireError::Mac => self.open_message(now, arrival),
            WireError::Kind(_) if self.receive_notice(now, arrival, verified) => {}
            error => self.count_wire_error(arrival.from, error),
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
        let is_own = head.sender.id == self.settings.me;
        match *message {
            NodeMessage::Report(report) if !is_own => return self.on_report(now, head, &report),
            NodeMessage::Question { nonce } if !is_own => {
                return self.on_question(now, head, nonce, arrival);
            }
            _ => {}
        }
        if self.hear_member(head, arrival).is_none() {
            return self.on_stranger(now, arrival);
        }
        self.membership.set_sender(head.sender.id, from);
        match *message {
            NodeMessage::Raft(message) if by_second => self.on_raft_by_second(now, head, message),
            NodeMessage::Raft(message) => self.on_raft(now, head, message),
            NodeMessage::BodyRequest { question, list } => {
                for wanted in list.iter() {
                    self.give_body(now, head.sender, &question, &wanted);
                }
            }
            NodeMessage::NoBody { question, wanted } => {
                self.on_no_body(now, head, &question, &wanted)
            }
            NodeMessage::BodyChunk(chunk) => self.on_chunk(now, head.sender.id, &chunk),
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
            NodeMessage::Configured(ref in_force) => self.on_configured(now, head, in_force),
            NodeMessage::Configure(_) | NodeMessage::InSystem(_) => {
                self.counters.unexpected_packets += 1
            }
            // These were routed before.
            NodeMessage::Append { .. }
            | NodeMessage::Aggregate(_)
            | NodeMessage::Question { .. }
            | NodeMessage::Report(_) => {}
        }
    }

    /// Counts a message for which [`Self::hear_member`] has failed. It is this node's own, comes from a wrong address
    /// or another cluster, or arrives before this node is in a cluster.
    #[cold]
    pub(super) fn on_stranger(&mut self, now: Instant, arrival: &Arrival<'_>) {
        let Some(head) = wire::head_of(arrival.bytes) else { return };
        if head.sender.id == self.settings.me {
            return self.counters.own_packets += 1;
        }
        self.membership.hear_protocol(&head);
        let is_member = self.membership.stage() == Stage::Member;
        if is_member && head.cluster_id == self.membership.cluster_id() {
            return self.note_wrong_address(now, head.sender.id, arrival.from);
        }
        self.ask_unlisted_member(now, &head, arrival.from);
        if is_member && Frequent::of(arrival.bytes) == Some(Frequent::Append) {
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

    /// Notes the protocol level and log time in a message's header. Returns `None` if the sender is not another member.
    #[inline(always)]
    pub(in crate::replica) fn hear_member(
        &mut self,
        head: &Head,
        arrival: &Arrival<'_>,
    ) -> Option<()> {
        let is_member = self.membership.stage() == Stage::Member
            && head.sender.id != self.settings.me
            && head.cluster_id == self.membership.cluster_id();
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
