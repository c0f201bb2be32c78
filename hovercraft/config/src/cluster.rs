//! A cluster that holds together.

use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;
use std::path::{Path, PathBuf};

use dataplane::pieces;
use hovercraft_types::keys::ClusterKeys;
use hovercraft_types::limits::Limits;
use hovercraft_types::middlebox::{self, Routing};
use raft_core::ids::NodeId;
use ron::error::SpannedError;

use crate::bounds::Check;
use crate::check;
use crate::clients::Clients;
use crate::error::{ConfigError, Problem, Warning};
use crate::fabric::Fabric;
use crate::file::File;
use crate::key::KeyFile;
use crate::names::{self, Named};
use crate::nic::Nic;
use crate::position::{self, Position, Positions};
use crate::settings::{Name, ron_options};
use crate::storage::Storage;
use crate::{mistakes, text, words};

/// A checked cluster.ron.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Cluster {
    /// The file that it came from.
    pub file: PathBuf,
    /// What people call it.
    pub name: String,
    /// The key file as the file has it; see [`Cluster::load_keys`].
    pub key_file: Option<String>,
    /// Who may do what; none: everybody who reaches the ports.
    pub clients: Option<Clients>,
    /// For a program to set: name or file of the key that its clients speak under; see [`Cluster::load_own_key`].
    pub own_key: Option<String>,
    /// At least one group.
    pub groups: Vec<Group>,
    /// Who is where at a programmable switch.
    pub fabric: Option<Fabric>,
    /// Hosts that the file has by name.
    pub names: Vec<Named>,
    /// What holds together and still deserves a word to the operator.
    pub warnings: Vec<Warning>,
}

/// One replicated group: equal on all its nodes, but for [`Group::node`].
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Group {
    /// What people call it; no two groups have the same.
    pub name: String,
    /// How it replicates.
    pub mode: Mode,
    /// Where clients send in mode `hovercraft`; none: a copy to each member.
    pub multicast: Option<SocketAddr>,
    /// How clients' requests come to all nodes in mode `hovercraft`.
    pub fan_out: FanOut,
    /// Bytes of the longest IP packet that every path carries whole.
    pub mtu: u16,
    /// Switches, the first one preferred; see [`Group::aggregators`] and [`Group::middleboxes`].
    pub switches: Vec<SocketAddr>,
    /// Whether appends go through the switches: mode `hovercraft++`, which is `hovercraft` with that.
    pub aggregated: bool,
    /// What clients meet first, at the switches (HC10).
    pub middlebox: Option<Middlebox>,
    /// The service that its nodes run.
    pub service: String,
    /// Who answers (HC4).
    pub replier: ReplierPolicy,
    /// Entries that a replier may be behind (HC4).
    pub bound: u32,
    /// First members, lowest id first; 1 to 15.
    pub members: Vec<Member>,
    /// What decides at apply (HC7a).
    pub limits: Limits,
    /// Heartbeat and election.
    pub timing: Timing,
    /// What an acknowledgement promises.
    pub durability: Durability,
    /// What a node may have for itself.
    pub node: NodeConfig,
}

/// One first member.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Member {
    /// Its number, 1 to 15.
    pub id: NodeId,
    /// Address and UDP port of the data plane.
    pub data: SocketAddr,
    /// Address and TCP port for administration, through the kernel.
    pub admin: SocketAddr,
}

/// What a node may have for itself.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct NodeConfig {
    /// Memory.
    pub resources: Resources,
    /// Network and application on two threads or one.
    pub threads: Threads,
    /// Whether the file says so; else two cores have two.
    pub threads_chosen: bool,
    /// What an empty poll does.
    pub idle: Idle,
    /// Cores that the threads are pinned to, network first; empty: not pinned.
    pub cores: Vec<usize>,
    /// Its network, where it is on DPDK.
    pub dpdk: Dpdk,
    /// Workarounds for its NIC, on DPDK and AF_XDP.
    pub nic: Nic,
    /// Whether to keep what the check of histories asks for (design 8).
    pub audit: bool,
    /// Whether a leader's kernel keeps acknowledgements until they make a majority (design HC17).
    pub kernel_quorum: bool,
    /// Whether a follower's kernel acknowledges appends (design HC17).
    pub fast_ack: bool,
    /// Trace events that each thread keeps (design 5); 0 = none.
    pub trace_events: usize,
    /// How long a node that was asked to end waits until the others can do without it.
    pub stop_wait: Duration,
    /// Its folder, with `durability: disk`.
    pub storage: Storage,
}

