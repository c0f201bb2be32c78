//! Words of the command line that stand for a choice.

use clap::ValueEnum;
use hovercraft_config::Mode;

use crate::wire::Wire;

/// Networks as typed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum WhereName {
    /// A network namespace for each node.
    Namespaces,
    /// The same, the nodes on AF_XDP.
    Xdp,
    /// Loopback addresses.
    Loopback,
}

/// Wires as typed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum WireName {
    /// The kernel's UDP.
    Udp,
    /// AF_XDP on a veth for each node; clients on kernel UDP.
    Xdp,
    /// DPDK on a veth for each node; clients on kernel UDP.
    #[value(name = "af_packet")]
    AfPacket,
    /// DPDK on a switch that is a process (virtio-user to vhost), with an uplink to clients on kernel UDP.
    Vhost,
    /// DPDK in one process that steps nodes and client in turn, on a wire that copies; with `run` only. A killed node is one
    /// that is no longer stepped.
    Inproc,
}

/// Modes as typed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum ModeName {
    /// One server.
    Unreplicated,
    /// Leader sends bodies and answers.
    Raft,
    /// Clients' multicast brings bodies, leader sends metadata.
    Hovercraft,
    /// The same, by way of an aggregator.
    #[value(name = "hovercraft++")]
    HovercraftPlusPlus,
}

/// Thread forms as typed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum ThreadsName {
    /// Two threads.
    Split,
    /// One.
    Inline,
    /// What suits the wire and the cores of this machine.
    Auto,
}

/// Idle policies as typed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum IdleName {
    /// Poll again.
    Spin,
    /// Let others run.
    Yield,
    /// Wait for a packet.
    Sleep,
}

/// Switches as typed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum SwitchName {
    /// Our own, in software.
    Hovercraft,
    /// The P4 program of `p4/` on BMv2's `simple_switch`.
    Bmv2,
}

impl From<WireName> for Wire {
    fn from(name: WireName) -> Self {
        match name {
            WireName::Udp => Self::Udp,
            WireName::Xdp => Self::Xdp,
            WireName::AfPacket => Self::AfPacket,
            WireName::Vhost => Self::Vhost,
            WireName::Inproc => Self::Inproc,
        }
    }
}

impl From<ModeName> for Mode {
    fn from(name: ModeName) -> Self {
        match name {
            ModeName::Unreplicated => Self::Unreplicated,
            ModeName::Raft => Self::Raft,
            ModeName::Hovercraft | ModeName::HovercraftPlusPlus => Self::Hovercraft,
        }
    }
}

impl ThreadsName {
    /// As cluster.ron has it.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Split => "split",
            Self::Inline => "inline",
            Self::Auto => "auto",
        }
    }
}

impl IdleName {
    /// As cluster.ron has it.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Spin => "spin",
            Self::Yield => "yield",
            Self::Sleep => "sleep",
        }
    }
}

impl WhereName {
    /// As typed.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Namespaces => "namespaces",
            Self::Xdp => "xdp",
            Self::Loopback => "loopback",
        }
    }
}

/// Durabilities as typed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum DurabilityName {
    /// Logs in memory.
    Memory,
    /// Logs on disk, synced.
    Disk,
}
