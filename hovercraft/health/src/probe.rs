//! Sends a probe through the log, and waits until the leader counts the voters that have stored it.
//!
//! The leader appends the probe on an admin request. It therefore needs no session, no right to write and no route to
//! the data addresses, and it never reaches the service.
//!
//! A driver sends `GET /progress?probe` to [`Probe::leader`], passes the response to [`Probe::on_response`], and repeats
//! that after the pause that it gets.

use core::fmt;
use core::ops::ControlFlow;
use core::time::Duration;
use std::net::SocketAddr;

use crate::diagnosis::Analysis;
use crate::facts::{Facts, Failure, FailureKind};
use crate::progress::ProgressReport;
use crate::report::Members;

/// The pause between two queries doubles from the first of these values to the second.
pub(crate) const PAUSE_MIN: Duration = Duration::from_millis(2);
pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(50);

/// One query uses up at most this much of the wait. A pause of this process or of the leader thus blames no voter.
pub const CHARGED_MAX: Duration = Duration::from_millis(100);

/// The result of a probe.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Measurement {
    /// The leader's last report.
    pub report: Result<ProgressReport, ProbeError>,
    /// The time that the probe was given.
    pub wait: Duration,
}

impl Measurement {
    pub fn new(report: Result<ProgressReport, ProbeError>, wait: Duration) -> Self {
        Self { report, wait }
    }

    /// The report, if the probe was committed.
    pub(crate) fn committed(&self) -> Option<&ProgressReport> {
        self.report.as_ref().ok().filter(|report| report.is_committed())
    }
}

/// Why there is no report of a leader.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum ProbeError {
    EarlierRelease,
    NoLeader,
    Admin(Failure),
}

impl fmt::Display for ProbeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EarlierRelease => f.write_str("the leader runs an earlier release"),
            Self::NoLeader => f.write_str("no node stayed the leader"),
            Self::Admin(error) => write!(f, "the leader did not report its progress ({error})"),
        }
    }
}

/// A probe in flight. A new leader gets a new probe. Pauses and elections can double the wait.
#[derive(Debug)]
pub struct Probe {
    leader: SocketAddr,
    known: Members,
    /// The members that respond, and have no known reason not to count.
    expected: Vec<u8>,
    sent: Option<Sent>,
    wait: Duration,
    waited: Duration,
    last_query: Duration,
    pause: Duration,
    patience: Patience,
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    term: u64,
    index: u64,
}

impl Probe {
    /// `None` if there is no leader to ask, or a majority is known to be missing.
    pub fn new(facts: &Facts, timeout: Duration) -> Option<Self> {
        assert!(facts.probe.is_none(), "the facts have no measurement yet");
        let (leader, known) = facts.views.leader()?;
        let analysis = Analysis::of(facts);
        analysis.majority(known, None, |it| it.is_unknown() || it.is_serving()).ok()?;
        let expected = analysis.members.iter().filter(|it| it.answers && !it.is_excused());
        let election_max = facts.file.election_max;
        Some(Self {
            leader,
            known: known.clone(),
            expected: expected.map(|member| member.id).collect(),
            sent: None,
            // A voter has an election timeout for its acknowledgement.
            wait: timeout.max(election_max),
            waited: Duration::ZERO,
            last_query: Duration::ZERO,
            pause: PAUSE_MIN,
            patience: Patience { limit: election_max, ..Patience::default() },
        })
    }

    /// The admin address for the next query.
    pub fn leader(&self) -> SocketAddr {
        self.leader
    }

    /// The parameter `through` of the next query.
    pub fn through(&self) -> Option<u64> {
        self.sent.map(|sent| sent.index)
    }

    /// Takes the response to a query that was sent `asked` after the first one. Returns the result, or else the pause
    /// before the next query. `is_running` tells whether the network thread behind an admin address replies now.
    pub fn on_response(
        &mut self,
        asked: Duration,
        response: Result<ProgressReport, Failure>,
        is_running: impl Fn(SocketAddr) -> bool,
    ) -> ControlFlow<Measurement, Duration> {
        assert!(asked >= self.last_query, "queries are sent one after another");
        self.waited += asked.saturating_sub(self.last_query).min(CHARGED_MAX);
        self.last_query = asked;
        let is_same_leader = |it: &ProgressReport| {
            it.leader == Some(it.node) && self.sent.is_none_or(|sent| sent.term == it.term)
        };
        let (report, is_final) = match response {
            Ok(report) if is_same_leader(&report) => {
                if self.sent.replace(Sent { term: report.term, index: report.through }).is_none() {
                    self.waited = Duration::ZERO;
                }
                let is_running = |id| self.known.lives(id).any(|it| is_running(it.admin));
                let is_complete = report.is_committed()
                    && self.patience.is_over(&report, self.waited, &self.expected, is_running);
                (Ok(report), is_complete)
            }
            Ok(report) => {
                let successor = report.leader.and_then(|id| self.known.lives(id).next());
                self.leader = successor.map_or(self.leader, |member| member.admin);
                self.sent = None;
                (Err(ProbeError::NoLeader), false)
            }
            Err(failure) => match failure.kind {
                FailureKind::UnknownRoute => (Err(ProbeError::EarlierRelease), true),
                FailureKind::Starting | FailureKind::Unavailable => {
                    (Err(ProbeError::Admin(failure)), false)
                }
                _ => (Err(ProbeError::Admin(failure)), true),
            },
        };
        if is_final || self.waited >= self.wait || asked >= self.wait.saturating_mul(2) {
            return ControlFlow::Break(Measurement::new(report, self.wait));
        }
        let pause = self.pause;
        self.pause = PAUSE_MAX.min(2 * pause);
        ControlFlow::Continue(pause)
    }
}

