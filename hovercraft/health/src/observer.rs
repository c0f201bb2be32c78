//! Decides which source an observer follows, when it leaves that source, and whether it is stale (design HC25).
//!
//! The driver starts a [`Feed`], and then performs each [`Step`] that it gets.
//!
//! ```text
//!   Probe ─► Follow the best source ─► the stream has worked ─► Probe
//!              │ ▲
//!              └─┘ the next source ──► none has worked ───────► Retry, a Probe after a pause
//! ```
//!
//! Invariants:
//! - F1. The index of the last received entry never decreases.
//! - F2. A source is followed only while it has newer entries, or will get them.
//! - F3. The leader is left for a follower only if that needs no snapshot.
//! - F4. While sources answer but their streams fail, the pause doubles, because each attempt may cost a snapshot.

mod sources;
mod staleness;
#[cfg(test)]
mod tests;

use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;
use std::collections::VecDeque;

use self::sources::Prober;
pub use self::sources::{Answer, CUT_OFF, Candidate, HEARTBEAT, Position, Standby, Survey};
use self::staleness::Announcements;
pub use self::staleness::{POLL_EVERY, Reporter, STALE_AFTER};

/// F4: the longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The first read timeout during a snapshot. It doubles each time that it expires, up to the maximum, because a source
/// may send nothing until its dump is complete.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(15);
const SNAPSHOT_TIMEOUT_MAX: Duration = Duration::from_secs(3_600);

/// What the driver does next.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Step {
    /// Asks all sources for their positions, and calls [`Feed::on_survey`].
    Probe { timeout: Duration },
    /// Reports the problem, waits, and then probes.
    Retry { problem: String, after: Duration, timeout: Duration },
    /// Requests the entries from this index on, or a snapshot for 0. Calls [`Feed::on_end`] when the stream has ended.
    Follow { source: SocketAddr, from: u64, timeout: Duration },
}

/// Why the driver must end the stream.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Departure {
    NotCurrent,
    FollowerIsReady,
    NeedsSnapshot,
}

impl fmt::Display for Departure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotCurrent => {
                "it has no newer entries, and has no leader, lags or has a busy service"
            }
            Self::FollowerIsReady => "it is the leader, and a follower can take over",
            Self::NeedsSnapshot => "a snapshot must replace the state",
        })
    }
}

impl core::error::Error for Departure {}

/// A [`Step::Follow`] that has not ended.
#[derive(Debug)]
struct Attempt {
    candidate: Candidate,
    from: u64,
    received_before: u64,
    connected_at: Option<Duration>,
    /// The source's last position, once it is connected.
    position: Option<Position>,
    /// Whether the same source is asked for a snapshot next.
    reconnects: bool,
}

/// How an observer gets the log. The default has no source, and has not started.
#[derive(Debug, Default)]
pub struct Feed {
    /// The last entry that was passed on for execution, or 0 without a state.
    received: u64,
    /// Whether the state must be replaced before it takes another entry.
    needs_snapshot: bool,
    prober: Prober,
    /// The sources of this round that are left to try, and the reasons against the others.
    candidates: VecDeque<Candidate>,
    reasons: Vec<String>,
    attempt: Option<Attempt>,
    /// The consecutive rounds in which all streams have failed.
    failed_rounds: u32,
    expired_snapshots: u32,
    announced: Announcements,
    /// The index that the source had when the stream began.
    catch_up_to: u64,
    /// Whether a follower can replace the source without a snapshot.
    has_ready_follower: bool,
    connections: u64,
}

/// `first`, doubled so many times.
fn doubled(first: Duration, times: u32, max: Duration) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(times)).min(max)
}

impl Feed {
    /// Continues after `applied`.
    pub fn start(&mut self, applied: u64, needs_snapshot: bool) -> Step {
        assert!(self.attempt.is_none() && self.connections == 0, "a feed starts once");
        self.received = applied;
        self.needs_snapshot = needs_snapshot;
        Step::Probe { timeout: self.prober.timeout() }
    }

    pub fn on_survey(&mut self, survey: &Survey) -> Step {
        assert!(self.attempt.is_none(), "the last stream has ended");
        self.candidates = self.prober.rank(survey, self.received).into();
        self.reasons = survey.objections(self.received);
        if self.candidates.is_empty() {
            self.failed_rounds = 0;
            return self.retry();
        }
        self.follow_next()
    }

    /// Takes the first position of the stream.
    ///
    /// # Errors
    ///
    /// The stream must end.
    pub fn on_connected(&mut self, now: Duration, position: Position) -> Result<(), Departure> {
        let Some(attempt) = &mut self.attempt else { panic!("a stream was requested") };
        assert!(attempt.connected_at.replace(now).is_none(), "a stream connects once");
        self.catch_up_to = position.applied;
        self.has_ready_follower = false;
        self.connections += 1;
        self.record(position)
    }

