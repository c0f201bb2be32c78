//! Connects a service that can undo a slow step with the verdicts in the log (design HC29).
//!
//! A running member asks its network half. A replay reads the verdicts from its log in advance. An observer needs none,
//! because it gets only entries whose steps were kept.

use core::cell::RefCell;
use core::fmt::Debug;
use core::time::Duration;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use hovercraft::replica::{StepFate, StepWish};
use hovercraft::verdict::{Lease, Position, Verdicts};
use hovercraft_types::steps::{ABORT_MIN, Arbiter, HOLD_AFTER, Ruling, SlowStep, StepId};
use raft_core::ids::{LogIndex, NodeSet};
use tracing::warn;

use crate::access::InForce;

/// The timeout of a question to the network half. In inline mode, that first waits for the standby thread.
pub(crate) const PATIENCE: Duration = Duration::from_secs(1);

/// A leader whose step has used no CPU time for this long transfers leadership. The others may have ended the step.
const STALLED_AFTER: Duration = Duration::from_secs(5);

thread_local! {
    static REPLAYED: RefCell<Option<Verdicts>> = const { RefCell::new(None) };
}

/// Runs a replay on this thread. It keeps every step that the verdicts do not abort.
///
/// The verdicts belong to the thread, because a backup replays entries on a second instance of a running service.
pub(crate) fn replaying<T>(verdicts: Verdicts, replay: impl FnOnce() -> T) -> T {
    struct Reset;
    impl Drop for Reset {
        fn drop(&mut self) {
            REPLAYED.set(None);
        }
    }
    REPLAYED.set(Some(verdicts));
    let _reset = Reset;
    replay()
}

fn position((index, step): StepId) -> Position {
    Position::new(LogIndex::from_wire(index), step)
}

/// Why a step is not aborted, and the remedy. It follows the word "because".
pub(crate) fn unconfirmed(missing: NodeSet) -> String {
    let ids = Vec::from_iter(missing.iter().map(|id| id.number().to_string()));
    let cause = match &ids[..] {
        [] => "it began just after a node's restart, so the leader cannot rule out".to_owned(),
        [id] => format!("node {id} has not ruled out"),
        _ => format!("nodes {} have not ruled out", ids.join(", ")),
    };
    format!(
        "{cause} that clients have its output. A node that was only slow or cut off does that when it is back, so try \
         again. Otherwise `hovercraft-ctl server abort --force` accepts the risk (docs/operations/slow-entries.md)"
    )
}

/// An operator's wish to abort.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AbortRequest {
    pub(crate) index: u64,
    pub(crate) expires_at: Instant,
    /// Whether it needs no confirmation by the members.
    pub(crate) is_forced: bool,
}

/// What the service, the admin endpoint and the disk threads share.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct State {
    /// The slow step in progress, as last reported.
    pub(crate) slow: Option<SlowStep>,
    /// When a step that had outlasted [`HOLD_AFTER`] was last reported.
    pub(crate) slow_at: Option<Instant>,
    /// What the network half last said about the step.
    pub(crate) fate: Option<StepFate>,
    /// The step's `elapsed` when its CPU time last rose, or when this node last tried to transfer leadership.
    advanced_at: Duration,
    request: Option<AbortRequest>,
    lease: Option<Lease>,
    /// The last step whose missing confirmation was logged.
    warned: StepId,
    /// The last entry in which this node has aborted a step.
    pub(crate) aborted: u64,
    /// The last entry in which it has discarded one.
    pub(crate) discarded: u64,
    /// The time that all kept steps have taken since this node started.
    pub(crate) work: Duration,
    is_stopping: bool,
}

impl State {
    /// Notes a report of the service, and returns what to ask of the log.
    fn wish(&mut self, step: &SlowStep, now: Instant) -> StepWish {
        if self.slow.replace(*step).is_none_or(|old| step.cpu_time > old.cpu_time) {
            self.advanced_at = step.elapsed;
        }
        if step.elapsed >= HOLD_AFTER {
            self.slow_at = Some(now);
        }
        let request = self.request.filter(|it| it.index == step.id.0 && now < it.expires_at);
        let is_unwanted =
            request.is_some() || step.limit.is_some_and(|limit| step.cpu_time >= limit);
        if step.has_ended {
            StepWish::Keep
        } else if is_unwanted && step.cpu_time >= ABORT_MIN {
            let needs_confirmation = step.has_leases && !request.is_some_and(|it| it.is_forced);
            if needs_confirmation { StepWish::AbortIfConfirmed } else { StepWish::Abort }
        } else if step.elapsed >= self.advanced_at + STALLED_AFTER {
            self.advanced_at = step.elapsed;
            StepWish::HandOver
        } else {
            StepWish::Nothing
        }
    }
}

