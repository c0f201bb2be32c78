//! This machine's sending threads. They connect once, because a DPDK port can be opened only once, and start together
//! for each run.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;

use anyhow::Context as _;
use dataplane::backend::Instant;

use crate::batches::Recording;
use crate::history::{History, Recorder};
use crate::job::{Job, Setup, Target};
use crate::live::{Gauge, Sample, Snapshot};
use crate::preload::preload;
use crate::progress::Progress;
use crate::results::Results;
use crate::run::{Connect, Opening, RunError, clock, lead};
use crate::sender::Thread;
use crate::stop::Stop;
use crate::tcp::Tcp;
use crate::transport::Transport;
use crate::watch::{Generator, Watch};

/// Connected sending threads. Dropping them closes their connections.
pub(crate) struct Threads<'a> {
    orders: Vec<Sender<Order>>,
    gauges: &'a [Gauge],
    watch: Watch<'a>,
}

/// Tells a thread to do its share of a job, and where to send the result.
enum Order {
    Preload(Arc<Job>, Sender<anyhow::Result<()>>),
    Run(Arc<Job>, Instant, Sender<Recording>),
}

impl Threads<'_> {
    pub(crate) fn now(&self) -> Instant {
        self.watch.clock.now()
    }

    /// The threads' counters.
    pub(crate) fn sample(&self) -> Sample {
        Snapshot::of(self.gauges).into_sample()
    }

    /// Starts a job that has as many threads as the setup. Each thread sends its recording.
    pub(crate) fn start(&self, job: &Job, start: Instant) -> Receiver<Recording> {
        self.order(job, |job, done| Order::Run(job, start, done))
    }

    fn order<T>(&self, job: &Job, order: impl Fn(Arc<Job>, Sender<T>) -> Order) -> Receiver<T> {
        let (job, (done, finished)) = (Arc::new(job.clone()), channel());
        self.orders.iter().for_each(|thread| report(thread, order(Arc::clone(&job), done.clone())));
        finished
    }
}

impl Generator for Threads<'_> {
    fn preload(&mut self, job: &Job) -> anyhow::Result<()> {
        self.order(job, Order::Preload).iter().collect()
    }

    fn measure(&mut self, job: &Job) -> anyhow::Result<Recording> {
        let start = self.now() + lead(&job.phases);
        let finished = self.start(job, start);
        self.watch.until_finished(job, start, |wait| match finished.recv_timeout(wait) {
            Err(RecvTimeoutError::Disconnected) => Err(RunError::Stopped.into()),
            received => Ok(received.ok()),
        })
    }

    fn complete(&mut self, results: &mut Results) {
        results.timeline = core::mem::take(&mut self.watch.timeline);
    }
}

/// Connects the threads, calls `work`, and closes the connections and the history. With a cluster as the target, its
/// own errors are [`RunError`]s.
pub(crate) fn with_threads<T>(
    setup: &Setup,
    history: Option<&Path>,
    progress: Progress,
    stop: &Stop,
    connect: &Connect<'_>,
    work: impl FnOnce(&mut Threads<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let history_error = |source| RunError::History {
        file: history.map_or_else(String::new, |file| file.display().to_string()),
        source,
    };
    let threads = setup.job.threads;
    let (history, recorders) = match history {
        None => (None, (0..threads).map(|_| None).collect()),
        Some(file) => {
            let (history, recorders) = History::create(file, threads).map_err(history_error)?;
            (Some(history), recorders.into_iter().map(Some).collect())
        }
    };
    let result = run_threads(setup, recorders, progress, stop, connect, work)?;
    if let Some(history) = history {
        history.finish().map_err(history_error)?;
    }
    Ok(result)
}

fn run_threads<T>(
    setup: &Setup,
    recorders: Vec<Option<Recorder>>,
    progress: Progress,
    stop: &Stop,
    connect: &Connect<'_>,
    work: impl FnOnce(&mut Threads<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    // Catch signals from here on, so that sessions are always closed.
    stop.arm().map_err(RunError::Signals)?;
    let (clock, epoch_ns) = clock();
    let gauges: Vec<Gauge> = recorders.iter().map(|_| Gauge::new()).collect();
    thread::scope(|scope| {
        let (failed, failures) = channel();
        let (mut orders, mut sending) = (Vec::new(), Vec::new());
        for ((index, gauge), recorder) in (0..).zip(&gauges).zip(recorders) {
            let (order, own_orders) = channel();
            orders.push(order);
            let failed = failed.clone();
            let thread =
                Thread { index, transport: (), stop, gauge, recorder, epoch_ns, inserted: 0 };
            sending.push(scope.spawn(move || match &setup.target {
                Target::Cluster(plan, settings) => {
                    let connected = connect(Opening::new(plan, clock, index, stop))
                        .map_err(|source| RunError::Connect { thread: index, source }.into())
                        .and_then(|connections| connections.with_settings(*settings));
                    serve(thread, connected, failed, &own_orders);
                }
                Target::Tcp(servers) => {
                    let connected = Tcp::open(servers, (&setup.job, index), clock, stop);
                    serve(thread, connected, failed, &own_orders);
                }
            }));
        }
        drop(failed);
        // Each thread drops its sender when it has connected.
        if let Ok(error) = failures.recv() {
            return Err(error);
        }
        let watch = Watch::new(&gauges, (clock, epoch_ns), progress, stop);
        let result = work(&mut Threads { orders, gauges: &gauges, watch });
        let stopped = sending.into_iter().filter_map(|thread| thread.join().err()).count();
        (stopped == 0).then_some(result).context(RunError::Stopped)?
    })
}

/// Carries out a thread's orders, and then closes its connections.
fn serve(
    thread: Thread<'_, ()>,
    connected: anyhow::Result<impl Transport>,
    failed: Sender<anyhow::Error>,
    orders: &Receiver<Order>,
) {
    let transport = match connected {
        Ok(transport) => transport,
        Err(error) => return report(&failed, error),
    };
    drop(failed);
    let Thread { index, stop, gauge, recorder, epoch_ns, inserted, .. } = thread;
    let mut thread = Thread { index, transport, stop, gauge, recorder, epoch_ns, inserted };
    for order in orders {
        match order {
            Order::Preload(job, done) => report(&done, preload(&mut thread, &job)),
            Order::Run(job, start, done) => {
                let recording;
                (thread, recording) = thread.record(&job, start);
                report(&done, recording);
            }
        }
    }
    thread.close();
}

/// Sends to a thread that may have exited. Its exit is handled elsewhere.
fn report<T>(to: &Sender<T>, message: T) {
    let _ = to.send(message);
}
