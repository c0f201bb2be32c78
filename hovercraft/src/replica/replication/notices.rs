//! Sends and routes the messages that are not a [`NodeMessage`](wire::NodeMessage): notices, and halves of messages.

use core::time::Duration;

use r2p2::Instant;
use raft_core::ids::{NodeId, NodeSet};

use super::messages::Verified;
use crate::log_time::micros;
use crate::replica::{Arrival, Replica};
use crate::wire::{self, FULL_LINK, Half, Head, Notice, PACKET_MAX, SPLIT_PROBES, TIMED_PROBES};

/// HC13: a notice that is older than this may be a replay.
const RECENT: Duration = Duration::from_secs(3);

fn is_recent(head: &Head, now_us: u64) -> bool {
    now_us.saturating_sub(head.log_time_us) <= micros(RECENT)
}

impl Replica {
    /// Sends a notice, unless the node runs a release that does not know it.
    pub(in crate::replica) fn send_notice(&mut self, now: Instant, to: NodeId, notice: Notice) {
        let to = self.membership.that_understand(notice.level(), NodeSet::only(to));
        if !to.is_empty() {
            let mut packet = [0; PACKET_MAX];
            let len = self.encoder.notice(&mut packet, &self.head(now), notice);
            self.outbox.whole_to_nodes(to, &packet[..len]);
        }
    }

    /// Handles a notice or a half. Returns false for any other packet.
    #[inline(never)]
    pub(super) fn receive_notice(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
        verified: Verified,
    ) -> bool {
        let (bytes, key) = (arrival.bytes, self.parser_key(verified));
        if let Some((head, notice)) = wire::parse_notice(bytes, key) {
            if self.hear_member(&head, arrival).is_none() || !self.on_notice(now, &head, notice) {
                self.counters.unexpected_packets += 1;
            }
            return true;
        }
        let Some((head, half)) = wire::parse_half(bytes, key) else {
            return false;
        };
        if self.hear_member(&head, arrival).is_some() {
            self.on_half(now, arrival, &head, &half);
        } else {
            self.counters.unexpected_packets += 1;
        }
        true
    }

    /// Returns whether the notice was expected.
    fn on_notice(&mut self, now: Instant, head: &Head, notice: Notice) -> bool {
        let from = head.sender.id;
        let is_recent = is_recent(head, self.log_time_us(now));
        match notice {
            Notice::SnapshotPending(stream) => return self.on_snapshot_pending(now, from, stream),
            Notice::CatchingUp(term, needs)
                if is_recent && term == self.core.term() && self.leads() =>
            {
                self.on_catching_up(now, head.sender, needs);
            }
            Notice::Counted { term, voters, is_stuck } if is_recent => {
                self.on_counted(now, (from, term), voters, is_stuck);
            }
            Notice::Probe { number: FULL_LINK, .. } if is_recent => self.on_full_link(now),
            Notice::Probe { number, .. } if number >= TIMED_PROBES => {
                self.on_link_probe(now, from, number);
            }
            Notice::Probe { number: SPLIT_PROBES.., is_long: false, is_narrow } => {
                match is_narrow {
                    _ if !is_recent => return false,
                    true => self.on_blocked_path(now, from),
                    false => self.on_offer(now, from),
                }
            }
            Notice::Probe { number, is_long, is_narrow } => {
                self.on_probe(now, from, (number, is_long), is_narrow && is_recent);
            }
            Notice::TimedEcho { number, arrival_us } => {
                self.on_link_echo(now, from, number, Some(arrival_us));
            }
            Notice::Echo { number, .. } if number >= TIMED_PROBES => {
                self.on_link_echo(now, from, number, None);
            }
            Notice::Echo { number, is_long } => self.on_echo(now, from, number, is_long),
            Notice::Relay(term, host) if is_recent && term == self.core.term() => {
                self.on_relay(now, from, host);
            }
            Notice::RolledBack(notice) => return self.on_rolled_back(now, head.sender, notice),
            Notice::Holds(step) => self.note_promise(head.sender, step),
            Notice::Clock { term, date_us } if is_recent && term == self.core.term() => {
                self.on_clock(now, from, date_us);
            }
            Notice::ReadQuery(number) => self.on_read_query(now, from, number),
            Notice::ReadReply(reply) => self.on_read_reply(now, head, reply),
            Notice::RetryQuery(query) => self.on_retry_query(now, from, query),
            Notice::RetryReply(query, occupancy) => {
                self.on_retry_reply(now, from, query, occupancy)
            }
            Notice::CatchingUp(..)
            | Notice::Clock { .. }
            | Notice::Counted { .. }
            | Notice::Relay(..) => return false,
        }
        true
    }

    fn on_half(&mut self, now: Instant, arrival: &Arrival<'_>, head: &Head, half: &Half<'_>) {
        let (from, mut message) = ((head.sender, arrival.not_before), [0; PACKET_MAX]);
        let Some((len, not_before)) = self.replication.joiner.join(from, half, &mut message) else {
            return;
        };
        // Only long messages are split, and no half is that long. This check therefore rules out recursion.
        if len <= wire::PATH_MIN {
            return self.counters.bad_packets += 1;
        }
        self.receive_node(now, &Arrival { not_before, bytes: &message[..len], ..*arrival });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_with_any_log_time_is_judged() {
        let judge = |log_time_us| is_recent(&Head { log_time_us, ..Head::default() }, 5_000_000);
        assert_eq!([0, 1_999_999, 2_000_000, u64::MAX].map(judge), [false, false, true, true]);
    }
}
