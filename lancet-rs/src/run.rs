//! Coordinates the sending threads: connects them once, starts them together for each run, and merges their results.

use core::time::Duration;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use dataplane::backend::Instant;
use dataplane::clock::Clock;
use hovercraft_client::Options;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use stdio::println;
use thiserror::Error;

use crate::batches::Recording;
use crate::cli::Plan;
use crate::connections::{Connections, ConnectionsError};
use crate::history::{History, Recorder};
use crate::live::Gauge;
use crate::load::{Load, close};
use crate::measure::Measures;
use crate::progress::Progress;
use crate::stop::Stop;
use crate::watch::{Second, Watch};

/// The time that the threads get to prepare a run, and to allocate the histograms of each phase.
const LEAD: Duration = Duration::from_millis(20);
const LEAD_PER_PHASE: Duration = Duration::from_millis(2);

/// How often a thread adds up its counts of packets.
const TICK: Duration = Duration::from_millis(1);

/// How long the cluster may take to open a session.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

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

/// The parameters for opening a thread's connections.
#[derive(Clone, Copy, Debug)]
pub struct Opening<'a> {
    /// The plan of the run.
    pub plan: &'a Plan,
    /// The index of the calling thread, which later sends the load.
    pub thread: u32,
    /// The client options, including the run's clock.
    pub options: Options,
    /// Maximum delay of a retry.
    pub tick: Duration,
    /// Whether to end early.
    pub stop: &'a Stop,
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
    let measure = |generator: &mut Generator<'_>| Ok(generator.measure(plan)?.measures);
    with_generator(plan, history, progress, stop, connect, measure)
}

/// Connected sending threads. They keep their connections between runs, because a DPDK port can be opened only once.
pub(crate) struct Generator<'a> {
    threads: Vec<Sender<Order>>,
    watch: Watch<'a>,
}

/// Tells a thread to send its share of a run.
struct Order {
    plan: Arc<Plan>,
    start: Instant,
    done: Sender<Recording>,
}

impl Generator<'_> {
    /// Runs a plan that has the same cluster, threads and client options as the one that opened the connections.
    pub(crate) fn measure(&mut self, plan: &Plan) -> Result<Recording, RunError> {
        let lead: Duration = plan.phases.list().iter().map(|_| LEAD_PER_PHASE).sum();
        let (shared, start) = (Arc::new(plan.clone()), self.watch.clock.now() + LEAD + lead);
        let (done, finished) = channel();
        for thread in &self.threads {
            report(thread, Order { plan: Arc::clone(&shared), start, done: done.clone() });
        }
        drop(done);
        self.watch.until_finished(plan, start, &finished).ok_or(RunError::Stopped)
    }

    /// The progress of all runs so far.
    pub(crate) fn take_timeline(&mut self) -> Vec<Second> {
        core::mem::take(&mut self.watch.timeline)
    }
}

