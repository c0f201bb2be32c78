//! Packet buffers: pools ([`Pool`]), packets ([`Mbuf`]), shared payloads ([`Payload`]) and bursts ([`Burst`]).
//!
//! Invariants:
//! - B1. A packet has one owner. Dropping it returns its buffers to their pool, so no code path can leak one.
//! - B2. A shared payload is never written.
//! - B3. A pool's memory lives as long as any of its packets.

mod burst;
#[allow(unsafe_code, reason = "calls DPDK; see its header")]
mod ffi;

use thiserror::Error;

pub use burst::Burst;
pub(super) use ffi::CACHE;
pub use ffi::{Mbuf, Payload, Pool};

/// The maximum number of packets per receive or transmit call.
pub const BURST: usize = 32;

/// A pool could not be created.
#[derive(Debug, Error)]
#[error(
    "cannot allocate {count} packet buffers of {bytes} bytes{}: {cause}; {}",
    socket.map_or_else(String::new, |socket| format!(" on NUMA socket {socket}")),
    self.remedy()
)]
pub struct PoolError {
    /// The requested number of buffers.
    pub count: u32,
    /// The size of each buffer in bytes, including DPDK's overhead.
    pub bytes: u32,
    /// The NUMA socket, or `None` for any.
    pub socket: Option<u32>,
    /// DPDK's error.
    pub cause: std::io::Error,
    /// The suggested value for `-m`: about twice the pool's size, in megabytes.
    pub megabytes: u64,
}

impl PoolError {
    fn remedy(&self) -> String {
        if self.cause.kind() == std::io::ErrorKind::Unsupported {
            return "install DPDK's driver mempool_ring (Debian: apt-get install 'librte-mempool-ring*')".to_owned();
        }
        format!(
            "reserve more huge pages, because other programs may hold them. If the EAL has -m or --no-huge, give it \
             more memory (-m {})",
            self.megabytes
        )
    }
}

/// A device's verdicts on the checksums of a received packet.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DeviceChecksums {
    /// The IPv4 header checksum.
    pub ipv4: Verdict,
    /// The UDP checksum.
    pub udp: Verdict,
}

/// A device's verdict on one checksum.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Verdict {
    /// The device did not verify it.
    #[default]
    Unknown,
    /// The checksum is correct.
    Good,
    /// The checksum is wrong.
    Bad,
    /// The packet has no valid checksum, but its data is intact, because it never left the machine.
    Trusted,
}

/// The approximate maximum number of buffers that a driver allocates at once. With fewer free buffers, a driver may
/// leave frames in its queue. [`pools_for`](super::queue::pools_for) adds twice as many spare buffers.
#[allow(clippy::cast_possible_truncation, reason = "64")]
pub(super) const REFILL_MAX: u32 = 2 * BURST as u32;

/// The bytes that a frame adds to its IPv4 packet: Ethernet header, two VLAN tags, check sequence and padding.
pub(super) const FRAME_OVERHEAD: u16 = 64;

/// The buffer size for frames of this MTU, to be passed to [`Pool::new`].
///
/// It is a multiple of 1 KiB, because NICs round their buffer size down to 128 bytes or 1 KiB. i40e, ice and iavf would
/// otherwise split the longest frames without the driver expecting it.
#[must_use]
pub fn room_for(mtu: u16) -> u16 {
    let frame = mtu.saturating_add(FRAME_OVERHEAD).max(2_048);
    frame.checked_next_multiple_of(1_024).unwrap_or(frame)
}
