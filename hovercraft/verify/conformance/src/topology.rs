//! The hosts and groups around a P4 switch under test, and their frames.

use core::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use dataplane::net::MacAddress;
use etherparse::PacketBuilder;
use hovercraft::middlebox::Routing;
use p4_control::plan::{Fabric, Group, Host};

use crate::bmv2::{mac_of, read, v4};
use crate::run::{Refused, Setup};
use crate::vector::Datagram;

/// The switch's Ethernet address.
const SWITCH: MacAddress = MacAddress([2, 0, 0, 0, 0, 2]);

/// By default all hosts are on port 0.
#[derive(Debug, Default)]
pub(crate) struct Topology {
    groups: BTreeMap<SocketAddrV4, Group>,
    hosts: BTreeMap<Ipv4Addr, Host>,
    has_own_ports: bool,
}

impl Topology {
    /// A topology in which each host has its own port.
    pub(crate) fn with_own_ports() -> Self {
        Self { has_own_ports: true, ..Self::default() }
    }

    /// Whether a group has its switch at this address.
    pub(crate) fn has(&self, at: SocketAddr) -> bool {
        v4(at).is_ok_and(|at| self.groups.contains_key(&at))
    }

    /// One of the switch's IP addresses.
    pub(crate) fn address(&self) -> Result<Ipv4Addr> {
        Ok(*self.groups.keys().next().context("no group")?.ip())
    }

    pub(crate) fn port(&self, address: IpAddr) -> Result<u16> {
        let host = self.hosts.values().find(|host| host.address == address);
        Ok(host.with_context(|| format!("no host has the address {address}"))?.port)
    }

    /// The servers of the middlebox at this address.
    pub(crate) fn servers(&self, at: SocketAddr) -> &[SocketAddr] {
        let middlebox = v4(at).ok().and_then(|at| self.groups.get(&at)?.middlebox.as_ref());
        middlebox.map_or(&[], |settings| &settings.servers)
    }

    /// Adds or replaces a group, and returns the whole fabric.
    pub(crate) fn add(&mut self, at: SocketAddr, setup: &Setup) -> Result<Fabric> {
        let (switch, middlebox) = (v4(at)?, setup.settings.clone());
        if middlebox.as_ref().is_some_and(|settings| settings.routing == Routing::Jbsq) {
            return Err(
                Refused("jbsq keeps requests until a server is free: a pipeline cannot").into()
            );
        }
        for host in setup.hosts.iter().filter_map(|&host| v4(host).ok()) {
            let port = if self.has_own_ports { u16::try_from(self.hosts.len())? } else { 0 };
            let address = *host.ip();
            self.hosts.entry(address).or_insert(Host { address, mac: mac_of(address), port });
        }
        let members = setup.members.iter().map(|&(id, one)| Ok((id, v4(one)?)));
        let members = members.collect::<Result<_>>()?;
        self.groups.insert(switch, Group { switch, members, middlebox });
        let (hosts, groups) = (self.hosts.values().copied(), self.groups.values().cloned());
        Ok(Fabric { mac: SWITCH, hosts: hosts.collect(), groups: groups.collect() })
    }
}

/// The frame of a datagram for the switch.
pub(crate) fn frame(packet: &Datagram) -> Result<Vec<u8>> {
    let (from, to) = (v4(packet.from)?, v4(packet.to)?);
    let builder = PacketBuilder::ethernet2(mac_of(*from.ip()).0, SWITCH.0)
        .ipv4(from.ip().octets(), to.ip().octets(), 64)
        .udp(from.port(), to.port());
    let mut frame = Vec::with_capacity(builder.size(packet.bytes.len()));
    builder.write(&mut frame, &packet.bytes)?;
    Ok(frame)
}

/// The datagram in a frame from the switch. With a client's Ethernet address as its source, the frame would make a
/// learning switch send that client's replies to the wrong port.
pub(crate) fn datagram(frame: &[u8]) -> Result<Datagram> {
    let datagram = read(frame)?;
    ensure!(frame[6..12] == SWITCH.0, "the Ethernet source is not the switch: {frame:02x?}");
    Ok(datagram)
}
