//! Decides when an outvoted node saves its diverged state and restores the majority's (design HC26).
//!
//! Invariants:
//! - C1. A node repairs itself only from members that formed a majority of the voters in one comparison.
//! - C2. Each attempt doubles the pause before the next one, so a node that keeps diverging costs little.
//! - C3. A repair starts only after the diverged state is on disk.

use core::time::Duration;

use raft_core::ids::NodeSet;

/// C2: the first and the longest pause after an attempt.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// The pause starts again at [`PAUSE_MIN`] after this long without an attempt.
const FORGET_AFTER: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Facts {
    /// From [`Alarms::repair_sources`](crate::alarms::Alarms::repair_sources).
    pub sources: Option<NodeSet>,
    /// Whether the replica is in a repair.
    pub is_active: bool,
    /// The repairs that the replica has completed.
    pub completed: u64,
}

/// What the driver does.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Action {
    /// Saves the state, and calls [`Repairer::on_saved`] or [`Repairer::on_save_failed`].
    Save,
    /// Asks the replica for a repair. Calls [`Repairer::on_started`] unless it refuses.
    Start(NodeSet),
    Cancel,
    /// Reports the repair, and replaces the diverged snapshot on disk.
    Complete,
    ReportFailure {
        pause: Duration,
    },
}

/// C2.
#[derive(Clone, Copy, Debug)]
struct Pause {
    since: Duration,
    length: Duration,
}

/// The repairs of one process.
#[derive(Clone, Debug, Default)]
pub struct Repairer {
    /// The repair in progress, as the number of repairs that were completed before it.
    attempt: Option<u64>,
    pause: Option<Pause>,
    /// Whether it has saved the present diverged state.
    has_image: bool,
}

impl Repairer {
    /// Takes the result of the alarms. Returns whether the driver must gather the facts and call [`Self::poll`].
    pub fn on_verdict(&mut self, is_outvoted: bool) -> bool {
        let has_work = is_outvoted || self.attempt.is_some();
        self.has_image &= has_work;
        has_work
    }

    pub fn poll(&mut self, now: Duration, facts: Facts) -> Option<Action> {
        let is_paused = self.pause.is_some_and(|pause| now < pause.since + pause.length);
        match (self.attempt, facts.sources) {
            (Some(before), _) if !facts.is_active => {
                self.attempt = None;
                let pause = self.pause_from(now);
                if facts.completed == before {
                    return Some(Action::ReportFailure { pause });
                }
                self.has_image = false;
                Some(Action::Complete)
            }
            (Some(_), None) => Some(Action::Cancel), // C1
            (Some(_), Some(_)) | (None, None) => None,
            (None, Some(_)) if is_paused => None,
            // Saving takes time, so the next poll checks the alarm again.
            (None, Some(_)) if !self.has_image => Some(Action::Save), // C3
            (None, Some(sources)) => Some(Action::Start(sources)),
        }
    }

    pub fn on_saved(&mut self) {
        assert!(!self.has_image && self.attempt.is_none(), "a save was requested");
        self.has_image = true;
    }

    /// Returns the pause before the next attempt.
    pub fn on_save_failed(&mut self, now: Duration) -> Duration {
        assert!(!self.has_image && self.attempt.is_none(), "a save was requested");
        self.pause_from(now)
    }

    /// Takes the facts that led to the start.
    pub fn on_started(&mut self, facts: Facts) {
        assert!(self.has_image, "C3");
        assert!(self.attempt.replace(facts.completed).is_none(), "repairs do not overlap");
    }

    /// Notes the end of an attempt, and returns the pause before the next one.
    fn pause_from(&mut self, now: Duration) -> Duration {
        let recent = self.pause.filter(|pause| now < pause.since + FORGET_AFTER);
        let length = recent.map_or(PAUSE_MIN, |pause| (2 * pause.length).min(PAUSE_MAX));
        self.pause = Some(Pause { since: now, length });
        length
    }
}

#[cfg(test)]
mod tests {
    use raft_core::ids::NodeId;

    use super::*;

    fn outvoted() -> Facts {
        Facts { sources: NodeId::new(1).map(NodeSet::only), ..Facts::default() }
    }

    #[test]
    fn c2_the_pause_doubles_up_to_a_limit_and_is_forgotten() {
        let (mut repairer, mut now) = (Repairer::default(), Duration::ZERO);
        for seconds in [5, 10, 20, 40, 80, 160, 320, 600, 600] {
            assert_eq!(repairer.poll(now, outvoted()), Some(Action::Save));
            assert_eq!(repairer.on_save_failed(now).as_secs(), seconds);
            assert_eq!(repairer.poll(now + Duration::from_secs(seconds - 1), outvoted()), None);
            now += Duration::from_secs(seconds);
        }
        assert_eq!(repairer.on_save_failed(now + FORGET_AFTER), PAUSE_MIN);
    }

    #[test]
    fn c1_c3_each_diverged_state_is_saved_once_and_a_repair_ends_with_its_majority() {
        let (mut repairer, start) = (Repairer::default(), outvoted().sources.map(Action::Start));
        let active = Facts { is_active: true, ..outvoted() };
        repairer.on_saved();
        assert_eq!(repairer.poll(Duration::ZERO, outvoted()), start);
        repairer.on_started(outvoted());
        assert_eq!(repairer.poll(Duration::ZERO, active), None);
        assert!(repairer.on_verdict(false));
        let disputed = Facts { sources: None, ..active };
        assert_eq!(repairer.poll(Duration::ZERO, disputed), Some(Action::Cancel));
        let failure = Action::ReportFailure { pause: PAUSE_MIN };
        assert_eq!(repairer.poll(Duration::ZERO, outvoted()), Some(failure));
        assert_eq!(repairer.poll(PAUSE_MIN, outvoted()), start);
        repairer.on_started(outvoted());
        let repaired = Facts { completed: 1, ..outvoted() };
        assert_eq!(repairer.poll(PAUSE_MIN, repaired), Some(Action::Complete));
        assert_eq!(repairer.poll(PAUSE_MAX, repaired), Some(Action::Save));
        repairer.on_saved();
        assert!(!repairer.on_verdict(false));
        assert_eq!(repairer.poll(PAUSE_MAX, repaired), Some(Action::Save));
    }
}
