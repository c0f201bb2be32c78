//! Packet buffers: pools of them ([`Pool`]), one packet ([`Mbuf`]), a payload that many packets share ([`Payload`]), and
//! what moves in one call ([`Burst`]).
//!
//! Invariants:
//! - B1. A packet has one owner, and its buffers go home when the owner lets go: no path can lose one.
//! - B2. A shared payload is written by nobody.
//! - B3. A pool's memory lives as long as any packet of it.

#[allow(unsafe_code, reason = "calls DPDK; see its header")]
mod ffi;

use thiserror::Error;

pub(super) use ffi::CACHE;
pub use ffi::{Burst, Mbuf, Payload, Pool};

/// Packets of one call.
pub const BURST: usize = 32;

/// A pool or a ring was not made.
#[derive(Debug, Error)]
#[error(
    "cannot allocate {count} packet buffers of {bytes} bytes on NUMA socket {socket:?}: {cause}; \
         give the EAL more memory (-m {megabytes})"
)]
pub struct PoolError {
    /// Buffers asked for.
    pub count: u32,
    /// Bytes of each, with what DPDK keeps beside.
    pub bytes: u32,
    /// NUMA socket; none: any.
    pub socket: Option<u32>,
    /// The answer.
    pub cause: std::io::Error,
    /// Megabytes that it takes, and as much again for the rest.
    pub megabytes: u64,
}

/// What a device says of the checksums of a packet that it received.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DeviceChecksums {
    /// Of the IPv4 header.
    pub ipv4: Verdict,
    /// Of UDP.
    pub udp: Verdict,
}

/// A device's judgement of one checksum.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Verdict {
    /// It did not look.
    #[default]
    Unknown,
    /// Right.
    Good,
    /// Wrong.
    Bad,
    /// There is none to look at, but the data is known to be right (a packet that never left the machine).
    Trusted,
}

/// Buffers that a driver asks its pool for at once, at most, roughly. With fewer in the pool, it may leave frames where they
/// wait. The pools of [`pools_for`](super::queue::pools_for) have twice as many to spare.
#[allow(clippy::cast_possible_truncation, reason = "64")]
pub(super) const REFILL_MAX: u32 = 2 * BURST as u32;

/// Bytes of a frame beside its IPv4 packet: Ethernet header, two VLAN tags, check sequence and padding.
pub(super) const FRAME_OVERHEAD: u16 = 64;

/// The size of buffers for frames of this MTU, as [`Pool::new`] takes it.
///
/// It is a multiple of 1 KiB, because NICs round their buffer size down to 128 bytes or 1 KiB. i40e, ice and iavf would
/// otherwise split the longest frames without telling their driver.
#[must_use]
pub fn room_for(mtu: u16) -> u16 {
    let frame = mtu.saturating_add(FRAME_OVERHEAD).max(2_048);
    frame.checked_next_multiple_of(1_024).unwrap_or(frame)
}
