//! The settings of a port, and what it reports.

use core::time::Duration;
use std::io;

use thiserror::Error;

use crate::dpdk::cable::Plug;

/// Which device a port stands on.
#[derive(Clone, Debug)]
pub enum Device {
    /// One that EAL found or was given (`--vdev`, `-a`), by its name (`0000:01:00.0`, `net_af_packet0`).
    Named(String),
    /// One to add after EAL's start, as behind `--vdev`: `net_virtio_user0,path=/run/switch/3,queues=1`. The way for a
    /// device whose peer may be absent at the start: it is tried again.
    Added(String),
    /// One on a cable.
    Plugged(Plug),
}

/// How a port is set up.
#[derive(Clone, Debug)]
pub struct PortConfig {
    /// The device.
    pub device: Device,
    /// Longest IPv4 packet, in bytes.
    pub mtu: u16,
    /// Receive descriptors.
    pub rx_descriptors: u16,
    /// Transmit descriptors of each queue.
    pub tx_descriptors: u16,
    /// Transmit queues wanted. A port has fewer where its device has fewer, and one unless its driver is known to support more.
    pub tx_queues: u16,
    /// Whether checksums are left to the device where it can.
    pub checksums: bool,
    /// Whether the device takes VLAN tags out, where it can.
    pub strip_vlan: bool,
    /// Ethernet addresses of the groups to hear.
    pub groups: Vec<[u8; 6]>,
    /// Whether all frames are let in, as a switch needs.
    pub promiscuous: bool,
    /// How long an added device is tried before it is an error.
    pub patience: Duration,
    /// Whether link and removal are watched by a thread; without it a lost device stays lost.
    pub is_watched: bool,
}

impl PortConfig {
    /// An MTU of 1,500 bytes, 1,024 descriptors each way, two transmit queues, checksums by the device, watched.
    #[must_use]
    pub fn new(device: Device) -> Self {
        Self {
            device,
            mtu: 1_500,
            rx_descriptors: 1_024,
            tx_descriptors: 1_024,
            tx_queues: 2,
            checksums: true,
            strip_vlan: false,
            groups: Vec::new(),
            promiscuous: false,
            patience: Duration::from_secs(10),
            is_watched: true,
        }
    }
}

/// More settings of a port, beside [`PortConfig`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct PortOptions {
    /// Transmit queues, whatever is known about the driver. A device that has fewer gives fewer.
    pub tx_queues: Option<u16>,
    /// Whether the device may compute checksums, gather segments, strip VLAN tags and filter multicast groups.
    pub offloads: bool,
    /// The VLAN to let in, on devices that filter VLANs.
    pub vlan: Option<u16>,
}

impl PortOptions {
    /// Options without a VLAN.
    #[must_use]
    pub fn new(tx_queues: Option<u16>, offloads: bool) -> Self {
        Self { tx_queues, offloads, vlan: None }
    }
}

impl Default for PortOptions {
    fn default() -> Self {
        Self::new(None, true)
    }
}

/// What a device can do.
#[derive(Clone, Debug, Eq, PartialEq)]
#[allow(clippy::struct_excessive_bools, reason = "a device's list of abilities")]
pub struct Abilities {
    /// Its driver.
    pub driver: String,
    /// NUMA socket, where it has one.
    pub socket: Option<u32>,
    /// Longest MTU, in bytes.
    pub mtu_max: u16,
    /// Transmit queues.
    pub tx_queues_max: u16,
    /// Checks IPv4 header checksums of what it receives.
    pub receive_ipv4_checksum: bool,
    /// Checks UDP checksums of what it receives.
    pub receive_udp_checksum: bool,
    /// Takes VLAN tags out.
    pub strip_vlan: bool,
    /// Writes IPv4 header checksums.
    pub transmit_ipv4_checksum: bool,
    /// Writes UDP checksums.
    pub transmit_udp_checksum: bool,
    /// Sends a packet of several segments.
    pub multi_segments: bool,
    /// Tells when the link changes.
    pub link_interrupt: bool,
    /// Tells when it is removed.
    pub removal_interrupt: bool,
}

/// State of the link.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Link {
    /// Frames can pass.
    pub is_up: bool,
    /// Speed in megabits per second; `u32::MAX`: unknown.
    pub megabits: u32,
}

/// The driver's totals since the port was opened; virtual devices do not count everything.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct PortStats {
    /// Frames received.
    pub received: u64,
    /// Frames sent.
    pub sent: u64,
    /// Frames lost because the receive queue was full.
    pub missed: u64,
    /// Frames that came damaged.
    pub errors_in: u64,
    /// Frames that could not be sent.
    pub errors_out: u64,
    /// Frames lost because the pool was empty.
    pub no_buffer: u64,
}

impl PortStats {
    /// Sums of both.
    #[must_use]
    pub(super) fn and(self, other: Self) -> Self {
        Self {
            received: self.received + other.received,
            sent: self.sent + other.sent,
            missed: self.missed + other.missed,
            errors_in: self.errors_in + other.errors_in,
            errors_out: self.errors_out + other.errors_out,
            no_buffer: self.no_buffer + other.no_buffer,
        }
    }
}

/// What happened to a port since it was opened.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct PortHistory {
    /// Changes of the link that were seen.
    pub link_changes: u64,
    /// Times that the device, or its peer, was lost.
    pub losses: u64,
    /// Times that it was brought back.
    pub returns: u64,
    /// Times that it came back with less than its queues rely on (offloads, queues, its address), and was not taken.
    pub refusals: u64,
}

/// How frames to groups get in.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Hearing {
    /// The device filters the groups' addresses.
    Groups,
    /// All groups' frames come in, and are filtered in software.
    AllGroups,
    /// All frames come in, and are filtered in software.
    All,
    /// The device can be told none of it; virtual ones let everything in.
    Unasked,
}

/// A port was not opened: which device, what was asked of it, its answer, what to do.
#[derive(Debug, Error)]
#[error("{device}: cannot {operation}: {cause}; {remedy}")]
pub struct PortError {
    /// The device.
    pub device: String,
    /// What was asked.
    pub operation: &'static str,
    /// The answer.
    pub cause: io::Error,
    /// What to do.
    pub remedy: &'static str,
}
