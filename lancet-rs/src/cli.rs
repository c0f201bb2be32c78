//! Command-line arguments, and the plan that is built from them.
//!
//! [`Arguments`] is the unchecked input. [`Plan::new`] validates it and builds a [`Plan`], which is not checked again.

mod error;

use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use std::path::PathBuf;

use clap::builder::TypedValueParser as _;
use clap::{Parser, ValueEnum};
use hovercraft_client::queues::DPDK_PORTS;
use hovercraft_config::{Cluster, Mode, cluster_file, text, usual_cluster_file};
use hovercraft_types::limits::Limits;
use r2p2::client::PLAIN_IDS;

pub use self::error::PlanError;
use crate::arrivals::{Gaps, Schedule};
use crate::compat;
use crate::help;
use crate::pace::Pace;
use crate::phases::{Phases, parse_duration, parse_retry};
use crate::progress::Progress;
use crate::workload::quantity::probability;
use crate::workload::{KvShape, Workload};

/// Maximum number of threads.
pub const THREADS_MAX: u32 = 256;

/// Maximum number of sessions (or ports with `--plain`) over all threads.
pub const SESSIONS_MAX: u32 = 65_536;

/// Maximum rate in requests per second.
pub const RATE_MAX: f64 = 1e9;

/// Generates load on a cluster and measures throughput and latency.
///
/// With --rate, requests follow a seeded schedule regardless of replies, and latency counts from the scheduled time.
/// With --open, a fixed number of requests is kept in flight. Prints a line per second on standard error and a table at
/// the end. On a signal it stops sending, waits for requests in flight and reports. A second signal exits at once.
///
/// Exit status: 0 success; 1 the run failed, no request was answered, or replies were invalid; 2 invalid command line
/// or configuration; 3 --slo or --precision was not met; 130, 143 or 129 interrupted by SIGINT, SIGTERM or SIGHUP (the report was printed).
#[derive(Clone, Debug, Parser)]
#[command(
    name = "lancet",
    version,
    max_term_width = stdio::help::WIDTH,
    override_usage = "lancet [--xdp NIC -- | --dpdk EAL… --] [--config <FILE>] [OPTIONS]"
)]
pub struct Arguments {
    /// Cluster configuration file. Default: the file named by HOVERCRAFT_CONFIG, else /etc/hovercraft/cluster.ron.
    #[arg(long, value_name = "FILE", default_value_os_t = usual_cluster_file(), hide_default_value = true)]
    pub config: PathBuf,
    /// Name of the group. Default: the first group in the file.
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// Open loop: requests per second over all threads, such as 2500, 100k or 1.5M.
    #[arg(long, value_name = "PER_SECOND", value_parser = parse_rate, required_unless_present = "open")]
    #[arg(help_heading = help::LOAD)]
    pub rate: Option<f64>,
    /// Closed loop: requests in flight over all threads. Each completed request starts the next one. Latency is not
    /// corrected for coordinated omission.
    #[arg(long, value_name = "N", conflicts_with_all = ["rate", "arrivals"])]
    #[arg(help_heading = help::LOAD)]
    pub open: Option<u32>,
    /// Duration of the run, such as 10s, 500ms or 2m. In a sweep or search, or with --precision, the initial duration
    /// of each step (default: 3s).
    #[arg(long, value_parser = parse_duration, conflicts_with_all = ["phases", "phase_file"])]
    #[arg(help_heading = help::LOAD)]
    pub duration: Option<Duration>,
    /// Named phases instead of one duration, such as "before:10s,leader killed:5s,after:5s".
    #[arg(long, value_name = "NAME:DURATION,...", conflicts_with = "phase_file")]
    #[arg(help_heading = help::LOAD)]
    pub phases: Option<String>,
    /// Read the phases from a file, one per line, such as "before:10s".
    #[arg(long, value_name = "FILE", help_heading = help::LOAD)]
    pub phase_file: Option<PathBuf>,
    /// Workload: kv, ycsb-a to ycsb-f, retwis, retwis-add-user, `stss_<time us>_<request>_<reply>`,
    /// `stssr_<time us>_<request>_<reply>_<read ratio>`, or the original Lancet's echo:BYTES,
    /// synthetic:TIME and redis-ycsber. A number may be N, exp:MEAN, uni:N,
    /// uni:LOW:HIGH, bimodal:LOW:HIGH:SHARE, lognorm:MU:SIGMA, pareto:LOCATION:SCALE:SHAPE, gev:LOCATION:SCALE:SHAPE,
    /// gamma:SHAPE:SCALE or rr:N. Sizes exclude the headers, so `stss_1_0_0` has 24-byte requests and 8-byte replies.
    #[arg(long, default_value = "kv", help_heading = help::WORKLOAD)]
    pub workload: String,
    /// Distribution of inter-arrival times.
    #[arg(long, value_enum, default_value_t = Gaps::Exponential, help_heading = help::LOAD)]
    pub arrivals: Gaps,
    /// Number of sending threads. Each has its own socket.
    #[arg(long, default_value_t = 1, help_heading = help::CLIENT)]
    pub threads: u32,
    /// Number of sessions over all threads (ports with --plain, connections with TCP). Default: 4 per thread, or 1
    /// with --dpdk, --xdp and --rdma.
    #[arg(long, value_name = "N", help_heading = help::CLIENT)]
    pub sessions: Option<u32>,
    /// Seed for the schedule and the requests. Default: a new seed for each run.
    #[arg(long, help_heading = help::WORKLOAD)]
    pub seed: Option<u64>,
    /// Write the report as JSON to this file.
    #[arg(long, value_name = "FILE", help_heading = help::OUTPUT)]
    pub json: Option<PathBuf>,
    /// Record every operation in this file, for history-check.
    #[arg(long, value_name = "FILE", help_heading = help::OUTPUT)]
    pub history: Option<PathBuf>,
    /// Use standard R2P2, without sessions or retries. In mode `unreplicated` this works with any R2P2 server.
    #[arg(long, help_heading = help::CLIENT)]
    pub plain: bool,
    /// Request timeout. The outcome of a request that times out is unknown.
    #[arg(long, value_parser = parse_duration, default_value = "2s", help_heading = help::CLIENT)]
    pub timeout: Duration,
    /// Retry a request after this time, doubled on each attempt. `auto` follows the measured round-trip time. With
    /// --plain there are no retries, and new requests go to another server instead.
    #[arg(long, value_parser = parse_retry.map(compat::retry_after), default_value = "auto")]
    #[arg(help_heading = help::CLIENT)]
    pub retry_after: Duration,
    /// How a thread waits when no request is due.
    #[arg(long, value_enum, default_value_t = Idle::Wait, help_heading = help::CLIENT)]
    pub idle: Idle,
    /// kv, YCSB and Retwis: number of keys. The default for Retwis is 100000.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=100_000_000))]
    #[arg(help_heading = help::WORKLOAD)]
    pub keys: u32,
    /// kv, YCSB and Retwis: value size in bytes. The default is 1000 for YCSB, and 16 for Retwis.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=1_048_576))]
    #[arg(help_heading = help::WORKLOAD)]
    pub value: u32,
    /// kv: fraction of requests that are reads, 0 to 1.
    #[arg(long, default_value_t = 0.5, value_parser = probability, help_heading = help::WORKLOAD)]
    pub reads: f64,
    /// kv: fraction of reads that are scans, 0 to 1. Default: 0.05, or 0 in mode `unreplicated`, whose histories are
    /// checked per key.
    #[arg(long, value_parser = probability, help_heading = help::WORKLOAD)]
    pub scans: Option<f64>,
    /// Source address. Default: the local address that routes to the cluster.
    #[arg(long, value_name = "ADDRESS", help_heading = help::CLIENT)]
    pub from: Option<IpAddr>,
    /// DPDK: the Ethernet port, as a number or a device name. `auto` chooses as a node does.
    #[arg(long, value_name = "PORT", default_value = dataplane::nic::AUTO)]
    #[arg(help_heading = help::CLIENT)]
    pub port: String,
    /// The EAL arguments before `--`. See [`Arguments::of`].
    #[arg(skip)]
    pub dpdk: Option<Vec<String>>,
    /// The NIC given to `--xdp` before `--`. Empty selects the NIC that routes to the cluster.
    #[arg(skip)]
    pub xdp: Option<String>,
    /// Format of the progress output.
    #[arg(long, value_enum, default_value_t = Progress::Text, help_heading = help::OUTPUT)]
    pub progress: Progress,
    /// Print no progress lines and no table.
    #[arg(long, help_heading = help::OUTPUT)]
    pub quiet: bool,
}

