//! Decides what a node does between a request to stop and the end of its threads (design HC11e).
//!
//! The driver calls [`Shutdown::on_facts`], and performs the actions in order. The last one says how to continue.
//!
//! ```text
//!   Waiting ── the cluster can spare the node ─────────────────────────────► Stop
//!      └────── `stop_wait` expires or is zero ─► Transferring, on a leader ─► Stop
//! ```
//!
//! A durable node passes through Saving before it stops, if a snapshot takes less time than the replay that it saves.
//!
//! Invariants:
//! - E1. Before `stop_wait` expires, only the replica's permission or a second request stops the node.
//! - E2. The node stops within [`Shutdown::duration_max`], even if its replica does not respond. Only
//!   [`Action::Snapshot`] adds to that time.
//! - E3. After `stop_wait`, leadership goes only to a voter that counts (HC27a).

#[cfg(test)]
mod tests;

use core::time::Duration;

use hovercraft::replica::{Leaving, Role, Status};
use raft_core::ids::NodeId;

use crate::progress::ProgressReport;

/// The interval between two checks.
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// The timeout of a leadership transfer after `stop_wait`.
const TRANSFER_MAX: Duration = Duration::from_secs(1);

/// How long the threads may take to stop. The service may hang in a request.
pub const THREADS_MAX: Duration = Duration::from_secs(10);

/// A shorter replay is not worth a snapshot.
const REPLAY_MIN: Duration = Duration::from_secs(1);

/// A snapshot may take as long as the replay that it saves, and at least this long.
const SAVE_MIN: Duration = Duration::from_secs(5);

/// How long a snapshot waits for an entry that the service holds. That entry may never end.
const HELD_MAX: Duration = Duration::from_secs(1);

const DISPUTED: &str = "the members' states differ";

/// What a durable node has measured about its next start.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Replay {
    /// How long the entries since the last snapshot have taken to execute.
    pub time: Duration,
    /// How long that snapshot took, or zero if an earlier process wrote it.
    pub snapshot_took: Duration,
    /// Whether the last attempt at a snapshot has failed.
    pub snapshot_fails: bool,
    /// The entry that is slow, or that waits for its verdict. No snapshot is taken before its end.
    pub held_entry: Option<u64>,
    /// Whether an alarm about different states is open. A snapshot would make a wrong state outlive a restart.
    pub is_disputed: bool,
}

impl Replay {
    fn is_worth_a_snapshot(&self) -> bool {
        self.time > REPLAY_MIN.max(self.snapshot_took)
    }
}

/// What the replica says about itself.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Facts {
    leaving: Leaving,
    leads: bool,
    progress: ProgressReport,
    replay: Replay,
}

impl Facts {
    pub fn new(status: &Status, progress: ProgressReport) -> Self {
        let (leaving, leads) = (status.leaving, status.role == Role::Leader);
        Self { leaving, leads, progress, replay: Replay::default() }
    }

    /// Adds the measurements of a durable node.
    #[must_use]
    pub fn with_replay(self, replay: Replay) -> Self {
        Self { replay, ..self }
    }

    /// Says so if the voters that count are no majority without this node.
    fn need(&self) -> Option<Event> {
        let ProgressReport { node, voters, counted, dispensable, .. } = &self.progress;
        let is_needed = voters.len() > 1 && voters.contains(node) && !dispensable.contains(node);
        let counted = counted.clone().filter(|_| is_needed)?;
        Some(Event::Needed { counted, voters: voters.clone() })
    }

    fn has_successor(&self) -> bool {
        self.progress.counted.iter().flatten().any(|&id| id != self.progress.node)
    }
}

/// What the driver does.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Action {
    Report(Event),
    /// Calls `Replica::wants_leave`.
    Leave,
    /// Asks the replica to transfer leadership to the best successor.
    Transfer,
    /// Keeps serving for at most this long, and then calls [`Shutdown::on_facts`].
    Check {
        after: Duration,
    },
    /// Records the final state if that is possible by the given time, and then stops the threads.
    Stop {
        record_until: Option<Duration>,
    },
    /// Starts a snapshot of the applied state. The stop is delayed by at most this time.
    Snapshot {
        within: Duration,
    },
}

