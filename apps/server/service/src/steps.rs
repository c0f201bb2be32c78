//! Runs the server's steps under the verdicts of the log (design HC29).
//!
//! Invariants:
//! - T1. The result of a step leaves this module without a verdict only if the step took less than [`HOLD_AFTER`], the
//!   node has a lease for it, and the arbiter was never consulted about it.
//! - T2. An aborted step has the same result on a node that ended it, that was interrupted, and that never began it.

use core::any::Any;
use core::time::Duration;
use std::collections::VecDeque;
use std::time::Instant;
use std::{panic, thread};

use hovercraft_types::steps::{
    Arbiter, HOLD_AFTER, LEASES_FROM, Ruling, SlowStep, StepId, Superseded,
};
use server_host::{CpuMeter, Instance, Interrupter, Step};
use tracing::{info, warn};

use crate::wire::{Put, Take};
use crate::{Env, or_exit};

/// The first version of the service whose steps get verdicts.
pub const STEPS_FROM: u16 = 3;

/// The aborts that a snapshot lists. Nodes of release 0.3.0 take verdicts from that list.
const KEPT_MAX: usize = 1_024;

/// The first pause between two questions about a step that has ended. It doubles up to [`HOLD_AFTER`].
const PAUSE_MIN: Duration = Duration::from_micros(250);

/// A step is logged after this time, and then after each doubling.
const LOG_AFTER: Duration = Duration::from_secs(1);

const TOO_OLD: &str = "the server was started before version 3 of the service. After this entry, run `hovercraft-ctl \
                       upgrade` and `hovercraft-ctl server restart`";

const MAPS_FILES: &str = "the server can write to more than 128 KiB of files through shared mappings, and such writes \
                          cannot be undone";

/// The replicated history of the steps.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    last: StepId,
    /// The last aborted steps, oldest first.
    aborted: VecDeque<StepId>,
    pub(crate) aborts: u64,
}

impl Steps {
    /// Runs the next step. Returns `None` if it was aborted, which kills the server.
    ///
    /// `is_undoable` must be equal on all nodes, and tells that every node's runtime can undo a step.
    pub(crate) fn run(
        &mut self,
        env: &Env,
        instance: &mut Instance,
        arbiter: Option<&dyn Arbiter>,
        is_undoable: bool,
    ) -> Option<Step> {
        let (index, number) = self.last;
        let mut slow = SlowStep::default();
        slow.id = (env.index(), if index == env.index() { number.saturating_add(1) } else { 0 });
        slow.has_leases = env.version() >= LEASES_FROM;
        slow.limit = env.settings().server.abort_after;
        // Earlier snapshots lack it.
        if env.version() >= STEPS_FROM {
            self.last = slow.id;
        }
        slow.obstacle =
            if is_undoable { (!instance.can_undo()).then_some(MAPS_FILES) } else { Some(TOO_OLD) };
        let foreseen = arbiter.map_or(Ruling::Keep, |it| it.foresee(slow.id));
        let (began, mut meter) = (Instant::now(), CpuMeter::new(instance.process_group()));
        let mut watch = arbiter.filter(|_| foreseen == Ruling::Wait).map(|it| Watch::new(it, slow));
        let is_kept = if foreseen == Ruling::Abort {
            or_exit(instance.skip());
            false
        } else {
            let server = instance.interrupter();
            let mut look = || {
                let ruling = watch.as_mut().map(|it| it.look(began.elapsed(), meter.read()));
                ruling.is_some_and(|ruling| aborts(ruling, &server))
            };
            or_exit(instance.run_watched(env.log_time_us(), is_undoable, HOLD_AFTER, &mut look));
            let ruling =
                watch.as_mut().map(|it| it.end(began.elapsed(), env.log_time_us(), thread::sleep));
            let is_aborted = ruling.is_some_and(|ruling| aborts(ruling, &server));
            is_aborted.then(|| or_exit(instance.undo())).is_none()
        };
        let took = watch.map_or_else(|| began.elapsed(), |it| it.slow.elapsed);
        arbiter.inspect(|it| it.end(if is_kept { took } else { Duration::ZERO }));
        if !is_kept {
            self.aborted.drain(..(self.aborted.len() + 1).saturating_sub(KEPT_MAX));
            self.aborted.push_back(self.last);
            self.aborts += 1;
        }
        is_kept.then(|| instance.step())
    }

    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        let put_id = |to: &mut Vec<u8>, &(index, number): &StepId| {
            to.put_u64(index);
            to.extend(number.to_be_bytes());
        };
        put_id(to, &self.last);
        to.put_list(&self.aborted, put_id);
        to.put_u64(self.aborts);
    }

    pub(crate) fn take(from: &mut &[u8]) -> Option<Self> {
        let take_id = |from: &mut &[u8]| Some((from.u64()?, from.u16()?));
        Some(Self { last: take_id(from)?, aborted: from.list(take_id)?, aborts: from.u64()? })
    }
}

