//! Finds evidence that the leader's process or host has died (design HC19c). A driver performs the actions.
//!
//! A follower keeps a TCP connection to its leader's admin port. When a process dies, its kernel closes that connection,
//! whatever back end carries the data. A proxy or a busy admin port may close it too. The evidence is therefore that
//! the connection ends and a new one is refused.
//!
//! A silent host closes nothing. When heartbeats have stopped, the follower sends one byte on the connection as a
//! probe. The kernel of a busy or stopped process acknowledges it, also when its accept queue is full. The evidence is
//! that neither the acknowledgement nor a heartbeat arrives.
//!
//! Create a [`LeaderWatch`] for each term, call [`LeaderWatch::poll`] repeatedly, and report what the connection does.
//!
//! Invariants:
//! - L1. A refusal is evidence only right after a connection has ended. The admin port may never have been reachable.
//! - L2. Each gap between two heartbeats gets at most one probe.
//! - L3. A hint is repeated, because a pre-vote can be lost, and the leader's last appends can arrive after it. No
//!   attempt to connect delays it. Only the end of the connection ends the repetitions early.

use core::time::Duration;

use r2p2::Instant;

/// Pauses between hints, and between attempts to connect, double from the first to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// A pause that only repeated failures reach.
const LASTING_FAILURE: Duration = Duration::from_secs(1);

/// The pause after a connection that has ended at once, and before one is replaced.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// A probe is sent after this share of `election_min` without a heartbeat, which is at least 1.5 heartbeat intervals.
const PROBE_AFTER_PERCENT: u32 = 50;

/// The shortest wait for its acknowledgement. The rest of `election_min` is left for ranking the candidates (HC19b).
const PROBE_TIMEOUT_PERCENT: u32 = 35;

/// Probes on one connection. Linux acknowledges only the first 16 segments without delay.
const PROBES_MAX: u32 = 8;

/// What the driver has observed. It must read the clock first, so that a stall of its own cannot hide an answer.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Facts {
    /// When the leader's last heartbeat arrived. `None` while the node suspects the leader.
    pub heard: Option<Instant>,
    /// Whether the leader's kernel has yet to acknowledge a probe.
    pub is_unacknowledged: bool,
    /// The time within which the connection's acknowledgements usually arrive.
    pub round_trip_max: Duration,
}

/// Why the leader is believed to be dead.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Evidence {
    /// Its process has ended.
    Exited,
    /// Its host does not answer. A later heartbeat refutes that.
    Silent {
        /// When its last heartbeat arrived.
        heard: Instant,
    },
}

impl Evidence {
    /// Whether it still holds for a replica whose leader was last heard at this time.
    #[must_use]
    pub fn holds(self, last_heard: Option<Instant>) -> bool {
        match self {
            Self::Exited => true,
            Self::Silent { heard } => last_heard.is_none_or(|at| at == heard),
        }
    }
}

/// What the driver has to do next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Action {
    /// Open a connection, and call [`LeaderWatch::connected`] or [`LeaderWatch::failed`].
    Connect,
    /// Send one byte on the connection.
    Probe,
    /// Close the connection.
    Close,
    /// Call [`Replica::suspect_leader`](crate::replica::Replica::suspect_leader), if the evidence [holds](Evidence::holds).
    Hint(Evidence),
    /// Poll again within this time. Call [`LeaderWatch::closed`] at once if the connection ends.
    Wait(Duration),
}

/// The watch on the leader of one term.
#[derive(Clone, Debug)]
pub struct LeaderWatch {
    election_min: Duration,
    link: Link,
    hints: Option<Hints>,
    /// When the last connection ended, until that has been used as evidence.
    closed_at: Option<Instant>,
    /// The pause after the next failed attempt to connect.
    pause: Duration,
}

#[derive(Clone, Copy, Debug)]
enum Link {
    Down {
        connect_at: Instant,
    },
    Connecting,
    Up(Probes),
    /// The heartbeat that has ended the connection's use may be that of a new leader, whose term is known a little later.
    Closing {
        at: Instant,
    },
}

/// The probes on one connection.
#[derive(Clone, Copy, Debug, Default)]
struct Probes {
    count: u32,
    /// The heartbeat after which the last one was sent (L2).
    after: Option<Instant>,
    /// When that probe times out, until it is answered.
    timeout_at: Option<Instant>,
}

