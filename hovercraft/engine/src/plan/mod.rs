//! Selects this node's member in a validated cluster.ron, and derives its startup settings.
//!
//! `hovercraft-config` has already validated the file. Two kinds of error remain: the choice of member, and limits of
//! the lower layers that the file format does not know.

pub(crate) mod features;
pub(crate) mod missing_key;
pub mod routing;
pub mod settings;
pub mod start_error;
pub mod words;

use core::net::{IpAddr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dataplane::udp::{UdpConfig, interface_of};
use hovercraft::access::AccessList;
use hovercraft::application::ApplicationSettings;
use hovercraft::replica;
use hovercraft::wire::configuration::NAME_MAX;
use hovercraft_config::{Cluster, ConfigError, Group, Member, Threads, Warning};
use raft_core::config::{Config as RaftConfig, ConfigError as RaftError};
use thiserror::Error;

use self::start_error::ADMIN_ON_DPDK;
use crate::credentials::Credentials;
use crate::keyring::{self, KeyStore};
use crate::service::execution::Execution;
use crate::service::profile::Profile;
use crate::service::trial::Trials;

/// What a plan does if the clients' key files cannot be read.
#[derive(Debug)]
pub(crate) enum WithoutClientKeys {
    Fail,
    /// A member that has data leaves a missing file to [`missing_key::check`].
    CheckData,
    /// Start with this list.
    Use(AccessList),
}

/// The data directory that has a program's stored cluster keys.
#[derive(Clone, Copy)]
pub(crate) enum KeysIn<'a> {
    Member,
    Other(Option<&'a Path>),
}

/// All settings that a node starts with.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The whole configuration file.
    pub cluster: Cluster,
    /// This node's group.
    pub group: Group,
    /// This node.
    pub member: Member,
    /// Warnings to show to the operator.
    pub warnings: Vec<Warning>,
    pub(crate) replica: replica::Settings,
    pub(crate) application: ApplicationSettings,
    pub(crate) udp: UdpConfig,
    /// The client access list that applies until the log provides one.
    pub(crate) access: AccessList,
    /// Why that list is empty, if a client key file is missing.
    pub(crate) missing_key: Option<Arc<AssertUnwindSafe<ConfigError>>>,
    /// The keys in force, and the certificate of the admin port.
    pub(crate) credentials: Arc<Credentials>,
    /// `None` without a key file.
    pub(crate) key_store: Option<Arc<KeyStore>>,
    pub(crate) dpdk: Option<DpdkOptions>,
    /// On DPDK, once the port is open: the node's addresses, and other hosts that claim them.
    pub(crate) duplicates: Vec<(IpAddr, dataplane::net::Duplicate)>,
    /// On DPDK, once the port is open.
    pub(crate) routes: Option<Arc<routing::PortRoutes>>,
    /// The NIC to use through AF_XDP, in addition to kernel UDP.
    pub(crate) card: Option<String>,
    /// The RDMA device to use in addition to kernel UDP.
    pub(crate) rdma: Option<String>,
    /// The snapshot file to bootstrap a new cluster from.
    pub(crate) restore: Option<PathBuf>,
    /// Whether that may bring back the service's own users.
    pub(crate) restore_users: bool,
    /// Whether that may turn client authentication off.
    pub(crate) restore_open: bool,
    /// Whether it may admit clients that the backup did not.
    pub(crate) restore_changed_clients: bool,
    /// The names of the client keys that it admits.
    pub(crate) restore_clients: Vec<String>,
    /// Which entry its service executes.
    pub(crate) execution: Arc<Execution>,
    /// The properties of its service.
    pub(crate) profile: Profile,
    /// Whether the process exits when the node stops.
    pub(crate) owns_process: bool,
    /// Whether the process is an application's, which sets its own limits and shares its EAL.
    pub(crate) is_embedded: bool,
}

