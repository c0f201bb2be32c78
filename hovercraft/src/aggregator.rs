//! The aggregator: a switch function that fans out appends and collects their acknowledgements (HovercRaft++, paper
//! section 4, and design 6).
//!
//! ```text
//!   leader --- append (way: switch) ---> aggregator ---> every other voter
//!   leader, voters <--- AGG_COMMIT ----- aggregator <--- ack --- voter
//! ```
//!
//! An aggregator serves one group. It takes packets and the time as input, and sends through a closure. It mirrors the
//! switch pipeline in `p4/`: it reads only message headers, tests only the acknowledged index for a quorum, and touches
//! each register once.
//!
//! The leader configures it with an *order*. Each order has a number, and indexes are relative to the order's base. So
//! 32-bit values identify a packet's order and its index.
//!
//! `hovercraft-switch`, the simulator and the script tests drive it. A majority at an acknowledgement's index is
//! announced to all voters, if that index is above the last announced one or was requested again. An order is confirmed
//! with the message *configured*, which also answers an append with another order's number.
//!
//! Invariants:
//! - A1. Acknowledgements are a set of voters per (cluster, term, order), never a count (HC9a). A packet that does not
//!   match the current order changes nothing. An order has one epoch.
//! - A2. Only an order with a higher (term, number) resets the state. Another cluster's order is accepted after the
//!   current cluster has been silent for a second (HC9c).
//! - A3. Nothing is committed below the order's floor (HC2a), or without the leader.
//! - A4. A retransmitted index is answered again. Each append requires a reply for its last index, regardless of
//!   earlier replies.

use core::net::SocketAddr;
use core::time::Duration;

use planted::Plant;
use r2p2::Instant;

use crate::totals::totals;
use crate::wire::{
    Aggregate, AppliedList, ClusterKeys, Configure, Configured, Encoder, Head, PACKET_MAX, Packet,
    Passing, Rejected, SLOTS_MAX, SwitchMessage, Ticket, Verifier, WireError, at_switch,
    hkdf_log_time,
};

/// How long a cluster has to be silent before another one may take its place.
const FORSAKEN: Duration = Duration::from_secs(1);

totals! {
    /// The aggregator's counters.
    pub Counters {
        /// Packets received.
        packets,
        /// Packets that are corrupt or not node messages.
        bad_packets,
        /// With a wrong MAC, or in clear text where encryption is required.
        bad_mac,
        /// Messages that are not meant for an aggregator.
        unexpected,
        /// Orders that reset the state.
        configured,
        /// Orders that were ignored: duplicate, stale, or from another cluster.
        orders_refused,
        /// Appends passed on.
        appends,
        /// Appends and acknowledgements of another cluster, term or order, and appends from a node that is not the
        /// leader.
        strangers,
        /// Acknowledgements that counted.
        acks,
        /// Commit notifications.
        commits,
    }
}

/// Registers of one voter.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
struct Voter {
    /// From the order's base; 0: nothing.
    matched: u32,
    /// The lower half of the index; 0: never heard.
    applied: u32,
}

/// The current order and the state collected under it. Indexes are relative to its base.
#[derive(Clone, Debug)]
struct Round {
    cluster_id: u64,
    order: Configured,
    floor: u32,
    voters: Vec<Voter>,
    /// Where all voters are, and all but the leader.
    all: Vec<SocketAddr>,
    others: Vec<SocketAddr>,
    /// The highest index that a quorum was heard to hold.
    commit: u32,
    /// The index from which on an answer is due, committed or not (A4).
    due: u32,
    /// When its cluster last sent a message.
    heard: Instant,
}

/// An aggregator's state for a model checker, without times and counters. See [`Aggregator::protocol_state`].
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct AggregatorState {
    cluster_id: u64,
    order: Configured,
    floor: u32,
    voters: Vec<Voter>,
    addresses: Vec<SocketAddr>,
    commit: u32,
    due: u32,
}

/// Nothing is due.
const NOT_DUE: u32 = u32::MAX;

/// The aggregator of one group. See the module documentation.
#[derive(Clone, Debug)]
pub struct Aggregator {
    encoder: Encoder,
    verifier: Verifier,
    /// The log time of the message that is being answered, if it is under the keys of protocol level 8. It selects the
    /// answer's key period and nonce.
    log_time_us: u64,
    /// The highest such time in the order in force and its appends. A replay therefore cannot displace its subkeys.
    newest_us: u64,
    round: Option<Round>,
    packet: Box<Packet>,
    counters: Counters,
}

impl Aggregator {
    /// Creates an unconfigured aggregator. With keys, it accepts only messages that are authenticated by one of them
    /// (HC13).
    #[must_use]
    pub fn new(keys: Option<&ClusterKeys>) -> Self {
        Self {
            encoder: Encoder::new(keys.and_then(Verifier::first_key)),
            verifier: Verifier::new(keys),
            log_time_us: 0,
            newest_us: 0,
            round: None,
            packet: Box::new([0; PACKET_MAX]),
            counters: Counters::default(),
        }
    }

