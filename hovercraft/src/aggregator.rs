//! The aggregator: fan-out of appends and fan-in of their acknowledgements in one place (HovercRaft++, paper section 4; design 6).
//!
//! ```text
//!   leader --- append (way: switch) ---> aggregator ---> every other voter
//!   leader, voters <--- AGG_COMMIT ----- aggregator <--- ack --- voter
//! ```
//!
//! One value for one group, fed with packets and time; what it sends leaves by a closure. It is written as a switch's pipeline does it
//! (`p4/`): it looks at the head of a message alone, each acknowledgement tries its own index only, and touches each register once. An order
//! has a number, and indexes are counted from its base, so that 32 bits tell both which order a packet goes by and what it is about.
//!
//! Invariants:
//! - A1. Acknowledgements are a set of voters by (cluster, term, order), never a count (HC9a); what differs from the order in force changes
//!   nothing. An order has one epoch.
//! - A2. Only an order above the last one, by term and number, begins anew; another cluster's counts once nothing of the present one came
//!   for a second (HC9c).
//! - A3. Nothing below the order's floor is committed (HC2a), nor without the leader.
//! - A4. A repeated index has an answer again: each append wants one for its last index, whatever was answered before.

use core::net::SocketAddr;
use core::time::Duration;

use planted::Plant;
use r2p2::Instant;

use crate::totals::totals;
use crate::wire::{
    Aggregate, AppliedList, ClusterKeys, Configure, Configured, Encoder, Head, MacKey, PACKET_MAX,
    Packet, Passing, SLOTS_MAX, SwitchMessage, Ticket, WireError, at_switch,
};

/// How long a cluster has to be silent before another one may take its place.
const FORSAKEN: Duration = Duration::from_secs(1);

totals! {
    /// What an aggregator did, in total.
    pub Counters {
        /// Packets that came.
        packets,
        /// Not a message of ours, or damaged.
        bad_packets,
        /// With a wrong MAC.
        bad_mac,
        /// That have nothing to say to an aggregator.
        unexpected,
        /// Orders that began anew.
        configured,
        /// Orders that changed nothing: repeated, late, or another cluster's.
        orders_refused,
        /// Appends passed on.
        appends,
        /// Appends and acknowledgements of another cluster, term or order, and appends of who does not lead it.
        strangers,
        /// Acknowledgements that counted.
        acks,
        /// Words of a quorum.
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

/// What the last order said, and what came since. Indexes are counted from its base.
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
    /// When its cluster last said anything.
    heard: Instant,
}

/// An aggregator as a model checker sees it: what decides its answers, free of times and counters; by [`Aggregator::protocol_state`].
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

/// See the module.
#[derive(Clone, Debug)]
pub struct Aggregator {
    encoder: Encoder,
    second: Option<MacKey>,
    round: Option<Round>,
    packet: Box<Packet>,
    counters: Counters,
}

impl Aggregator {
    /// It knows nothing until a leader tells it. With keys it hears only who has one of them (HC13).
    #[must_use]
    pub fn new(keys: Option<&ClusterKeys>) -> Self {
        Self {
            encoder: Encoder::new(keys.map(ClusterKeys::first_mac)),
            second: keys.and_then(ClusterKeys::second_mac),
            round: None,
            packet: Box::new([0; PACKET_MAX]),
            counters: Counters::default(),
        }
    }

    /// Other keys from now on; what it knows stays.
    pub fn set_keys(&mut self, keys: &ClusterKeys) {
        self.encoder = Encoder::new(Some(keys.first_mac()));
        self.second = keys.second_mac();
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

    /// What decides its answers; `None` until a leader has told it something.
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

    /// A packet came; `send` is told at once to whom which one goes.
    pub fn receive(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: &[u8],
        send: &mut impl FnMut(&[SocketAddr], &[u8]),
    ) {
        if let Some(message) = self.read(bytes) {
            self.take(now, from, bytes, &message, send);
        }
    }

    /// Its cluster has said something then, which did not come here.
    pub(crate) fn hear(&mut self, at: Instant) {
        if let Some(round) = &mut self.round {
            round.heard = round.heard.max(at);
        }
    }

    /// What a packet says, if it may say anything here (HC13).
    pub(crate) fn read<'a>(&mut self, bytes: &'a [u8]) -> Option<SwitchMessage<'a>> {
        self.counters.packets += 1;
        let first = at_switch(bytes, self.encoder.key());
        let parsed = match (first, &self.second) {
            (Err(WireError::Mac), Some(second)) => at_switch(bytes, Some(second)),
            (first, _) => first,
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
        match message {
            SwitchMessage::Configure(head, order) => {
                let in_force = self.on_order(now, head, order);
                let Configure { epoch, term, number, .. } = *order;
                let answer = Configured { epoch, term, number, in_force };
                self.answer(from, head.cluster_id, &answer, send);
            }
            // Nobody appends by another's order, nor acknowledges by his own.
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

    /// The leader holds what it appends; everybody else gets it as it came.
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
        let nobody = Head { cluster_id: said.cluster_id, ..Head::default() };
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
        let nobody = Head { cluster_id, ..Head::default() };
        let len = self.encoder.configured(&mut self.packet, &nobody, order);
        send(&[to], &self.packet[..len]);
    }
}

/// Whether the sender is the leader, by its ticket.
fn leads(said: &Passing) -> bool {
    said.ticket.number.leader() == said.ticket.place
}

impl Round {
    /// What overtook, and what comes twice, takes back nothing that the sender holds; of what it applied the last word stands. It has a place:
    /// its ticket is of this order.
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

    /// Who holds `index`, one bit each, when that is a majority with the leader in it (A3).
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
