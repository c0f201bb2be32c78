//! Runs a plan on this machine's threads, and opens their connections.

use core::time::Duration;
use std::io;
use std::path::Path;

use dataplane::clock::Clock;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use stdio::println;
use thiserror::Error;

use crate::cli::Plan;
pub use crate::compat::Opening;
use crate::connections::{Connections, ConnectionsError};
use crate::dpdk::Subnet;
use crate::job::Setup;
use crate::measure::Measures;
use crate::phases::Phases;
use crate::progress::Progress;
use crate::stop::Stop;
use crate::threads::with_threads;
use crate::watch::Generator as _;

/// The time that the threads get to prepare a run, and to allocate the histograms of each phase.
const LEAD: Duration = Duration::from_millis(20);
const LEAD_PER_PHASE: Duration = Duration::from_millis(2);

/// How often a thread adds up its counts of packets.
pub(crate) const TICK: Duration = Duration::from_millis(1);

/// How long the cluster may take to open a session.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// An error that left a run without a result. The details are in its source chain.
#[derive(Debug, Error)]
pub enum RunError {
    /// A thread could not reach the cluster.
    #[error("thread {thread}")]
    Connect {
        /// The thread's index.
        thread: u32,
        /// The cause.
        source: ConnectionsError,
    },
    /// The history file cannot be written.
    #[error("{file}")]
    History {
        /// The file name as given.
        file: String,
        /// The cause.
        source: io::Error,
    },
    /// The signal handlers cannot be installed.
    #[error("cannot catch signals: {0}")]
    Signals(io::Error),
    /// A thread stopped with a panic, which it has printed.
    #[error("a sending thread stopped: see its message above")]
    Stopped,
}

/// Makes a thread's connections.
pub type Connect<'a> = dyn Fn(Opening<'_>) -> Result<Connections, ConnectionsError> + Sync + 'a;

/// Runs `plan` and merges the measurements of its threads. The `connect` argument opens the connections, and
/// [`connect`] is the standard implementation. Shows progress, and writes the history if a file is given. If asked to
/// `stop`, it ends early and returns the results so far ([`Measures::stopped_at`]).
///
/// # Errors
///
/// [`RunError`] if there is no result or the history is incomplete.
pub fn run(
    plan: &Plan,
    history: Option<&Path>,
    progress: Progress,
    stop: &Stop,
    connect: &Connect<'_>,
) -> Result<Measures, RunError> {
    let setup = Setup::of(plan);
    let recording =
        with_threads(&setup, history, progress, stop, connect, |it| it.measure(&setup.job));
    recording.map(|it| it.measures).map_err(|error| error.downcast().unwrap_or(RunError::Stopped))
}

/// The time that the threads need to prepare a run.
pub(crate) fn lead(phases: &Phases) -> Duration {
    LEAD + phases.list().iter().map(|_| LEAD_PER_PHASE).sum::<Duration>()
}

/// Connects over kernel sockets, `AF_XDP` or DPDK, according to the plan.
///
/// # Errors
///
/// [`ConnectionsError`] if the back end fails or no node responds.
pub fn connect(opening: Opening<'_>) -> Result<Connections, ConnectionsError> {
    connect_with(None, Subnet::default(), opening)
}

/// As [`connect`], with the options that a plan lacks: an RDMA device, and the subnet on DPDK.
pub(crate) fn connect_with(
    rdma: Option<&str>,
    subnet: Subnet,
    opening: Opening<'_>,
) -> Result<Connections, ConnectionsError> {
    let Opening { plan, thread, tick, stop, .. } = opening;
    if let Some(device) = rdma {
        return crate::rdma::connect(device, opening);
    }
    if let Some(wanted) = &plan.dpdk {
        return crate::dpdk::connect(wanted, subnet, opening);
    }
    if let Some(card) = &plan.xdp {
        return crate::xdp::connect(card, opening);
    }
    let place = (plan.seed, thread);
    Connections::on_sockets(&opening.builder(), place, plan.sessions_per_thread, tick, stop)
}

/// A clock, and its epoch in nanoseconds of `CLOCK_MONOTONIC`, which all processes of a machine share.
pub(crate) fn clock() -> (Clock, u64) {
    let clock = Clock::start();
    let monotonic = clock_gettime(ClockId::Monotonic);
    let since = clock.now();
    let seconds = u64::try_from(monotonic.tv_sec).unwrap_or(0);
    let nanoseconds = u64::try_from(monotonic.tv_nsec).unwrap_or(0);
    let now = Duration::from_secs(seconds) + Duration::from_nanos(nanoseconds);
    (clock, u64::try_from(now.saturating_sub(since).as_nanos()).unwrap_or(0))
}

/// One line on standard output.
pub fn print_json(value: &impl Serialize) {
    if let Ok(line) = serde_json::to_string(value) {
        println!("{line}");
    }
}