/// Connects the threads of `plan`, calls `work`, and closes the connections and the history.
pub(crate) fn with_generator<T>(
    plan: &Plan,
    history: Option<&Path>,
    progress: Progress,
    stop: &Stop,
    connect: &Connect<'_>,
    work: impl FnOnce(&mut Generator<'_>) -> Result<T, RunError>,
) -> Result<T, RunError> {
    let history_error = |source| RunError::History {
        file: history.map_or_else(String::new, |file| file.display().to_string()),
        source,
    };
    let threads = plan.threads;
    let (history, recorders) = match history {
        None => (None, (0..threads).map(|_| None).collect()),
        Some(file) => {
            let (history, recorders) = History::create(file, threads).map_err(history_error)?;
            (Some(history), recorders.into_iter().map(Some).collect())
        }
    };
    let result = run_threads(plan, recorders, progress, stop, connect, work)?;
    if let Some(history) = history {
        history.finish().map_err(history_error)?;
    }
    Ok(result)
}

fn run_threads<T>(
    plan: &Plan,
    recorders: Vec<Option<Recorder>>,
    progress: Progress,
    stop: &Stop,
    connect: &Connect<'_>,
    work: impl FnOnce(&mut Generator<'_>) -> Result<T, RunError>,
) -> Result<T, RunError> {
    // Catch signals from here on, so that sessions are always closed.
    stop.arm().map_err(RunError::Signals)?;
    let (clock, epoch_ns) = clock();
    let gauges: Vec<Gauge> = recorders.iter().map(|_| Gauge::new()).collect();
    thread::scope(|scope| {
        let (connected, connections) = channel();
        let (mut threads, mut sending) = (Vec::new(), Vec::new());
        for ((thread, gauge), recorder) in (0..).zip(&gauges).zip(recorders) {
            let (order, orders) = channel();
            threads.push(order);
            let connected = connected.clone();
            sending.push(scope.spawn(move || {
                let connections = match connect(Opening::new(plan, clock, thread, stop)) {
                    Ok(connections) => connections,
                    Err(source) => return report(&connected, Some((thread, source))),
                };
                report(&connected, None);
                drop(connected);
                serve(Load { plan, thread, connections, stop, gauge, recorder, epoch_ns }, &orders);
            }));
        }
        drop(connected);
        if let Some((thread, source)) = connections.iter().flatten().next() {
            return Err(RunError::Connect { thread, source });
        }
        let watch = Watch::new(&gauges, (clock, epoch_ns), progress, stop);
        // Dropping the generator ends the threads.
        let result = work(&mut Generator { threads, watch });
        let stopped = sending.into_iter().filter_map(|thread| thread.join().err()).count();
        if stopped == 0 { result } else { Err(RunError::Stopped) }
    })
}

/// Carries out a thread's orders, and then closes its connections.
fn serve(load: Load<'_>, orders: &Receiver<Order>) {
    let Load { thread, mut connections, stop, gauge, mut recorder, epoch_ns, .. } = load;
    for Order { plan, start, done } in orders {
        let load = Load { plan: &plan, thread, connections, stop, gauge, recorder, epoch_ns };
        let (load, recording) = load.record(start);
        (connections, recorder) = (load.connections, load.recorder);
        report(&done, recording);
    }
    close(connections, recorder);
}

impl<'a> Opening<'a> {
    fn new(plan: &'a Plan, clock: Clock, thread: u32, stop: &'a Stop) -> Self {
        let options = Options {
            group: plan.group,
            plain: plan.plain,
            connect_timeout: CONNECT_TIMEOUT,
            request_timeout: plan.timeout,
            retry_after: plan.retry_after,
            open_max: usize::try_from(plan.open_per_session()).unwrap_or(0),
            from: plan.from,
            clock,
            ..Options::default()
        };
        Self { plan, thread, options, tick: TICK, stop }
    }
}

/// Connects over kernel sockets, `AF_XDP` or DPDK, according to the plan.
///
/// # Errors
///
/// [`ConnectionsError`] if the back end fails or no node responds.
pub fn connect(opening: Opening<'_>) -> Result<Connections, ConnectionsError> {
    let Opening { plan, thread, options, tick, stop } = opening;
    if let Some(wanted) = &plan.dpdk {
        return crate::dpdk::connect(plan, wanted, &options, tick);
    }
    if let Some(card) = &plan.xdp {
        return crate::xdp::connect(plan, card, &options, tick);
    }
    let place = (plan.seed, thread);
    Connections::open_unless(&plan.cluster, &options, place, plan.sessions_per_thread, tick, stop)
}

/// Sends to a thread that may have exited. Its exit is handled elsewhere.
fn report<T>(to: &Sender<T>, message: T) {
    let _ = to.send(message);
}

/// A clock, and its epoch in nanoseconds of `CLOCK_MONOTONIC`, which all processes of a machine share.
fn clock() -> (Clock, u64) {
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
