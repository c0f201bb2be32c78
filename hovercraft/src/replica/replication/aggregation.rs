//! Sends a leader's appends through an aggregator, and handles its aggregates (HovercRaft++, paper section 4, design
//! HC9).
//!
//! The leader configures the aggregator with a message called an *order*.
//!
//! ```text
//!   Direct --configuration committed--> Asked --order confirmed--> Trying --an append is aggregated--> Used
//!     ^                                   |                          |                                  |
//!     +---- no answer for a third of the minimum election timeout: try the next one after a pause ------+
//! ```
//!
//! Heartbeats always go directly, so that failure detection does not depend on a switch (HC9b). Appends that the order
//! in force does not cover also go directly, and so do appends to a follower that recently rejected one.
//!
//! A follower acknowledges to the append's source, while its newest configuration makes its incarnation a voter. It
//! sends rejections to the leader. It treats an aggregate as an upper bound on the commit index (HC2b). For the leader,
//! each voter's applied index in an aggregate is a lower bound on that voter's progress.
//!
//! The leader probes a silent aggregator with empty appends. The pause before it tries the next switch address doubles
//! from 50 ms up to a minute.
//!
//! Invariants:
//! - G1. An append goes through the aggregator only if its last index is under the committed configuration that the
//!   aggregator knows. That configuration is not joint, and has the leader as a voter (HC9d).
//! - G2. One lost packet is not a failure. The leader retries several times before it gives up on the aggregator.
//! - G3. An aggregator's failure causes no election. The leader at once starts a direct round to recover lost appends
//!   (HC9e).
//! - G4. A direct heartbeat can overtake earlier appends that go through the aggregator. It therefore asks only for the
//!   entries that a majority had when it was sent. Otherwise every follower would reject it, and would needlessly be
//!   served directly.
//! - G5. The leader reads the per-voter data of aggregates only at intervals, so that its cost per request hardly grows
//!   with the number of voters. The interval is short enough for the repliers' queue bound and for the window of
//!   appends in flight. Answers to heartbeats supply the rest. While reads are in flight it reads every aggregate,
//!   because only one node executes a read, and a busy or paused one must not get more.

use core::net::SocketAddr;
use core::time::Duration;

use planted::Plant;
use r2p2::Instant;
use raft_core::ids::{LogIndex, Member, NodeId, NodeSet};
use raft_core::message::{Append, Message};

use super::messages::Verified;
use crate::parked::Came;
use crate::replica::{Arrival, Replica, Settings, is_leader, planted_bugs};
use crate::wire::{self, Aggregate, Configured, Ticket};

mod orders;

/// The pause after a first failure. Each further failure doubles it.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The longest pause. After an aggregator has worked for this long, the pause is reset to the shortest.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A failure is reported if the pause after it is this long. That takes four failures, so one stall does not cause it.
const PAUSE_REPORTED: Duration = Duration::from_millis(400);
/// The number of attempts before an aggregator counts as failed.
const QUESTIONS: u32 = 4;
/// The maximum number of voters in a configuration.
const NODES: usize = NodeId::MAX_NODES as usize;
/// How long a follower that rejected an append is served directly.
const APART: Duration = Duration::from_millis(500);

/// How a leader uses the aggregator.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    /// Appends go directly. The next order is not sent before this time.
    Direct(Instant),
    /// An order has been in flight since this time.
    Asked(Instant),
    /// Appends go both directly and through the aggregator, until it answers one.
    Trying,
    /// Appends have gone through the aggregator since this time.
    Used(Instant),
}

/// Why a leader has repeatedly fallen back to direct appends. No decision depends on it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Failure {
    /// Orders are not confirmed. A confirmation ends it, so an idle cluster recovers too.
    NoConfirmation,
    /// Appends are not aggregated. Only an aggregate ends it.
    NoAggregate,
}

/// The state of aggregation.
#[derive(Clone, Debug)]
pub(super) struct Aggregation {
    state: State,
    /// Selects one of the configured aggregators.
    which: usize,
    order: Configured,
    /// The indexes on tickets are relative to this one.
    base: LogIndex,
    pause: Duration,
    failure: Option<Failure>,
    /// The first index that the aggregator has not answered, and since when the leader has waited for it.
    pub(super) owed: Option<(LogIndex, Instant)>,
    /// The time of the last retry.
    asked_again: Instant,
    /// The last index that was sent through the aggregator.
    sent: LogIndex,
    /// The followers that are served directly, and since when.
    apart: (NodeSet, Instant),
    /// G5: the leader reads the per-voter data every `stride` entries. It last did so at `looked`.
    stride: u64,
    looked: LogIndex,
    /// No read in the log is above this index.
    reads_end: LogIndex,
    /// By how many entries the data on one voter may be older than that on another. An aggregator reports as soon as a
    /// majority has answered. For the other voters it has their answers to the previous append.
    pub(super) slack: u64,
    /// The voters of the last order's configuration.
    voters: NodeSet,
    /// On a follower: the aggregator that relayed the current append, and that expects the acknowledgement.
    pub(super) came: Option<Came>,
}

