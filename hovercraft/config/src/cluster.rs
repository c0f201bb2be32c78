//! A validated cluster configuration.

use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;
use std::path::{Path, PathBuf};

use hovercraft_address::IPV4_UDP_HEADERS;
use hovercraft_types::keys::{ClusterKeys, Encryption};
use hovercraft_types::limits::Limits;
use hovercraft_types::middlebox::{self, Routing};
use raft_core::ids::NodeId;

use crate::admin_tls::AdminTls;
use crate::bounds::Check;
use crate::check;
use crate::clients::Clients;
use crate::error::{ConfigError, Problem, Warning};
use crate::explicit::Omissions;
use crate::fabric::Fabric;
use crate::family::Family;
use crate::file::File;
use crate::key::KeyFile;
use crate::names::{self, Named};
use crate::nic::Nic;
use crate::position::Positions;
use crate::server::Server;
use crate::settings::{Name, ron_options};
use crate::storage::Storage;
use crate::subnets::WrittenSubnets;
use crate::{keywords, mistakes, text};

/// A validated cluster.ron.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Cluster {
    /// The file that it came from.
    pub file: PathBuf,
    /// The cluster's name.
    pub name: String,
    /// The key file's path as written. See [`Cluster::load_keys`].
    pub key_file: Option<String>,
    /// Client access rights. With `None`, any client that reaches the ports is admitted.
    pub clients: Option<Clients>,
    /// Whether traffic is encrypted. The keys that this cluster loads carry the setting.
    pub encryption: Encryption,
    pub(crate) admin_tls: Option<AdminTls>,
    /// The name or file of this program's client key. The program sets it. See [`Cluster::load_own_key`].
    pub own_key: Option<String>,
    /// At least one group.
    pub groups: Vec<Group>,
    /// The hosts attached to a programmable switch.
    pub fabric: Option<Fabric>,
    /// The addresses that were given as host names.
    pub names: Vec<Named>,
    /// Warnings for the operator.
    pub warnings: Vec<Warning>,
    pub(crate) omissions: Omissions,
}

/// One replicated group. All fields except [`Group::node`] must be equal on all its nodes.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Group {
    /// The group's name, unique in the file.
    pub name: String,
    /// The replication mode.
    pub mode: Mode,
    /// The address that clients send to in mode `hovercraft`. With `None`, they send a copy to each member.
    pub multicast: Option<SocketAddr>,
    /// The same for clients of the other address family.
    pub secondary_multicast: Option<SocketAddr>,
    /// How client requests reach all nodes in mode `hovercraft`.
    pub fan_out: FanOut,
    /// The path MTU: the largest IP packet that every path carries unfragmented, in bytes.
    pub mtu: u16,
    /// The switches, preferred one first. See [`Group::aggregators`] and [`Group::middleboxes`].
    pub switches: Vec<SocketAddr>,
    /// Whether appends go through the switches. Mode `hovercraft++` is mode `hovercraft` with this flag.
    pub aggregated: bool,
    /// Admission control and routing of client requests at the switches (HC10).
    pub middlebox: Option<Middlebox>,
    /// The service that its nodes run.
    pub service: String,
    /// The service's own settings, as text. A new cluster starts with them, and later changes go through the log.
    pub settings: Option<String>,
    /// The program that the service `server` replicates. [`Group::settings`] is then its text.
    pub server: Option<Server>,
    /// The program of the service `redis`: an absolute path, or a name on PATH. It may differ between nodes.
    pub redis_program: Option<String>,
    /// The file with the password that Redis proxies require, relative to cluster.ron.
    pub redis_password_file: Option<String>,
    /// How the replying node is chosen (HC4).
    pub replier: ReplierPolicy,
    /// The most replies that a node may owe (HC4).
    pub bound: u32,
    /// The 1 to 15 initial members, in ascending order of ID.
    pub members: Vec<Member>,
    /// The members' data addresses in the other family. Either all members have one, or none has.
    pub secondaries: Vec<(NodeId, SocketAddr)>,
    /// The family to choose if a host name has both kinds of address.
    pub address_family: Option<Family>,
    /// The replicated limits, which take effect when an entry is applied (HC7a).
    pub limits: Limits,
    /// The heartbeat interval and election timeouts.
    pub timing: Timing,
    /// Whether acknowledged writes are in memory or on disk.
    pub durability: Durability,
    /// The settings that may differ between nodes.
    pub node: NodeConfig,
}

