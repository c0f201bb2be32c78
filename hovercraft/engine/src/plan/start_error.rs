//! Startup errors and their remedies.

use core::net::SocketAddr;
use std::io;
use std::path::PathBuf;

use dataplane::error::BackendError;
use hovercraft_storage::StorageError;
use thiserror::Error;

/// Why a node or its service cannot start.
#[derive(Debug, Error)]
pub(crate) enum StartFailure {
    /// The service refuses the settings in this file, or has an invalid metric.
    #[error("{}: {why}", file.display())]
    Service { file: PathBuf, why: String },
    /// The configuration is invalid for this data directory.
    #[error("{}", .0.0)]
    Config(std::sync::Arc<std::panic::AssertUnwindSafe<hovercraft_config::ConfigError>>),
    #[error(transparent)]
    Node(StartError),
}

impl<E: Into<StartError>> From<E> for StartFailure {
    fn from(error: E) -> Self {
        Self::Node(error.into())
    }
}

/// Why a node cannot start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The data plane's sockets cannot be opened.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// AF_XDP cannot be set up.
    #[cfg(feature = "xdp")]
    #[error("--xdp: {0}")]
    Xdp(#[from] dataplane::xdp::XdpError),
    /// This option or setting needs the feature `xdp`.
    #[cfg(not(feature = "xdp"))]
    #[error(
        "{0}: this program was built without AF_XDP and BPF. Remove the setting, or enable the feature `xdp` of hovercraft-sdk or hovercraft-node"
    )]
    NoXdp(&'static str),
    /// The admin port cannot be opened.
    #[error("{address}: cannot open the admin port: {cause}; {todo}{hint}", todo = remedy(cause), hint = admin_hint(cause))]
    Admin {
        /// The member's admin address.
        address: SocketAddr,
        /// The operating system's error.
        cause: io::Error,
    },
    /// A thread cannot be started.
    #[error("cannot start a thread: {0}")]
    Thread(#[from] io::Error),
    /// DPDK cannot be set up.
    #[cfg(feature = "dpdk")]
    #[error(transparent)]
    Dpdk(#[from] DpdkStartError),
    /// The plan uses DPDK, but the program was built without it.
    #[error("this program was built without DPDK: build it with the feature `dpdk`")]
    NoDpdk,
    /// The snapshot to bootstrap from cannot be used.
    #[error("--restore {file}: {why}")]
    Restore {
        /// The file.
        file: String,
        /// The problem and its remedy.
        why: String,
    },
    /// The data directory cannot be used.
    #[error("{}: {cause}", path.display())]
    Storage {
        /// Its `data_dir`.
        path: PathBuf,
        /// The problem and its remedy.
        cause: StorageError,
    },
    /// The program contradicts the description of its service in the data directory or in the backup.
    #[error("{0}")]
    Contradiction(String),
    /// A thread cannot be pinned to its core.
    #[error(
        "cores: cannot use core {core}: {cause}; choose cores that this machine has and this process may use"
    )]
    Core {
        /// The core number.
        core: usize,
        /// The operating system's error.
        cause: io::Error,
    },
}

/// The remedy for a failure to listen.
pub fn remedy(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::AddrNotAvailable => {
            "no interface of this machine has that address (see `ip address`). Check that the address is this \
             machine's and that its interface is up"
        }
        io::ErrorKind::AddrInUse => "check whether another process uses the port (see `ss -tlnp`)",
        _ => "give an address and port that this process may use",
    }
}

/// Mentions DPDK if the kernel lacks the data address, as it does with a cluster.ron for DPDK.
pub(crate) fn with_dpdk_hint(mut error: BackendError) -> BackendError {
    if error.cause.kind() == io::ErrorKind::AddrNotAvailable && !error.address.ip().is_multicast() {
        error.remedy = "give an address that this machine has (see `ip address`). If this is the address of a DPDK \
                        port, start the node with `--dpdk EAL… --`, or as the unit hovercraft-node-dpdk@N";
    }
    error
}

pub(crate) const ADMIN_ON_DPDK: &str = ". With --dpdk, `admin` must be an address that the kernel keeps, and `data` \
    that of the DPDK port. `hovercraft-ctl init --dpdk ADMIN=DATA/PREFIX...` writes such a file";

fn admin_hint(cause: &io::Error) -> &'static str {
    if cause.kind() == io::ErrorKind::AddrNotAvailable { ADMIN_ON_DPDK } else { "" }
}

/// Why a node cannot start on DPDK.
#[cfg(feature = "dpdk")]
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DpdkStartError {
    /// The EAL arguments are invalid, or this machine lacks the resources for them.
    #[error("--dpdk: {0}")]
    Eal(#[from] dataplane::dpdk::EalError),
    /// The EAL of an application cannot be used.
    #[error("--dpdk: {0}")]
    SharedEal(#[from] dataplane::dpdk::port::SharedEalError),
    /// The port cannot be opened.
    #[error("--dpdk: {0}")]
    Queue(#[from] dataplane::dpdk::DpdkError),
    /// The application thread's queue cannot be created.
    #[error("--dpdk: cannot create the application thread's queue: {0}")]
    Second(io::Error),
    /// The packet capture cannot be started.
    #[error("--pcap: {0}")]
    Capture(#[from] dataplane::capture::CaptureError),
    /// The node needs two threads, but the EAL has one core.
    #[error(
        "--dpdk: threads: split runs two threads, but the EAL has one core. Give it two, such as `-l {0},{next}`, \
         or set `threads: inline` in cluster.ron",
        next = .0 + 1
    )]
    OneCore(u32),
    /// The kernel of this machine answers for the node's data address.
    #[error(
        "--dpdk: {address}: cannot use this address: this machine's kernel has it on {interface}. The DPDK port needs \
         an address of its own. Set this member's `data` to an unused address, and keep the kernel's in `admin`. For a \
         new cluster, `hovercraft-ctl init --dpdk ADMIN=DATA/PREFIX...` writes such a file"
    )]
    #[non_exhaustive]
    KernelAddress {
        /// The data address.
        address: core::net::IpAddr,
        /// The kernel interface that has it.
        interface: String,
    },
}