/// How a thread waits when no request is due.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Idle {
    /// Busy-poll. Most accurate, and needs a dedicated core.
    Spin,
    /// Sleep until a packet arrives or a request is due, if that is at least 100 us away. Otherwise busy-poll.
    Wait,
    /// Always sleep in the kernel. Adds about 50 us, and leaves the CPU to other processes.
    Sleep,
}

/// A validated description of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The target cluster.
    pub cluster: Cluster,
    /// Index of the target group in the cluster.
    pub group: usize,
    /// When to send.
    pub pace: Pace,
    /// Seed for all random choices.
    pub seed: u64,
    /// Number of sending threads, at least 1.
    pub threads: u32,
    /// The phases into which the report is divided.
    pub phases: Phases,
    /// What to send.
    pub workload: Workload,
    /// Sessions per thread (ports with `--plain`), at least 1.
    pub sessions_per_thread: u32,
    /// Whether to use standard R2P2 instead of sessions.
    pub plain: bool,
    /// Request timeout.
    pub timeout: Duration,
    /// Time until the first retry, as in [`hovercraft_client::Options::retry_after`].
    pub retry_after: Duration,
    /// How a thread waits when no request is due.
    pub idle: Idle,
    /// Source address.
    pub from: Option<IpAddr>,
    /// Use DPDK instead of kernel sockets.
    pub dpdk: Option<DpdkPlan>,
    /// The NIC for `AF_XDP`. An empty name selects the NIC that routes to the cluster.
    pub xdp: Option<String>,
}