    /// Replaces the keys and keeps all other state.
    pub fn set_keys(&mut self, keys: &ClusterKeys) {
        self.encoder = Encoder::new(Verifier::first_key(keys));
        self.verifier = Verifier::new(Some(keys));
        self.keep_keys();
    }

    /// Keeps the keys for the cluster and the log time of the order in force.
    fn keep_keys(&mut self) {
        let Some(round) = &self.round else { return };
        if let Some(key) = self.encoder.key_mut() {
            key.set_cluster(round.cluster_id);
            key.set_log_time(self.newest_us);
        }
        self.verifier.set_cluster(round.cluster_id);
        self.verifier.set_log_time(self.newest_us);
    }

    /// Totals.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The order in force; all zero without one.
    #[must_use]
    pub fn in_force(&self) -> Configured {
        self.round.as_ref().map(|round| round.order).unwrap_or_default()
    }

    /// The state that determines its behaviour. `None` until a leader has configured it.
    #[must_use]
    pub fn protocol_state(&self) -> Option<AggregatorState> {
        self.round.as_ref().map(|round| AggregatorState {
            cluster_id: round.cluster_id,
            order: round.order,
            floor: round.floor,
            voters: round.voters.clone(),
            addresses: round.all.clone(),
            commit: round.commit,
            due: round.due,
        })
    }

    /// Processes a packet, and calls `send` for each resulting packet.
    pub fn receive(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: &[u8],
        send: &mut impl FnMut(&[SocketAddr], &[u8]),
    ) {
        if let Some(message) = self.read(now, bytes, &mut None) {
            self.take(now, from, bytes, &message, send);
        }
    }

    /// Records that its cluster sent a message at `at` that was handled elsewhere.
    pub(crate) fn hear(&mut self, at: Instant) {
        if let Some(round) = &mut self.round {
            round.heard = round.heard.max(at);
        }
    }