    /// Takes a later position.
    ///
    /// # Errors
    ///
    /// The stream must end.
    pub fn on_position(&mut self, position: Position) -> Result<(), Departure> {
        assert!(self.source().is_some(), "the stream is connected");
        self.record(position)?;
        if !position.is_useful(self.received) {
            Err(Departure::NotCurrent) // F2
        } else if position.leads && self.has_ready_follower {
            Err(Departure::FollowerIsReady) // F3
        } else {
            Ok(())
        }
    }

    fn record(&mut self, position: Position) -> Result<(), Departure> {
        self.announced.record(position.applied);
        let wants_snapshot = self.wants_snapshot();
        let Some(attempt) = &mut self.attempt else { unreachable!("the stream is connected") };
        attempt.position = Some(position);
        attempt.reconnects = wants_snapshot && attempt.from > 0;
        if attempt.reconnects { Err(Departure::NeedsSnapshot) } else { Ok(()) }
    }

    /// Whether entries are passed on. Otherwise they are dropped, and a later position leads to a snapshot.
    pub fn takes_entries(&self) -> bool {
        !self.needs_snapshot
    }

    /// The entries up to `last` were passed on.
    pub fn on_entries(&mut self, last: u64) {
        assert!(self.received > 0 && self.takes_entries(), "entries continue a state");
        assert!(last >= self.received, "F1");
        self.received = last;
    }

    /// A snapshot at this index was passed on.
    pub fn on_snapshot(&mut self, index: u64) {
        assert!(index > self.received, "F1");
        self.received = index;
        self.needs_snapshot = false;
    }

    /// What a read may take in addition during a snapshot.
    pub fn snapshot_timeout(&self) -> Duration {
        doubled(SNAPSHOT_TIMEOUT, self.expired_snapshots, SNAPSHOT_TIMEOUT_MAX)
    }

    pub fn on_snapshot_timeout(&mut self) {
        self.expired_snapshots = self.expired_snapshots.saturating_add(1);
    }

    /// The stream has ended, or could not be opened. The next step is a [`Step::Probe`] exactly if it has worked.
    pub fn on_end(&mut self, now: Duration, reason: &str) -> Step {
        let Some(attempt) = self.attempt.take() else { panic!("a stream was requested") };
        let Attempt { candidate, received_before, connected_at, .. } = attempt;
        if attempt.reconnects {
            return self.follow(candidate);
        }
        let has_lasted = connected_at.is_some_and(|since| now >= since + candidate.timeout);
        if has_lasted || self.received > received_before {
            self.failed_rounds = 0;
            return Step::Probe { timeout: self.prober.timeout() };
        }
        self.reasons.push(format!("{}: {reason}", candidate.address));
        self.follow_next()
    }

    fn follow_next(&mut self) -> Step {
        let Some(candidate) = self.candidates.pop_front() else {
            self.failed_rounds = self.failed_rounds.saturating_add(1);
            return self.retry();
        };
        self.follow(candidate)
    }

    fn follow(&mut self, candidate: Candidate) -> Step {
        let from = if self.wants_snapshot() { 0 } else { self.received + 1 };
        self.attempt = Some(Attempt {
            candidate,
            from,
            received_before: self.received,
            connected_at: None,
            position: None,
            reconnects: false,
        });
        Step::Follow { source: candidate.address, from, timeout: candidate.timeout }
    }

    fn retry(&self) -> Step {
        Step::Retry {
            problem: format!("no source is available. {}", self.reasons.join("; ")),
            after: doubled(HEARTBEAT, self.failed_rounds, PAUSE_MAX),
            timeout: self.prober.timeout(),
        }
    }

    /// Only a snapshot that is ahead of the state can replace it.
    fn wants_snapshot(&self) -> bool {
        self.received == 0 || (self.needs_snapshot && self.announced() > self.received)
    }

    /// Call it every [`POLL_EVERY`].
    pub fn on_poll(&mut self) {
        self.announced.poll();
    }

    pub fn received(&self) -> u64 {
        self.received
    }

    /// The source that is connected.
    pub fn source(&self) -> Option<SocketAddr> {
        self.attempt.as_ref().filter(|it| it.position.is_some()).map(|it| it.candidate.address)
    }

    fn position(&self) -> Option<Position> {
        self.attempt.as_ref()?.position
    }

    /// The distance from a member, or [`CUT_OFF`] if new entries do not arrive.
    pub fn hops(&self) -> u8 {
        self.position().map_or(CUT_OFF, |position| position.hops.saturating_add(1).min(CUT_OFF))
    }

    /// The highest applied index that any source has reported.
    pub fn announced(&self) -> u64 {
        self.announced.latest()
    }

    /// That index [`STALE_AFTER`] ago. An observer that has not applied this entry is stalled.
    pub fn overdue(&self) -> u64 {
        self.announced.overdue()
    }

    /// The observer has caught up once it has applied this entry.
    pub fn catch_up_to(&self) -> u64 {
        self.catch_up_to
    }

    pub fn connections(&self) -> u64 {
        self.connections
    }
}