/// An initial member.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Member {
    /// Its node ID, 1 to 15.
    pub id: NodeId,
    /// Address and UDP port of the data plane.
    pub data: SocketAddr,
    /// Address and TCP port for administration, through the kernel.
    pub admin: SocketAddr,
}

/// The settings that may differ between the nodes of a group.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct NodeConfig {
    /// Memory and queue sizes.
    pub resources: Resources,
    /// Whether the network and the application run on two threads or one.
    pub threads: Threads,
    /// Whether the file sets `threads` explicitly. Otherwise a node with two cores runs two threads.
    pub threads_chosen: bool,
    /// What a thread does after an empty poll.
    pub idle: Idle,
    /// The cores that the threads are pinned to, network thread first. Empty if they are not pinned.
    pub cores: Vec<usize>,
    /// Network settings for DPDK. A member can have [its own subnets](Group::subnets_of).
    pub dpdk: Dpdk,
    pub(crate) subnets: WrittenSubnets,
    /// Workarounds for its NIC, on DPDK and AF_XDP.
    pub nic: Nic,
    /// Whether to record the data that the history checker needs (design 8).
    pub audit: bool,
    /// Whether the leader's kernel holds acknowledgements until they form a majority (design HC17). Experimental.
    pub kernel_quorum: bool,
    /// Whether a follower's kernel acknowledges appends (design HC17).
    pub fast_ack: bool,
    /// The number of trace events that each thread keeps (design 5). 0 disables tracing.
    pub trace_events: usize,
    /// How long a node that is shutting down waits until the cluster can do without it.
    pub stop_wait: Duration,
    /// The data directory, with `durability: disk`.
    pub storage: Storage,
}

/// Admission control and routing of client requests at the switches (HC10).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Middlebox {
    /// The number of requests in the system above which new ones are refused.
    pub limit: u32,
    /// How often the leader reports that number.
    pub resync: Duration,
    /// How a server is chosen for a request that needs no ordering.
    pub routing: Routing,
    /// The maximum number of such requests in flight at one server, with `jbsq`.
    pub slots: u32,
}

/// How a group replicates (design 2).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Mode {
    /// One server, no replication.
    Unreplicated,
    /// The leader replicates request bodies and sends all replies.
    Raft,
    /// Clients send request bodies to all nodes. The leader replicates only metadata.
    Hovercraft,
}

/// How client requests reach all nodes.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub enum FanOut {
    /// Clients send to the multicast address.
    Multicast,
    /// Clients send a copy to each node.
    Unicast,
    /// Clients use the multicast address if there is one, and send copies if it yields no reply.
    Auto,
    /// Like `Auto`, but a tc egress program in the kernel makes the copies. It also copies appends.
    Tc,
}

/// How the node that replies to a request is chosen (HC4).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum ReplierPolicy {
    /// The node with the shortest queue. Ties rotate. Under light load the leader replies.
    Jbsq,
    /// Like `Jbsq`, but repliers also rotate under light load.
    JbsqRotating,
    /// A random node whose queue is not full.
    Random,
    /// The leader.
    Leader,
}

/// What an acknowledgement guarantees (HC1c, HC11).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Durability {
    /// A majority has the write in memory.
    Memory,
    /// A majority has synced the write to disk.
    Disk,
}

/// Threads of a node (design 5).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Threads {
    /// The network and the application each have a thread.
    Split,
    /// Both share one thread.
    Inline,
}

/// What a thread does after an empty poll (design 5).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Idle {
    /// Poll again.
    Spin,
    /// Yield to other threads, then poll again.
    Yield,
    /// Wait for a packet.
    Sleep,
    /// Each thread decides. It spins if it has a dedicated core (pinned, alone there, and isolated from the scheduler).
    /// Otherwise it lets other threads run.
    Auto,
}

/// Network settings for a node on DPDK, which bypasses the kernel's network configuration.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Dpdk {
    /// The subnet's prefix length. Hosts in the subnet of the data address are resolved directly by ARP.
    pub prefix: u8,
    /// The router for other subnets. With `None`, they are unreachable.
    pub gateway: Option<Ipv4Addr>,
    /// The VLAN ID of every frame, 1 to 4,094. With `None`, frames are untagged.
    pub vlan: Option<u16>,
    /// The largest IP packet, in bytes.
    pub mtu: u16,
    /// The size of the NIC's receive queue, in packets.
    pub receive_descriptors: u16,
    /// The size of the NIC's transmit queue, in packets.
    pub transmit_descriptors: u16,
}

