//! Holds back messages until the writes that they depend on are durable (design HC1c, HC11d).
//!
//! Invariants:
//! - H1. Held messages are sent in their original order. Direct acknowledgements that are released together are merged.
//!   An aggregator gets every acknowledgement, because it checks only the index in the current one for a quorum.
//! - H2. A round is answered at once, up to the durable index. A slow disk therefore delays commits, but deposes no
//!   leader.
//! - H3. An aggregator counts the leader implicitly, so appends through an aggregator wait for the leader's disk. If
//!   that disk stalls, they are sent directly.

use std::collections::VecDeque;

use planted::Plant;
use r2p2::Instant;
use raft_core::ids::{NodeSet, Round, Seq, Term};
use raft_core::message::{Append, Message};

use crate::replica::Replica;
use crate::replica::replication::Route;

/// The maximum number of held messages. Further ones are dropped, as if the network had lost them.
const HELD_MAX: usize = 4_096;

/// The held messages, each with the sequence number of the write that it waits for.
#[derive(Clone, Debug, Default)]
pub(super) struct Held {
    messages: VecDeque<(Seq, Route, Message)>,
    /// Bounded by the window of appends in flight.
    appends: VecDeque<(Seq, NodeSet, Append)>,
    /// The last round that was answered early (H2).
    answered: (Term, Round),
}

impl Held {
    /// H1.
    fn next_message(&mut self, durable: Seq) -> Option<(Route, Message)> {
        let (_, route, mut message) = self.messages.pop_front_if(|held| held.0 <= durable)?;
        while let Some(&(needs, also, later)) = self.messages.front()
            && (needs <= durable && also == route && matches!(route, Route::Node(_)))
            && says_all_of(later, message)
        {
            self.messages.pop_front();
            message = later;
        }
        Some((route, message))
    }
}

fn says_all_of(later: Message, message: Message) -> bool {
    let (
        Message::Ack { term, index, round, .. },
        Message::Ack { term: of, index: to, round: by, .. },
    ) = (later, message)
    else {
        return false;
    };
    term == of && index >= to && round >= by
}

impl Replica {
    /// Sends a message as soon as the write `needs` is durable.
    #[inline(never)]
    pub(in crate::replica) fn send_when_durable(
        &mut self,
        now: Instant,
        route: Route,
        message: Message,
        needs: Seq,
    ) {
        let early =
            if matches!(message, Message::Ack { .. }) { Plant::R1 } else { Plant::Hc11dEarly };
        let waits = needs > Seq::ZERO && !planted::is(early);
        let Some(held) = self.storage.disk.as_mut().map(|disk| &mut disk.held).filter(|_| waits)
        else {
            return self.send_durable(now, route, &message);
        };
        if held.messages.len() < HELD_MAX {
            held.messages.push_back((needs, route, message));
        } else {
            self.outbox.dropped += 1;
        }
        let durable = self.core.durable();
        if let (Route::Node(_), Message::Ack { epoch, term, index, round }) = (route, message)
            && (term, round) > held.answered
            && self.core.needs(durable) == Seq::ZERO
        {
            held.answered = (term, round);
            self.send_durable(
                now,
                route,
                &Message::Ack { epoch, term, index: index.min(durable), round },
            );
        }
    }

    fn send_durable(&mut self, now: Instant, route: Route, message: &Message) {
        let mut head = self.head(now);
        head.state_hash |= self.space_on_wire();
        if matches!(route, Route::Switch(..)) && !planted::is(Plant::Hc1cApplied) {
            // A leader assumes that a voter has stored every entry that the aggregator reports as applied by it.
            head.applied = head.applied.min(self.core.durable());
        }
        if let (Route::Node(id), Message::RequestVote { .. }) = (route, message)
            && let Some(at) = self.elsewhere(id)
        {
            self.send_message(Route::Address(at), head, message, Seq::ZERO);
        }
        self.send_message(route, head, message, Seq::ZERO);
    }

    /// Sends an append while an aggregator is in use: at once, or when its entries are durable (H3).
    #[inline(never)]
    pub(in crate::replica) fn append_when_durable(
        &mut self,
        now: Instant,
        to: NodeSet,
        append: Append,
    ) {
        let needs = self.core.needs(append.last_index());
        let waits = needs > Seq::ZERO && !planted::is(Plant::Hc1cSwitch);
        let stalls = self.disk_stalls(now);
        match self.storage.disk.as_mut().filter(|_| waits) {
            None => self.route_append(now, to, append, Seq::ZERO),
            Some(_) if stalls => self.send_append(now, to, append, Seq::ZERO),
            Some(disk) if append.count > 0 => disk.held.appends.push_back((needs, to, append)),
            Some(_) => {
                // Every follower would reject a heartbeat that refers to entries which are still held.
                let previous = append.previous_index.min(self.core.commit());
                self.send_append(
                    now,
                    to,
                    self.core.append_after(previous, 0, append.answer),
                    Seq::ZERO,
                );
            }
        }
    }

    /// Sends the messages that waited for writes up to `durable`.
    pub(super) fn release_held(&mut self, now: Instant, durable: Seq) {
        while let Some((route, message)) =
            self.storage.disk.as_mut().and_then(|disk| disk.held.next_message(durable))
        {
            self.send_durable(now, route, &message);
        }
        while let Some((to, append)) = self.next_append(|needs| needs <= durable) {
            self.route_append(now, to, append, Seq::ZERO);
        }
    }

    /// Sends all held appends directly, because this node's disk has stalled (H3).
    pub(super) fn send_held_appends_directly(&mut self, now: Instant) {
        while let Some((to, append)) = self.next_append(|_| true) {
            self.replication.restart_commit_timer(now);
            self.send_append(now, to, append, Seq::ZERO);
        }
    }

    fn next_append(&mut self, is_due: impl Fn(Seq) -> bool) -> Option<(NodeSet, Append)> {
        loop {
            let (_, to, append) =
                self.storage.disk.as_mut()?.held.appends.pop_front_if(|held| is_due(held.0))?;
            let core = &self.core;
            if self.leads()
                && core.term() == append.term
                && append.previous_index.next() >= core.first_index()
            {
                return Some((to, Append { commit: core.commit(), ..append }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raft_core::ids::{LogIndex, NodeId};

    use super::*;

    #[test]
    fn h1_acknowledgements_that_leave_together_are_one_unless_that_says_less() {
        let ack = |(term, index)| Message::Ack {
            epoch: LogIndex::ZERO,
            term: Term::from_wire(term),
            index: LogIndex::from_wire(index),
            round: Round::ZERO,
        };
        let mut held = Held::default();
        for (needs, said) in (1..).zip([(1, 1), (1, 2), (1, 5), (1, 4), (2, 6), (2, 7)]) {
            held.messages.push_back((
                Seq::from_wire(needs),
                Route::Node(NodeId::default()),
                ack(said),
            ));
        }
        let mut up_to = |durable| -> Vec<Message> {
            core::iter::from_fn(|| Some(held.next_message(Seq::from_wire(durable))?.1)).collect()
        };
        assert_eq!(up_to(0), []);
        assert_eq!(up_to(2), [ack((1, 2))]);
        assert_eq!(up_to(6), [(1, 5), (1, 4), (2, 7)].map(ack));
    }
}