/// The DPDK settings of a node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DpdkOptions {
    /// The EAL arguments, without a program name.
    pub eal: Vec<String>,
    /// The Ethernet port, by number or device name.
    pub port: String,
    /// The file for captured frames, and its maximum size in bytes.
    pub pcap: Option<(PathBuf, u64)>,
}

/// Why a configuration and a command line do not describe a valid node.
#[derive(Debug, Error)]
pub enum PlanError {
    /// The configuration file or its key file is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// No member has this ID.
    #[error("--id {id}: no member of {place} has this ID. Known IDs: {known}")]
    NoSuchMember {
        /// The requested ID.
        id: u8,
        /// The group, or the file.
        place: String,
        /// The existing IDs.
        known: String,
    },
    /// No group has this name.
    #[error("--group {name}: no group has this name. Known groups: {known}")]
    NoSuchGroup {
        /// The requested name.
        name: String,
        /// The existing names.
        known: String,
    },
    /// No member, or more than one, has an address of this machine.
    #[error("{}", who_am_i(*.found))]
    WhoAmI {
        /// The number of matching members.
        found: usize,
    },
    /// Several groups have a member with this ID.
    #[error("--id {id}: groups {groups} have a member with this ID. Select one with --group")]
    WhichGroup {
        /// The requested ID.
        id: u8,
        /// Those groups.
        groups: String,
    },
    /// The cluster name is too long for a configuration entry in the log.
    #[error("{file}: name = {name:?}: must be at most {NAME_MAX} bytes; shorten it")]
    Name {
        /// The file.
        file: String,
        /// The cluster's name.
        name: String,
    },
    /// This program does not include the configured service.
    #[error(
        "{file}: group {group}: service = {service}: this program has {known}. Correct the name, or use the program that has this service"
    )]
    Service {
        /// The file.
        file: String,
        /// The group's name.
        group: String,
        /// The configured service.
        service: String,
        /// The available services.
        known: String,
    },
    /// The timing or log settings are invalid for Raft.
    #[error("{file}: group {group}: {error}")]
    Raft {
        /// The file.
        file: String,
        /// The group's name.
        group: String,
        /// Why Raft rejects the settings.
        error: RaftError,
    },
}

impl Plan {
    /// Creates the plan for member `id` of `group`.
    ///
    /// Without an ID, the node finds its member by data address, or else by admin address. Each plan gets a new
    /// incarnation, so use a plan for only one start.
    ///
    /// # Errors
    ///
    /// [`PlanError`] if no member or several members match, the key file is invalid, or a lower layer rejects a
    /// setting.
    pub fn new(cluster: Cluster, group: Option<&str>, id: Option<u8>) -> Result<Self, PlanError> {
        Self::create(cluster, group, id, WithoutClientKeys::Fail, KeysIn::Member)
    }

    /// Like [`Self::new`], for a program that may start without the clients' key files, or on another directory.
    pub(crate) fn create(
        cluster: Cluster,
        group: Option<&str>,
        id: Option<u8>,
        without_keys: WithoutClientKeys,
        keys_in: KeysIn<'_>,
    ) -> Result<Self, PlanError> {
        let (place, member) = find(&cluster, group, id)?;
        let group = cluster.groups[place].clone();
        let warnings = check_without_clients(&cluster)?;
        let (access, missing_key) = match (cluster.load_access(), without_keys) {
            (Err(error), WithoutClientKeys::CheckData)
                if missing_key::may_be_harmless(&error, &cluster, (&group, member)) =>
            {
                (Default::default(), Some(Arc::new(AssertUnwindSafe(error))))
            }
            (Err(_), WithoutClientKeys::Use(list)) => (list, None),
            (loaded, _) => (loaded?, None),
        };
        let data_dir = match keys_in {
            KeysIn::Member => cluster.data_dir(&group, member.id),
            KeysIn::Other(directory) => directory.map(Path::to_owned),
        };
        let key_store = KeyStore::open(&cluster, data_dir.as_deref())?.map(Arc::new);
        let keys = key_store.as_ref().map(|store| store.lock().keys().clone());
        let raft = raft(&cluster, &group)?;
        let certificate = cluster.certificate_files(&member.id.number().to_string());
        Ok(Self {
            credentials: Credentials::new(keys.clone(), access.clone(), certificate),
            replica: settings::replica(&cluster, &group, member, keys, raft),
            application: settings::application(&group),
            udp: settings::udp(&group, member),
            access,
            missing_key,
            key_store,
            dpdk: None,
            card: None,
            duplicates: Vec::new(),
            routes: None,
            rdma: None,
            restore: None,
            restore_users: false,
            restore_open: false,
            restore_changed_clients: false,
            restore_clients: Vec::new(),
            execution: Arc::default(),
            profile: Profile::default(),
            owns_process: false,
            is_embedded: false,
            cluster,
            group,
            member,
            warnings,
        })
    }