/// L3.
#[derive(Clone, Copy, Debug)]
struct Hints {
    evidence: Evidence,
    due: Instant,
    pause: Duration,
}

impl LeaderWatch {
    /// Starts without a connection. `election_min` is the shortest election timeout.
    #[must_use]
    pub fn new(election_min: Duration) -> Self {
        let link = Link::Down { connect_at: Instant::ZERO };
        Self { election_min, link, hints: None, closed_at: None, pause: FIRST_PAUSE }
    }

    /// The next action.
    ///
    /// # Panics
    ///
    /// If the result of [`Action::Connect`] was not reported.
    pub fn poll(&mut self, now: Instant, facts: Facts) -> Action {
        if let Some(action) = self.poll_hints(now) {
            return action;
        }
        match self.link {
            Link::Connecting => unreachable!("the driver reports the result of each attempt"),
            Link::Down { connect_at: at } | Link::Closing { at } if now < at => {
                Action::Wait(at.saturating_sub(now))
            }
            Link::Down { .. } => {
                self.link = Link::Connecting;
                Action::Connect
            }
            Link::Closing { .. } => {
                self.closed(now);
                Action::Close
            }
            Link::Up(probes) => self.poll_probes(now, facts, probes),
        }
    }

    fn poll_hints(&mut self, now: Instant) -> Option<Action> {
        self.hints.take_if(|hints| now >= hints.due && hints.pause >= self.election_min);
        let hints = self.hints.as_mut()?;
        if now < hints.due {
            return Some(Action::Wait(hints.due.saturating_sub(now)));
        }
        hints.due = now + hints.pause;
        hints.pause *= 2;
        Some(Action::Hint(hints.evidence))
    }

    fn poll_probes(&mut self, now: Instant, facts: Facts, mut probes: Probes) -> Action {
        let probe_after = self.election_min * PROBE_AFTER_PERCENT / 100;
        let is_unanswered = facts.is_unacknowledged && facts.heard == probes.after;
        let timeout_at = probes.timeout_at.take().filter(|_| is_unanswered);
        let action = match (timeout_at, facts.heard) {
            (Some(at), _) if now < at => {
                probes.timeout_at = Some(at);
                Action::Wait(at.saturating_sub(now))
            }
            (Some(_), Some(heard)) => {
                self.suspect(now, Evidence::Silent { heard });
                Action::Wait(Duration::ZERO)
            }
            (_, None) => Action::Wait(probe_after),
            _ if facts.heard == probes.after => Action::Wait(probe_after),
            // Heartbeats without an acknowledgement mean that the admin network has failed.
            _ if probes.count == PROBES_MAX || (probes.count > 0 && facts.is_unacknowledged) => {
                self.link = Link::Closing { at: now + RECONNECT_PAUSE };
                return Action::Wait(RECONNECT_PAUSE);
            }
            (_, Some(heard)) if now < heard + probe_after => {
                Action::Wait((heard + probe_after).saturating_sub(now))
            }
            (_, after) => {
                let least = self.election_min * PROBE_TIMEOUT_PERCENT / 100;
                let timeout_at = Some(now + least.max(facts.round_trip_max));
                probes = Probes { count: probes.count + 1, after, timeout_at };
                Action::Probe
            }
        };
        self.link = Link::Up(probes);
        action
    }

    fn suspect(&mut self, now: Instant, evidence: Evidence) {
        self.hints = Some(Hints { evidence, due: now, pause: FIRST_PAUSE });
    }

    /// The leader has accepted the connection.
    ///
    /// # Panics
    ///
    /// Unless the last action was [`Action::Connect`].
    pub fn connected(&mut self) {
        assert!(matches!(self.link, Link::Connecting), "no connection was asked for");
        self.link = Link::Up(Probes::default());
        self.pause = FIRST_PAUSE;
    }

    /// The attempt to connect has failed. Returns whether attempts have been failing for seconds.
    ///
    /// # Panics
    ///
    /// Unless the last action was [`Action::Connect`].
    pub fn failed(&mut self, now: Instant, is_refused: bool) -> bool {
        assert!(matches!(self.link, Link::Connecting), "no connection was asked for");
        if is_refused && self.closed_at.take().is_some_and(|at| now < at + self.election_min) {
            self.suspect(now, Evidence::Exited); // L1
        }
        let is_lasting = self.pause >= LASTING_FAILURE;
        self.link = Link::Down { connect_at: now + self.pause };
        self.pause = (2 * self.pause).min(LONGEST_PAUSE);
        is_lasting
    }

