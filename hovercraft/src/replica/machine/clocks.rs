//! Collects the voters' wall clocks, and puts what a majority says into the log (design HC23e).
//!
//! Invariants:
//! - C1. Both dates of an entry lie between the clocks of some majority of the voters. A minority of wrong clocks can
//!   therefore only widen the interval, and the machine does not move a date that is inside it.

use core::time::Duration;

use r2p2::Instant;
use r2p2::service::events::Clocks;
use raft_core::ids::{LogIndex, NodeId, Term};

use super::Appended;
use crate::entry::ServiceEntry;
use crate::log_time::micros;
use crate::replica::Replica;
use crate::service_body;
use crate::wire::Notice;

const NODES: usize = NodeId::MAX_NODES as usize;

/// A new leader waits for the reports, so a follower repeats its first one soon. The interval then doubles.
const FIRST_INTERVAL: Duration = Duration::from_millis(1);
const INTERVAL_MAX: Duration = Duration::from_secs(1);

/// An older report says nothing about a clock that may have been set since.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);

/// The leader appends a new date when the clocks have moved this far against log time. A smaller value would follow the
/// delays of the reports.
const DRIFT_MAX_US: u128 = 50_000;

/// Clocks that differ by more than this are not all right.
const AGREEMENT_US: u128 = 1_000_000;

/// A wall clock minus another clock, in microseconds.
type Offset = i128;

/// The dates of an entry minus its log time.
pub(super) type Offsets = [Offset; 2];

#[derive(Clone, Debug, Default)]
pub(super) struct WallClocks {
    /// Against this node's monotonic clock.
    own: Option<Offset>,
    reports: [Option<Report>; NODES],
    /// The term and the interval of this follower's last report.
    reported: (Term, Duration),
    /// When a follower reports next, or a leader looks for drift.
    pub(super) due: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Report {
    at: Instant,
    /// The last two offsets. A delayed report seems to be behind, so the higher one counts.
    offsets: [Offset; 2],
}

/// C1. `None` without a majority.
fn interval(mut offsets: Vec<Offset>, voters: usize) -> Option<Offsets> {
    let majority = voters / 2 + 1;
    offsets.sort_unstable();
    let reached = offsets[offsets.len().checked_sub(majority)?];
    Some([reached, offsets[majority - 1]])
}

impl Replica {
    /// Tells the replica that this host's wall clock shows `date_us` since 1970. A typed service needs that before
    /// [`Self::set_machine`], and again about once per second.
    pub fn set_wall_clock(&mut self, now: Instant, date_us: u64) {
        self.machine.clocks.own = Some(Offset::from(date_us) - Offset::from(micros(now)));
    }

    pub(in crate::replica) fn on_clock(&mut self, now: Instant, from: NodeId, date_us: u64) {
        let offset = Offset::from(date_us) - Offset::from(micros(now));
        let report = &mut self.machine.clocks.reports[from.place()];
        let previous =
            report.filter(|old| now < old.at + REPORT_AGE_MAX).map_or(offset, |old| old.offsets[1]);
        *report = Some(Report { at: now, offsets: [previous, offset] });
    }

    /// What a majority of the voters' clocks say now.
    pub(super) fn clocks(&self, now: Instant) -> Option<Clocks> {
        let known = &self.machine.clocks;
        let offsets = if self.is_alone() {
            [known.own?; 2]
        } else {
            let offset_of = |id: NodeId| {
                if id == self.settings.me {
                    return known.own;
                }
                let report =
                    known.reports[id.place()].filter(|report| now < report.at + REPORT_AGE_MAX)?;
                report.offsets.into_iter().max()
            };
            let voters = &self.core.configuration().voters;
            let heard = Vec::from_iter(voters.iter().filter_map(|voter| offset_of(voter.id)));
            // If the first majority disagrees, another report is worth a short wait.
            let is_patient = heard.len() < voters.len()
                && now < self.ordering.elected_at() + self.settings.election_timeout_max;
            let [earliest, latest] = interval(heard, voters.len())?;
            (!is_patient || earliest.abs_diff(latest) <= AGREEMENT_US)
                .then_some([earliest, latest])?
        };
        let [earliest_us, latest_us] = offsets.map(|offset| date_at(now, offset));
        Some(Clocks { earliest_us, latest_us })
    }