/// A running member's network half.
pub(crate) trait Log: Debug + Send + Sync {
    /// What the log says about a held step, and about the next ones. `None` without an answer within [`PATIENCE`].
    fn decide(&self, step: Position, wish: StepWish) -> Option<(StepFate, Verdicts)>;
}

/// The [`Arbiter`] of a node.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    /// The first version of the service that has steps. It stays unset for other services.
    pub(crate) first_version: OnceLock<u16>,
    /// Set before a member executes its first entry outside a replay.
    pub(crate) network: OnceLock<Box<dyn Log>>,
    /// A member's access list.
    pub(crate) access: OnceLock<Arc<InForce>>,
    state: Mutex<State>,
    /// The verdicts that came with the last answer of the network half.
    ahead: Mutex<Verdicts>,
}

// The released type `Plan` contains this and has both traits. A question to the log keeps no state across a panic.
impl RefUnwindSafe for Steps {}
impl UnwindSafe for Steps {}

impl Steps {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn state(&self) -> State {
        *self.lock()
    }

    /// Has a slow step aborted, if that becomes possible before the request expires.
    pub(crate) fn request_abort(&self, request: AbortRequest) {
        self.lock().request = Some(request);
    }

    pub(crate) fn set_lease(&self, lease: Lease) {
        self.lock().lease = Some(lease);
    }

    fn ahead(&self) -> MutexGuard<'_, Verdicts> {
        self.ahead.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ask(&self, id: StepId, wish: StepWish) -> Option<StepFate> {
        let (fate, verdicts) = self.network.get()?.decide(position(id), wish)?;
        *self.ahead() = verdicts;
        Some(fate)
    }

    /// Ends a slow step without a verdict, because the network half stops.
    pub(crate) fn stop(&self) {
        self.lock().is_stopping = true;
    }

    /// Whether this thread works for a running member, outside a replay.
    fn is_live(&self) -> bool {
        self.network.get().is_some() && REPLAYED.with_borrow(Option::is_none)
    }
}

impl Arbiter for Steps {
    fn foresee(&self, id: StepId) -> Ruling {
        let replayed = REPLAYED.with_borrow(|it| Some(it.as_ref()?.is_aborted(position(id))));
        match replayed {
            Some(Some(true)) => Ruling::Abort,
            None if self.network.get().is_some() => Ruling::Wait,
            _ => Ruling::Keep,
        }
    }

    fn may_use(&self, id: StepId, log_time_us: u64) -> bool {
        let step = position(id);
        let is_leased = self.lock().lease.is_some_and(|it| it.covers(step.index(), log_time_us));
        is_leased || self.ahead().is_aborted(step) == Some(false)
    }

    fn consult(&self, step: &SlowStep) -> Ruling {
        let mut state = self.lock();
        let wish = state.wish(step, Instant::now());
        let (fate, is_stopping) = (state.fate, state.is_stopping);
        drop(state);
        let fate = match fate {
            Some(StepFate::Kept | StepFate::Aborted) => fate,
            _ if step.obstacle.is_some() => Some(StepFate::Kept),
            _ if is_stopping => None,
            _ => self.ask(step.id, wish),
        };
        let mut state = self.lock();
        state.fate = fate;
        if let Some(StepFate::Unconfirmed(missing)) = fate
            && core::mem::replace(&mut state.warned, step.id) != step.id
        {
            warn!(index = step.id.0, "the entry is not aborted, because {}", unconfirmed(missing));
        }
        match fate {
            Some(StepFate::Aborted) => {
                state.aborted = step.id.0;
                Ruling::Abort
            }
            Some(StepFate::Kept) if step.has_ended || !is_stopping => Ruling::Keep,
            _ if is_stopping => Ruling::Stop,
            Some(StepFate::Superseded) => {
                (state.slow, state.fate, state.discarded) = (None, None, step.id.0);
                Ruling::Discard
            }
            _ => Ruling::Wait,
        }
    }