    /// A warning if `keys rotate` has outdated the key file.
    pub(crate) fn outdated_key_file(&self) -> Option<String> {
        let outdated = keyring::outdated(&self.cluster, &self.key_store.as_ref()?.lock());
        outdated.unwrap_or_else(|error| Some(error.to_string()))
    }

    /// Sets the properties of the node's service.
    #[doc(hidden)]
    #[must_use]
    pub fn with_profile(self, profile: Profile) -> Self {
        Self { profile, ..self }
    }

    /// Runs the trial restores of this node.
    pub(crate) fn trials(&self) -> Trials {
        Trials::new(&self.execution, self.profile.trial_restores)
    }

    /// Whether the last trial has changed an order of bytes that the service has not declared as arbitrary.
    pub(crate) fn has_reordered_restore(&self) -> bool {
        self.execution.trials.has_reordered() && !self.profile.has_unordered_snapshot
    }

    /// Uses DPDK instead of kernel UDP.
    #[must_use]
    pub fn on_dpdk(self, options: DpdkOptions) -> Self {
        Self { dpdk: Some(options), ..self }
    }

    /// Uses AF_XDP in addition to kernel UDP, on the named NIC or else on the NIC that has the member's address.
    #[must_use]
    pub fn on_xdp(self, card: Option<String>) -> Self {
        let own = || interface_of(self.member.data.ip()).unwrap_or_default();
        Self { card: Some(card.unwrap_or_else(own)), ..self }
    }

    /// Uses RDMA in addition to kernel UDP. `device` is `NAME`, `NAME:PORT` or `NAME:PORT:GID_INDEX`. An empty name
    /// selects the first device.
    #[must_use]
    pub fn on_rdma(self, device: String) -> Self {
        Self { rdma: Some(device), ..self }
    }

    /// The node's data address in the other family, if it has one.
    pub(crate) fn secondary(&self) -> Option<SocketAddr> {
        self.group.secondary(self.member.id)
    }

    /// Bootstraps a new cluster from this file, written by `hovercraft-ctl snapshot save`.
    #[must_use]
    pub fn restoring(self, file: Option<PathBuf>) -> Self {
        Self { restore: file, ..self }
    }

    /// Sets whether a backup with a client access list may be restored without one, as with `--restore-open`.
    #[must_use]
    pub fn restoring_open(self, restore_open: bool) -> Self {
        Self { restore_open, ..self }
    }

    /// Sets whether a restore may admit clients that the backup did not, as with `--restore-changed-clients`.
    #[must_use]
    pub fn restoring_changed_clients(self, restore_changed_clients: bool) -> Self {
        Self { restore_changed_clients, ..self }
    }

