//! The description of a cluster of processes.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;
use std::time::Instant;

use hovercraft_config::{Cluster, ClusterKey, Encryption};
use hovercraft_storage::Folder;
use tempfile::TempDir;

use super::disks::Disks;
use super::janitor::Janitor;
use super::network::{Network, SUBNET};
use super::{CONFIG, OBSERVER, Processes, Program, member};
use crate::os::{must, reserve_network, wait_for};
use crate::{Error, TestCluster};

/// A shared machine often stalls for longer than the default election timeout, and seldom for longer than this one.
const TIMING: &str = r#"timing: (heartbeat: "20ms", election_min: "600ms", election_max: "800ms")"#;

/// A stall of the machine is shorter than these timeouts.
const STEADY: &str =
    r#"timing: (heartbeat: "20ms", election_min: "1500ms", election_max: "2000ms")"#;

/// The rights of [`Builder::client_keys`], which are also the names of the keys.
const RIGHTS: [&str; 3] = ["read", "write", "operate"];

impl TestCluster<Processes> {
    /// Describes a cluster whose nodes run this program.
    ///
    /// The default is three nodes in memory, in mode `hovercraft`, with the service `kv` and a cluster key. The key is
    /// the same in all tests, and is no secret.
    pub fn processes(program: impl Into<Program>) -> Builder {
        let directory = must("create a directory", TempDir::with_prefix("hovercraft-test-"));
        Builder {
            program: program.into(),
            programs: BTreeMap::new(),
            nodes: 3,
            observers: 0,
            has_key: true,
            has_client_keys: false,
            encryption: None,
            fields: Vec::new(),
            settings: None,
            disks: None,
            network: None,
            janitor: Janitor::start(directory.path()),
            directory,
        }
    }
}

/// The settings of a cluster of processes, from [`TestCluster::processes`].
#[must_use = "call `start` or `create`"]
pub struct Builder {
    program: Program,
    programs: BTreeMap<u8, Program>,
    nodes: u8,
    observers: u8,
    has_key: bool,
    has_client_keys: bool,
    encryption: Option<Encryption>,
    fields: Vec<String>,
    settings: Option<String>,
    disks: Option<Disks>,
    network: Option<Network>,
    janitor: Janitor,
    directory: TempDir,
}

impl Builder {
    /// Sets the number of members. Their IDs begin at 1.
    pub fn nodes(self, nodes: u8) -> Self {
        Self { nodes, ..self }
    }

    /// Sets the number of observers. Their IDs begin at 101.
    pub fn observers(self, observers: u8) -> Self {
        Self { observers, ..self }
    }

    /// Sets the name under which the program knows the service.
    pub fn service(self, name: &str) -> Self {
        self.config(format!("service: {name}"))
    }

    /// Sets the text of a machine's settings.
    pub fn settings(self, text: &str) -> Self {
        Self { settings: Some(text.to_owned()), ..self }
    }

    /// Sets the mode: `hovercraft`, `raft` or `unreplicated`.
    pub fn mode(self, mode: &str) -> Self {
        self.config(format!("mode: {mode}"))
    }

