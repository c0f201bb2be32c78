//! Configures the aggregator, and detects that it has failed (design HC9d, HC9e).

use planted::Plant;
use r2p2::Instant;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, NodeSet};

use super::{Aggregation, QUESTIONS, State};
use crate::replica::membership::slots;
use crate::replica::{Core, Replica, is_leader};
use crate::wire::{
    Configure, Configured, GroupConfig, Head, OrderNumber, PACKET_MAX, SLOTS_MAX, SlotList, Ticket,
    Way,
};

impl Replica {
    /// The number of configuration orders that this node has issued to aggregators.
    #[must_use]
    pub fn aggregator_orders(&self) -> u64 {
        self.replication.aggregation.order.number.count().into()
    }

    /// The first release's name of [`Self::check_aggregator`].
    pub fn mind_aggregator(&mut self, now: Instant) {
        self.check_aggregator(now);
    }

    /// Configures the aggregator, and detects its failure. [`Self::end_burst`] calls this. Other calls are harmless.
    pub fn check_aggregator(&mut self, now: Instant) {
        if self.settings.aggregators.is_empty() {
            return;
        }
        let core = &self.core;
        if !is_leader(core) {
            // A follower that rejected another leader's append may accept this node's.
            self.replication.aggregation.apart.0 = NodeSet::EMPTY;
            self.replication.aggregation.failure = None;
            return self.replication.aggregation.restart(now);
        }
        let Some(configuration) = aggregated(core) else {
            return self.replication.aggregation.restart(now);
        };
        let (epoch, term) = (configuration.epoch, core.term());
        let order = &self.replication.aggregation.order;
        let same = (order.epoch, order.term) == (epoch, term);
        let patience = self.aggregator_patience();
        let late = |since: Instant| now >= since + patience;
        match self.replication.aggregation.state {
            State::Direct(until) if now >= until => self.give_order(now),
            State::Direct(_) => {}
            _ if !same => {
                self.replication.aggregation.restart(now);
                self.give_order(now);
            }
            State::Asked(since) if late(since) => self.give_up_aggregator(now),
            State::Asked(_)
                if now >= self.replication.aggregation.asked_again + patience / QUESTIONS =>
            {
                self.send_order(now);
            }
            State::Asked(_) => {}
            State::Trying | State::Used(_) => {
                let Some((_, since)) = self.replication.aggregation.owed else { return };
                if late(since) && !planted::is(Plant::H29) {
                    self.give_up_aggregator(now);
                } else if now >= self.replication.aggregation.asked_again + patience / QUESTIONS {
                    self.resend_to_aggregator(now);
                }
            }
        }
    }

    /// When [`Self::check_aggregator`] next has something to do.
    #[must_use]
    #[inline]
    pub fn aggregator_deadline(&self) -> Option<Instant> {
        if self.settings.aggregators.is_empty() { None } else { self.next_aggregator_check() }
    }

    #[inline(never)]
    fn next_aggregator_check(&self) -> Option<Instant> {
        // Nothing is due while the aggregator cannot be used. Only a packet can change that.
        Some(&self.core).filter(|core| is_leader(core)).and_then(aggregated)?;
        match self.replication.aggregation.state {
            State::Direct(until) => Some(until),
            State::Trying | State::Used(_) if self.replication.aggregation.owed.is_none() => None,
            _ => Some(
                self.replication.aggregation.asked_again + self.aggregator_patience() / QUESTIONS,
            ),
        }
    }

    /// Retries with an empty append after the last one sent. The aggregator answers it like any other (G2).
    fn resend_to_aggregator(&mut self, now: Instant) {
        self.replication.aggregation.asked_again = now;
        let Some(to) = self.aggregator() else { return };
        let append = self.core.append_after(self.replication.aggregation.sent, 0, true);
        let Some(ticket) = self.replication.aggregation.ticket(append.last_index()) else { return };
        let len = self.write_append(now, Way::Switch(ticket), false, &append);
        self.outbox.written_to(to, len);
    }

    /// G3.
    fn give_up_aggregator(&mut self, now: Instant) {
        let used = matches!(self.replication.aggregation.state, State::Used(_));
        self.counters.aggregator_lost += u64::from(used);
        self.replication.aggregation.fail(now);
        if used {
            self.core.ask_anew(now);
        }
    }

    fn give_order(&mut self, now: Instant) {
        let core = &self.core;
        let Some(configuration) = aggregated(core).filter(|_| !self.have_all_moved()) else {
            return;
        };
        let Some(place) = configuration.voters.iter().position(|voter| *voter == self.me()) else {
            return;
        };
        let count = self.replication.aggregation.order.number.count() + 1;
        let order = Configured {
            epoch: configuration.epoch,
            term: core.term(),
            number: OrderNumber::new(count, configuration.voters.len(), place),
            in_force: true,
        };
        self.replication.aggregation.base = core.commit();
        self.replication.aggregation.voters = configuration.electorate();
        self.replication.aggregation.order = order;
        self.replication.aggregation.state = State::Asked(now);
        self.send_order(now);
    }

    /// Sends the current order, or sends it again (G2).
    fn send_order(&mut self, now: Instant) {
        self.replication.aggregation.asked_again = now;
        let core = &self.core;
        let (Some(configuration), Some(to)) = (aggregated(core), self.aggregator()) else { return };
        let Aggregation { order, base, .. } = self.replication.aggregation;
        let first_of_term = core.first_of_term().unwrap_or(LogIndex::ZERO);
        let floor = first_of_term.to_wire().saturating_sub(base.to_wire()).max(1);
        let mut buffer = SlotList::buffer();
        let said = Configure {
            epoch: order.epoch,
            term: order.term,
            number: order.number,
            floor: u32::try_from(floor).unwrap_or(Ticket::LAST),
            voters: SlotList::write(&mut buffer, slots(configuration)),
        };
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.configure(&mut packet, &self.head(now), &said);
        self.outbox.to_client(to, &[&packet[..len]]);
    }

    /// Handles an aggregator's report of whether an order is in force.
    pub(in crate::replica::replication) fn on_configured(
        &mut self,
        now: Instant,
        head: &Head,
        order: &Configured,
    ) {
        let last = Configured { in_force: order.in_force, ..self.replication.aggregation.order };
        if head.cluster_id != self.membership.cluster_id() || *order != last {
            return;
        }
        match self.replication.aggregation.state {
            State::Direct(_) => {}
            State::Asked(_) if order.in_force => self.replication.aggregation.confirm(),
            State::Trying | State::Used(_) if order.in_force => {}
            // The aggregator has restarted, or serves another leader.
            _ => self.give_up_aggregator(now),
        }
    }
}

/// The configuration in force, if an aggregator may serve it (G1).
fn aggregated(core: &Core) -> Option<&Configuration<GroupConfig>> {
    let configuration = core.configuration();
    let first = core.first_of_term()?;
    let led = first <= core.commit() || planted::is(Plant::Hc9aFirst);
    let committed = configuration.epoch <= core.commit() && led;
    let fits = (2..=SLOTS_MAX).contains(&configuration.voters.len());
    let serves = committed && fits && !configuration.is_joint() && core.is_voter();
    serves.then_some(configuration)
}