/// Decides how long to wait for the voters that have not acknowledged a committed probe.
///
/// The leader stops counting a mute voter after an election timeout, and a paused one too. Only the mute one responds on
/// its admin port meanwhile. It gets another election timeout, and any other voter gets the whole wait.
#[derive(Debug, Default)]
struct Patience {
    limit: Duration,
    /// The term and the time of the last report.
    last: Option<(u64, Duration)>,
    /// For how long all awaited voters have run without being responsive.
    spent: Duration,
}

impl Patience {
    fn is_over(
        &mut self,
        report: &ProgressReport,
        waited: Duration,
        expected: &[u8],
        is_running: impl Fn(u8) -> bool,
    ) -> bool {
        let is_responsive = |id: u8| report.responsive.as_ref().is_some_and(|it| it.contains(&id));
        let is_awaited =
            |&id: &u8| !report.counts(id) && (expected.contains(&id) || is_responsive(id));
        let awaited = Vec::from_iter(report.voters.iter().copied().filter(is_awaited));
        match self.last.replace((report.term, waited)) {
            Some((term, before))
                if term == report.term && !awaited.iter().any(|&id| is_responsive(id)) =>
            {
                if awaited.iter().all(|&id| is_running(id)) {
                    self.spent += waited.saturating_sub(before);
                }
            }
            _ => self.spent = Duration::ZERO,
        }
        awaited.is_empty() || self.spent >= self.limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{admin, cluster, progress, stop};

    /// Node 3 has not acknowledged the probe.
    fn report(term: u64, responsive: &[u8]) -> ProgressReport {
        ProgressReport { term, responsive: Some(responsive.to_vec()), ..progress(1, &[1, 2]) }
    }

    fn new_probe() -> Probe {
        Probe::new(&cluster(), Duration::from_secs(2)).unwrap()
    }

    /// The millisecond at which the wait ends, with an election timeout of 300 ms.
    fn end(at: impl Fn(u64) -> ProgressReport, is_running: impl Fn(u64) -> bool) -> Option<u64> {
        let mut probe = new_probe();
        (0..).step_by(50).find(|&ms| {
            probe.on_response(Duration::from_millis(ms), Ok(at(ms)), |_| is_running(ms)).is_break()
        })
    }

    #[test]
    fn only_a_running_voter_that_the_leader_has_given_up_shortens_the_wait() {
        let mute = |ms| report(1, if ms < 350 { &[1, 2, 3] } else { &[1, 2] });
        assert_eq!(end(mute, |_| true), Some(600));
        assert_eq!(end(mute, |ms| !(400..1_500).contains(&ms)), Some(1_700), "a paused voter");
        assert_eq!(end(|_| report(1, &[1, 2, 3]), |_| true), Some(2_000), "a slow voter");
        let elected = |ms| report(if ms < 200 { 1 } else { 2 }, &[1, 2]);
        assert_eq!(end(elected, |_| true), Some(550), "a new term gets a new probe");
        assert_eq!(end(|_| progress(1, &[1, 2, 3]), |_| false), Some(0));
    }

    #[test]
    fn the_probe_follows_a_new_leader() {
        let mut probe = new_probe();
        let deposed = ProgressReport { leader: Some(2), ..report(1, &[]) };
        for (response, leader, through) in [(report(1, &[3]), 1, Some(7)), (deposed, 2, None)] {
            assert!(probe.on_response(Duration::ZERO, Ok(response), |_| true).is_continue());
            assert_eq!((probe.leader(), probe.through()), (admin(leader), through));
        }
    }

    #[test]
    fn no_probe_is_sent_without_a_majority() {
        let mut facts = cluster();
        stop(&mut facts, 2);
        stop(&mut facts, 3);
        assert!(Probe::new(&facts, Duration::ZERO).is_some(), "only their ports may be blocked");
        facts = cluster();
        facts.members[1..].iter_mut().for_each(|it| it.status.as_mut().unwrap().serving = false);
        assert!(Probe::new(&facts, Duration::ZERO).is_none());
    }
}