/// The protocol state of aggregation, without times.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(in crate::replica) struct AggregationState {
    /// The variant of [`State`], as a number.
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

    /// The followers that recently rejected an append.
    fn apart(&self, now: Instant) -> NodeSet {
        if now < self.apart.1 + APART { self.apart.0 } else { NodeSet::EMPTY }
    }

    /// The voters that the aggregator serves.
    fn served(&self, now: Instant) -> NodeSet {
        self.voters.without(self.apart(now))
    }

    /// The protocol state. `all` is the number of configured aggregators.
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
            failure: None,
            owed: None,
            asked_again: now,
            sent: LogIndex::ZERO,
            apart: (NodeSet::EMPTY, now),
            stride: u64::from((settings.bound / 8).min(inflight / 4)).max(1),
            looked: LogIndex::ZERO,
            reads_end: LogIndex::ZERO,
            slack: 0,
            voters: NodeSet::EMPTY,
            came: None,
        }
    }

    /// Returns to direct appends until the next order, as after a new term or configuration.
    fn restart(&mut self, now: Instant) {
        if matches!(self.state, State::Used(since) if now >= since + PAUSE_MAX) {
            self.pause = PAUSE_MIN;
        }
        self.state = State::Direct(now);
        self.owed = None;
        self.sent = LogIndex::ZERO;
        (self.looked, self.reads_end) = (LogIndex::ZERO, LogIndex::ZERO);
        self.slack = 0;
    }

    fn fail(&mut self, now: Instant) {
        let failure = match self.state {
            State::Trying => Failure::NoAggregate,
            _ => Failure::NoConfirmation,
        };
        self.restart(now);
        if self.pause >= PAUSE_REPORTED {
            self.failure = self.failure.max(Some(failure));
        }
        self.state = State::Direct(now + self.pause);
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        self.which += 1;
    }

    fn confirm(&mut self) {
        self.state = State::Trying;
        self.failure.take_if(|failure| *failure == Failure::NoConfirmation);
    }

    /// Notes that an append up to `last` was sent through the aggregator.
    fn sends(&mut self, now: Instant, last: LogIndex) {
        self.sent = self.sent.max(last);
        if self.owed.is_none() {
            (self.owed, self.asked_again) = (Some((last, now)), now);
        }
    }

    /// The ticket for an append up to `last`, or `None` if the index is outside the aggregator's range.
    fn ticket(&self, last: LogIndex) -> Option<Ticket> {
        let above = last.to_wire().checked_sub(self.base.to_wire())?;
        let index = u32::try_from(above).ok().filter(|above| (1..=Ticket::LAST).contains(above))?;
        let number = self.order.number;
        Some(Ticket { place: number.leader(), number, index })
    }

    /// Notes that the aggregator has answered everything up to `index`.
    fn answered(&mut self, now: Instant, index: LogIndex) {
        if self.owed.is_some_and(|(owed, _)| owed <= index) {
            self.owed = (self.sent > index).then_some((self.sent, now));
            self.asked_again = now;
        }
    }
}

/// The routes of one append.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct AppendRoutes {
    pub(super) direct: NodeSet,
    pub(super) switch: Option<(SocketAddr, Ticket)>,
}

impl Replica {
    /// The timeout for the aggregator's answer: a third of the minimum election timeout (HC9e).
    fn aggregator_patience(&self) -> Duration {
        self.settings.raft.election_timeout_min() / 3
    }