/// The heartbeat interval and election timeouts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Timing {
    /// An idle leader sends a heartbeat after this time.
    pub heartbeat: Duration,
    /// The minimum election timeout.
    pub election_min: Duration,
    /// The maximum election timeout.
    pub election_max: Duration,
}

/// A node's memory and queue sizes, fixed at startup (HC12).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Resources {
    /// The capacity of the log, in entries.
    pub log_entries: usize,
    /// The entries of the log that are reserved for no-ops and configurations.
    pub log_reserve: usize,
    /// Bytes of request bodies in the log, including applied ones that are still retained (HC1d).
    pub body_bytes: usize,
    /// The maximum number of requests that are received but not yet ordered (HC8).
    pub unordered_max: usize,
    /// The maximum bytes of those requests.
    pub unordered_bytes: usize,
    /// The leader refuses new requests when more than this many are unordered or not yet applied (HC10).
    pub in_system_max: usize,
    /// The maximum number of appends that wait for a missing body (HC1a).
    pub parked_max: usize,
    /// How long an incomplete standard R2P2 message is kept (HC6d).
    pub reassembly_ttl: Duration,
    /// The maximum number of incomplete messages.
    pub reassembly_max: usize,
    /// The maximum bytes of incomplete messages.
    pub reassembly_bytes: usize,
    /// Bytes of multi-packet replies that are kept for retransmission.
    pub kept_replies_bytes: usize,
    /// The kernel's receive buffer of each socket, in bytes.
    pub receive_buffer: usize,
    /// The kernel's send buffer of each socket, in bytes.
    pub send_buffer: usize,
}

impl Cluster {
    /// Reads and validates a cluster.ron.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] with the file, line, column, field, bound and remedy of every error. Parsing stops at a missing
    /// bracket or comma.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = text::read(path).map_err(|error| ConfigError {
            file: path.to_owned(),
            position: None,
            field: String::new(),
            problem: Box::new(Problem::Unreadable(error)),
            more: Vec::new(),
        })?;
        Self::from_str_at(path, &text)
    }

    /// Validates the text of a cluster.ron. `path` appears in errors and is the base of relative paths.
    ///
    /// # Errors
    ///
    /// As [`Cluster::load`].
    pub fn from_str_at(path: &Path, text: &str) -> Result<Self, ConfigError> {
        let text = &*text::straight(text);
        let read = |text: &str, ask: bool| {
            let positions = Positions::of(text);
            let mut settings = ron_options()
                .from_str::<File>(text)
                .map_err(|error| mistakes::unreadable(path, text, &positions, error))?;
            let clients = settings.clients.clone();
            let encryption = settings.encryption.clone();
            let admin_tls = settings.admin_tls.take();
            let check = Check { file: path, positions: &positions };
            check.member_gateways(&settings)?;
            let found = names::look_up_all(path, &positions, &mut settings, ask)?;
            let mut cluster = check::cluster(path, &positions, settings)?;
            cluster.clients =
                clients.map(|clients| check.clients(clients, &cluster)).transpose()?;
            if let Some(written) = &encryption {
                cluster.encryption = check.encryption(written, &cluster)?;
            }
            cluster.admin_tls = admin_tls.map(|files| check.admin_tls(files)).transpose()?;
            cluster.names = found.names;
            cluster.warnings.extend(found.warnings);
            Ok(cluster)
        };
        // Host names are resolved only in the first pass.
        read(text, true).map_err(|first| mistakes::all(text, first, |text| read(text, false)))
    }

    /// The group at this zero-based index in the file.
    #[must_use]
    pub fn group(&self, place: usize) -> Option<&Group> {
        self.groups.get(place)
    }

    /// The group of this name.
    #[must_use]
    pub fn group_named(&self, name: &str) -> Option<&Group> {
        self.groups.iter().find(|group| group.name == name)
    }

    /// The group index and the member whose data or admin address is `address`.
    #[must_use]
    pub fn member_at(&self, address: SocketAddr) -> Option<(usize, &Member)> {
        self.groups.iter().enumerate().find_map(|(place, group)| {
            let has = |member: &&Member| member.data == address || member.admin == address;
            group.members.iter().find(has).map(|member| (place, member))
        })
    }

    /// The path of the key file, or `None` if there is no key.
    #[must_use]
    pub fn key_path(&self) -> Option<PathBuf> {
        let directory = self.file.parent().unwrap_or(Path::new(""));
        self.key_file.as_ref().map(|key| directory.join(key))
    }

    /// Reads the key file, if one is configured.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] naming the key file.
    pub fn load_keys(&self) -> Result<Option<KeyFile>, ConfigError> {
        let Some(path) = self.key_path() else { return Ok(None) };
        match KeyFile::load(&path) {
            Ok(keys) if keys.keys().accepts_none() && self.clients.is_some() => {
                let found = format!("the line `none` in {}", path.display());
                let remedy = "`clients` needs authenticated nodes. Add it after every node has dropped that line";
                Err(self.error_of("key_file", Problem::NotServed { found, remedy }))
            }
            Ok(keys) => Ok(Some(keys.used_with(self.encryption))),
            Err(error) => Err(self.error_of("key_file", Problem::Key { path, error })),
        }
    }

    /// Reloads the key file for a node that currently uses the keys `now`.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] naming the key file, and the invalid line or the skipped rotation step.
    pub fn reload_keys(&self, now: &ClusterKeys) -> Result<Option<KeyFile>, ConfigError> {
        let Some(keys) = self.load_keys()? else { return Ok(None) };
        if keys.keys().accepts_none() && !now.accepts_none() {
            let remedy = "a reload cannot turn authentication off, so remove that line. If the other nodes have no key \
                          yet, make it the first line, and restart only this node";
            let found = "a new line `none`".to_owned();
            return Err(self.error_of("key_file", Problem::NotServed { found, remedy }));
        }
        match (keys.follows(now), self.key_path()) {
            (Err(error), Some(path)) => {
                Err(self.error_of("key_file", Problem::KeyStep { path, error }))
            }
            _ => Ok(Some(keys)),
        }
    }

    pub(crate) fn error_of(&self, field: &str, problem: Problem) -> ConfigError {
        let (file, field) = (self.file.clone(), field.to_owned());
        ConfigError { file, position: None, field, problem: Box::new(problem), more: Vec::new() }
    }

    /// The effective configuration: a cluster.ron with every default filled in, which reads back as this cluster.
    #[must_use]
    pub fn to_ron(&self) -> String {
        File::from(self).to_ron()
    }
}

