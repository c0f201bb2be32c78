//! Clients on DPDK and AF_XDP. lancet opens its queues with the same functions.

#[cfg(feature = "dpdk")]
mod dpdk;
#[cfg(feature = "xdp")]
mod xdp;

#[cfg(feature = "dpdk")]
pub use dpdk::{dpdk_config, open_dpdk};
#[cfg(feature = "xdp")]
pub use xdp::open_xdp;

/// The UDP ports of clients on DPDK. A client draws one, so that it gets no replies that were for its predecessor.
pub const DPDK_PORTS: core::ops::Range<u16> = 32_768..60_999;

/// `ConnectError` has no variant for these back ends. The cause has its own remedy.
#[cfg(any(feature = "dpdk", feature = "xdp"))]
fn failed(
    address: core::net::SocketAddr,
    operation: &'static str,
    cause: impl Into<Box<dyn core::error::Error + Send + Sync>>,
) -> crate::ConnectError {
    let (cause, remedy) = (std::io::Error::other(cause), "see docs/guide/clients.md");
    dataplane::error::BackendError { address, operation, cause, remedy }.into()
}