    fn end(&self, work: Duration) {
        if self.is_live() || self.network.get().is_none() {
            let mut state = self.lock();
            (state.slow, state.fate, state.work) = (None, None, state.work + work);
        }
    }

    fn admits_everyone(&self) -> bool {
        self.access
            .get()
            .map(|it| it.get())
            .is_some_and(|it| it.list.is_open() && !it.asks_for_keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_path::link::mailbox;
    use crate::data_path::questions::NetworkQuestion;

    const SECOND: Duration = Duration::from_secs(1);

    fn step(elapsed_s: u32, cpu_s: u32, limit_s: Option<u32>) -> SlowStep {
        let mut step = SlowStep::default();
        (step.id, step.elapsed, step.cpu_time) = ((7, 0), SECOND * elapsed_s, SECOND * cpu_s);
        step.limit = limit_s.map(|limit| SECOND * limit);
        step
    }

    #[test]
    fn hc29_only_cpu_time_aborts_a_step_and_never_one_that_has_ended() {
        let (state, now) = (&mut State::default(), Instant::now());
        assert_eq!(state.wish(&step(60, 2, Some(3)), now), StepWish::Nothing);
        assert_eq!(state.wish(&step(61, 3, Some(3)), now), StepWish::Abort);
        assert_eq!(state.wish(&step(99, 90, None), now), StepWish::Nothing);
        let mut ended = step(99, 90, Some(3));
        ended.has_ended = true;
        assert_eq!(state.wish(&ended, now), StepWish::Keep);
    }

    #[test]
    fn hc29_a_request_waits_for_the_least_cpu_time_and_expires() {
        let now = Instant::now();
        let request = AbortRequest { index: 7, expires_at: now + SECOND, is_forced: false };
        let state = &mut State { request: Some(request), ..State::default() };
        assert_eq!(state.wish(&step(9, 1, None), now), StepWish::Nothing);
        assert_eq!(state.wish(&step(9, 2, None), now), StepWish::Abort);
        assert_eq!(state.wish(&step(9, 2, None), now + SECOND), StepWish::Nothing);
        state.request = Some(AbortRequest { index: 6, ..request });
        assert_eq!(state.wish(&step(9, 2, None), now), StepWish::Nothing, "another entry");
    }

    #[test]
    fn hc29_only_a_forced_request_needs_no_confirmation() {
        let (now, mut slow) = (Instant::now(), step(9, 3, Some(3)));
        slow.has_leases = true;
        let request =
            |index, is_forced| AbortRequest { index, expires_at: now + SECOND, is_forced };
        let wishes =
            [None, Some(request(7, false)), Some(request(6, true)), Some(request(7, true))]
                .map(|request| State { request, ..State::default() }.wish(&slow, now));
        assert_eq!(wishes[..3], [StepWish::AbortIfConfirmed; 3]);
        assert_eq!(wishes[3], StepWish::Abort);
    }

    #[test]
    fn a_leader_whose_server_stalls_lets_another_member_decide() {
        let (state, now) = (&mut State::default(), Instant::now());
        let wishes = [1, 5, 6, 7, 11].map(|elapsed| state.wish(&step(elapsed, 0, Some(2)), now));
        assert_eq!(wishes.map(|it| it == StepWish::HandOver), [false, false, true, false, true]);
    }

    #[test]
    fn only_a_running_member_waits_for_verdicts_and_only_until_it_stops() {
        let steps = Steps::default();
        assert_eq!(steps.foresee((7, 0)), Ruling::Keep, "an observer");
        steps.network.get_or_init(|| Box::new(mailbox::<NetworkQuestion>([None, None]).0));
        let verdicts = Verdicts::new(position((1, 0))..=position((7, 1)), vec![position((7, 1))]);
        let replayed = replaying(verdicts, || [(7, 0), (7, 1), (8, 0)].map(|it| steps.foresee(it)));
        assert_eq!(replayed, [Ruling::Keep, Ruling::Abort, Ruling::Keep]);
        assert_eq!(steps.foresee((7, 1)), Ruling::Wait);
        assert!(!steps.may_use((7, 1), 0), "it has no lease");
        assert_eq!(steps.consult(&step(1, 1, None)), Ruling::Wait);
        steps.stop();
        assert_eq!(steps.consult(&step(1, 1, None)), Ruling::Stop);
    }
}
