//! What the tables and the multicast groups of a switch hold, from who is where.

use core::fmt;
use core::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dataplane::net::MacAddress;
use hovercraft::middlebox::Settings;
use thiserror::Error;

use crate::constants::{EVERYWHERE, FIRST_OF_CLIENTS, FIRST_OF_MEMBERS, GROUPS};

/// Who is behind one of the switch's ports.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Host {
    /// Its data address.
    pub address: Ipv4Addr,
    /// The interface's.
    pub mac: MacAddress,
    /// As the switch counts them.
    pub port: u16,
}

/// A replicated group as its switch knows it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Group {
    /// Where nodes and clients find the switch.
    pub switch: SocketAddrV4,
    /// Id and data address of each.
    pub members: Vec<(u8, SocketAddrV4)>,
    /// What clients meet first, if anything.
    pub middlebox: Option<Settings>,
}

/// A switch and all that it connects.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Fabric {
    /// The switch's own.
    pub mac: MacAddress,
    /// By port.
    pub hosts: Vec<Host>,
    /// At most [`GROUPS`].
    pub groups: Vec<Group>,
}

/// A table that the control plane writes; names as in the program.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Table {
    /// The control that has it, below the ingress or the egress pipeline.
    pub control: &'static str,
    /// Its own name.
    pub name: &'static str,
}

const MEMBERS: Table = Table { control: "leaving", name: "members" };
const LIMITS: Table = Table { control: "core.admission", name: "limits" };
const MULTICASTS: Table = Table { control: "core.admission", name: "multicasts" };
const SENDERS: Table = Table { control: "core.admission", name: "senders" };
const TURNS: Table = Table { control: "core.admission", name: "turns" };
const HOSTS: Table = Table { control: "core", name: "hosts" };
const OWN: Table = Table { control: "core", name: "own" };
/// Every program of ours has it.
pub(crate) const GROUPS_SERVED: Table = Table { control: "core", name: "groups" };

/// Every table that the control plane writes, in the order in which it does.
pub const TABLES: [Table; 8] =
    [MEMBERS, LIMITS, MULTICASTS, SENDERS, TURNS, HOSTS, OWN, GROUPS_SERVED];

/// What a table does with one key: all are matched exactly, and no number has more than 64 bits.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Action {
    /// Its name in the program.
    pub name: &'static str,
    /// Its parameters.
    pub data: Vec<u64>,
}

/// The names of a table's keys, and of each action with its parameters, as the program has them.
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
    /// By the group's number: replication id and ports of each copy.
    pub copies: BTreeMap<u16, BTreeMap<u16, BTreeSet<u16>>>,
}

/// Why there is no plan.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum PlanError {
    /// Nobody says where a member is.
    #[error("{0} has no switch port: add its port and MAC address to the hosts")]
    Unknown(Ipv4Addr),
    /// Its packets are not looked at.
    #[error("{0}: the P4 program supports IPv4 only")]
    NotIpv4(SocketAddr),
    /// The program has no room.
    #[error("{0} groups are configured, but the P4 program supports at most {GROUPS}")]
    Groups(usize),
}

/// Asked by ARP who has an IPv4 address.
const ARP_REQUEST: u64 = 0x0001_0800_0604_0001;
/// Members of one group, at most: ids are below this.
const IDS: u32 = 16;

impl Plan {
    /// For a target whose clock has ticks of this length.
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
        let all = fabric.hosts.iter().map(|host| host.port).collect();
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
    fn host(&self, address: &SocketAddrV4) -> Result<&Host, PlanError> {
        let host = self.hosts.iter().find(|host| host.address == *address.ip());
        host.ok_or(PlanError::Unknown(*address.ip()))
    }
}

/// As the program knows addresses.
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
