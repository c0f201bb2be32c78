//! A Rust model of the BPF offload program. It reads packets with the replica's own parser.

use core::net::SocketAddr;

use planted::Plant;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::{Incarnation, LogIndex, Member, NodeId};
use raft_core::message::{Append, Message};

use super::{Mandate, name, peer};
use crate::entry::{EntryKind, Request};
use crate::store::BodyKey;
use crate::wire::{self, Encoder, Entries, Head, NodeMessage, PACKET_MAX, Way};

/// The byte of an append that says whether it wants an answer.
const ANSWER_AT: usize = 15;

/// What becomes of a packet.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum Verdict {
    /// It goes on to the socket.
    Passes,
    /// It is in the ring.
    Kept,
    /// It is in the ring, and answered.
    Acknowledged {
        /// What goes to its sender.
        ack: Vec<u8>,
        /// Whether the ring's packets also go to the socket, because one carries a commit notification.
        wakes: bool,
    },
}

/// The model of the offload program. Between [`Self::look`] and [`Self::answer`], the replica may do anything, as if it
/// ran on another core.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Deputy {
    mandate: Option<Box<Mandate>>,
    ring: Vec<(SocketAddr, Vec<u8>)>,
    ring_max: usize,
    at_hand: Option<(SocketAddr, Vec<u8>, Verdict)>,
}

impl Deputy {
    /// Creates a model without offload state, whose ring holds `ring_max` packets.
    #[must_use]
    pub fn new(ring_max: usize) -> Self {
        Self { mandate: None, ring: Vec::new(), ring_max, at_hand: None }
    }

    /// Lends the offload state at the end of a loop iteration. It is ignored while a packet is being processed.
    pub fn lend(&mut self, mandate: Mandate) {
        if self.at_hand.is_none() {
            self.mandate = Some(Box::new(mandate));
        }
    }

    /// Revokes the offload state at the start of a loop iteration. Returns the stored packets, oldest first.
    pub fn recall(&mut self) -> Vec<(SocketAddr, Vec<u8>)> {
        if !planted::is(Plant::E2) {
            self.mandate = None;
        }
        core::mem::take(&mut self.ring)
    }

    /// What it has kept.
    #[must_use]
    pub fn ring(&self) -> &[(SocketAddr, Vec<u8>)] {
        &self.ring
    }

    /// Whether a packet is being processed.
    #[must_use]
    pub fn is_looking(&self) -> bool {
        self.at_hand.is_some()
    }

    /// Inspects a packet. Returns `true` if it is to be stored, in which case processing continues with
    /// [`Self::answer`]. Otherwise the packet passes.
    pub fn look(&mut self, from: SocketAddr, bytes: &[u8]) -> bool {
        let has_room = self.ring.len() < self.ring_max || planted::is(Plant::E4);
        let mandate = self.mandate.as_mut().filter(|_| has_room && self.at_hand.is_none());
        let verdict = mandate.and_then(|mandate| mandate.judge(from, bytes));
        let Some(verdict) = verdict else { return false };
        let mut bytes = bytes.to_vec();
        bytes[ANSWER_AT] = 0;
        self.at_hand = Some((from, bytes, verdict));
        true
    }

    /// Stores the current packet, unless the offload state was revoked since it was inspected.
    pub fn answer(&mut self) -> Verdict {
        let in_force = self.mandate.is_some() || planted::is(Plant::Hc17Late);
        let Some((from, bytes, verdict)) = self.at_hand.take().filter(|_| in_force) else {
            return Verdict::Passes;
        };
        let pruned = planted::is(Plant::E3) && verdict == Verdict::Kept;
        if self.ring.len() < self.ring_max && !pruned {
            self.ring.push((from, bytes));
        }
        verdict
    }
}

impl Mandate {
    fn judge(&mut self, from: SocketAddr, bytes: &[u8]) -> Option<Verdict> {
        let (head, message) = wire::parse(bytes, None).ok()?;
        let (epoch, term, round) = match message {
            NodeMessage::Raft(Message::Ack { epoch, term, round, .. }) => (epoch, term, round),
            NodeMessage::Append { append, .. } => (append.epoch, append.term, append.round),
            _ => return None,
        };
        let Member { id, incarnation } = head.sender;
        let bears = [head.cluster_id, epoch.to_wire(), term.to_wire(), round.to_wire()];
        let is_ours = bears == [self.cluster_id, self.epoch, self.term, self.round]
            && head.way == Way::Direct
            && from.is_ipv4()
            && self.peers[id.place()] == peer(incarnation.to_wire(), from);
        match message {
            NodeMessage::Raft(Message::Ack { index, .. }) if is_ours && self.leads == 1 => {
                self.count(id, index.to_wire())
            }
            NodeMessage::Append { append, entries, bodies, .. }
                if is_ours && self.leads == 0 && bodies.is_empty() =>
            {
                self.acknowledge(&append, &entries)
            }
            _ => None,
        }
    }

    fn count(&mut self, id: NodeId, index: u64) -> Option<Verdict> {
        let bit = 1 << id.number();
        if self.lacking == 0 || index <= self.commit || self.counted & bit != 0 {
            return Some(Verdict::Kept);
        }
        self.counted |= bit;
        self.lacking -= 1;
        (self.lacking > 0).then_some(Verdict::Kept)
    }

    fn acknowledge(&mut self, append: &Append, entries: &Entries<'_>) -> Option<Verdict> {
        let Append { epoch, term, round, .. } = *append;
        let index = append.last_index();
        let continues = (append.previous_index.to_wire() == self.last || planted::is(Plant::E5))
            && append.previous_term == term
            && append.first_of_term.to_wire() == self.first_of_term;
        if !continues || !append.answer || entries.is_empty() || index.to_wire() > self.last_max {
            return None;
        }
        if planted::is(Plant::E1) {
            self.last = index.to_wire();
        }
        if !entries.iter().all(|entry| entry.term == term && self.holds(&entry)) {
            return None;
        }
        self.last = index.to_wire();
        let [log_time_us, incarnation, applied, state_hash] = self.signature;
        let id = NodeId::new(u8::try_from(self.id).ok()?)?;
        let head = Head {
            way: Way::Direct,
            sender: Member { id, incarnation: Incarnation::from_wire(incarnation) },
            cluster_id: self.cluster_id,
            log_time_us,
            applied: LogIndex::from_wire(applied),
            state_hash,
        };
        let mut ack = [0; PACKET_MAX];
        let len =
            Encoder::new(None).raft(&mut ack, &head, &Message::Ack { epoch, term, index, round });
        let wakes = append.commit.to_wire() > self.commit;
        Some(Verdict::Acknowledged { ack: ack[..len].to_vec(), wakes })
    }

    fn holds(&self, entry: &Entry<Request>) -> bool {
        let Payload::Command(Request { id, hash, kind, .. }) = entry.payload else { return false };
        matches!(kind, EntryKind::Write | EntryKind::Read)
            && self.names().contains(&name(&BodyKey { id, hash }))
    }
}
