//! Decides what a node does between a request to stop and the end of its threads (design HC11e).
//!
//! The driver calls [`Shutdown::on_facts`], and performs the actions in order. The last one says how to continue.
//!
//! ```text
//!   Waiting ── the cluster can spare the node ─────────────────────────────► Stop
//!      └────── `stop_wait` expires or is zero ─► Transferring, on a leader ─► Stop
//! ```
//!
//! Invariants:
//! - E1. Before `stop_wait` expires, only the replica's permission or a second request stops the node.
//! - E2. The node stops within [`Shutdown::duration_max`], even if its replica does not respond.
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

/// What the replica says about itself.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Facts {
    leaving: Leaving,
    leads: bool,
    progress: ProgressReport,
}

impl Facts {
    pub fn new(status: &Status, progress: ProgressReport) -> Self {
        Self { leaving: status.leaving, leads: status.role == Role::Leader, progress }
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
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Requested,
    Waiting,
    Transferring { since: Duration, next_at: Duration },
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

    /// The sum of all time limits.
    pub fn duration_max(&self) -> Duration {
        self.stop_wait + TRANSFER_MAX + THREADS_MAX
    }

    /// `facts` is `None` if the replica has not responded.
    pub fn on_facts(&mut self, now: Duration, facts: Option<&Facts>) -> Vec<Action> {
        assert!(now >= self.requested_at, "the clock is monotonic");
        let mut actions = Vec::new();
        let last = match self.phase {
            Phase::Requested => self.begin(now, facts, &mut actions),
            Phase::Waiting => self.wait(now, facts, &mut actions),
            Phase::Transferring { .. } => self.transfer(now, facts, &mut actions),
            Phase::Stopped => panic!("no facts follow the stop"),
        };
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
