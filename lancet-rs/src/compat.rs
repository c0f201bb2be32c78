//! The frozen types of earlier releases and their entry points. Only this module uses the client's [`Options`].

use core::net::SocketAddr;
use core::time::Duration;

use dataplane::backend::Queue;
use dataplane::clock::Clock;
use hovercraft_client::{ClientBuilder, Options, Retry};
use hovercraft_config::Cluster;

use crate::cli::Plan;
use crate::connections::{Connections, ConnectionsError};
use crate::run::{CONNECT_TIMEOUT, TICK};
use crate::stop::Stop;

/// The value of `retry_after` in [`Arguments`](crate::cli::Arguments) and [`Plan`]. These fields were
/// released as durations. [`Options::builder`] converts the value back.
pub(crate) fn retry_after(retry: Retry) -> Duration {
    match retry {
        Retry::Fixed(time) => time,
        _ => Options::RETRY_AUTO,
    }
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

impl<'a> Opening<'a> {
    pub(crate) fn new(plan: &'a Plan, clock: Clock, thread: u32, stop: &'a Stop) -> Self {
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

    /// The settings of the thread's clients.
    pub fn builder(&self) -> ClientBuilder {
        self.options.builder(&self.plan.cluster)
    }

    /// The run's clock, which the thread's queue must use.
    #[must_use]
    pub fn clock(&self) -> Clock {
        self.options.clock
    }
}

impl Connections {
    /// Connects `count` clients for `thread`. `tick` bounds the wait in each poll.
    ///
    /// # Errors
    ///
    /// [`ConnectionsError`] for the first connection that fails. Earlier connections are closed.
    pub fn open(
        cluster: &Cluster,
        options: &Options,
        place: (u64, u32),
        count: u32,
        tick: Duration,
    ) -> Result<Self, ConnectionsError> {
        Self::open_unless(cluster, options, place, count, tick, &Stop::new())
    }

    /// [`Self::open`] that gives up when asked to `stop`.
    ///
    /// # Errors
    ///
    /// As `open`.
    pub fn open_unless(
        cluster: &Cluster,
        options: &Options,
        place: (u64, u32),
        count: u32,
        tick: Duration,
        stop: &Stop,
    ) -> Result<Self, ConnectionsError> {
        Self::on_sockets(&options.builder(cluster), place, count, tick, stop)
    }

    /// Opens the single connection of a single-threaded run, on a queue that sends from `address`. `tick` is as in
    /// [`Self::open`].
    ///
    /// # Errors
    ///
    /// [`ConnectionsError`] if no node responds.
    pub fn on(
        queue: Box<dyn Queue>,
        address: SocketAddr,
        cluster: &Cluster,
        options: &Options,
        tick: Duration,
    ) -> Result<Self, ConnectionsError> {
        Self::on_queue(queue, address, &options.builder(cluster), tick)
    }
}
