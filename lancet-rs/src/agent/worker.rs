//! An agent's worker process, which carries out the orders of one coordinator.

use core::time::Duration;
use std::net::TcpStream;
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Instant;
use std::{io, thread};

use anyhow::{Context as _, bail};
use hovercraft_config::Cluster;
use rustix::process::{Signal, set_parent_process_death_signal};

use super::link::{self, Reader, SILENCE_MAX, Secret, Side, Writer};
use super::listener::AgentArguments;
use super::message::{Event, Order, Position, REVISION, Run, SAMPLE_EVERY, Share};
use super::recording::Encoded;
use crate::batches::Recording;
use crate::job::{Job, Setup};
use crate::options::Task;
use crate::pace::Pace;
use crate::phases::Phases;
use crate::progress::Progress;
use crate::stop::Stop;
use crate::threads::{Threads, with_threads};
use crate::watch::Generator as _;

/// The number of `SIGTERM`, which stands for a stop by the coordinator.
const TERMINATED: u8 = 15;

/// An order, and when it arrived.
type Received = (Order, Instant);

/// Serves the coordinator on standard input. Returns the exit status.
pub(super) fn run(arguments: &AgentArguments, key: Secret) -> anyhow::Result<u8> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let stream = TcpStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let (writer, reader) = link::open(stream, key, Side::Agent)?;
    let stop = Stop::new();
    let orders = receive_orders(reader, stop.clone());
    let result = serve(arguments, &orders, &writer, &stop);
    if let Err(error) = &result
        && writer.send(&Event::Failed(format!("{error:#}"))).is_ok()
    {
        // Exiting with unread bytes would reset the connection, and could discard the message.
        while orders.recv_timeout(SILENCE_MAX).is_ok() {}
    }
    result.map(|()| 0)
}

/// Reads orders in a thread, so that the load stops as soon as the coordinator says so or is lost (A3).
fn receive_orders(mut reader: Reader, stop: Stop) -> Receiver<Received> {
    let (sender, orders) = channel();
    thread::spawn(move || {
        while let Ok(order) = reader.receive() {
            match order {
                Order::Stop => stop.ask(TERMINATED),
                order => drop(sender.send((order, Instant::now()))),
            }
        }
        stop.ask(TERMINATED);
    });
    orders
}

fn serve(
    arguments: &AgentArguments,
    orders: &Receiver<Received>,
    writer: &Writer,
    stop: &Stop,
) -> anyhow::Result<()> {
    let Ok((Order::Connect { words, config }, _)) = orders.recv() else { return Ok(()) };
    let setup = setup(arguments, words, config)?;
    let back_end = match (&arguments.dpdk, &arguments.xdp, setup.plan()) {
        (Some(_), ..) => "DPDK",
        (_, Some(_), _) => "AF_XDP",
        (.., Some(_)) if arguments.rdma.is_some() => "RDMA",
        (.., Some(_)) => "kernel UDP",
        (.., None) => "kernel TCP",
    };
    with_threads(
        &setup,
        None,
        Progress::None,
        stop,
        &|it| crate::run::connect_with(arguments.rdma.as_deref(), arguments.subnet, it),
        |threads| {
            writer.send(&Event::Ready {
                threads: setup.job.threads,
                back_end: back_end.to_owned(),
                revision: REVISION,
            })?;
            for (order, arrived_at) in orders {
                let event = match order {
                    Order::Preload(position) => {
                        threads.preload(&placed(setup.job.clone(), position))?;
                        Event::Preloaded
                    }
                    Order::Run(run) => {
                        let start = arrived_at + run.lead;
                        let recording = record(threads, &job_of(&setup.job, run)?, start, writer)?;
                        Event::Done(Box::new(Encoded::new(recording)))
                    }
                    Order::Connect { .. } | Order::Stop => bail!("an order is out of sequence"),
                };
                writer.send(&event).context("the coordinator is gone")?;
            }
            Ok(())
        },
    )
}

/// Combines the coordinator's command line with the agent's back end.
fn setup(
    own: &AgentArguments,
    words: Vec<String>,
    config: Option<(PathBuf, String)>,
) -> anyhow::Result<Setup> {
    let task = Task::parse(words.into_iter().map(Into::into).collect());
    let Ok(Task::Load(mut arguments, options)) = task else {
        bail!(
            "the agent does not understand the command line. Run the same version of lancet everywhere"
        );
    };
    if own.dpdk.is_some() || own.xdp.is_some() || own.rdma.is_some() {
        (arguments.threads, arguments.sessions) = (1, own.rdma.as_ref().map(|_| 1));
    }
    arguments.threads = own.threads.unwrap_or(arguments.threads);
    arguments.sessions = own.sessions.or(arguments.sessions);
    (arguments.dpdk, arguments.xdp) = (own.dpdk.clone(), own.xdp.clone());
    (arguments.from, arguments.port) = (own.from, own.port.clone());
    // Each run brings its own load and phases.
    arguments.open = arguments.open.and(Some(arguments.threads));
    (arguments.phases, arguments.phase_file) = (None, None);
    arguments.duration = Some(Duration::from_secs(1));
    Setup::new(&arguments, &options.traffic, || {
        let (path, text) = config.context("the coordinator sent no configuration")?;
        Ok(Cluster::from_str_at(&path, &text)?)
    })
}

fn placed(job: Job, Position { first_thread, all_threads }: Position) -> Job {
    Job { first_thread, all_threads, ..job }
}

fn job_of(base: &Job, run: Run) -> anyhow::Result<Job> {
    let phases = Phases::of_lengths(run.phases).context("a run has no phases")?;
    let mut job = base.with_load(None, phases, run.seed);
    match (&mut job.pace, run.share) {
        (Pace::Open(schedule), Share::Rate(rate)) if rate > 0.0 => schedule.rate = rate,
        (Pace::Closed { open, .. }, Share::Open(share)) => *open = share,
        _ => bail!("the load does not fit the command line"),
    }
    Ok(placed(job, run.position))
}

/// Runs a job from `start` on, and sends the counters meanwhile.
fn record(
    threads: &mut Threads<'_>,
    job: &Job,
    start: Instant,
    writer: &Writer,
) -> anyhow::Result<Recording> {
    let finished =
        threads.start(job, threads.now() + start.saturating_duration_since(Instant::now()));
    let (mut sum, mut left, mut sample_at) =
        (Recording::new(job), job.threads, start + SAMPLE_EVERY);
    while left > 0 {
        match finished.recv_timeout(sample_at.saturating_duration_since(Instant::now())) {
            Ok(recording) => {
                sum.merge(&recording);
                left -= 1;
            }
            Err(RecvTimeoutError::Timeout) => sample_at += SAMPLE_EVERY,
            Err(RecvTimeoutError::Disconnected) => {
                bail!("a sending thread stopped: see the agent's log")
            }
        }
        // If the coordinator is gone, the reader stops the threads.
        let _ = writer.send(&Event::Progress(threads.sample()));
    }
    Ok(sum)
}
