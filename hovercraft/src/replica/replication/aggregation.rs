//! A leader's appends by way of an aggregator, and what it says of them (HovercRaft++, paper section 4; design HC9).
//!
//! ```text
//!   direct --configuration committed--> asked --it says so--> trying --it answers an append that also went directly--> in use
//!     ^                                   |                     |                                                        |
//!     +--------- silence for a third of the shortest election timeout: another one, after a pause -----------------------+
//! ```
//!
//! Heartbeats always go directly: what shows who lives rests on no switch (HC9b). So does everything that the order in force does not
//! cover, and what who refused an append of late gets.
//!
//! Invariants:
//! - G1. Through it go only appends whose last index is under the committed configuration that it was told, not joint, with the leader as
//!   a voter (HC9d).
//! - G2. One lost packet is no silence: before it counts as gone it was asked again, several times.
//! - G3. Its silence costs no election: what it swallowed is asked for by a round at once, directly (HC9e).
//! - G4. A heartbeat, which goes directly, can overtake appends that left earlier through the aggregator. So it asks only for what a majority
//!   had when it left: asked for more, every follower would refuse, and be served directly for nothing.
//! - G5. What an aggregate tells of each voter the leader takes in now and then, so that a request costs it hardly more with more of them:
//!   often enough for the entries that a voter may owe, and for the appends that may be under way. Heartbeats' answers tell the rest.

use core::net::SocketAddr;
use core::time::Duration;

use planted::Plant;
use r2p2::Instant;
use raft_core::ids::{LogIndex, Member, NodeId, NodeSet};
use raft_core::message::Append;

use crate::parked::Came;
use crate::replica::{Replica, Settings, is_leader, planted_bugs};
use crate::wire::{Aggregate, Configured, Ticket};

mod orders;

/// The first pause after a failure, doubled by each further one.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The longest; a use that held as long makes the next pause the shortest again.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// How often it is asked before it counts as gone.
const QUESTIONS: u32 = 4;
/// Voters of any configuration, at most.
const NODES: usize = NodeId::MAX_NODES as usize;
/// So long somebody who refused an append is served directly.
const APART: Duration = Duration::from_millis(500);

/// Where a leader stands with the aggregator.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    /// Nothing goes through it, and nothing is asked before this moment.
    Direct(Instant),
    /// An order is on its way since then.
    Asked(Instant),
    /// Appends go both ways until it answers one.
    Trying,
    /// Appends go through it, since then.
    Used(Instant),
}

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Aggregation {
    state: State,
    /// Which of the addresses.
    which: usize,
    order: Configured,
    /// Indexes are counted from here on a ticket.
    base: LogIndex,
    pause: Duration,
    /// The first index that it has not answered, and since when it should.
    pub(super) owed: Option<(LogIndex, Instant)>,
    /// When it was last asked again.
    asked_again: Instant,
    /// The last one that went through it.
    sent: LogIndex,
    /// Served directly, since then.
    apart: (NodeSet, Instant),
    /// G5: after so many entries the leader looks at each voter again; it did so last at this index.
    stride: u64,
    looked: LogIndex,
    /// By how many entries what is known of one voter may be older than what is known of another. An aggregator speaks as soon as a
    /// majority has answered, and knows from the others what they said to the append before.
    pub(super) slack: u64,
    /// Of the configuration under which the last order stands.
    voters: NodeSet,
    /// A follower's: how the append at hand came by an aggregator, which wants the answer.
    pub(super) came: Option<Came>,
}

/// What decides: how long something lasts does not.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(in crate::replica) struct AggregationState {
    /// Of the states of a leader, the how manyth.
    state: u8,
    which: usize,
    order: Configured,
    base: LogIndex,
    owed: Option<LogIndex>,
    sent: LogIndex,
    apart: NodeSet,
    looked: LogIndex,
}

impl Aggregation {
    pub(super) fn takes_appends(&self) -> bool {
        matches!(self.state, State::Trying | State::Used(_))
    }

    /// Who refused an append of late.
    fn apart(&self, now: Instant) -> NodeSet {
        if now < self.apart.1 + APART { self.apart.0 } else { NodeSet::EMPTY }
    }

    /// Whom it serves: the other voters.
    fn served(&self, now: Instant) -> NodeSet {
        self.voters.without(self.apart(now))
    }

    /// Of the addresses there are `all`.
    pub(super) fn protocol_state(&self, all: usize) -> AggregationState {
        let state = match self.state {
            State::Direct(_) => 0,
            State::Asked(_) => 1,
            State::Trying => 2,
            State::Used(_) => 3,
        };
        let Self { which, order, base, owed, sent, apart: (apart, _), looked, .. } = *self;
        let (which, owed) = (which % all.max(1), owed.map(|one| one.0));
        AggregationState { state, which, order, base, owed, sent, apart, looked }
    }