/// What the switches do with clients' requests (HC10).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Middlebox {
    /// Requests in the system, above which new ones are refused.
    pub limit: u32,
    /// How often the leader says how many there are.
    pub resync: Duration,
    /// Who gets a request that is not ordered.
    pub routing: Routing,
    /// Such requests that one server has at a time, at most, with `jbsq`.
    pub slots: u32,
}

/// How a group replicates (design 2).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Mode {
    /// One server, no replication.
    Unreplicated,
    /// Leader sends bodies and answers.
    Raft,
    /// Clients' multicast brings bodies, leader sends metadata.
    Hovercraft,
}

/// How clients' requests come to all nodes.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub enum FanOut {
    /// By the group's address.
    Multicast,
    /// As a copy for each node.
    Unicast,
    /// By the group's address if there is one, and as copies where that is silent.
    Auto,
    /// The same; copies, of appends too, are made by a program on the interface's way out.
    Tc,
}

/// Who answers a request (HC4).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum ReplierPolicy {
    /// The shortest queue, ties by rotation; the leader under a light load.
    Jbsq,
    /// The same, by rotation then, too.
    JbsqRotating,
    /// Any whose queue has room.
    Random,
    /// The leader.
    Leader,
}

/// What an acknowledgement promises (HC1c, HC11).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Durability {
    /// A majority has it in memory.
    Memory,
    /// A majority has it on disk, synced.
    Disk,
}

/// Threads of a node (design 5).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Threads {
    /// Network and application on a thread each.
    Split,
    /// Both on one.
    Inline,
}

/// What an empty poll does (design 5).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Idle {
    /// Poll again.
    Spin,
    /// Let others run, then poll again.
    Yield,
    /// Wait for a packet.
    Sleep,
    /// Each thread for itself: poll again on a core of its own (pinned, alone there, isolated from the scheduler), else
    /// let others run.
    Auto,
}

/// What a node on DPDK must be told of its network, for the kernel does not know it there.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Dpdk {
    /// Bits of the network's prefix: who shares them with the own data address is asked for directly, by ARP.
    pub prefix: u8,
    /// Router for all others; none: they cannot be reached.
    pub gateway: Option<Ipv4Addr>,
    /// The VLAN that every frame belongs to, 1 to 4,094; none: frames have no tag.
    pub vlan: Option<u16>,
    /// Bytes of the largest IP packet.
    pub mtu: u16,
    /// Packets that wait in a device's receive queue, at most.
    pub receive_descriptors: u16,
    /// Packets in a device's transmit queue, at most.
    pub transmit_descriptors: u16,
}

/// Heartbeat and election.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Timing {
    /// Silence after which a leader speaks.
    pub heartbeat: Duration,
    /// Shortest silence after which a follower stands for election.
    pub election_min: Duration,
    /// Longest one.
    pub election_max: Duration,
}

/// Memory of a node, taken at its start (HC12).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Resources {
    /// Entries that the log holds.
    pub log_entries: usize,
    /// Of these, entries kept for no-ops and configurations.
    pub log_reserve: usize,
    /// Bytes of bodies in the log, applied ones kept included (HC1d).
    pub body_bytes: usize,
    /// Requests received and not yet ordered (HC8).
    pub unordered_max: usize,
    /// Bytes of these.
    pub unordered_bytes: usize,
    /// Requests unordered, or appended and not applied, above which a leader refuses new ones (HC10).
    pub in_system_max: usize,
    /// Appends that wait for a missing body (HC1a).
    pub parked_max: usize,
    /// Life of a partial plain message (HC6d).
    pub reassembly_ttl: Duration,
    /// Partial messages.
    pub reassembly_max: usize,
    /// Bytes of partial messages.
    pub reassembly_bytes: usize,
    /// Bytes of long answers, kept for the packets of them that a client asks for again.
    pub kept_replies_bytes: usize,
    /// The kernel's receive buffer of each socket, in bytes.
    pub receive_buffer: usize,
    /// The kernel's send buffer of each socket, in bytes.
    pub send_buffer: usize,
}

impl Cluster {
    /// Reads and checks a cluster.ron.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] for everything wrong: file, line, column, field, bound and remedy. Behind a bracket or comma that is missing nothing is
    /// read.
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

