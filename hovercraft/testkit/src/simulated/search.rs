//! Runs a service through seeded schedules of faults.

use core::fmt;
use core::ops::{Range, RangeInclusive};
use core::sync::atomic::{AtomicBool, Ordering};
use std::collections::BTreeMap;
use std::sync::Arc;

use hovercraft_sim_core::batch::{Extent, Totals, run_seeds};
use hovercraft_sim_core::checks::{Found, holds};
use hovercraft_sim_core::run::last_panic;
use hovercraft_sim_core::services::{Input, Model, Simulation, Step};
use hovercraft_sim_core::shrink::shrink;
use r2p2::service::events::Event;
use r2p2::service::{Outcome, Service};

use self::coverage::Tracker;
use super::{Random, Request};

mod coverage;

/// The runs that may be spent on removing faults from a failure.
const SHRINK_RUNS: u32 = 60;

/// The most events that a failure lists.
const EVENTS_MAX: usize = 12;

/// After this many ticks in a row that leave a timer due, the timers count as an endless loop.
const BUSY_TICKS_MAX: u32 = 1_000;

type Invariant<S> = dyn Fn(&S) -> bool + Send + Sync;

/// Searches for a schedule of faults under which a service misbehaves.
///
/// ```
/// use counter::Counter;
/// use hovercraft_testkit::simulated::{FaultSearch, Request};
///
/// FaultSearch::new(Counter::default, |random| match random.below(4) {
///     0 => Request::read("read"),
///     amount => Request::write(format!("add {amount}")),
/// })
/// .run(0..10)?;
/// # Ok::<(), hovercraft_testkit::simulated::Failure>(())
/// ```
///
/// Each seed runs three nodes, an observer, clients and listeners in virtual time. It draws packet loss, partitions,
/// pauses, crashes, membership changes, disk faults, power cuts, an upgrade from an earlier version of a machine, and a
/// restore from a backup. A run fails in these cases:
///
/// - A node's reply or state differs from that of a reference instance which never restarts. This finds clocks, random
///   numbers, the order of a `HashMap`, reads that change the state, and snapshots that omit state.
/// - A client gets a wrong reply, or a write is executed twice.
/// - A listener misses an event without being told, or gets one twice or out of order.
/// - The service panics and cannot continue, or the [invariant](Self::invariant) does not hold.
/// - A request is refused, or no request succeeds, unless that is [allowed](Self::allow_refusals).
/// - A machine's callback panics, unless that is [allowed](Self::allow_callback_panics).
/// - A timer is set again and again for a time that has passed.
/// - The cluster does not serve again after the faults.
#[must_use]
pub struct FaultSearch<S> {
    make: Arc<dyn Fn() -> S + Send + Sync>,
    model: UserModel<S>,
    settings: String,
    later_settings: BTreeMap<u16, String>,
    versions: RangeInclusive<u16>,
}

struct UserModel<S> {
    requests: Arc<dyn Fn(&mut Random) -> Request + Send + Sync>,
    invariants: Vec<Arc<Invariant<S>>>,
    allows_refusals: bool,
    allows_callback_panics: bool,
    tracker: Tracker,
    /// Whether a request has succeeded under any seed.
    has_succeeded: Arc<AtomicBool>,
    busy_ticks: u32,
}

/// A seed under which a service misbehaves. Its text has the broken rule, the faults, and how to replay them.
#[derive(Clone, Eq, PartialEq, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    seed: u64,
    text: String,
}