/// What the operator is told.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// The cluster cannot serve without this node.
    Needed {
        counted: Vec<u8>,
        voters: Vec<u8>,
    },
    /// The permission has not come at once.
    Waiting,
    /// This node must be a voter again first.
    WaitingFor(NodeId),
    /// The node has stopped leading during the wait.
    SteppedDown,
    Granted {
        took: Duration,
    },
    Expired {
        missing: Option<NodeId>,
    },
    Transferring,
    Transferred {
        took: Duration,
    },
    TransferTimedOut,
    Interrupted,
    Saving {
        replay: Duration,
    },
    Saved {
        took: Duration,
    },
    /// `why` follows the word "because".
    NotSaved {
        replay: Duration,
        why: &'static str,
    },
}

/// The wait for the last snapshot.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Saving {
    since: Duration,
    until: Duration,
    /// The last facts.
    replay: Replay,
    /// When [`Replay::held_entry`] last changed.
    held_since: Duration,
    record_until: Option<Duration>,
}

impl Saving {
    /// Returns the result, once there is one.
    fn on_facts(&mut self, now: Duration, facts: Option<&Facts>) -> Option<Event> {
        let replay = facts.map_or(self.replay, |facts| facts.replay);
        if core::mem::replace(&mut self.replay, replay).held_entry != replay.held_entry {
            self.held_since = now;
        }
        let why = if !replay.is_worth_a_snapshot() {
            return Some(Event::Saved { took: now.saturating_sub(self.since) });
        } else if replay.is_disputed {
            DISPUTED
        } else if replay.snapshot_fails {
            "its last snapshot has failed"
        } else if replay.held_entry.is_some() && now >= self.held_since + HELD_MAX {
            "the service has not ended its entry"
        } else if now >= self.until {
            "that takes longer than the replay"
        } else {
            return None;
        };
        Some(Event::NotSaved { replay: replay.time, why })
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Requested,
    Waiting,
    Transferring { since: Duration, next_at: Duration },
    Saving(Saving),
    Stopped,
}

/// The shutdown of one process. All times are on one monotonic clock.
#[derive(Clone, Debug)]
pub struct Shutdown {
    requested_at: Duration,
    stop_wait: Duration,
    phase: Phase,
    /// The last facts and reports, to notice changes.
    has_led: bool,
    has_reported_wait: bool,
    missing: Option<NodeId>,
}

impl Shutdown {
    pub fn new(now: Duration, stop_wait: Duration) -> Self {
        Self {
            requested_at: now,
            stop_wait,
            phase: Phase::Requested,
            has_led: false,
            has_reported_wait: false,
            missing: None,
        }
    }

    /// The sum of all time limits, without that of [`Action::Snapshot`].
    pub fn duration_max(&self) -> Duration {
        self.stop_wait + TRANSFER_MAX + THREADS_MAX
    }

    /// `facts` is `None` if the replica has not responded.
    pub fn on_facts(&mut self, now: Duration, facts: Option<&Facts>) -> Vec<Action> {
        assert!(now >= self.requested_at, "the clock is monotonic");
        let mut actions = Vec::new();
        let mut last = match self.phase {
            Phase::Requested => self.begin(now, facts, &mut actions),
            Phase::Waiting => self.wait(now, facts, &mut actions),
            Phase::Transferring { .. } => self.transfer(now, facts, &mut actions),
            Phase::Saving(ref mut saving) => match saving.on_facts(now, facts) {
                Some(result) => {
                    actions.push(Action::Report(result));
                    // The snapshot takes no time from the record.
                    let took = now.saturating_sub(saving.since);
                    Action::Stop { record_until: saving.record_until.map(|until| until + took) }
                }
                None => Action::Check { after: CHECK_EVERY },
            },
            Phase::Stopped => panic!("no facts follow the stop"),
        };
        if let Action::Stop { record_until } = last
            && self.begin_saving(now, facts, record_until, &mut actions)
        {
            last = Action::Check { after: CHECK_EVERY };
        }
        if matches!(last, Action::Stop { .. }) {
            self.phase = Phase::Stopped;
        }
        actions.push(last);
        actions
    }

    /// The operator has asked again.
    pub fn on_second_request(&mut self) -> Vec<Action> {
        assert!(self.phase != Phase::Stopped, "no request follows the stop");
        self.phase = Phase::Stopped;
        vec![Action::Report(Event::Interrupted), Action::Stop { record_until: None }]
    }