/// Whether a ruling is an abort. If no verdict will come, this ends the server and the service, without any result.
fn aborts(ruling: Ruling, server: &Interrupter) -> bool {
    let payload: Box<dyn Any + Send> = match ruling {
        Ruling::Stop => {
            info!("the node stops without the end of the server's slow entry");
            Box::new(())
        }
        Ruling::Discard => {
            info!("a snapshot replaces the server, so the node discards its undecided entry");
            Box::<Superseded>::default()
        }
        _ => return ruling == Ruling::Abort,
    };
    server.interrupt();
    panic::resume_unwind(payload)
}

/// Follows one step of a running member.
struct Watch<'a> {
    arbiter: &'a dyn Arbiter,
    slow: SlowStep,
    log_at: Duration,
    /// Whether the node has promised to wait for the verdict.
    is_held: bool,
}

impl<'a> Watch<'a> {
    fn new(arbiter: &'a dyn Arbiter, slow: SlowStep) -> Self {
        Self { arbiter, slow, log_at: LOG_AFTER, is_held: false }
    }

    /// The step still runs.
    fn look(&mut self, elapsed: Duration, cpu_time: Duration) -> Ruling {
        (self.slow.elapsed, self.slow.cpu_time, self.is_held) = (elapsed, cpu_time, true);
        if elapsed >= self.log_at {
            self.log_at = 2 * elapsed;
            let advice = self.slow.obstacle.map_or_else(
                || "`hovercraft-ctl server abort` ends it, and restarts the server".to_owned(),
                |obstacle| format!("It cannot be aborted, because {obstacle}"),
            );
            let (index, cpu_ms, seconds) =
                (self.slow.id.0, cpu_time.as_millis(), elapsed.as_secs());
            warn!(
                index,
                cpu_ms, "the server has been busy with one entry for {seconds} s. {advice}"
            );
        }
        self.arbiter.consult(&self.slow)
    }

    /// The step has ended or was interrupted. This waits for its verdict if it needs one (T1).
    ///
    /// The time counts even without a look. This thread may have been paused while the server ran.
    fn end(
        &mut self,
        elapsed: Duration,
        log_time_us: u64,
        mut sleep: impl FnMut(Duration),
    ) -> Ruling {
        (self.slow.elapsed, self.slow.has_ended) = (elapsed, true);
        let is_short = elapsed < HOLD_AFTER && !self.is_held;
        if is_short && (!self.slow.has_leases || self.arbiter.may_use(self.slow.id, log_time_us)) {
            return Ruling::Keep;
        }
        let mut pause = PAUSE_MIN;
        loop {
            match self.arbiter.consult(&self.slow) {
                Ruling::Wait => sleep(pause),
                ruling => {
                    if ruling == Ruling::Keep && self.log_at > LOG_AFTER {
                        info!(
                            index = self.slow.id.0,
                            took_ms = elapsed.as_millis(),
                            "the slow entry has ended"
                        );
                    }
                    return ruling;
                }
            }
            pause = HOLD_AFTER.min(2 * pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    const LEASED_US: u64 = 5;

    /// Gives its rulings from last to first, and records what it is told.
    #[derive(Debug, Default)]
    struct Script {
        rulings: Mutex<Vec<Ruling>>,
        reports: Mutex<Vec<SlowStep>>,
    }

    impl Arbiter for Script {
        fn foresee(&self, _: StepId) -> Ruling {
            Ruling::Wait
        }

        fn may_use(&self, _: StepId, log_time_us: u64) -> bool {
            log_time_us <= LEASED_US
        }

        fn consult(&self, step: &SlowStep) -> Ruling {
            self.reports.lock().unwrap().push(*step);
            self.rulings.lock().unwrap().pop().unwrap()
        }

        fn end(&self, _: Duration) {}

        fn admits_everyone(&self) -> bool {
            true
        }
    }

    #[test]
    fn t1_a_slow_step_waits_for_its_verdict_even_if_nobody_saw_it_run() {
        for verdict in [Ruling::Keep, Ruling::Abort, Ruling::Stop] {
            let script = Script {
                rulings: vec![verdict, Ruling::Wait, Ruling::Wait].into(),
                ..Script::default()
            };
            let (mut watch, mut pauses) = (Watch::new(&script, SlowStep::default()), 0);
            assert_eq!(watch.end(HOLD_AFTER / 2, 0, |_| pauses += 1), Ruling::Keep);
            assert_eq!((pauses, script.reports.lock().unwrap().len()), (0, 0));
            assert_eq!(watch.end(HOLD_AFTER, 0, |_| pauses += 1), verdict);
            assert!(pauses == 2 && script.reports.lock().unwrap().iter().all(|it| it.has_ended));
        }
    }

    #[test]
    fn t1_a_short_step_waits_for_its_verdict_without_a_lease_or_after_a_promise() {
        let end = |log_time_us, is_promised| {
            let rulings = vec![Ruling::Abort, Ruling::Wait].into();
            let (script, mut slow) = (Script { rulings, ..Script::default() }, SlowStep::default());
            slow.has_leases = true;
            let mut watch = Watch::new(&script, slow);
            if is_promised {
                watch.look(Duration::ZERO, Duration::ZERO);
            }
            watch.end(Duration::ZERO, log_time_us, |_| {})
        };
        assert_eq!(end(LEASED_US, false), Ruling::Keep);
        assert_eq!([end(LEASED_US + 1, false), end(LEASED_US, true)], [Ruling::Abort; 2]);
    }
}