impl Group {
    /// The member with this id.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }
}

impl Group {
    /// The largest UDP payload that is sent without fragmentation on IPv4, in bytes.
    #[must_use]
    pub fn datagram_max(&self) -> usize {
        usize::from(self.mtu) - IPV4_UDP_HEADERS
    }

    /// Whether clients in mode `hovercraft` send short requests only to the leader, whose appends carry them.
    #[must_use]
    pub fn inlines_short_requests(&self) -> bool {
        let is_offloaded = self.aggregated || self.node.fast_ack || self.node.kernel_quorum;
        self.mode == Mode::Hovercraft
            && self.multicast.is_none()
            && self.fan_out == FanOut::Auto
            && !is_offloaded
    }

    /// Switches that appends go through.
    #[must_use]
    pub fn aggregators(&self) -> &[SocketAddr] {
        if self.aggregated { &self.switches } else { &[] }
    }

    /// Switches that clients send to.
    #[must_use]
    pub fn middleboxes(&self) -> &[SocketAddr] {
        if self.middlebox.is_some() { &self.switches } else { &[] }
    }

    /// The settings for the group's middlebox, if it has one.
    #[must_use]
    pub fn admission(&self) -> Option<middlebox::Settings> {
        let Middlebox { limit, resync, routing, slots } = self.middlebox?;
        Some(middlebox::Settings {
            group: self.multicast.filter(|_| self.mode == Mode::Hovercraft),
            limit,
            resync,
            expiry: self.limits.unordered_expiry,
            servers: self.members.iter().map(|member| member.data).collect(),
            routing,
            slots,
        })
    }

    /// The mode's keyword in the file.
    #[must_use]
    pub fn mode_name(&self) -> Name {
        match self.mode {
            Mode::Hovercraft if self.aggregated => keywords::HOVERCRAFT_PLUS_PLUS.into(),
            mode => keywords::MODES.name(mode),
        }
    }
}
