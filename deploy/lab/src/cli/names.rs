//! The enum values of the command line.

use clap::ValueEnum;
use hovercraft_config::Mode;

use crate::wire::Wire;

/// A value of `--where`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum WhereName {
    /// A network namespace for each node.
    Namespaces,
    /// A network namespace for each node, with the nodes on AF_XDP.
    Xdp,
    /// Loopback addresses.
    Loopback,
}

/// A value of `--wire`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum WireName {
    /// Kernel UDP sockets.
    Udp,
    /// AF_XDP on a veth for each node. Clients use kernel UDP.
    Xdp,
    /// DPDK on a veth for each node. Clients use kernel UDP.
    #[value(name = "af_packet")]
    AfPacket,
    /// DPDK through a software switch (virtio-user to vhost). Clients use kernel UDP on an uplink.
    Vhost,
    /// DPDK with the nodes and the client in one process, for `run` only. A killed node is no longer polled.
    Inproc,
}

/// A value of `--mode`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum ModeName {
    /// One server without replication.
    Unreplicated,
    /// The leader replicates request bodies and sends all replies.
    Raft,
    /// Clients multicast request bodies, and the leader replicates only metadata.
    Hovercraft,
    /// Like `hovercraft`, with an aggregator between the leader and the followers.
    #[value(name = "hovercraft++")]
    HovercraftPlusPlus,
}

/// A value of `--threads`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum ThreadsName {
    /// Network and application on separate threads.
    Split,
    /// Network and application on one thread.
    Inline,
    /// Chosen for the wire and the number of cores.
    Auto,
}

/// A value of `--idle`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum IdleName {
    /// Poll again at once.
    Spin,
    /// Yield the CPU to other threads.
    Yield,
    /// Sleep until a packet arrives.
    Sleep,
}

/// A value of `--switch`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum SwitchName {
    /// The software switch, `hovercraft-switch`.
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
    /// The value in cluster.ron.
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
    /// The value in cluster.ron.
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
    /// The value on the command line.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Namespaces => "namespaces",
            Self::Xdp => "xdp",
            Self::Loopback => "loopback",
        }
    }
}

/// A value of `--preset`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum PresetName {
    /// What `hovercraft-ctl init` writes: client keys, encryption, and the log on disk.
    Init,
    /// The paper's mode: `authentication: off` and `durability: memory`.
    Paper,
}

/// A value of `--durability`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum DurabilityName {
    /// Keep logs in memory.
    Memory,
    /// Write logs to disk and sync them.
    Disk,
}
