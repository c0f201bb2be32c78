//! Passes acknowledgements and the other messages without entries to the Raft core, and notes what they say about
//! their sender (design HC4, HC9b).

use r2p2::Instant;
use raft_core::ids::Member;
use raft_core::message::Message;

use super::messages::Verified;
use crate::replica::{Arrival, Replica};
use crate::spans::Span;
use crate::wire::{self, Ack, Head};

impl Replica {
    /// Handles a packet that claims to be an acknowledgement.
    #[inline(never)]
    pub(super) fn receive_ack(&mut self, now: Instant, arrival: &Arrival<'_>, verified: Verified) {
        let (head, ack) = match wire::parse_ack(arrival.bytes, self.parser_key(verified)) {
            Ok(parsed) => parsed,
            Err(error) => return self.on_wire_error(now, arrival, verified, error),
        };
        if self.hear_member(&head, arrival).is_none() {
            return self.on_stranger(now, arrival);
        }
        let Ack { term, index, round, .. } = ack;
        let effect = self.core.receive_ack(now, head.sender, term, index, round);
        let counters = &mut self.counters;
        counters.acks_received = counters.acks_received.wrapping_add(1);
        counters.append_acks_received =
            counters.append_acks_received.wrapping_add(effect.is_news.into());
        if effect.answers_new_round {
            self.on_round_answer(now, head.sender, head.state_hash, ack.into());
        }
        if self.core.has_output() || self.is_rewrap_due(now) {
            self.drain_outputs(now, now);
        }
        self.follow_commit();
        if effect.is_current {
            self.report_applied(head.sender, head.applied);
        }
        if !effect.is_news && term == self.core.term() {
            self.report_own();
        }
        if effect.answers_new_round && verified == Verified::BySecondKey {
            // K3: the sender may not have switched keys yet.
            self.consider_rewrap(now);
        }
    }

    /// Handles a message of an election, or the rejection of an append.
    pub(in crate::replica) fn on_raft(&mut self, now: Instant, head: &Head, message: Message) {
        if matches!(message, Message::RequestVote { .. } | Message::Vote { .. }) {
            self.hear_moved(head.sender);
        }
        let rounds = self.core.counters().rounds_answered;
        self.core.receive(now, head.sender, message);
        if self.core.counters().rounds_answered > rounds {
            self.on_round_answer(now, head.sender, head.state_hash, message);
        }
        let Message::Reject { term, .. } = message else { return self.drain_core(now, now) };
        let is_of_term = term == self.core.term();
        self.refused_an_append(now, head.sender.id);
        self.drain_core(now, now);
        if is_of_term {
            self.report_of(head.sender, head.applied);
            self.report_own();
        }
    }

    /// Only an answer to a new round shows that a member is alive. Anything else may be a replay (HC11b, HC13).
    #[cold]
    fn on_round_answer(&mut self, now: Instant, from: Member, state_hash: u64, answer: Message) {
        let (Message::Ack { round, .. } | Message::Reject { round, .. }) = answer else { return };
        self.membership.hear_round_answer(now, from);
        let (newest, opened) = self.core.newest_round();
        self.hear_space(from.id, state_hash);
        if self.storage.is_on_disk() {
            self.watch_for_rollback(now, from, &answer);
        }
        if round == newest {
            self.record_span(Span::RoundTrip(from.id), opened);
        }
    }
}