    pub(super) fn new(settings: &Settings, now: Instant) -> Self {
        let inflight = u32::from(settings.raft.inflight_max());
        Self {
            state: State::Direct(now),
            which: 0,
            order: Configured::default(),
            base: LogIndex::ZERO,
            pause: PAUSE_MIN,
            owed: None,
            asked_again: now,
            sent: LogIndex::ZERO,
            apart: (NodeSet::EMPTY, now),
            stride: u64::from((settings.bound / 8).min(inflight / 4)).max(1),
            looked: LogIndex::ZERO,
            slack: 0,
            voters: NodeSet::EMPTY,
            came: None,
        }
    }

    /// A new term, or another configuration: the next order begins anew.
    fn restart(&mut self, now: Instant) {
        if matches!(self.state, State::Used(since) if now >= since + PAUSE_MAX) {
            self.pause = PAUSE_MIN;
        }
        self.state = State::Direct(now);
        self.owed = None;
        self.sent = LogIndex::ZERO;
        self.looked = LogIndex::ZERO;
        self.slack = 0;
    }

    fn fail(&mut self, now: Instant) {
        self.restart(now);
        self.state = State::Direct(now + self.pause);
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        self.which += 1;
    }

    /// An append up to `last` has left through it.
    fn sends(&mut self, now: Instant, last: LogIndex) {
        self.sent = self.sent.max(last);
        if self.owed.is_none() {
            (self.owed, self.asked_again) = (Some((last, now)), now);
        }
    }

    /// What an append up to `last` shows the aggregator; none when it counts nothing there.
    fn ticket(&self, last: LogIndex) -> Option<Ticket> {
        let above = last.to_wire().checked_sub(self.base.to_wire())?;
        let index = u32::try_from(above).ok().filter(|above| (1..=Ticket::LAST).contains(above))?;
        let number = self.order.number;
        Some(Ticket { place: number.leader(), number, index })
    }

    /// Everything up to `index` is answered.
    fn answered(&mut self, now: Instant, index: LogIndex) {
        if self.owed.is_some_and(|(owed, _)| owed <= index) {
            self.owed = (self.sent > index).then_some((self.sent, now));
            self.asked_again = now;
        }
    }
}

/// Which ways an append goes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct AppendRoutes {
    pub(super) direct: NodeSet,
    pub(super) switch: Option<(SocketAddr, Ticket)>,
}

impl Replica {
    /// How long the aggregator may owe an answer: a third of the shortest election timeout (HC9e).
    fn aggregator_patience(&self) -> Duration {
        self.settings.raft.election_timeout_min() / 3
    }

    /// G1: the ways of an append for `to`.
    pub(super) fn append_routes(
        &mut self,
        now: Instant,
        to: NodeSet,
        append: &Append,
    ) -> AppendRoutes {
        let all = AppendRoutes { direct: to, switch: None };
        let used = matches!(self.replication.aggregation.state, State::Used(_));
        if !self.replication.aggregation.takes_appends() {
            return all;
        }
        let core = &self.core;
        let order = self.replication.aggregation.order;
        if append.count == 0 || (append.epoch, append.term) != (order.epoch, order.term) {
            return all;
        }
        debug_assert_eq!(core.configuration_at(append.last_index()).epoch, order.epoch);
        let voters = self.replication.aggregation.voters;
        // Who lags gets what it lacks directly; a majority has to be served by one packet, or it saves nothing.
        let served = NodeSet::only(self.settings.me).or(to).and(voters);
        if served.len() * 2 <= voters.len() {
            return all;
        }
        let Some(ticket) = self.replication.aggregation.ticket(append.last_index()) else {
            if append.last_index() > self.replication.aggregation.base {
                // Its registers have no more room: the next order counts from a higher base.
                self.replication.aggregation.restart(now);
            }
            return all;
        };
        let direct = if used { to.without(self.replication.aggregation.served(now)) } else { to };
        self.replication.aggregation.sends(now, append.last_index());
        AppendRoutes { direct, switch: self.aggregator().map(|to| (to, ticket)) }
    }

    /// G4: what goes directly in place of this append. When the aggregator has been silent for a while, nothing is on its way any more.
    pub(super) fn direct(&self, now: Instant, append: Append) -> Append {
        let used = matches!(self.replication.aggregation.state, State::Used(_));
        let pause = self.aggregator_patience() / QUESTIONS;
        let flows = self.replication.aggregation.owed.is_some_and(|(_, since)| now < since + pause);
        let asks = append.count == 0 && append.answer;
        let commit = self.core.commit();
        if used && flows && asks && append.previous_index > commit {
            self.core.append_after(commit, 0, true)
        } else {
            append
        }
    }