impl<S: Service + Send + 'static> FaultSearch<S> {
    /// `make` creates the service in its initial state. For a `Machine`, it creates the `Runtime`. `requests` draws a
    /// client's next request, and must take all its choices from its argument.
    pub fn new(
        make: impl Fn() -> S + Send + Sync + 'static,
        requests: impl Fn(&mut Random) -> Request + Send + Sync + 'static,
    ) -> Self {
        let model = UserModel {
            requests: Arc::new(requests),
            invariants: Vec::new(),
            allows_refusals: false,
            allows_callback_panics: false,
            tracker: Tracker::default(),
            has_succeeded: Arc::default(),
            busy_ticks: 0,
        };
        Self {
            make: Arc::new(make),
            model,
            settings: String::new(),
            later_settings: BTreeMap::new(),
            versions: 0..=u16::MAX,
        }
    }

    /// Adds a condition that must hold after every request, timer and session event.
    pub fn invariant(mut self, holds: impl Fn(&S) -> bool + Send + Sync + 'static) -> Self {
        self.model.invariants.push(Arc::new(holds));
        self
    }

    /// Accepts requests that are refused, and a search in which no request succeeds. A node refuses a request if the
    /// service survives a panic in it, if its reply is too long, or if it is a write that was sent as a read.
    ///
    /// Most requests still need a reply, with any outcome. Only that shows that the cluster serves after the faults.
    pub fn allow_refusals(mut self) -> Self {
        self.model.allows_refusals = true;
        self
    }

    /// Accepts a panic in a machine's callback if `undo_panicked` returns `true`.
    pub fn allow_callback_panics(mut self) -> Self {
        self.model.allows_callback_panics = true;
        self
    }

    /// Sets the text of a machine's settings.
    pub fn settings(self, text: &str) -> Self {
        Self { settings: text.to_owned(), ..self }
    }

    /// Sets other settings for this version and later ones. An upgrade applies them together with the version, like
    /// `hovercraft-ctl upgrade --with-settings`.
    pub fn settings_from(mut self, version: u16, text: &str) -> Self {
        self.later_settings.insert(version, text.to_owned());
        self
    }

    /// Runs only these versions of a machine. The default is all that it supports.
    pub fn versions(self, versions: RangeInclusive<u16>) -> Self {
        Self { versions, ..self }
    }

    /// Runs these seeds on all cores, until one fails. If none does, it prints what they covered to standard error.
    ///
    /// # Errors
    ///
    /// The lowest seed that has failed.
    ///
    /// # Panics
    ///
    /// If there are no seeds or no versions, or if a version of the service rejects its settings.
    pub fn run(&self, seeds: Range<u64>) -> Result<(), Failure> {
        self.cover(seeds).map(|coverage| eprintln!("FaultSearch covered: {coverage}"))
    }

    /// Like [`Self::run`], but returns the coverage.
    pub(super) fn cover(&self, seeds: Range<u64>) -> Result<String, Failure> {
        let tracker = Tracker::default();
        let (make, has_succeeded) = (Arc::clone(&self.make), Arc::<AtomicBool>::default());
        let model = UserModel {
            has_succeeded: Arc::clone(&has_succeeded),
            tracker: tracker.clone(),
            ..self.model.copy()
        };
        let mut simulation = Simulation::new(move || make(), move || model.copy());
        simulation.settings.clone_from(&self.settings);
        simulation.later_settings.clone_from(&self.later_settings);
        simulation.required_versions = Some(self.versions.clone());
        let totals = search(&simulation, seeds.clone())?;
        if self.model.allows_refusals || has_succeeded.load(Ordering::Relaxed) {
            return Ok(tracker.summary(&totals));
        }
        let text = format!(
            "no request has the outcome Done under the seeds {seeds:?}, so the search has tested nothing. Draw requests that the service accepts"
        );
        Err(Failure { seed: seeds.start, text })
    }
}

fn search(simulation: &Simulation, seeds: Range<u64>) -> Result<Totals, Failure> {
    assert!(!seeds.is_empty(), "the range {seeds:?} has no seed. Try 0..1_000");
    let versions = simulation.versions().unwrap_or_else(|why| {
        panic!(
            "the service rejects its settings: {why}. If its versions need different settings, call `settings_from`, \
             or leave some out with `versions`"
        )
    });
    assert!(!versions.is_empty(), "the machine supports no version in the range of `versions`");
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let extent = Extent {
        from: seeds.start,
        seeds: seeds.end - seeds.start,
        threads,
        failures_max: 1,
        time_max: None,
    };
    let totals = run_seeds(&extent, &|seed| Some(simulation.run(seed)), &mut |_| {});
    let Some((seed, outcome)) = totals.failures.first().cloned() else { return Ok(totals) };
    let (knobs, plan) = simulation.draw(seed);
    let shrunk = shrink(
        &knobs,
        &plan,
        outcome,
        &|knobs, plan| simulation.run_plan(knobs, plan),
        SHRINK_RUNS,
    );
    let violation = shrunk.outcome.found.err().map(|it| it.to_string()).unwrap_or_default();
    Err(Failure { seed, text: report(seed, &violation, &shrunk.outcome.story) })
}