    /// Checks the text of a cluster.ron; `path` is for errors and for the key file beside it.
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
                .map_err(|error| unreadable(path, text, &positions, error))?;
            let clients = settings.clients.take();
            let found = names::look_up_all(path, &positions, &mut settings, ask)?;
            let mut cluster = check::cluster(path, &positions, settings)?;
            let check = Check { file: path, positions: &positions };
            cluster.clients =
                clients.map(|clients| check.clients(clients, &cluster)).transpose()?;
            cluster.names = found.names;
            cluster.warnings.extend(found.warnings);
            Ok(cluster)
        };
        // Name servers are asked once.
        read(text, true).map_err(|first| mistakes::all(text, first, |text| read(text, false)))
    }

    /// The group at this place of the file, from 0.
    #[must_use]
    pub fn group(&self, place: usize) -> Option<&Group> {
        self.groups.get(place)
    }

    /// The group of this name.
    #[must_use]
    pub fn group_named(&self, name: &str) -> Option<&Group> {
        self.groups.iter().find(|group| group.name == name)
    }

    /// Place of the group, and the member, that has `address` as data or admin address.
    #[must_use]
    pub fn member_at(&self, address: SocketAddr) -> Option<(usize, &Member)> {
        self.groups.iter().enumerate().find_map(|(place, group)| {
            let has = |member: &&Member| member.data == address || member.admin == address;
            group.members.iter().find(has).map(|member| (place, member))
        })
    }

    /// Where the key file is; `None` without a key.
    #[must_use]
    pub fn key_path(&self) -> Option<PathBuf> {
        let directory = self.file.parent().unwrap_or(Path::new(""));
        self.key_file.as_ref().map(|key| directory.join(key))
    }

    /// Reads the key file, when there is one, with a warning when others may read it too.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] naming the key file.
    pub fn load_keys(&self) -> Result<Option<(KeyFile, Option<Warning>)>, ConfigError> {
        let Some(path) = self.key_path() else { return Ok(None) };
        match KeyFile::load(&path) {
            Ok((keys, open)) => {
                Ok(Some((keys, open.map(|mode| Warning::KeyReadable { path, mode }))))
            }
            Err(error) => Err(self.error_of("key_file", Problem::Key { path, error })),
        }
    }

    /// Reads the key file again, for a node that runs under the keys `now`.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] naming the key file, and the line or the step that was left out.
    pub fn reload_keys(
        &self,
        now: &ClusterKeys,
    ) -> Result<Option<(KeyFile, Option<Warning>)>, ConfigError> {
        let Some((keys, warning)) = self.load_keys()? else { return Ok(None) };
        match (keys.follows(now), self.key_path()) {
            (Err(error), Some(path)) => {
                Err(self.error_of("key_file", Problem::KeyStep { path, error }))
            }
            _ => Ok(Some((keys, warning))),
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

/// What ron cannot read, with the field where it stands.
fn unreadable(path: &Path, text: &str, positions: &Positions, error: SpannedError) -> ConfigError {
    let found = Position { line: error.span.start.line, column: error.span.start.col };
    let position = position::after_blanks(text, found);
    let place = positions.path_at(position);
    let within = |name: &str| {
        let parent = match error.code {
            // ron has read to the end of the last field before it misses one, or to the bracket behind it.
            ron::Error::MissingStructField { .. } => positions.around(position),
            _ => place,
        };
        if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") }
    };
    let (field, problem) = match &error.code {
        ron::Error::NoSuchStructField { expected, found, .. } => {
            (within(found), Problem::UnknownField { known: expected })
        }
        ron::Error::DuplicateStructField { field, .. } => (within(field), Problem::Twice),
        ron::Error::MissingStructField { field, .. } => {
            (within(field), Problem::Missing { remedy: "add it" })
        }
        _ => (place.to_owned(), Problem::Syntax(error.code)),
    };
    // A field that is not there stands where its parent does.
    let missing = matches!(problem, Problem::Missing { .. });
    let position = if missing { positions.find(&field) } else { position };
    ConfigError {
        file: path.to_owned(),
        position: Some(position),
        field,
        problem: Box::new(problem),
        more: Vec::new(),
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
    /// The longest datagram that leaves whole, in bytes of UDP payload.
    #[must_use]
    pub fn datagram_max(&self) -> usize {
        usize::from(self.mtu) - pieces::HEADERS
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

    /// What such a switch goes by, in the words of its core.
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

    /// The word for how it replicates, as the file has it.
    #[must_use]
    pub fn mode_name(&self) -> Name {
        match self.mode {
            Mode::Hovercraft if self.aggregated => words::HOVERCRAFT_PLUS_PLUS.into(),
            mode => words::MODES.name(mode),
        }
    }
}
