//! The poll loops that run the halves on threads. A turn is one iteration of a half.
//!
//! `threads: split` gives each half its own thread. With `threads: inline`, one thread alternates between them, using
//! the same ring. If an execution takes long, a standby thread takes over the network half ([`Relief`]) until
//! executions are short again. After an idle turn, the `idle` setting decides whether to poll again, yield, or wait for
//! a packet.
//!
//! The standby thread checks up to six times per election timeout, so a long execution costs no heartbeat.

use core::time::Duration;
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};

use crossbeam_utils::atomic::AtomicCell;
use dataplane::backend::{Instant, Queue};
use r2p2::service::Service;

use super::application::ApplicationHalf;
use super::idling::{Idling, POLLS_FOR};
use super::link::Turn;
use super::network::Network;
use super::sync::{AtomicBool, AtomicU64, Ordering};
use crate::access::Signing;

/// Application work that takes this long may let more than one burst of packets queue up.
const LONG_WORK: Duration = Duration::from_micros(100);

/// After a takeover, one thread runs both halves again when no execution has been long for this time. It doubles with
/// each takeover, up to the maximum, so that a service with regular long executions keeps two threads.
const CALM_FIRST: Duration = Duration::from_secs(1);
const CALM_MAX: Duration = Duration::from_secs(64);

/// `threads: split`, the network's thread.
pub(crate) fn run_network<Q: Queue>(network: &mut Network<Q>, idling: Idling) {
    if idling.spins() {
        network.expect_prompt_members();
    }
    run_network_until(network, idling, || false);
}

/// Returns true when `is_done` does, and false when the half must stop.
fn run_network_until<Q: Queue>(
    network: &mut Network<Q>,
    mut idling: Idling,
    is_done: impl Fn() -> bool,
) -> bool {
    loop {
        let turn = network.turn();
        if turn.stop || is_done() {
            return !turn.stop;
        }
        if let Some(time) = idling.after(turn, || network.deadline()) {
            network.wait(time);
        }
    }
}

/// `threads: split`, the application's thread.
pub(crate) fn run_application<S: Service + Send + 'static, Q: Queue>(
    mut application: ApplicationHalf<S, Signing<Q>>,
    idling: Idling,
) {
    run_application_until(&mut application, idling, &mut |_| false);
}

/// Returns true when `is_done` does, and false when the half must stop.
fn run_application_until<S: Service + Send + 'static, Q: Queue>(
    application: &mut ApplicationHalf<S, Signing<Q>>,
    mut idling: Idling,
    is_done: &mut dyn FnMut(Turn) -> bool,
) -> bool {
    loop {
        let turn = application.turn();
        if turn.stop || is_done(turn) {
            return !turn.stop;
        }
        if let Some(time) = idling.after(turn, || application.deadline()) {
            application.wait(time);
        }
    }
}

/// Holds the network half while its thread runs the application half's turn.
///
/// A standby thread checks periodically. It takes a half that has been here since its last check, so that heartbeats
/// continue while the service executes. An idle node causes no checks.
///
/// Invariants:
/// - F1. One thread owns the half at a time. It is moved through the cell, never shared.
/// - F2. The half is taken only if one application turn lasted from one check to the next.
/// - F3. No turn with work starts unwatched: `worked` is incremented before `dozes` is read, and `dozes` is set before
///   `worked` is read.
/// - F4. The standby thread returns the half only while the other thread waits for it.
pub(crate) struct Relief<Q> {
    network: AtomicCell<Option<Box<Network<Q>>>>,
    /// The interval of the checks.
    pause: Duration,
    /// The other thread waits for the half (F4).
    is_wanted: AtomicBool,
    /// How often the half was placed here.
    put: AtomicU64,
    /// How often the application half then had work.
    worked: AtomicU64,
    /// The standby thread is parked until there is work.
    dozes: AtomicBool,
    looker: OnceLock<Thread>,
    /// One of the two threads has exited.
    ended: AtomicBool,
}

/// Number of checks without any work after which the standby thread parks.
const LOOKS_IN_VAIN: u32 = 20;

impl<Q: Queue> Relief<Q> {
    pub(crate) fn new(pause: Duration) -> Arc<Self> {
        Arc::new(Self {
            network: AtomicCell::new(None),
            pause,
            is_wanted: AtomicBool::new(false),
            put: AtomicU64::new(0),
            worked: AtomicU64::new(0),
            dozes: AtomicBool::new(false),
            looker: OnceLock::new(),
            ended: AtomicBool::new(false),
        })
    }

    /// What comes next in the application half's turn may take long.
    fn works(&self) {
        self.worked.fetch_add(1, Ordering::SeqCst);
        if self.dozes.load(Ordering::SeqCst) {
            self.wake();
        }
    }

    #[cold]
    fn wake(&self) {
        self.dozes.store(false, Ordering::SeqCst);
        self.looker.get().into_iter().for_each(Thread::unpark);
    }