    /// Returns whether a snapshot delays the stop. A `stop_wait` of zero asks for no delay.
    fn begin_saving(
        &mut self,
        now: Duration,
        facts: Option<&Facts>,
        record_until: Option<Duration>,
        actions: &mut Vec<Action>,
    ) -> bool {
        let replay = facts.map(|facts| facts.replay).unwrap_or_default();
        let has_tried = matches!(self.phase, Phase::Saving(_));
        if has_tried || self.stop_wait.is_zero() || !replay.is_worth_a_snapshot() {
            return false;
        }
        if replay.is_disputed {
            actions.push(Action::Report(Event::NotSaved { replay: replay.time, why: DISPUTED }));
            return false;
        }
        let within = replay.time.max(SAVE_MIN);
        let saving =
            Saving { since: now, until: now + within, replay, held_since: now, record_until };
        self.phase = Phase::Saving(saving);
        actions.push(Action::Report(Event::Saving { replay: replay.time }));
        actions.push(Action::Snapshot { within });
        true
    }

    fn begin(&mut self, now: Duration, facts: Option<&Facts>, actions: &mut Vec<Action>) -> Action {
        actions.extend(facts.and_then(Facts::need).map(Action::Report));
        if self.stop_wait.is_zero() {
            return self.end_wait(now, facts, actions);
        }
        self.phase = Phase::Waiting;
        self.has_led = facts.is_some_and(|facts| facts.leads);
        actions.push(Action::Leave);
        Action::Check { after: Duration::ZERO }
    }

    fn wait(&mut self, now: Duration, facts: Option<&Facts>, actions: &mut Vec<Action>) -> Action {
        if let Some(facts) = facts
            && core::mem::replace(&mut self.has_led, facts.leads)
            && !facts.leads
        {
            actions.push(Action::Report(Event::SteppedDown));
        }
        let (leaving, end) = (facts.map(|facts| facts.leaving), self.requested_at + self.stop_wait);
        if leaving == Some(Leaving::Granted) {
            let took = now.saturating_sub(self.requested_at);
            actions.push(Action::Report(Event::Granted { took }));
            return Action::Stop { record_until: Some(end) };
        }
        if !core::mem::replace(&mut self.has_reported_wait, true) {
            actions.push(Action::Report(Event::Waiting));
        }
        match leaving {
            Some(Leaving::Waits(missing)) if missing != self.missing => {
                self.missing = missing;
                actions.extend(missing.map(|id| Action::Report(Event::WaitingFor(id))));
            }
            // The request has not reached the replica.
            Some(Leaving::Stays) => actions.push(Action::Leave),
            _ => {}
        }
        if now < end {
            return Action::Check { after: CHECK_EVERY };
        }
        actions.push(Action::Report(Event::Expired { missing: self.missing }));
        self.end_wait(now, facts, actions)
    }

    /// The node stops without permission.
    fn end_wait(
        &mut self,
        now: Duration,
        facts: Option<&Facts>,
        actions: &mut Vec<Action>,
    ) -> Action {
        if !facts.is_some_and(|facts| facts.leads) {
            return Action::Stop { record_until: None };
        }
        actions.push(Action::Report(Event::Transferring));
        self.phase = Phase::Transferring { since: now, next_at: now };
        self.transfer(now, facts, actions)
    }

    fn transfer(
        &mut self,
        now: Duration,
        facts: Option<&Facts>,
        actions: &mut Vec<Action>,
    ) -> Action {
        let Phase::Transferring { since, next_at } = &mut self.phase else {
            unreachable!("a transfer is in progress")
        };
        let took = now.saturating_sub(*since);
        let result = if facts.is_some_and(|facts| !facts.leads) {
            Event::Transferred { took }
        } else if took > TRANSFER_MAX {
            Event::TransferTimedOut
        } else {
            // The request is repeated, because its first target may have failed.
            if now >= *next_at && facts.is_some_and(Facts::has_successor) {
                *next_at = now + CHECK_EVERY;
                actions.push(Action::Transfer); // E3
            }
            return Action::Check { after: CHECK_EVERY };
        };
        actions.push(Action::Report(result));
        Action::Stop { record_until: None }
    }
}