/// DPDK settings of a run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DpdkPlan {
    /// The EAL arguments.
    pub eal: Vec<String>,
    /// The Ethernet port.
    pub port: String,
    /// The source address. No kernel interface may have it.
    pub from: SocketAddr,
}

impl Plan {
    /// Reads the configuration file and validates the arguments against it and against each other.
    ///
    /// # Errors
    ///
    /// The first [`PlanError`] found.
    pub fn new(arguments: &Arguments) -> Result<Self, PlanError> {
        Self::of_cluster(arguments, Cluster::load(&cluster_file(Some(&arguments.config))?)?)
    }

    pub(crate) fn of_cluster(arguments: &Arguments, cluster: Cluster) -> Result<Self, PlanError> {
        let group = place_of_group(&cluster, arguments)?;
        let (phases, threads) = (phases(arguments)?, arguments.threads);
        let sessions_per_thread = sessions_per_thread(arguments)?;
        let dpdk = dpdk(arguments)?;
        let gets_plain_packets = arguments.plain || cluster.groups[group].middlebox.is_some();
        if dpdk.is_some() && sessions_per_thread > 1 && gets_plain_packets {
            return Err(PlanError::DpdkIsOne);
        }
        let Arguments { keys, value, reads, scans, .. } = *arguments;
        // Without a log, the checker searches for an order key by key. A scan spans many keys.
        let has_log = cluster.groups[group].mode != Mode::Unreplicated;
        let scans = scans.unwrap_or(if has_log { 0.05 } else { 0.0 });
        let shape = KvShape { keys, value, reads, scans };
        let workload = Workload::parse(&arguments.workload, shape)
            .map_err(|source| PlanError::Workload { text: arguments.workload.clone(), source })?;
        let service = &cluster.groups[group].service;
        // Another service could execute the store's requests as its own.
        if matches!(workload, Workload::Kv(_)) && service != "kv" {
            return Err(PlanError::OtherService(service.clone()));
        }
        check_sizes((workload.request_max(), workload.reply_max()), &cluster.groups[group].limits)?;
        let seed = arguments.seed.unwrap_or_else(rand::random);
        let window = open_per_session(&cluster.groups[group].limits, sessions_per_thread);
        let most = u64::from(window) * u64::from(sessions_per_thread) * u64::from(threads);
        Ok(Self {
            pace: pace(arguments, phases.duration(), seed, most)?,
            seed,
            threads,
            phases,
            workload,
            sessions_per_thread,
            plain: arguments.plain,
            timeout: arguments.timeout,
            retry_after: arguments.retry_after,
            idle: arguments.idle,
            from: arguments.from,
            dpdk,
            xdp: arguments.xdp.clone(),
            group,
            cluster,
        })
    }

    /// Maximum number of requests in flight per session.
    #[must_use]
    pub fn open_per_session(&self) -> u32 {
        open_per_session(&self.cluster.groups[self.group].limits, self.sessions_per_thread)
    }

    /// The highest rate that the request IDs of standard R2P2 clients allow. `None` with sessions.
    #[must_use]
    pub fn plain_rps_max(&self) -> Option<f64> {
        let window = self.cluster.groups[self.group].limits.plain_window.as_secs_f64();
        let ids = f64::from(self.threads * self.sessions_per_thread) * f64::from(PLAIN_IDS);
        self.plain.then_some(ids / window)
    }

    /// The group's replication mode.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.cluster.groups[self.group].mode
    }
}

