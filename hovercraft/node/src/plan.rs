//! Which member of a checked cluster.ron this node is, and what it is started with.
//!
//! The file has been checked by `hovercraft-config`; what can still be wrong here is which member this is, and bounds of
//! the layers below that the file does not know.

use core::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use dataplane::udp::{UdpConfig, interface_of};
use hovercraft::access::AccessList;
use hovercraft::application::ApplicationSettings;
use hovercraft::replica;
use hovercraft::wire::configuration::NAME_MAX;
use hovercraft_config::{Cluster, ConfigError, Group, Member, Threads, Warning};
use raft_core::config::{Config as RaftConfig, ConfigError as RaftError};
use thiserror::Error;

use crate::execution::Execution;
use crate::settings;
use crate::start_error::ADMIN_ON_DPDK;

/// Everything that a node is started with.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The whole file.
    pub cluster: Cluster,
    /// This node's group.
    pub group: Group,
    /// This node.
    pub member: Member,
    /// What the operator should hear.
    pub warnings: Vec<Warning>,
    pub(crate) replica: replica::Settings,
    pub(crate) application: ApplicationSettings,
    pub(crate) udp: UdpConfig,
    /// Who may do what, until the log says so.
    pub(crate) access: AccessList,
    pub(crate) dpdk: Option<DpdkOptions>,
    /// The card on which it is on AF_XDP beside kernel UDP.
    pub(crate) card: Option<String>,
    /// What a cluster begins with that is born with this node.
    pub(crate) restore: Option<PathBuf>,
    /// Which entry its service executes.
    pub(crate) execution: Arc<Execution>,
    /// The process ends with the node.
    pub(crate) owns_process: bool,
}

/// Where a node on DPDK finds its port.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DpdkOptions {
    /// The EAL's arguments, without a program's name.
    pub eal: Vec<String>,
    /// The Ethernet port: its number, or its device's name.
    pub port: String,
    /// Where to write the frames that go in and out, and how many bytes at most.
    pub pcap: Option<(PathBuf, u64)>,
}

/// Why a file and a command line make no node.
#[derive(Debug, Error)]
pub enum PlanError {
    /// The file, or the key file that it names.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// No member of that number.
    #[error("--id {id}: no member of {place} has this id; it has {known}")]
    NoSuchMember {
        /// What was asked for.
        id: u8,
        /// The group, or the file.
        place: String,
        /// The ids that are there.
        known: String,
    },
    /// No group of that name.
    #[error("--group {name}: no group has this name; there are {known}")]
    NoSuchGroup {
        /// What was asked for.
        name: String,
        /// The names that are there.
        known: String,
    },
    /// None, or several, of the members have an address of this machine.
    #[error("{} members have an address of this machine: say which one this is with --id and --group{}", if *.found == 0 { "no".to_owned() } else { .found.to_string() }, if *.found == 0 { ADMIN_ON_DPDK } else { "" })]
    WhoAmI {
        /// How many have.
        found: usize,
    },
    /// Several groups have a member of this number.
    #[error("--id {id}: groups {groups} have a member of this id; say which with --group")]
    WhichGroup {
        /// What was asked for.
        id: u8,
        /// Those groups.
        groups: String,
    },
    /// A name that does not fit a configuration of the log.
    #[error("{file}: name = {name:?}: must be at most {NAME_MAX} bytes; shorten it")]
    Name {
        /// The file.
        file: String,
        /// The cluster's name.
        name: String,
    },
    /// A service that this program does not have.
    #[error("{file}: group {group}: service = {service}: this program has {known}")]
    Service {
        /// The file.
        file: String,
        /// The group's name.
        group: String,
        /// What was asked for.
        service: String,
        /// What there is.
        known: String,
    },
    /// Timing or log outside what consensus allows.
    #[error("{file}: group {group}: {error}")]
    Raft {
        /// The file.
        file: String,
        /// The group's name.
        group: String,
        /// What is wrong.
        error: RaftError,
    },
}

impl Plan {
    /// What the member `id` of the group called `group` is started with. Without an id the node finds itself by its
    /// data address, or else by its admin address. Draws a new incarnation: one plan is for one life.
    ///
    /// # Errors
    ///
    /// [`PlanError`]: nobody, or several, could be meant; the key file; bounds of the layers below.
    pub fn new(cluster: Cluster, group: Option<&str>, id: Option<u8>) -> Result<Self, PlanError> {
        let (place, member) = find(&cluster, group, id)?;
        let group = cluster.groups[place].clone();
        let warnings = check(&cluster)?;
        let keys = cluster.load_keys()?.map(|(file, _)| file.keys());
        let raft = raft(&cluster, &group)?;
        Ok(Self {
            replica: settings::replica(&cluster, &group, member, keys, raft),
            application: settings::application(&group),
            udp: settings::udp(&group, member),
            access: cluster.load_access()?.0,
            dpdk: None,
            card: None,
            restore: None,
            execution: Arc::default(),
            owns_process: false,
            cluster,
            group,
            member,
            warnings,
        })
    }

    /// The same on DPDK instead of kernel UDP.
    #[must_use]
    pub fn on_dpdk(self, options: DpdkOptions) -> Self {
        Self { dpdk: Some(options), ..self }
    }

    /// On kernel UDP, and beside it on AF_XDP: on the card of this name, or on the one that has the member's address.
    #[must_use]
    pub fn on_xdp(self, card: Option<String>) -> Self {
        let own = || interface_of(self.member.data.ip()).unwrap_or_default();
        Self { card: Some(card.unwrap_or_else(own)), ..self }
    }

    /// A cluster that is born with this node begins with the state in this file, which `hovercraft-ctl snapshot save` wrote.
    #[must_use]
    pub fn restoring(self, file: Option<PathBuf>) -> Self {
        Self { restore: file, ..self }
    }

    /// This life of the node's memory.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.replica.incarnation.to_wire()
    }

    /// What the network half is made with.
    #[must_use]
    pub fn replica(&self) -> &replica::Settings {
        &self.replica
    }

    /// What the application half is made with.
    #[must_use]
    pub fn application(&self) -> &ApplicationSettings {
        &self.application
    }

    /// Whether one thread runs both halves.
    pub(crate) fn is_inline(&self) -> bool {
        self.group.node.threads == Threads::Inline
    }
}

/// What the layers below would refuse, whichever member this is; returns what the operator should hear.
pub(crate) fn check(cluster: &Cluster) -> Result<Vec<Warning>, PlanError> {
    if cluster.name.len() > NAME_MAX {
        let file = cluster.file.display().to_string();
        return Err(PlanError::Name { file, name: cluster.name.clone() });
    }
    for group in &cluster.groups {
        raft(cluster, group)?;
    }
    let mut warnings = cluster.warnings.clone();
    warnings.extend(cluster.load_keys()?.and_then(|(_, warning)| warning));
    warnings.extend(cluster.load_access()?.1);
    Ok(warnings)
}

fn raft(cluster: &Cluster, group: &Group) -> Result<RaftConfig, PlanError> {
    settings::raft(group).map_err(|error| PlanError::Raft {
        file: cluster.file.display().to_string(),
        group: group.name.clone(),
        error,
    })
}

/// Which member this is, and the place of its group.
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

fn list(words: impl Iterator<Item = String>) -> String {
    words.collect::<Vec<_>>().join(", ")
}

/// Whether an interface has the address. That it can be bound says less: with `ip_nonlocal_bind` any can.
fn is_of_this_machine(address: IpAddr) -> bool {
    interface_of(address).is_some()
}

#[cfg(test)]
mod tests;
