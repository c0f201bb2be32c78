//! The errors of a plan.

use std::io;

use hovercraft_config::ConfigError;
use thiserror::Error;

use super::{RATE_MAX, SESSIONS_MAX, THREADS_MAX};
use crate::phases::PhaseError;
use crate::workload::WorkloadError;

/// An error in the arguments or the configuration.
#[derive(Debug, Error)]
pub enum PlanError {
    /// The configuration file cannot be read or is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// No such group.
    #[error("--group {name}: {file} has no such group; it has {known}")]
    Group {
        /// The requested group.
        name: String,
        /// The configuration file.
        file: String,
        /// The groups in the file.
        known: String,
    },
    /// The workload is for the key-value store, and the group runs this service.
    #[error(
        "the workload kv is for the service kv, but the group runs {0}. Choose that service's --workload, or another \
         --group. For Redis, use --protocol resp --server HOST:PORT"
    )]
    OtherService(String),
    /// The rate is out of range or not a number.
    #[error("--rate {0}: must be above 0 and at most {RATE_MAX:e}")]
    Rate(f64),
    /// `--open` is below the number of threads or above the capacity of the sessions.
    #[error(
        "--open {open}: must be at least --threads {threads}, and at most {most} with {sessions} sessions (--sessions)"
    )]
    Open {
        /// The requested number of requests in flight.
        open: u32,
        /// The number of threads, which is the minimum.
        threads: u32,
        /// The capacity of all session windows together.
        most: u64,
        /// The number of sessions over all threads.
        sessions: u32,
    },
    /// Neither a duration nor phases were given.
    #[error("no duration: give --duration 10s, or --phases \"before:10s,after:5s\"")]
    NoDuration,
    /// The phases cannot be parsed.
    #[error("--phases: {0}")]
    Phases(#[from] PhaseError),
    /// The phase file cannot be read.
    #[error("--phase-file {file}: {source}")]
    PhaseFile {
        /// The file name as given.
        file: String,
        /// The cause.
        source: io::Error,
    },
    /// The number of threads is out of range.
    #[error("--threads {0}: must be 1 to {THREADS_MAX}")]
    Threads(u32),
    /// The number of sessions is out of range.
    #[error(
        "--sessions {sessions}: must be at least --threads {threads} and at most {SESSIONS_MAX}"
    )]
    Sessions {
        /// The requested number of sessions.
        sessions: u32,
        /// The number of threads, which is the minimum.
        threads: u32,
    },
    /// The workload is invalid.
    #[error("--workload {text}: {source}")]
    Workload {
        /// The workload as given.
        text: String,
        /// The cause.
        source: WorkloadError,
    },
    /// DPDK uses a single queue and UDP port. Packets without the session extension cannot be assigned to a session.
    #[error(
        "--dpdk supports one thread, and only one session with --plain or a middlebox: omit --threads, and in those \
         cases --sessions"
    )]
    DpdkIsOne,
    /// A NIC has a single XDP program, whose rings belong to one connection of one thread.
    #[error("--xdp supports one thread with one session only: omit --threads and --sessions")]
    XdpIsOne,
    /// With DPDK the kernel cannot choose a source address.
    #[error("--dpdk needs a source address: give --from with an address that no other host uses")]
    DpdkFrom,
    /// The workload's requests exceed the cluster's limit.
    #[error(
        "requests of up to {longest} bytes exceed the cluster's limit of {limit} (limits.request_max)"
    )]
    RequestTooLong {
        /// The workload's largest request, in bytes.
        longest: u64,
        /// The cluster's limit, in bytes.
        limit: u64,
    },
    /// The workload's replies exceed the cluster's limit.
    #[error(
        "replies of up to {longest} bytes exceed the cluster's limit of {limit} (limits.reply_max)"
    )]
    ReplyTooLong {
        /// The workload's largest reply, in bytes.
        longest: u64,
        /// The cluster's limit, in bytes.
        limit: u64,
    },
}