/// Validates `--threads` and `--sessions`.
pub(crate) fn sessions_per_thread(arguments: &Arguments) -> Result<u32, PlanError> {
    let threads = arguments.threads;
    if threads == 0 || threads > THREADS_MAX {
        return Err(PlanError::Threads(threads));
    }
    let is_many = threads != 1 || arguments.sessions.is_some_and(|sessions| sessions != 1);
    let default = match (&arguments.dpdk, &arguments.xdp) {
        (Some(_), _) if threads != 1 => return Err(PlanError::DpdkIsOne),
        (_, Some(_)) if is_many => return Err(PlanError::XdpIsOne),
        (None, None) => 4 * threads,
        _ => 1,
    };
    let sessions = arguments.sessions.unwrap_or(default);
    if sessions < threads || sessions > SESSIONS_MAX {
        return Err(PlanError::Sessions { sessions, threads });
    }
    Ok(sessions.div_ceil(threads))
}

fn dpdk(arguments: &Arguments) -> Result<Option<DpdkPlan>, PlanError> {
    let Some(eal) = arguments.dpdk.clone() else { return Ok(None) };
    let from = arguments.from.ok_or(PlanError::DpdkFrom)?;
    let from = SocketAddr::new(from, rand::random_range(DPDK_PORTS));
    Ok(Some(DpdkPlan { eal, port: arguments.port.clone(), from }))
}

/// Parses a rate such as `2500`, `100k` or `1.5M`. The caller checks its range.
pub(crate) fn parse_rate(text: &str) -> Result<f64, String> {
    let (number, factor) = match (text.strip_suffix(['k', 'K']), text.strip_suffix('M')) {
        (Some(number), _) => (number, 1e3),
        (_, Some(number)) => (number, 1e6),
        _ => (text, 1.0),
    };
    let rate = number.parse().map(|number: f64| number * factor);
    rate.map_err(|_| "write a rate as 2500, 100k or 1.5M".to_owned())
}

/// Request slots allocated per thread.
const OPEN_PER_THREAD: u32 = 65_536;

/// Minimum number of request slots per session.
const OPEN_MIN: u32 = 64;

/// The session window, reduced if a thread has many sessions.
fn open_per_session(limits: &Limits, sessions_per_thread: u32) -> u32 {
    let share = OPEN_PER_THREAD / sessions_per_thread;
    share.clamp(OPEN_MIN, limits.session_window.max(OPEN_MIN))
}

/// `most` is the limit on requests in flight over all sessions.
pub(crate) fn pace(
    arguments: &Arguments,
    duration: Duration,
    seed: u64,
    most: u64,
) -> Result<Pace, PlanError> {
    let threads = arguments.threads;
    if let Some(open) = arguments.open {
        let sessions = arguments.sessions.unwrap_or(4 * threads);
        let fits = open >= threads && u64::from(open) <= most;
        return if fits {
            Ok(Pace::Closed { open, threads, duration })
        } else {
            Err(PlanError::Open { open, threads, most, sessions })
        };
    }
    // clap requires either `--rate` or `--open`.
    let rate = arguments.rate.unwrap_or_default();
    if !(rate > 0.0 && rate <= RATE_MAX) {
        return Err(PlanError::Rate(rate));
    }
    Ok(Pace::Open(Schedule { gaps: arguments.arrivals, rate, duration, seed, threads }))
}

pub(crate) fn check_sizes((request, reply): (u64, u64), limits: &Limits) -> Result<(), PlanError> {
    let (longest, limit) = (request, u64::from(limits.request_max));
    if longest > limit {
        return Err(PlanError::RequestTooLong { longest, limit });
    }
    let (longest, limit) = (reply, u64::from(limits.reply_max));
    if longest > limit {
        return Err(PlanError::ReplyTooLong { longest, limit });
    }
    Ok(())
}

fn place_of_group(cluster: &Cluster, arguments: &Arguments) -> Result<usize, PlanError> {
    let Some(name) = &arguments.group else { return Ok(0) };
    let place = cluster.groups.iter().position(|group| group.name == *name);
    place.ok_or_else(|| PlanError::Group {
        name: name.clone(),
        file: cluster.file.display().to_string(),
        known: cluster
            .groups
            .iter()
            .map(|group| group.name.as_str())
            .collect::<Vec<_>>()
            .join(", "),
    })
}

pub(crate) fn phases(arguments: &Arguments) -> Result<Phases, PlanError> {
    if let Some(text) = &arguments.phases {
        return Ok(Phases::parse(text)?);
    }
    if let Some(file) = &arguments.phase_file {
        let text = text::read(file)
            .map_err(|source| PlanError::PhaseFile { file: file.display().to_string(), source })?;
        return Ok(Phases::parse(&text)?);
    }
    let duration = arguments.duration.ok_or(PlanError::NoDuration)?;
    Ok(Phases::single("run", duration))
}

#[cfg(test)]
mod tests;