    /// Keeps the log on disk. Node N uses `data/N` in the cluster's directory.
    pub fn on_disk(self) -> Self {
        self.config(r#"durability: disk, data_dir: "data/{id}""#)
    }

    /// Raises the election timeout to 1.5 s, for a test that relies on keeping its leader while the machine stalls.
    pub fn steady(self) -> Self {
        self.config(STEADY)
    }

    /// Adds fields to the group in cluster.ron, such as `threads: inline, audit: true`.
    ///
    /// Unless they are given here, `idle` is `sleep` and the election timeout is 600 ms. `{subnet}` stands for the first
    /// three bytes of the nodes' addresses, and `{directory}` for the cluster's directory.
    pub fn config(mut self, fields: impl AsRef<str>) -> Self {
        let fields = fields.as_ref().trim().trim_end_matches(',');
        self.fields.extend((!fields.is_empty()).then(|| fields.to_owned()));
        self
    }

    /// Omits the cluster key.
    pub fn without_key(self) -> Self {
        Self { has_key: false, ..self }
    }

    /// Admits only clients with one of the keys `read`, `write` and `operate`, each of which has that right. Their files
    /// are `NAME.key`. Clients use `operate`, unless `own_key` or `HOVERCRAFT_KEY` names another.
    pub fn client_keys(self) -> Self {
        Self { has_client_keys: true, ..self }
    }

    /// Writes `encryption: off`, `preferred` or `required` into cluster.ron. [`Encryption::Required`] implies
    /// [`client_keys`](Self::client_keys).
    pub fn encryption(self, encryption: Encryption) -> Self {
        let has_client_keys = self.has_client_keys || encryption == Encryption::Required;
        Self { encryption: Some(encryption), has_client_keys, ..self }
    }

    /// Writes the key files, and returns the fields of cluster.ron that precede `groups`.
    #[track_caller]
    fn write_keys(&self) -> String {
        let write = |name: &str, byte| {
            let path = self.directory.path().join(format!("{name}.key"));
            must("write a key", ClusterKey::new([byte; 32]).save_new(&path));
        };
        write("cluster", 9);
        let mut fields =
            String::from(if self.has_key { r#"key_file: "cluster.key", "# } else { "" });
        if self.has_client_keys {
            RIGHTS.into_iter().zip(1..).for_each(|(name, byte)| write(name, byte));
            let keys = RIGHTS.map(|it| format!(r#"(name: "{it}", may: {it}, file: "{it}.key")"#));
            fields += &format!("clients: (keys: [{}]), ", keys.join(", "));
        } else {
            fields += "authentication: off, ";
        }
        if let Some(encryption) = self.encryption.or(self.has_key.then_some(Encryption::Off)) {
            fields += &format!("encryption: {encryption:?}, ").to_lowercase();
        }
        fields
    }

    /// Gives one node another program, such as an earlier release.
    pub fn program_of(mut self, node: u8, program: impl Into<Program>) -> Self {
        self.programs.insert(node, program.into());
        self
    }

    /// Gives each node its own network namespace, which allows partitions. Call it after [`nodes`](Self::nodes) and
    /// [`observers`](Self::observers).
    ///
    /// The calling thread moves into the clients' namespace, and returns when it drops the cluster.
    ///
    /// # Errors
    ///
    /// [`Error::Unsupported`] without root, or without the programs `ip`, `nft`, `nsenter` and `unshare`.
    pub fn namespaces(self) -> Result<Self, Error> {
        let builder = self.namespaces_without_faults()?;
        super::network::require("command -v nft", "the program nft").map(|()| builder)
    }

    /// Like [`namespaces`](Self::namespaces), for a test that needs interfaces but drops no packets.
    ///
    /// # Errors
    ///
    /// The same, except that `nft` is not needed.
    pub fn namespaces_without_faults(self) -> Result<Self, Error> {
        let hosts = (1..=self.nodes).chain(OBSERVER..OBSERVER + self.observers);
        Ok(Self { network: Some(Network::enter(hosts)?), ..self })
    }

    /// Keeps the log on disks that lose unsynced writes in a power cut. `lab` is the program `hovercraft-lab`, which
    /// serves them.
    ///
    /// # Errors
    ///
    /// [`Error::Unsupported`] without root, FUSE or that program.
    pub fn simulated_disks(self, lab: impl Into<Program>) -> Result<Self, Error> {
        let disks = Some(Disks::mount(&lab.into().path, self.directory.path(), &self.janitor)?);
        Ok(Self { disks, ..self }.on_disk())
    }

    /// Starts all nodes. Waits until they respond, and until the members of a replicated group agree on a leader.
    #[must_use]
    #[track_caller]
    pub fn start(self) -> TestCluster {
        let observers = OBSERVER..OBSERVER + self.observers;
        let cluster = self.create();
        cluster.start_all();
        for node in observers.clone() {
            let is_on_disk = cluster.group().durability == hovercraft_config::Durability::Disk;
            let own = is_on_disk.then(|| format!("--data-dir data/{node}"));
            cluster.backend.arguments().insert(node, own.unwrap_or_default());
            cluster.start(node);
        }
        for node in cluster.running().into_iter().chain(observers) {
            wait_for(&format!("node {node}"), || {
                cluster.backend.check_alive(node);
                // A node passes `/livez` before it has bound its data address.
                cluster.try_get(node, "/status").ok()
            });
        }
        if cluster.group().mode != hovercraft_config::Mode::Unreplicated {
            cluster.leader();
        }
        cluster
    }

    /// Writes the cluster's files, and starts no node.
    #[must_use]
    #[track_caller]
    pub fn create(self) -> TestCluster {
        let keys = self.write_keys();
        let Self {
            program,
            programs,
            nodes,
            mut fields,
            settings,
            disks,
            network,
            janitor,
            directory,
            ..
        } = self;
        let [x, y] = if network.is_some() { [SUBNET[1], SUBNET[2]] } else { reserve_network() };
        let subnet = if network.is_some() { SUBNET } else { [127, x, y] };
        let is_on_tmpfs =
            must("open the directory", Folder::look_at(directory.path())).is_volatile();
        let tmpfs = is_on_tmpfs.then_some(("allow_tmpfs:", "allow_tmpfs: true"));
        let defaults =
            [("durability:", "durability: memory"), ("idle:", "idle: sleep"), ("timing:", TIMING)];
        for (name, default) in defaults.into_iter().chain(tmpfs) {
            if !fields.iter().any(|field| field.contains(name)) {
                fields.push(default.to_owned());
            }
        }
        let fields = fields.join(", ").replace("{subnet}", &format!("{}.{x}.{y}", subnet[0]));
        let fields = fields.replace("{directory}", &directory.path().to_string_lossy());
        let settings = settings.map(|text| format!("settings: {text:?}, ")).unwrap_or_default();
        let members = Vec::from_iter((1..=nodes).map(|node| member(subnet, node))).join(", ");
        let text = format!(
            r#"({keys}groups: [(members: [{members}], multicast: "239.{x}.{y}.7:8200", {settings}{fields})])"#
        );
        let file = directory.path().join(CONFIG);
        must("write cluster.ron", fs::write(&file, text));
        TestCluster::new(Processes {
            session: Mutex::default(),
            nodes: Mutex::default(),
            program,
            programs: Mutex::new(programs),
            arguments: Mutex::default(),
            keys: Mutex::default(),
            config: Mutex::new(must("use the configuration", Cluster::load(&file))),
            was_bootstrapped: false.into(),
            subnet,
            created: Instant::now(),
            disks,
            network,
            janitor,
            directory,
        })
    }
}
