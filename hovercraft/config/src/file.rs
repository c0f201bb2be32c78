//! The schema of cluster.ron.
//!
//! A field that an earlier release lacks is optional, and is printed only when it is set. That release can then read a
//! printed file that does not use the field.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::admin_tls::AdminTls;
use crate::clients::ClientsSettings;
use crate::fabric::FabricSettings;
use crate::quantity::{Size, Span};
use crate::redis::RedisFile;
use crate::server::ServerFile;
use crate::settings::{
    LimitSettings, MiddleboxSettings, Name, ResourceSettings, TimingSettings, TraceSettings,
    ron_options,
};

/// A cluster.ron.
#[derive(Clone, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename = "Settings")]
pub(crate) struct File {
    /// The cluster's name.
    pub(crate) name: String,
    /// `off` lets a node run without `key_file` or `clients`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) authentication: Option<Name>,
    /// The file with the cluster key as 64 hex digits, relative to this file. With `None`, messages are not
    /// authenticated (HC13).
    pub(crate) key_file: Option<String>,
    /// Replicated groups, at least one.
    pub(crate) groups: Vec<GroupFile>,
    /// The hosts attached to a programmable switch, for `hovercraft-ctl switch`. `None` if there is no such switch.
    pub(crate) fabric: Option<FabricSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) clients: Option<ClientsSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) encryption: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) admin_tls: Option<AdminTls>,
}

/// One replicated group.
#[derive(Clone, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename = "GroupSettings")]
pub(crate) struct GroupFile {
    /// The group's name.
    pub(crate) name: String,
    /// `unreplicated`, `raft`, `hovercraft` or `"hovercraft++"`.
    pub(crate) mode: Name,
    /// Multicast address and port of the group, for mode `hovercraft`.
    pub(crate) multicast: Option<String>,
    /// How client requests reach all nodes in that mode: `multicast`, `unicast`, `auto` or `tc`. See
    /// [`FanOut`](crate::FanOut).
    pub(crate) fan_out: Name,
    /// The path MTU between nodes, clients and switches, in bytes. Longer packets are fragmented by the application.
    /// All of them must use the same value.
    pub(crate) mtu: u64,
    /// The address and UDP port of each switch, preferred one first. Switches aggregate in mode `"hovercraft++"` and
    /// run the `middlebox`.
    pub(crate) switches: Vec<String>,
    /// Admission control and routing at the switches (HC10). With `None`, clients send directly to the nodes.
    pub(crate) middlebox: Option<MiddleboxSettings>,
    /// The service that the nodes run: `kv`, `synthetic`, or the name of the service in your own binary.
    pub(crate) service: Name,
    /// How the replying node is chosen: `jbsq`, `jbsq_rotating`, `random` or `leader` (HC4).
    pub(crate) replier: Name,
    /// The backlog in entries at which a replier is assigned no more requests (HC4). The default shrinks to fit a small
    /// log.
    pub(crate) bound: u64,
    /// The initial members.
    pub(crate) members: Vec<MemberFile>,
    /// The replicated limits, which take effect when an entry is applied (HC7a).
    pub(crate) limits: LimitSettings,
    /// The heartbeat interval and election timeouts.
    pub(crate) timing: TimingSettings,
    /// `memory` or `disk`.
    pub(crate) durability: Name,
    /// The data directory for `durability: disk`, relative to this file. `{id}` expands to the node ID.
    pub(crate) data_dir: Option<String>,
    /// Whether a new data directory may be on tmpfs or ramfs.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub(crate) allow_tmpfs: bool,
    /// A node takes a snapshot when its log on disk exceeds this size, or the size of the last snapshot if that is
    /// larger.
    pub(crate) snapshot_after: Size,
    /// A node's memory and queue sizes.
    pub(crate) resources: ResourceSettings,
    /// `split` gives the network and the application a thread each. `inline` runs both on one thread until the service
    /// is slow. `auto` runs two threads if `cores` or DPDK's arguments list two cores.
    pub(crate) threads: Name,
    /// What a thread does after an empty poll: `spin`, `yield`, `sleep` or `auto`. `auto` spins on a dedicated core.
    /// Otherwise it polls for 50 us and then sleeps.
    pub(crate) idle: Name,
    /// The cores that the threads are pinned to, network thread first. With `None`, they are not pinned.
    pub(crate) cores: Option<Vec<u64>>,
    /// Network settings for a node on DPDK, which bypasses the kernel's network configuration.
    pub(crate) dpdk: DpdkFile,
    /// Whether nodes record the data that the history checker needs (design 8).
    pub(crate) audit: bool,
    /// Whether the leader's kernel holds acknowledgements until they form a majority (design HC17). Experimental.
    pub(crate) kernel_quorum: bool,
    /// Whether a follower's kernel acknowledges appends (design HC17).
    pub(crate) fast_ack: bool,
    /// Request tracing.
    pub(crate) trace: TraceSettings,
    /// How long a node that is shutting down waits until the cluster can do without it (design HC11e). Zero disables
    /// the wait.
    pub(crate) stop_wait: Span,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) settings: Option<String>,
    /// Read only so that a node can say that it is gone.
    #[serde(skip_serializing)]
    pub(crate) require_data_dir: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) xdp: Option<XdpFile>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) server: Option<ServerFile>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) secondary_multicast: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) address_family: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) redis: Option<RedisFile>,
}