    /// Parks until there is work or the other thread has exited. `worked` is the count at the last check.
    fn doze(&self, worked: u64) {
        self.dozes.store(true, Ordering::SeqCst);
        while self.worked.load(Ordering::SeqCst) == worked && !self.ended.load(Ordering::SeqCst) {
            thread::park();
        }
        self.dozes.store(false, Ordering::SeqCst);
    }

    /// Checks after each pause. Runs the network half while it is taken over, and tells `on_change` whether it is.
    pub(crate) fn stand_by(&self, idling: Idling, on_change: impl Fn(bool)) {
        let _ends = Ends(self);
        let _ = self.looker.set(thread::current());
        let (mut seen, mut worked, mut in_vain) = (0, 0, 0);
        while !self.ended.load(Ordering::Acquire) {
            let works = self.worked.load(Ordering::Relaxed);
            in_vain = if works == worked { in_vain + 1 } else { 0 };
            worked = works;
            if in_vain > LOOKS_IN_VAIN {
                self.doze(worked);
            }
            thread::park_timeout(self.pause);
            let put = self.put.load(Ordering::Acquire);
            if put == seen
                && let Some(mut network) = self.network.take()
            {
                on_change(true);
                network.set_apart(true);
                let is_wanted = || self.is_wanted.load(Ordering::SeqCst);
                if !run_network_until(&mut network, idling, is_wanted) {
                    return;
                }
                network.set_apart(false);
                self.network.store(Some(network));
                on_change(false);
                in_vain = 0;
            }
            seen = put;
        }
    }

    /// Runs only the application half after a takeover. Returns the network half at the first idle turn after a period
    /// of `calm` without a long one. Returns `None` when the application half must stop.
    #[cold]
    fn run_apart<S: Service + Send + 'static>(
        &self,
        application: &mut ApplicationHalf<S, Signing<Q>>,
        idling: Idling,
        calm: Duration,
    ) -> Option<Box<Network<Q>>> {
        let (mut calm_since, mut works_since) = (None, None);
        let mut is_calm = |turn: Turn| {
            if works_since.is_some_and(|since| turn.now >= since + self.pause / 2) {
                calm_since = None;
            }
            works_since = turn.busy.then_some(turn.now);
            turn.now >= *calm_since.get_or_insert(turn.now) + calm && !turn.busy
        };
        application.set_apart(true);
        run_application_until(application, idling, &mut is_calm).then_some(())?;
        self.is_wanted.store(true, Ordering::SeqCst);
        // This wakes the standby thread.
        application.set_apart(true);
        while !self.ended.load(Ordering::SeqCst) {
            if let Some(network) = self.network.take() {
                self.is_wanted.store(false, Ordering::SeqCst);
                application.set_apart(false);
                return Some(network);
            }
            thread::sleep(POLLS_FOR);
        }
        run_application_until(application, idling, &mut |_| false);
        None
    }
}

/// `threads: inline`. Returns when either half must stop. During a takeover, it runs only the application half.
pub(crate) fn run_inline<S: Service + Send + 'static, Q: Queue>(
    network: Network<Q>,
    mut application: ApplicationHalf<S, Signing<Q>>,
    mut idling: Idling,
    relief: &Relief<Q>,
) {
    let mut network = Box::new(network);
    let _ends = Ends(relief);
    let (mut put, mut works_since, mut calm) = (0, None, CALM_FIRST);
    loop {
        let first = catch_up(&mut network, works_since);
        if first.stop {
            return;
        }
        put += 1;
        relief.put.store(put, Ordering::Release);
        relief.network.store(Some(network));
        let second = application.turn_telling(|| relief.works());
        let back = relief.network.take();
        if second.stop {
            return;
        }
        let Some(back) = back else {
            let Some(back) = relief.run_apart(&mut application, idling, calm) else { return };
            (network, works_since, calm) = (back, None, CALM_MAX.min(2 * calm));
            continue;
        };
        network = back;
        works_since = second.busy.then_some(second.now);
        let requests = first.requests || second.requests;
        let turn = Turn { busy: first.busy || second.busy, requests, ..first };
        if let Some(time) = idling.after(turn, || network.deadline().min(application.deadline())) {
            network.wait(time.min(application.before_sleep()));
        }
    }
}

/// Runs a turn of the network half. After long application work it runs more turns while packets are queued, for up to
/// as long as that work took. With only one burst per execution, appends and heartbeats would queue behind the client
/// retries of a slow service, until the leader times out.
#[inline]
fn catch_up<Q: Queue>(network: &mut Network<Q>, works_since: Option<Instant>) -> Turn {
    let first = network.turn();
    let waited = works_since.map_or(Duration::ZERO, |since| first.now.saturating_sub(since));
    let mut last = first;
    while waited >= LONG_WORK && last.busy && !last.stop && last.now < first.now + waited {
        let next = network.turn();
        last = Turn { requests: last.requests || next.requests, ..next };
    }
    Turn { busy: first.busy, ..last }
}

/// Signals the thread's exit when dropped, also after a panic.
struct Ends<'a, Q: Queue>(&'a Relief<Q>);

impl<Q: Queue> Drop for Ends<'_, Q> {
    fn drop(&mut self) {
        self.0.ended.store(true, Ordering::SeqCst);
        self.0.wake();
    }
}