    /// The node's incarnation, which changes whenever the node starts without its previous state.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.replica.incarnation.to_wire()
    }

    /// The settings of the network half.
    #[must_use]
    pub fn replica(&self) -> &replica::Settings {
        &self.replica
    }

    /// The settings of the application half.
    #[must_use]
    pub fn application(&self) -> &ApplicationSettings {
        &self.application
    }

    /// Whether one thread runs both halves.
    pub(crate) fn is_inline(&self) -> bool {
        self.group.node.threads == Threads::Inline
    }
}

/// Checks the limits of the lower layers that apply to every member. Returns warnings for the operator.
pub(crate) fn check(cluster: &Cluster) -> Result<Vec<Warning>, PlanError> {
    let warnings = check_without_clients(cluster)?;
    cluster.load_access()?;
    Ok(warnings)
}

fn check_without_clients(cluster: &Cluster) -> Result<Vec<Warning>, PlanError> {
    if cluster.name.len() > NAME_MAX {
        let file = cluster.file.display().to_string();
        return Err(PlanError::Name { file, name: cluster.name.clone() });
    }
    for group in &cluster.groups {
        raft(cluster, group)?;
    }
    cluster.load_keys()?;
    Ok(cluster.warnings.clone())
}

fn raft(cluster: &Cluster, group: &Group) -> Result<RaftConfig, PlanError> {
    settings::raft(group).map_err(|error| PlanError::Raft {
        file: cluster.file.display().to_string(),
        group: group.name.clone(),
        error,
    })
}

/// Finds this node's member and the index of its group.
fn find(
    cluster: &Cluster,
    group: Option<&str>,
    id: Option<u8>,
) -> Result<(usize, Member), PlanError> {
    if let Some(name) = group.filter(|name| cluster.group_named(name).is_none()) {
        let known = list(cluster.groups.iter().map(|group| group.name.clone()));
        return Err(PlanError::NoSuchGroup { name: name.to_owned(), known });
    }
    let groups = cluster.groups.iter().enumerate();
    let groups = groups.filter(|(_, known)| group.is_none_or(|name| known.name == name));
    let members = groups.flat_map(|(place, group)| group.members.iter().map(move |&m| (place, m)));
    let members: Vec<(usize, Member)> = members.collect();
    let those = |is_meant: &dyn Fn(&Member) -> bool| -> Vec<(usize, Member)> {
        members.iter().filter(|(_, member)| is_meant(member)).copied().collect()
    };
    let mut meant = match id {
        Some(id) => those(&|member| member.id.number() == id),
        None => those(&|member| is_of_this_machine(member.data.ip())),
    };
    // On DPDK, no kernel interface has the data address.
    if id.is_none() && meant.is_empty() {
        meant = those(&|member| is_of_this_machine(member.admin.ip()));
    }
    match (meant.as_slice(), id) {
        (&[one], _) => Ok(one),
        (found, None) => Err(PlanError::WhoAmI { found: found.len() }),
        ([], Some(id)) => Err(PlanError::NoSuchMember {
            id,
            place: group.map_or_else(|| "the file".to_owned(), |name| format!("group {name}")),
            known: list(members.iter().map(|(_, member)| member.id.number().to_string())),
        }),
        (several, Some(id)) => Err(PlanError::WhichGroup {
            id,
            groups: list(several.iter().map(|&(place, _)| cluster.groups[place].name.clone())),
        }),
    }
}

fn who_am_i(found: usize) -> String {
    if found > 0 {
        return format!(
            "{found} members have an address of this machine: select one with --id and --group"
        );
    }
    format!(
        "no members have an address of this machine: no kernel interface has the `data` or `admin` address of a \
         member. Compare cluster.ron with `ip address`{ADMIN_ON_DPDK}"
    )
}

fn list(words: impl Iterator<Item = String>) -> String {
    words.collect::<Vec<_>>().join(", ")
}

/// Whether an interface has the address. A successful bind proves less: with `ip_nonlocal_bind`, any address binds.
fn is_of_this_machine(address: IpAddr) -> bool {
    interface_of(address).is_some()
}

#[cfg(test)]
mod tests;