    /// The connection has ended.
    ///
    /// # Panics
    ///
    /// If there was none.
    pub fn closed(&mut self, now: Instant) {
        assert!(matches!(self.link, Link::Up(_) | Link::Closing { .. }), "there is no connection");
        // Hints for a silent host must not delay the new connection, whose refusal is better evidence.
        self.hints = None;
        // A peer that closes every connection at once must not keep the driver busy.
        let is_repeated = self.closed_at.replace(now).is_some_and(|at| now < at + RECONNECT_PAUSE);
        self.link =
            Link::Down { connect_at: if is_repeated { now + RECONNECT_PAUSE } else { now } };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    fn connected() -> LeaderWatch {
        let mut watch = LeaderWatch::new(ms(200));
        assert_eq!(watch.poll(ms(0), Facts::default()), Action::Connect);
        watch.connected();
        watch
    }

    /// The actions other than waiting between two times in milliseconds, up to the first attempt to connect.
    fn actions(watch: &mut LeaderWatch, from: u64, to: u64, facts: Facts) -> Vec<(u128, Action)> {
        let (mut now, mut actions) = (ms(from), Vec::new());
        while now < ms(to) && !matches!(watch.link, Link::Connecting) {
            match watch.poll(now, facts) {
                Action::Wait(time) => now += time,
                action => actions.push((now.as_millis(), action)),
            }
        }
        actions
    }

    #[test]
    fn l1_only_a_refusal_right_after_the_end_of_a_connection_is_evidence() {
        for (is_refused, failed_at, hints) in
            [(true, 1_001, 8), (false, 1_001, 0), (true, 1_200, 0)]
        {
            let mut watch = connected();
            watch.closed(ms(1_000));
            assert_eq!(watch.poll(ms(1_000), Facts::default()), Action::Connect);
            watch.failed(ms(failed_at), is_refused);
            let found = actions(&mut watch, failed_at, 2_000, Facts::default());
            let is_hint = |(_, action): &&(u128, Action)| *action == Action::Hint(Evidence::Exited);
            assert_eq!(found.iter().filter(is_hint).count(), hints, "{found:?}");
            assert_eq!(found.last().map(|(_, action)| *action), Some(Action::Connect));
        }
    }

    #[test]
    fn l2_an_acknowledged_probe_is_no_evidence_and_is_not_repeated() {
        let facts = Facts { heard: Some(ms(10)), ..Facts::default() };
        assert_eq!(actions(&mut connected(), 10, 2_000, facts), [(110, Action::Probe)]);
    }

    #[test]
    fn a_probe_times_out_after_the_round_trip_if_that_is_longer() {
        for (round_trip, silent_at) in [(1, 180), (90, 200)] {
            let mut watch = connected();
            let facts = Facts {
                heard: Some(ms(10)),
                is_unacknowledged: true,
                round_trip_max: ms(round_trip),
            };
            let hint = Action::Hint(Evidence::Silent { heard: ms(10) });
            let found = actions(&mut watch, 10, silent_at + 1, facts);
            assert_eq!(found, [(110, Action::Probe), (silent_at.into(), hint)]);
        }
    }

    #[test]
    fn the_end_of_the_connection_ends_the_hints_for_a_silent_host() {
        let mut watch = connected();
        let facts = Facts { heard: Some(ms(10)), is_unacknowledged: true, ..Facts::default() };
        assert_eq!(actions(&mut watch, 10, 181, facts).len(), 2, "a probe and a hint");
        watch.closed(ms(181));
        assert_eq!(watch.poll(ms(181), facts), Action::Connect);
    }

    #[test]
    fn a_heartbeat_without_an_acknowledgement_replaces_the_connection() {
        let mut watch = connected();
        let facts = Facts { heard: Some(ms(10)), is_unacknowledged: true, ..Facts::default() };
        assert_eq!(actions(&mut watch, 10, 111, facts), [(110, Action::Probe)]);
        let found = actions(&mut watch, 120, 2_000, Facts { heard: Some(ms(120)), ..facts });
        assert_eq!(found, [(170, Action::Close), (170, Action::Connect)]);
    }
}