/// [`Dpdk`](crate::Dpdk) as written.
#[derive(Clone, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename = "DpdkSettings")]
pub(crate) struct DpdkFile {
    /// The default is not printed, because a written value overrides that of a shared NIC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) prefix: Option<u64>,
    pub(crate) gateway: Option<String>,
    pub(crate) vlan: Option<u64>,
    pub(crate) mtu: u64,
    pub(crate) receive_descriptors: u64,
    pub(crate) transmit_descriptors: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) transmit_queues: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) offloads: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ipv6_prefix: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ipv6_gateway: Option<String>,
}

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct XdpFile {
    pub(crate) zero_copy: Option<bool>,
}

/// One member.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename = "MemberSettings")]
pub(crate) struct MemberFile {
    /// Its node ID, 1 to 15.
    pub(crate) id: u64,
    /// Address and UDP port of the data plane.
    pub(crate) data: String,
    /// Address and TCP port for administration, through the kernel.
    pub(crate) admin: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) secondary: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) dpdk: Option<SubnetsFile>,
}

/// [`Subnets`](crate::Subnets) as written.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct SubnetsFile {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) prefix: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) gateway: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ipv6_prefix: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ipv6_gateway: Option<String>,
}

impl Default for File {
    fn default() -> Self {
        Self {
            name: "hovercraft".to_owned(),
            authentication: None,
            key_file: None,
            groups: Vec::new(),
            fabric: None,
            clients: None,
            encryption: None,
            admin_tls: None,
        }
    }
}

impl Default for GroupFile {
    fn default() -> Self {
        Self {
            name: "g0".to_owned(),
            mode: "hovercraft".into(),
            multicast: None,
            fan_out: "auto".into(),
            mtu: 1_500,
            switches: Vec::new(),
            middlebox: None,
            service: "kv".into(),
            replier: "jbsq".into(),
            bound: 1_024,
            members: Vec::new(),
            limits: LimitSettings::default(),
            timing: TimingSettings::default(),
            durability: "memory".into(),
            data_dir: None,
            allow_tmpfs: false,
            snapshot_after: Size(64 << 20),
            resources: ResourceSettings::default(),
            threads: "auto".into(),
            idle: "auto".into(),
            cores: None,
            dpdk: DpdkFile::default(),
            audit: false,
            kernel_quorum: false,
            fast_ack: false,
            trace: TraceSettings::default(),
            stop_wait: Span(Duration::from_secs(8)),
            settings: None,
            require_data_dir: None,
            xdp: None,
            server: None,
            secondary_multicast: None,
            address_family: None,
            redis: None,
        }
    }
}

impl Default for DpdkFile {
    fn default() -> Self {
        Self {
            prefix: None,
            gateway: None,
            vlan: None,
            mtu: 1_500,
            receive_descriptors: 1_024,
            transmit_descriptors: 1_024,
            transmit_queues: None,
            offloads: None,
            ipv6_prefix: None,
            ipv6_gateway: None,
        }
    }
}

impl File {
    pub(crate) fn to_ron(&self) -> String {
        let pretty = ron::ser::PrettyConfig::new().indentor("  ");
        #[expect(clippy::expect_used, reason = "RON writes numbers, texts and lists without fail")]
        let mut text =
            ron_options().to_string_pretty(self, pretty).expect("settings are plain data");
        text.push('\n');
        text
    }
}
