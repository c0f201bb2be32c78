//! Receive timestamps for latency measurements.
//!
//! Call [`Queue::enable_timestamps`] once, and then read with [`Queue::receive_timestamped`]. Only the kernel UDP back
//! end has such timestamps.
//!
//! A timestamp is the best estimate of the arrival time. In contrast, [`Arrival::not_before`] is a lower bound.
//!
//! [`Queue::enable_timestamps`]: crate::backend::Queue::enable_timestamps
//! [`Queue::receive_timestamped`]: crate::backend::Queue::receive_timestamped
//! [`Arrival::not_before`]: crate::backend::Arrival::not_before

use core::fmt;
use core::ops::AddAssign;

use crate::backend::Instant;

/// The source of receive timestamps.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub enum Timestamps {
    /// The NIC's hardware clock, when the packet arrives from the wire.
    Nic,
    /// The kernel, when the driver passes the packet to the network stack.
    Kernel,
    /// The program, after it has read the packet.
    User,
}

/// When a packet was received.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Timestamp {
    /// The time on the queue's clock.
    pub at: Instant,
    /// What took the timestamp.
    pub source: Timestamps,
}

/// The number of received packets by the source of their timestamp.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct TimestampCounts {
    /// Packets with a hardware timestamp.
    pub nic: u64,
    /// Packets with a kernel timestamp.
    pub kernel: u64,
    /// Packets with neither.
    pub user: u64,
}

impl Timestamps {
    /// `nic`, `kernel` or `user`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Nic => "nic",
            Self::Kernel => "kernel",
            Self::User => "user",
        }
    }
}

impl fmt::Display for Timestamps {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl Timestamp {
    /// A timestamp from `source`.
    #[must_use]
    pub const fn new(at: Instant, source: Timestamps) -> Self {
        Self { at, source }
    }
}

impl TimestampCounts {
    /// Counts one packet.
    #[inline]
    pub fn count(&mut self, source: Timestamps) {
        match source {
            Timestamps::Nic => self.nic += 1,
            Timestamps::Kernel => self.kernel += 1,
            Timestamps::User => self.user += 1,
        }
    }
}

impl AddAssign for TimestampCounts {
    fn add_assign(&mut self, other: Self) {
        self.nic += other.nic;
        self.kernel += other.kernel;
        self.user += other.user;
    }
}
