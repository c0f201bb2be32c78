//! Why a node cannot start, and what to do.

use core::net::SocketAddr;
use std::io;
use std::path::PathBuf;

use dataplane::error::BackendError;
use hovercraft_storage::StorageError;
use thiserror::Error;

/// Why a node cannot start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The data plane's sockets.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// AF_XDP.
    #[error("--xdp: {0}")]
    Xdp(#[from] dataplane::xdp::XdpError),
    /// The admin port.
    #[error("{address}: cannot listen for administration: {cause}; {todo}{hint}", todo = remedy(cause), hint = admin_hint(cause))]
    Admin {
        /// The member's admin address.
        address: SocketAddr,
        /// What the system says.
        cause: io::Error,
    },
    /// A thread.
    #[error("cannot start a thread: {0}")]
    Thread(#[from] io::Error),
    /// DPDK.
    #[cfg(feature = "dpdk")]
    #[error(transparent)]
    Dpdk(#[from] crate::dpdk::DpdkStartError),
    /// A plan for DPDK in a program without it.
    #[error("this program was built without DPDK: build it with the feature `dpdk`")]
    NoDpdk,
    /// What a cluster is to begin with.
    #[error("--restore {file}: {why}")]
    Restore {
        /// The file.
        file: String,
        /// What is wrong with it, and what to do.
        why: String,
    },
    /// The node's folder.
    #[error("{}: {cause}", path.display())]
    Storage {
        /// Its `data_dir`.
        path: PathBuf,
        /// What is wrong with it, and what to do.
        cause: StorageError,
    },
    /// A core.
    #[error(
        "cores: cannot use core {core}: {cause}; choose cores that this machine has and this process may use"
    )]
    Core {
        /// Its number.
        core: usize,
        /// What the system says.
        cause: io::Error,
    },
}

/// What to do where nobody can listen.
pub(crate) fn remedy(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::AddrNotAvailable => {
            "no interface of this machine has that address (see `ip address`): is it another machine's, or the interface not up yet?"
        }
        io::ErrorKind::AddrInUse => "is another process there (see `ss -tlnp`)?",
        _ => "give an address and port that this process may use",
    }
}

pub(crate) const ADMIN_ON_DPDK: &str =
    " (with --dpdk, `admin` must be an address on another NIC, which the kernel keeps)";

fn admin_hint(cause: &io::Error) -> &'static str {
    if cause.kind() == io::ErrorKind::AddrNotAvailable { ADMIN_ON_DPDK } else { "" }
}
