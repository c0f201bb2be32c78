//! The usual messages of a member: an acknowledgement, and an append that continues the log with requests whose bodies are here.
//!
//! `nodes.rs` makes of a packet one of 25 kinds, and of an append what could be parked. These go from their bytes to the core. U1 and U2 of
//! `usual.rs` hold.

use r2p2::Instant;
use raft_core::entry::Entry;

use super::{Arrival, Life, Replica};
use crate::entry::Request;
use crate::parked::Came;
use crate::wire::{self, Head};

impl Replica {
    /// `None` for what is not usual.
    #[inline(always)]
    pub(super) fn receive_usual_message(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
    ) -> Option<()> {
        if !self.short_way || self.life != Life::Member {
            return None;
        }
        if self.leads() {
            let (head, ack) = wire::parse_ack(arrival.bytes, self.encoder.key())?;
            self.hear_member(&head)?;
            self.on_raft(now, &head, ack);
            return Some(());
        }
        let mut entries = core::mem::take(&mut self.scratch);
        let taken = self.receive_requests(now, arrival, &mut entries);
        self.scratch = entries;
        taken
    }

    #[inline(always)]
    fn receive_requests(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
        entries: &mut Vec<Entry<Request>>,
    ) -> Option<()> {
        let (head, append) = wire::parse_requests(arrival.bytes, self.encoder.key(), entries)?;
        let continues =
            append.term == self.core.term() && append.previous_index <= self.core.last_index();
        if !continues || self.present(append.previous_index, entries) < entries.len() {
            return None;
        }
        self.hear_member(&head)?;
        self.heard.hear_leader(append.term, head.log_time_us);
        self.senders.hear_leader(&head, arrival.from, &append);
        self.mark_inline(entries);
        self.aggregation.came = Came::of(arrival.from, head.way, &append);
        self.feed(now, arrival.not_before.min(now), head.sender, append, entries, None);
        self.aggregation.came = None;
        Some(())
    }

    /// What every message tells, if it is another member's.
    #[inline(always)]
    fn hear_member(&mut self, head: &Head) -> Option<()> {
        (head.sender.id != self.settings.me && head.cluster_id == self.cluster_id).then(|| {
            self.senders.protocols.hear(head);
            self.heard.hear(head.log_time_us);
        })
    }
}