/// The simulator cannot tell a cluster that does not serve from requests that no cluster would serve.
const NEEDS_REPLIES: &str = "Only a reply shows that the cluster serves. Check that most requests that you draw are \
                             neither refused nor too long.";

/// The broken rule, the last events before it, and how to replay the run.
pub(super) fn report(seed: u64, violation: &str, story: &[String]) -> String {
    let events = Vec::from_iter(story.iter().filter(|line| !line.ends_with(violation)));
    let omitted = events.len().saturating_sub(EVENTS_MAX);
    let mut lines = vec![format!("seed {seed} fails. {violation}")];
    lines.extend((omitted > 0).then(|| format!("  ({omitted} earlier events)")));
    lines.extend(events[omitted..].iter().map(ToString::to_string));
    if violation.starts_with("liveness") {
        lines.push(NEEDS_REPLIES.to_owned());
    }
    lines.push(format!("To replay it, call `run({seed}..{})`.", seed + 1));
    lines.join("\n")
}

impl<S> UserModel<S> {
    fn copy(&self) -> Self {
        Self {
            requests: Arc::clone(&self.requests),
            invariants: self.invariants.clone(),
            has_succeeded: Arc::clone(&self.has_succeeded),
            tracker: self.tracker.clone(),
            ..*self
        }
    }

    fn check_reply(&self, step: &Step<'_>) -> Found {
        if matches!(step.call.reply, Some((Outcome::Done, _))) {
            self.has_succeeded.store(true, Ordering::Relaxed);
        }
        holds("panic", self.allows_refusals || self.tracker.call_panics == 0, || {
            format!(
                "{} panics: {}. If that is intended, call `allow_refusals`",
                step.call,
                last_panic()
            )
        })?;
        holds("refusal", self.allows_refusals || step.call.reply.is_some(), || {
            format!(
                "{} is refused. It panics, its reply is too long, or it is a write that was sent as a read. If that is intended, call `allow_refusals`",
                step.call
            )
        })
    }

    fn check_timers(&mut self, step: &Step<'_>, next_timer_us: Option<u64>) -> Found {
        let is_due = next_timer_us.is_some_and(|it| it <= step.call.context.log_time_us);
        self.busy_ticks = if is_due { self.busy_ticks + 1 } else { 0 };
        holds("timer loop", self.busy_ticks < BUSY_TICKS_MAX, || {
            format!(
                "a timer is still due after {BUSY_TICKS_MAX} ticks. `set_timer` takes a log time, and not a delay"
            )
        })
    }
}

impl<S: Service + 'static> Model for UserModel<S> {
    fn request(&mut self, random: &mut Random) -> Request {
        (self.requests)(random)
    }

    fn states(&self) -> &'static [&'static str] {
        coverage::STATES
    }

    fn check(&mut self, step: &mut Step<'_>) -> Found {
        let Some(service) = step.service.downcast_ref::<S>() else {
            unreachable!("it is the search's service")
        };
        self.tracker.note(step, service);
        holds(
            "callback panic",
            self.allows_callback_panics || self.tracker.callback_panics == 0,
            || {
                format!(
                    "{} has lost the effects of a callback: {}. If that is intended, call `allow_callback_panics`",
                    step.call,
                    last_panic()
                )
            },
        )?;
        match step.call.input {
            Input::Write(_) | Input::Read(_) => self.check_reply(step)?,
            Input::Event(Event::Tick { .. }) => {
                let machine = service.machine_info();
                self.check_timers(step, machine.and_then(|it| it.status().next_timer_us))?;
            }
            _ => {}
        }
        (1..).zip(&self.invariants).try_for_each(|(number, invariant)| {
            holds("invariant", invariant(service), || {
                format!("number {number} does not hold after {}", step.call)
            })
        })
    }
}

impl Failure {
    /// The seed that fails.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }
}

/// A test that returns or unwraps the failure prints its text.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Lets one test use `?` on both a `Harness` and a search. The [seed](Failure::seed) of the result is 0.
impl From<hovercraft_machine::harness::Failure> for Failure {
    fn from(failure: hovercraft_machine::harness::Failure) -> Self {
        Self { seed: 0, text: failure.to_string() }
    }
}