    fn aggregator(&self) -> Option<SocketAddr> {
        let all = &self.settings.aggregators;
        all.get(self.replication.aggregation.which % all.len().max(1)).copied()
    }

    pub(in crate::replica) fn aggregator_in_use(&self) -> Option<usize> {
        let used = matches!(self.replication.aggregation.state, State::Used(_));
        used.then(|| self.replication.aggregation.which % self.settings.aggregators.len().max(1))
    }

    /// Who refuses an append is behind, or the aggregator does not reach it.
    pub(super) fn refused_an_append(&mut self, now: Instant, id: NodeId) {
        if self.settings.aggregators.is_empty() {
            return;
        }
        let mut apart = self.replication.aggregation.apart(now);
        apart.insert(id);
        self.replication.aggregation.apart = (apart, now);
    }

    /// A majority acknowledged, it says (HC2b, HC9a); a leader learns from it what each follower has (HC4).
    pub(super) fn on_aggregate(&mut self, now: Instant, said: &Aggregate) {
        self.counters.aggregates_received += 1;
        let configuration = self.core.configuration();
        let set = said.set_among(&configuration.voters);
        let Some(set) = set.filter(|_| said.epoch == configuration.epoch) else {
            return self.counters.unexpected_packets += 1;
        };
        self.hear_quorum(now, said, set);
        let (core, Aggregate { term, index, .. }) = (&mut self.core, *said);
        if is_leader(core) && core.term() == term && index <= core.last_index() {
            core.heard_by(self.replication.aggregation.served(now), index.min(core.commit()));
            self.replication.aggregation.answered(now, index);
            if self.replication.aggregation.state == State::Trying {
                self.replication.aggregation.state = State::Used(now);
                self.counters.aggregator_used += 1;
            }
            self.on_voters_applied(said, set);
        }
        self.drain_core(now, now);
    }

    /// G5.
    fn on_voters_applied(&mut self, said: &Aggregate, set: NodeSet) {
        let Aggregation { stride, looked, .. } = self.replication.aggregation;
        let news = if looked > LogIndex::ZERO { said.index.since(looked) } else { stride };
        let awaited = self.core.is_transferring();
        // The same index again is the answer to a question, and the last one for a while.
        if 0 < news && news < stride && !awaited {
            return;
        }
        self.replication.aggregation.looked = looked.max(said.index);
        self.replication.aggregation.slack = 2 * news.max(stride);
        let me = self.me();
        let core = &mut self.core;
        let voters = &core.configuration().voters;
        let nothing = [(Member::default(), LogIndex::ZERO); NODES];
        let (mut heard, mut reported, mut count) = (nothing, nothing, 0);
        let members = planted_bugs::in_order(voters);
        for (&member, applied) in members.zip(said.applied.iter()).filter(|one| *one.0 != me) {
            let held = if set.contains(member.id) { said.index } else { LogIndex::ZERO };
            (heard[count], reported[count]) = ((member, held.max(applied)), (member, applied));
            count += 1;
        }
        core.held(&heard[..count]);
        // Who was never heard has not reported (HC4).
        for &(member, applied) in reported[..count].iter().filter(|one| one.1 > LogIndex::ZERO) {
            self.report_of(member, applied);
        }
    }

    /// HC9c: where an acknowledgement up to `index` goes, when the append at hand came by an aggregator, and this life votes under the
    /// configuration that the order is for.
    pub(super) fn answers_aggregator(
        &self,
        epoch: LogIndex,
        index: LogIndex,
    ) -> Option<(SocketAddr, Ticket)> {
        let Came { by, ticket, last } = self.replication.aggregation.came?;
        let configuration = self.core.configuration();
        let place = configuration.voters.iter().position(|voter| *voter == self.me());
        let place = place.filter(|_| configuration.epoch == epoch)?;
        let behind = last.to_wire().checked_sub(index.to_wire())?;
        let behind = if planted::is(Plant::Hc9aTicket) { 0 } else { behind };
        Some((by, ticket.of_answer(u8::try_from(place).ok()?, behind)?))
    }

    /// How long a leader has waited for the aggregator that it uses (HC9e).
    #[must_use]
    pub fn aggregator_owes(&self, now: Instant) -> Duration {
        let owed = self.replication.aggregation.owed;
        owed.map_or(Duration::ZERO, |(_, since)| now.saturating_sub(since))
    }
}
