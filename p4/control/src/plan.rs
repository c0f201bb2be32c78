//! Computes a switch's table entries and multicast groups from the topology.

use core::fmt;
use core::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dataplane::net::MacAddress;
use hovercraft::middlebox::Settings;
use thiserror::Error;

use crate::constants::{EVERYWHERE, FIRST_OF_CLIENTS, FIRST_OF_MEMBERS, GROUPS, UNLISTED};

/// A host attached to a switch port.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Host {
    /// Its data address.
    pub address: Ipv4Addr,
    /// The MAC address of its interface.
    pub mac: MacAddress,
    /// The switch's port number.
    pub port: u16,
}

/// The switch's view of a replicated group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Group {
    /// The address at which nodes and clients reach the switch.
    pub switch: SocketAddrV4,
    /// The ID and data address of each member.
    pub members: Vec<(u8, SocketAddrV4)>,
    /// The middlebox settings, if client requests pass through one.
    pub middlebox: Option<Settings>,
}

/// A switch and its attached hosts.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Fabric {
    /// The switch's MAC address.
    pub mac: MacAddress,
    /// The attached hosts.
    pub hosts: Vec<Host>,
    /// At most [`GROUPS`].
    pub groups: Vec<Group>,
}

/// A table that the control plane writes, named as in the P4 program.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Table {
    /// The P4 control that contains it, within the ingress or egress pipeline.
    pub control: &'static str,
    /// The table's name.
    pub name: &'static str,
}

const MEMBERS: Table = Table { control: "leaving", name: "members" };
const LIMITS: Table = Table { control: "core.admission", name: "limits" };
const MULTICASTS: Table = Table { control: "core.admission", name: "multicasts" };
const SENDERS: Table = Table { control: "core.admission", name: "senders" };
const TURNS: Table = Table { control: "core.admission", name: "turns" };
const HOSTS: Table = Table { control: "core", name: "hosts" };
const OWN: Table = Table { control: "core", name: "own" };
/// The table that every HovercRaft P4 program has.
pub(crate) const GROUPS_SERVED: Table = Table { control: "core", name: "groups" };

/// All tables that the control plane writes, in write order.
pub const TABLES: [Table; 8] =
    [MEMBERS, LIMITS, MULTICASTS, SENDERS, TURNS, HOSTS, OWN, GROUPS_SERVED];

/// The action of a table entry. All keys are matched exactly, and no value exceeds 64 bits.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Action {
    /// Its name in the program.
    pub name: &'static str,
    /// Its parameters.
    pub data: Vec<u64>,
}

/// The names in the P4 program of a table's keys, actions and action parameters.
type Names = (Table, &'static [&'static str], &'static [(&'static str, &'static [&'static str])]);

/// For every table of [`TABLES`].
pub(crate) const NAMES: [Names; 8] = [
    (MEMBERS, &["group", "id"], &[("to_member", &["mac", "address", "port"])]),
    (LIMITS, &["group"], &[("admits", &["log", "most", "ago", "periods", "highest"])]),
    (MULTICASTS, &["group"], &[("to_group", &["mac", "address", "port", "copies"])]),
    (SENDERS, &["group", "address", "port"], &[("is_server", &["number"])]),
    (TURNS, &["group", "server"], &[("to_server", &["mac", "address", "port", "out_of"])]),
    (HOSTS, &["mac"], &[("leave_by", &["port"])]),
    (OWN, &["what", "address"], &[("resolve", &["mac"])]),
    (GROUPS_SERVED, &["address", "port"], &[("is_for", &["number", "members"])]),
];

/// Everything that the control plane writes.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Plan {
    /// By table, then by key.
    pub entries: BTreeMap<Table, BTreeMap<Vec<u64>, Action>>,
    /// For each multicast group, the replication ID and ports of each replica.
    pub copies: BTreeMap<u16, BTreeMap<u16, BTreeSet<u16>>>,
}

/// An error in computing a plan.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum PlanError {
    /// A member has no switch port.
    #[error("{0} has no switch port: add its port and MAC address to the hosts")]
    Unknown(Ipv4Addr),
    /// An address is not IPv4.
    #[error("{0}: the P4 program supports IPv4 only")]
    NotIpv4(SocketAddr),
    /// There are more groups than the program supports.
    #[error("{0} groups are configured, but the P4 program supports at most {GROUPS}")]
    Groups(usize),
}

/// The fixed header of an ARP request for an IPv4 address.
const ARP_REQUEST: u64 = 0x0001_0800_0604_0001;
/// Upper bound (exclusive) for member IDs.
const IDS: u32 = 16;