    /// Parses and authenticates a packet (HC13). `copy` holds it if it must be decrypted.
    pub(crate) fn read<'a>(
        &mut self,
        now: Instant,
        bytes: &'a [u8],
        copy: &'a mut Option<Packet>,
    ) -> Option<SwitchMessage<'a>> {
        self.counters.packets += 1;
        let direct = self.verifier.leaves_to_parser(bytes);
        let parsed = match direct.then(|| at_switch(bytes, self.encoder.key())) {
            None | Some(Err(WireError::Mac)) => {
                match self.verifier.open(now, bytes, copy.insert([0; PACKET_MAX])) {
                    Ok(opened) => at_switch(opened.bytes, None),
                    Err(Rejected::Invalid(error)) => Err(error),
                    Err(Rejected::NotEncrypted) => Err(WireError::Mac),
                }
            }
            Some(parsed) => parsed,
        };
        match parsed {
            Ok(said) => return Some(said),
            Err(WireError::Mac) => self.counters.bad_mac += 1,
            Err(WireError::Kind(_)) => self.counters.unexpected += 1,
            Err(_) => self.counters.bad_packets += 1,
        }
        None
    }

    /// A message that [`Self::read`] gave; an append goes on as its `bytes`.
    pub(crate) fn take(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: &[u8],
        message: &SwitchMessage<'_>,
        send: &mut impl FnMut(&[SocketAddr], &[u8]),
    ) {
        // The answer has the sender's kind of keys.
        let log_time_us = hkdf_log_time(bytes);
        self.encoder.use_hkdf_keys(log_time_us.is_some());
        self.log_time_us = log_time_us.unwrap_or(0);
        match message {
            SwitchMessage::Configure(head, order) => {
                let in_force = self.on_order(now, head, order);
                let Configure { epoch, term, number, .. } = *order;
                let answer = Configured { epoch, term, number, in_force };
                self.answer(from, head.cluster_id, &answer, send);
            }
            // Only the order's leader may append, and only the other voters may acknowledge.
            SwitchMessage::Append(said) if !leads(said) => self.counters.strangers += 1,
            SwitchMessage::Ack(said) if leads(said) => self.counters.strangers += 1,
            SwitchMessage::Append(said) => {
                if self.takes(now, said) {
                    self.on_append(said, bytes, send);
                } else {
                    let Passing { epoch, term, ticket: Ticket { number, .. }, .. } = *said;
                    let answer = Configured { epoch, term, number, in_force: false };
                    self.answer(from, said.cluster_id, &answer, send);
                }
            }
            SwitchMessage::Ack(said) => {
                if self.takes(now, said) {
                    self.on_ack(said, send);
                }
            }
            SwitchMessage::InSystem(..) => self.counters.unexpected += 1,
        }
    }

    /// A2: whether the order is in force now.
    fn on_order(&mut self, now: Instant, head: &Head, order: &Configure<'_>) -> bool {
        let Configure { epoch, term, number, floor, voters } = *order;
        let wanted = Configured { epoch, term, number, in_force: true };
        let rank = |order: &Configured| (order.term, order.number);
        let is_new = match &mut self.round {
            Some(round) if round.cluster_id == head.cluster_id => {
                round.heard = now;
                rank(&wanted) > rank(&round.order) || planted::is(Plant::Hc9cOrder)
            }
            Some(round) => now >= round.heard + FORSAKEN,
            None => true,
        };
        if !is_new {
            self.counters.orders_refused += 1;
            return self.round.as_ref().is_some_and(|round| {
                (round.cluster_id, rank(&round.order)) == (head.cluster_id, rank(&wanted))
            });
        }
        self.counters.configured += 1;
        let old = self.round.take().filter(|_| planted::is(Plant::H3));
        let voter = |at: usize| old.as_ref().and_then(|old| old.voters.get(at).copied());
        let others = voters.iter().filter(|slot| slot.member != head.sender);
        self.round = Some(Round {
            cluster_id: head.cluster_id,
            order: wanted,
            floor,
            voters: (0..voters.count().into()).map(|at| voter(at).unwrap_or_default()).collect(),
            all: voters.iter().map(|slot| slot.address.socket()).collect(),
            others: others.map(|slot| slot.address.socket()).collect(),
            commit: 0,
            due: NOT_DUE,
            heard: now,
        });
        self.newest_us = self.log_time_us;
        self.keep_keys();
        true
    }

    /// A1: whether a message is of the order in force.
    fn takes(&mut self, now: Instant, said: &Passing) -> bool {
        let round = self.round.as_mut().filter(|round| round.cluster_id == said.cluster_id);
        let known = round.is_some_and(|round| {
            round.heard = now;
            (round.order.term, round.order.number) == (said.term, said.ticket.number)
        });
        self.counters.strangers += u64::from(!known);
        known
    }

    /// Counts the leader as holding the append, and forwards it unchanged to the other voters.
    fn on_append(
        &mut self,
        said: &Passing,
        bytes: &[u8],
        send: &mut impl FnMut(&[SocketAddr], &[u8]),
    ) {
        let Some(round) = &mut self.round else { return };
        self.counters.appends += 1;
        round.due = said.ticket.index;
        round.raise(said);
        send(&round.others, bytes);
        if self.log_time_us > self.newest_us {
            self.newest_us = self.log_time_us;
            self.keep_keys();
        }
    }

    fn on_ack(&mut self, said: &Passing, send: &mut impl FnMut(&[SocketAddr], &[u8])) {
        let Some(round) = &mut self.round else { return };
        self.counters.acks += 1;
        round.raise(said);
        let index = said.ticket.index;
        let Some(set) = round.quorum_at(index) else { return };
        // A4: what is committed is told once more when the leader asked for it again.
        let (news, due) = (index > round.commit, index >= round.due);
        round.commit = round.commit.max(index);
        if due {
            round.due = NOT_DUE;
        }
        if !news && !due {
            return;
        }
        self.counters.commits += 1;
        let mut applied = [0; SLOTS_MAX];
        for (place, voter) in applied.iter_mut().zip(&round.voters) {
            *place = voter.applied;
        }
        let Passing { epoch, term, index, .. } = *said;
        let applied = AppliedList::new(index, applied);
        let nobody =
            Head { cluster_id: said.cluster_id, log_time_us: self.log_time_us, ..Head::default() };
        let said = Aggregate { epoch, term, index, voters: set, applied };
        let len = self.encoder.aggregate(&mut self.packet, &nobody, &said);
        send(&round.all, &self.packet[..len]);
    }

    /// Whether an order is in force.
    fn answer(
        &mut self,
        to: SocketAddr,
        cluster_id: u64,
        order: &Configured,
        send: &mut impl FnMut(&[SocketAddr], &[u8]),
    ) {
        let nobody = Head { cluster_id, log_time_us: self.log_time_us, ..Head::default() };
        let len = self.encoder.configured(&mut self.packet, &nobody, order);
        send(&[to], &self.packet[..len]);
    }
}

/// Whether the sender is the leader, by its ticket.
fn leads(said: &Passing) -> bool {
    said.ticket.number.leader() == said.ticket.place
}

impl Round {
    /// Reordered or duplicate packets never lower the sender's match index. For the applied index, the last report
    /// wins. The sender has a slot, because its ticket belongs to this order.
    fn raise(&mut self, said: &Passing) {
        let Ticket { place, index, .. } = said.ticket;
        let mut place = usize::from(place);
        if planted::is(Plant::H5) && self.voters[place].matched >= index {
            place = (place + 1) % self.voters.len();
        }
        let voter = &mut self.voters[place];
        voter.matched = voter.matched.max(index);
        voter.applied = said.applied;
    }

    /// The bitmap of the voters that hold `index`, if they are a majority that includes the leader (A3).
    fn quorum_at(&self, index: u32) -> Option<u16> {
        let mut set = 0_u16;
        for (place, voter) in self.voters.iter().enumerate() {
            set |= u16::from(voter.matched >= index) << place;
        }
        let majority = set.count_ones() as usize > self.voters.len() / 2;
        let led = set & 1 << self.order.number.leader() != 0;
        let of_this_term = index >= self.floor || planted::is(Plant::Hc9aFirst);
        (majority && led && of_this_term).then_some(set)
    }
}

const _: () = assert!(SLOTS_MAX < 16, "a set has one bit for each voter");

#[cfg(test)]
mod tests;