    /// Appends a tick with the clocks. Returns false if that is not possible now.
    pub(super) fn append_date(&mut self, now: Instant) -> bool {
        let Some(clocks) = self.clocks(now) else { return false };
        let index = self.append_for_service(now, ServiceEntry::Tick, &service_body::clocks(clocks));
        index.inspect(|&index| self.note_dated(now, index, clocks)).is_some()
    }

    pub(super) fn note_dated(&mut self, now: Instant, index: LogIndex, clocks: Clocks) {
        let value = self.against_log_time(now, clocks);
        self.machine.dated = Appended { term: self.core.term(), index, value };
    }

    fn against_log_time(&self, now: Instant, clocks: Clocks) -> Offsets {
        let log_time_us = Offset::from(self.log_time_us(now));
        [clocks.earliest_us, clocks.latest_us].map(|date_us| Offset::from(date_us) - log_time_us)
    }

    /// Reports this follower's clock, or corrects the date as the leader.
    #[inline]
    pub(super) fn follow_clocks(&mut self, now: Instant) {
        let clocks = &self.machine.clocks;
        if now >= clocks.due || clocks.reported.0 != self.core.term() {
            self.follow_clocks_now(now);
        }
    }

    #[cold]
    fn follow_clocks_now(&mut self, now: Instant) {
        let term = self.core.term();
        self.machine.clocks.due = now + INTERVAL_MAX;
        if self.is_alone() || self.leads() {
            self.machine.clocks.reported = (term, INTERVAL_MAX);
            return self.correct_drift(now);
        }
        let Some((leader, offset)) = self.core.leader().zip(self.machine.clocks.own) else {
            return;
        };
        let (last_term, last_interval) = self.machine.clocks.reported;
        let interval = if last_term == term { last_interval * 2 } else { Duration::ZERO };
        let interval = interval.clamp(FIRST_INTERVAL, INTERVAL_MAX);
        self.machine.clocks.reported = (term, interval);
        self.machine.clocks.due = now + interval;
        self.send_notice(now, leader, Notice::Clock { term, date_us: date_at(now, offset) });
    }

    fn correct_drift(&mut self, now: Instant) {
        let dated = self.machine.dated.in_term(self.core.term());
        let Some(clocks) = self.clocks(now).filter(|_| dated.index > LogIndex::ZERO) else {
            return;
        };
        let mut pairs = self.against_log_time(now, clocks).into_iter().zip(dated.value);
        let has_drifted = pairs.any(|(new, old)| new.abs_diff(old) > DRIFT_MAX_US);
        let may_append = self.is_alone() || (self.has_space_for_writes() && self.may_append(now));
        if has_drifted && may_append && !self.dispatch.is_stopped() {
            self.append_date(now);
        }
    }
}

fn date_at(now: Instant, offset: Offset) -> u64 {
    u64::try_from((Offset::from(micros(now)) + offset).max(0)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn c1_a_wrong_clock_only_widens_the_interval() {
        assert_eq!(interval(vec![10, 9_999, 11], 3), Some([11, 11]));
        assert_eq!(interval(vec![10, -9_999, 11], 3), Some([10, 10]));
        assert_eq!(interval(vec![9_999, 10], 3), Some([10, 9_999]));
        assert_eq!(interval(vec![10, 11, -9_999, 12], 5), Some([10, 11]));
        assert_eq!(interval(vec![10], 1), Some([10, 10]));
        assert_eq!(interval(vec![10], 3), None);
        assert_eq!(interval(Vec::new(), 0), None);
    }
}