impl Plan {
    /// Computes the plan for a target whose clock resolution is `tick`.
    ///
    /// # Errors
    ///
    /// [`PlanError`].
    pub fn of(fabric: &Fabric, tick: Duration) -> Result<Self, PlanError> {
        if fabric.groups.len() > GROUPS as usize {
            return Err(PlanError::Groups(fabric.groups.len()));
        }
        let mut plan = Self::default();
        for table in TABLES {
            plan.entries.insert(table, BTreeMap::new());
        }
        let all: BTreeSet<u16> = fabric.hosts.iter().map(|host| host.port).collect();
        let others: BTreeSet<u16> = fabric.non_members().map(|host| host.port).collect();
        // If only members are listed, the clients must share their ports.
        let unlisted = if others.is_empty() { all.clone() } else { others };
        plan.copies.insert(UNLISTED, BTreeMap::from([(0, unlisted)]));
        plan.copies.insert(EVERYWHERE, BTreeMap::from([(0, all)]));
        for host in &fabric.hosts {
            plan.add(HOSTS, &[host.mac.to_bits()], "leave_by", &[host.port.into()]);
        }
        for (number, group) in (1..).zip(&fabric.groups) {
            plan.group(fabric, number, group)?;
            if let Some(middlebox) = &group.middlebox {
                plan.middlebox(fabric, number, middlebox, tick)?;
            }
        }
        Ok(plan)
    }

    /// The tables and their entries, in the order of [`TABLES`].
    pub(crate) fn in_write_order(&self) -> Vec<(&Table, &BTreeMap<Vec<u64>, Action>)> {
        let mut tables = Vec::from_iter(&self.entries);
        tables.sort_by_key(|(table, _)| TABLES.iter().position(|known| known == *table));
        tables
    }

    fn add(&mut self, table: Table, key: &[u64], name: &'static str, data: &[u64]) {
        let action = Action { name, data: data.to_vec() };
        self.entries.entry(table).or_default().insert(key.to_vec(), action);
    }

    fn group(&mut self, fabric: &Fabric, number: u16, group: &Group) -> Result<(), PlanError> {
        let (address, port) = (group.switch.ip(), group.switch.port());
        let copies = FIRST_OF_MEMBERS + number;
        let data = [number.into(), copies.into()];
        self.add(GROUPS_SERVED, &[ip(address), port.into()], "is_for", &data);
        self.add(OWN, &[ARP_REQUEST, ip(address)], "resolve", &[fabric.mac.to_bits()]);
        let mut copies = BTreeMap::new();
        for (id, member) in &group.members {
            let host = fabric.host(member)?;
            let key = [number.into(), (*id).into()];
            let data = [host.mac.to_bits(), ip(member.ip()), member.port().into()];
            self.add(MEMBERS, &key, "to_member", &data);
            copies.insert(u16::from(*id), BTreeSet::from([host.port]));
        }
        if !copies.is_empty() {
            self.copies.insert(FIRST_OF_MEMBERS + number, copies);
        }
        Ok(())
    }

    fn middlebox(
        &mut self,
        fabric: &Fabric,
        number: u16,
        middlebox: &Settings,
        tick: Duration,
    ) -> Result<(), PlanError> {
        let Settings { group: multicast, limit, resync, expiry, ref servers, .. } = *middlebox;
        let group = u64::from(number);
        let ticks = |time: Duration| {
            u64::try_from(time.as_nanos().div_ceil(tick.as_nanos())).unwrap_or(u64::MAX)
        };
        let log = multicast.is_some().into();
        let data = [
            log,
            limit.into(),
            (1 << 32) - ticks(expiry),
            ticks(2 * resync),
            servers.len().saturating_sub(1) as u64,
        ];
        self.add(LIMITS, &[group], "admits", &data);
        let mut ports = BTreeSet::new();
        for (place, &server) in (0_u32..).zip(servers) {
            let server = v4(server)?;
            let host = fabric.host(&server)?;
            let index = (u32::from(number) - 1) * IDS + place;
            let from = [group, ip(server.ip()), server.port().into()];
            self.add(SENDERS, &from, "is_server", &[index.into()]);
            let data =
                [host.mac.to_bits(), ip(server.ip()), server.port().into(), host.port.into()];
            self.add(TURNS, &[group, place.into()], "to_server", &data);
            ports.insert(host.port);
        }
        if let Some(multicast) = multicast.map(v4).transpose()? {
            let (copies, mac) = (FIRST_OF_CLIENTS + number, MacAddress::of_group(*multicast.ip()));
            let data = [mac.to_bits(), ip(multicast.ip()), multicast.port().into(), copies.into()];
            self.add(MULTICASTS, &[group], "to_group", &data);
            self.copies.insert(copies, BTreeMap::from([(0, ports)]));
        }
        Ok(())
    }
}

impl Fabric {
    /// The hosts that are no group's members: clients, routers and other switches.
    pub(crate) fn non_members(&self) -> impl Iterator<Item = &Host> {
        let members = || self.groups.iter().flat_map(|group| &group.members);
        self.hosts.iter().filter(move |host| members().all(|one| *one.1.ip() != host.address))
    }

    pub(crate) fn host(&self, address: &SocketAddrV4) -> Result<&Host, PlanError> {
        let host = self.hosts.iter().find(|host| host.address == *address.ip());
        host.ok_or(PlanError::Unknown(*address.ip()))
    }
}

/// Converts an address to IPv4, the only kind that the program supports.
pub(crate) fn v4(address: SocketAddr) -> Result<SocketAddrV4, PlanError> {
    match address {
        SocketAddr::V4(address) => Ok(address),
        SocketAddr::V6(_) => Err(PlanError::NotIpv4(address)),
    }
}

fn ip(address: &Ipv4Addr) -> u64 {
    address.to_bits().into()
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.control, self.name)
    }
}