    /// Chooses the routes of an append for `to`, while the aggregator takes appends (G1).
    pub(super) fn append_routes(
        &mut self,
        now: Instant,
        to: NodeSet,
        append: &Append,
    ) -> AppendRoutes {
        let all = AppendRoutes { direct: to, switch: None };
        let used = matches!(self.replication.aggregation.state, State::Used(_));
        let core = &self.core;
        let order = self.replication.aggregation.order;
        if append.count == 0 || (append.epoch, append.term) != (order.epoch, order.term) {
            return all;
        }
        debug_assert_eq!(core.configuration_at(append.last_index()).epoch, order.epoch);
        let voters = self.replication.aggregation.voters;
        // Lagging followers are served directly. The aggregator helps only if one packet serves a majority, and
        // that majority lacks the entries.
        let served = NodeSet::only(self.settings.me).or(to).and(voters);
        if served.len() * 2 <= voters.len() || append.last_index() <= core.commit() {
            return all;
        }
        let Some(ticket) = self.replication.aggregation.ticket(append.last_index()) else {
            if append.last_index() > self.replication.aggregation.base {
                // The index exceeds the aggregator's registers, so the next order uses a higher base.
                self.replication.aggregation.restart(now);
            }
            return all;
        };
        let direct = if used { to.without(self.replication.aggregation.served(now)) } else { to };
        self.replication.aggregation.sends(now, append.last_index());
        AppendRoutes { direct, switch: self.aggregator().map(|to| (to, ticket)) }
    }

    /// The append to send directly instead of this one (G4). After the aggregator has been silent for a while, no
    /// append is in flight that it could overtake.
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

    /// Whether this leader sends its appends directly because its aggregators keep failing.
    pub(in crate::replica) fn is_aggregator_failing(&self) -> bool {
        self.replication.aggregation.failure.is_some()
    }

    /// Serves a follower directly after a rejection. The follower is behind, or the aggregator does not reach it.
    pub(super) fn refused_an_append(&mut self, now: Instant, id: NodeId) {
        if self.settings.aggregators.is_empty() {
            return;
        }
        let mut apart = self.replication.aggregation.apart(now);
        apart.insert(id);
        self.replication.aggregation.apart = (apart, now);
    }

    /// Handles a packet that claims to be an aggregate.
    #[inline(never)]
    pub(super) fn receive_aggregate(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
        verified: Verified,
    ) {
        match wire::parse_aggregate(arrival.bytes, self.parser_key(verified)) {
            Ok((head, said)) if self.hear_member(&head, arrival).is_some() => {
                self.on_aggregate(now, &said);
            }
            Ok(_) => self.on_stranger(now, arrival),
            Err(error) => self.on_wire_error(now, arrival, verified, error),
        }
    }

    /// Handles an aggregator's report that a majority has acknowledged (HC2b, HC9a). A leader also learns each
    /// follower's progress from it (HC4).
    fn on_aggregate(&mut self, now: Instant, said: &Aggregate) {
        self.counters.aggregates_received += 1;
        let configuration = self.core.configuration();
        let set = said.set_among(&configuration.voters);
        let Some(set) = set.filter(|_| said.epoch == configuration.epoch) else {
            return self.counters.unexpected_packets += 1;
        };
        let (core, Aggregate { epoch, term, index, .. }) = (&mut self.core, *said);
        core.receive(now, core.me(), Message::QuorumAck { epoch, term, index, set });
        if is_leader(core) && core.term() == term && index <= core.last_index() {
            core.heard_by(self.replication.aggregation.served(now), index.min(core.commit()));
            self.replication.aggregation.answered(now, index);
            if self.replication.aggregation.state == State::Trying {
                self.replication.aggregation.state = State::Used(now);
                self.replication.aggregation.failure = None;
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
        if self.ordering.take_has_read() {
            self.replication.aggregation.reads_end = self.core.last_index();
        }
        let has_reads = self.replication.aggregation.reads_end > looked;
        let awaited = has_reads || self.core.is_transferring();
        // A repeated index answers a retry, and is the last aggregate for a while.
        if 0 < news && news < stride && !awaited {
            return;
        }
        self.replication.aggregation.looked = looked.max(said.index);
        self.replication.aggregation.slack = if has_reads { news } else { 2 * news.max(stride) };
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
        let rolled_back = self.membership.rolled_back();
        if !rolled_back.is_empty() {
            // HC18b: the aggregator remembers what they acknowledged before.
            for (_, held) in heard.iter_mut().filter(|one| rolled_back.contains(one.0.id)) {
                *held = LogIndex::ZERO;
            }
        }
        core.held(&heard[..count]);
        // An applied index of zero means that the voter has not reported (HC4).
        for &(member, applied) in reported[..count].iter().filter(|one| one.1 > LogIndex::ZERO) {
            self.report_of(member, applied);
        }
    }

    /// The aggregator and ticket for an acknowledgement up to `index` (HC9c). `None` unless an aggregator relayed the
    /// current append, and this incarnation is a voter in the order's configuration.
    #[inline]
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

    /// How long this leader has waited for an answer from its aggregator (HC9e).
    #[must_use]
    pub fn aggregator_owes(&self, now: Instant) -> Duration {
        let owed = self.replication.aggregation.owed;
        owed.map_or(Duration::ZERO, |(_, since)| now.saturating_sub(since))
    }
}
