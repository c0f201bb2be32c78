//! Ranks the sources of an observer, and keeps a second one ready.

use core::net::SocketAddr;
use core::time::Duration;

use hovercraft::replica::Role;

use super::{Departure, Feed};
use crate::readiness::{Concern, Fault, Vitals};

/// How often a stream reports its source's position.
pub const HEARTBEAT: Duration = Duration::from_millis(100);

/// A source this many hops from a member counts as cut off. That also breaks a cycle of observers.
pub const CUT_OFF: u8 = 16;

/// The timeout on a network without delay: ten heartbeats.
const TIMEOUT_MIN: Duration = HEARTBEAT.saturating_mul(10);

const TIMEOUT_MAX: Duration = Duration::from_secs(16);

/// How often the standby source is chosen again.
const STANDBY_EVERY: Duration = Duration::from_secs(10);

/// Where a source is in the log.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Position {
    pub cluster_id: u64,
    pub applied: u64,
    /// The oldest entry that the source can send without a snapshot.
    pub oldest: u64,
    /// 0 for a member that follows a leader or leads, 1 for its observer, and so on. Otherwise [`CUT_OFF`].
    pub hops: u8,
    pub leads: bool,
}

impl Position {
    pub fn new(cluster_id: u64, applied: u64, hops: u8) -> Self {
        Self { cluster_id, applied, hops, ..Self::default() }
    }

    /// A member's position, without its cluster ID and its oldest entry.
    ///
    /// # Errors
    ///
    /// Why its state must not be copied.
    pub fn of_member(vitals: &Vitals) -> Result<Self, Fault> {
        vitals.fault_for(Concern::WrongLog).map_or(Ok(()), Err)?;
        Ok(Self {
            applied: vitals.gauges.applied,
            hops: if vitals.fault_for(Concern::LateLog).is_some() { CUT_OFF } else { 0 },
            leads: vitals.gauges.role == Role::Leader as u64,
            ..Self::default()
        })
    }

    /// Whether the source receives the cluster's new entries.
    fn is_current(&self) -> bool {
        self.hops < CUT_OFF
    }

    /// Whether the source has or will get entries after `received`.
    pub(super) fn is_useful(&self, received: u64) -> bool {
        self.is_current() || self.applied > received
    }

    fn needs_snapshot(&self, received: u64) -> bool {
        received == 0 || self.oldest > received + 1
    }

    /// Lower is better: up to date, then no need for a snapshot, then not the leader, then close to a member.
    pub(super) fn rank(&self, received: u64) -> impl Ord + use<> {
        (!self.is_current(), self.needs_snapshot(received), self.leads, self.hops)
    }
}

/// One source's response to a probe.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Answer {
    address: SocketAddr,
    /// Or the driver's description of the failure.
    position: Result<Position, String>,
    /// The time since the probe began.
    took: Duration,
}

impl Answer {
    pub fn new(address: SocketAddr, position: Result<Position, String>, took: Duration) -> Self {
        Self { address, position, took }
    }
}

/// The responses of all sources.
#[derive(Clone, Debug)]
pub struct Survey {
    answers: Vec<Answer>,
}

impl Survey {
    pub fn new(answers: Vec<Answer>) -> Self {
        Self { answers }
    }

    /// How long the probe took.
    pub fn took(&self) -> Duration {
        self.answers.iter().map(|answer| answer.took).max().unwrap_or_default()
    }

    /// Whether some source has or will get entries after `received`.
    pub fn has_source(&self, received: u64) -> bool {
        self.candidates().any(|candidate| candidate.position.is_useful(received))
    }

    fn candidates(&self) -> impl Iterator<Item = Candidate> {
        self.answers.iter().filter_map(|Answer { address, position, took }| {
            let timeout = (TIMEOUT_MIN + 2 * *took).min(TIMEOUT_MAX);
            Some(Candidate { address: *address, position: *position.as_ref().ok()?, timeout })
        })
    }

    /// The reasons against the sources that are not useful.
    pub(super) fn objections(&self, received: u64) -> Vec<String> {
        let objection = |Answer { address, position, .. }: &Answer| match position {
            Ok(position) if position.is_useful(received) => None,
            Ok(_) => Some(format!("{address}: {}", Departure::NotCurrent)),
            Err(why) => Some(format!("{address}: {why}")),
        };
        self.answers.iter().filter_map(objection).collect()
    }
}

/// A source that has answered.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Candidate {
    pub address: SocketAddr,
    position: Position,
    /// The timeout for this source, from the time that its answer took.
    pub timeout: Duration,
}

/// Adapts the timeout of probes to the sources' distance.
#[derive(Debug, Default)]
pub(super) struct Prober {
    timeout: Duration,
}

impl Prober {
    pub(super) fn timeout(&self) -> Duration {
        self.timeout.clamp(TIMEOUT_MIN, TIMEOUT_MAX)
    }

    /// Returns the useful sources, best first.
    pub(super) fn rank(&mut self, survey: &Survey, received: u64) -> Vec<Candidate> {
        let has_timed_out = survey.took() >= self.timeout();
        let unanswered = if has_timed_out { 2 * self.timeout() } else { self.timeout() };
        self.timeout = survey.candidates().map(|it| it.timeout).max().unwrap_or(unanswered);
        let mut useful =
            Vec::from_iter(survey.candidates().filter(|it| it.position.is_useful(received)));
        useful.sort_by_key(|candidate| candidate.position.rank(received));
        useful
    }
}

/// Has a second source keep a backlog, so that a fail-over needs no snapshot. It also finds a follower to move to while
/// the source is the leader.
#[derive(Debug, Default)]
pub struct Standby {
    prober: Prober,
    /// The connection for which a standby is being chosen.
    choosing_for: Option<u64>,
    last: Option<Choice>,
}

#[derive(Clone, Copy, Debug)]
struct Choice {
    connection: u64,
    at: Duration,
}

impl Standby {
    /// Returns a timeout if the driver should probe now, and call [`Self::on_survey`]. Call it every [`HEARTBEAT`].
    pub fn poll(&mut self, now: Duration, feed: &Feed) -> Option<Duration> {
        assert!(self.choosing_for.is_none(), "the last choice is complete");
        let position = feed.position().filter(|_| feed.received > 0)?;
        let every = if position.leads { TIMEOUT_MIN } else { STANDBY_EVERY };
        if self.last.is_some_and(|it| it.connection == feed.connections && now < it.at + every) {
            return None;
        }
        self.choosing_for = Some(feed.connections);
        Some(self.prober.timeout())
    }

    /// Returns the sources that the driver asks for a backlog, until one agrees. It then calls [`Self::on_choice`].
    pub fn on_survey(&mut self, feed: &Feed, survey: &Survey) -> Vec<Candidate> {
        assert!(self.choosing_for.is_some(), "a probe was due");
        let mut candidates = self.prober.rank(survey, feed.received);
        candidates.retain(|candidate| Some(candidate.address) != feed.source());
        candidates
    }

    pub fn on_choice(&mut self, now: Duration, feed: &mut Feed, standby: Option<Candidate>) {
        let Some(connection) = self.choosing_for.take() else { panic!("a probe was due") };
        // The first answer came before the backlog began, so it does not show what the backlog has.
        let is_second = self.last.is_some_and(|last| last.connection == connection);
        let is_ready = |Candidate { position, .. }| {
            position.is_current() && !position.leads && !position.needs_snapshot(feed.received)
        };
        feed.has_ready_follower =
            is_second && connection == feed.connections && standby.is_some_and(is_ready);
        self.last = Some(Choice { connection, at: now });
    }
}
