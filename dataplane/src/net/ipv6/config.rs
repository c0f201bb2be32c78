//! The configuration of the IPv6 stack, and its validation.

use core::net::{IpAddr, Ipv6Addr, SocketAddrV6};
use core::time::Duration;

use thiserror::Error;

use super::addressing::IP_AND_UDP_LEN;
use super::discovery::{ALL_NODES, solicited_node};
use super::packet::is_one_host;
use crate::limits::GROUPS_MAX;
use crate::net::config::MTU_MAX;
use crate::net::{HOLD_FOR, MacAddress, Routes};

/// The packet size that every IPv6 link carries (RFC 8200, 5).
const MTU_MIN: u16 = 1_280;

/// The configuration of one interface. The fields are those of [`StackConfig`](crate::net::StackConfig).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The device's MAC address.
    pub mac: MacAddress,
    /// The node's address and port.
    pub own: SocketAddrV6,
    /// The length of the on-link prefix.
    pub prefix: u8,
    /// The next hop for other addresses. It may be link-local.
    pub gateway: Option<Ipv6Addr>,
    /// The VLAN ID of all frames.
    pub vlan: Option<u16>,
    /// The multicast groups, each with the index that [`ArrivedAt::Group`](crate::backend::ArrivedAt::Group) reports.
    pub groups: Vec<(u8, SocketAddrV6)>,
    /// The maximum size of an IP packet, in bytes.
    pub mtu: u16,
    /// The hop limit of multicast packets.
    pub multicast_hops: u8,
    /// How long a packet may wait for neighbour discovery.
    pub hold_for: Duration,
}

/// An invalid configuration.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("{value}: {rule}")]
pub struct ConfigError {
    value: String,
    rule: &'static str,
}

impl Config {
    /// The defaults: a /64 prefix, no VLAN, gateway or groups, an MTU of 1500, and a multicast hop limit of 1.
    #[must_use]
    pub fn new(mac: MacAddress, own: SocketAddrV6) -> Self {
        Self {
            mac,
            own,
            prefix: 64,
            gateway: None,
            vlan: None,
            groups: Vec::new(),
            mtu: 1_500,
            multicast_hops: 1,
            hold_for: HOLD_FOR,
        }
    }

    /// The MAC addresses that a device with a multicast filter must accept. Neighbour discovery needs some of them.
    #[must_use]
    pub fn macs(&self) -> Vec<MacAddress> {
        let mut macs: Vec<_> =
            self.joined().chain([ALL_NODES]).map(MacAddress::of_ipv6_group).collect();
        macs.sort_by_key(|mac| mac.to_bits());
        macs.dedup();
        macs
    }

    /// The groups that MLD reports: the configured ones, and the solicited-node group.
    pub(super) fn joined(&self) -> impl Iterator<Item = Ipv6Addr> {
        self.groups.iter().map(|(_, group)| *group.ip()).chain([solicited_node(*self.own.ip())])
    }

    pub(super) fn payload_max(&self) -> usize {
        usize::from(self.mtu).saturating_sub(IP_AND_UDP_LEN)
    }

    pub(super) fn link(&self) -> Link {
        Link {
            own: *self.own.ip(),
            prefix: self.prefix,
            gateway: self.gateway,
            routes: Routes::default(),
        }
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let require = |holds: bool, name: &str, value: &dyn core::fmt::Display, rule| {
            if holds {
                Ok(())
            } else {
                Err(ConfigError { value: format!("{name} = {value}"), rule })
            }
        };
        let own = *self.own.ip();
        require(
            self.mac.is_one_interface(),
            "mac",
            &self.mac,
            "must be a non-zero unicast MAC address",
        )?;
        let is_host = is_one_host(own) && !own.is_unicast_link_local() && self.own.port() != 0;
        require(
            is_host,
            "own",
            &self.own,
            "must be a global or unique local address, with a port above 0",
        )?;
        require((1..=128).contains(&self.prefix), "prefix", &self.prefix, "must be 1 to 128")?;
        if let Some(gateway) = self.gateway {
            let is_near = gateway.is_unicast_link_local()
                || self.link().contains(gateway)
                || self.prefix == 128;
            let rule = "must be a link-local address, or another host's address within the prefix";
            require(is_one_host(gateway) && gateway != own && is_near, "gateway", &gateway, rule)?;
        }
        if let Some(vlan) = self.vlan {
            require((1..=4_094).contains(&vlan), "vlan", &vlan, "must be 1 to 4094")?;
        }
        require(
            self.groups.len() <= GROUPS_MAX,
            "groups",
            &self.groups.len(),
            "must be at most 32",
        )?;
        for (_, group) in &self.groups {
            let is_group =
                group.ip().is_multicast() && *group.ip() != ALL_NODES && group.port() != 0;
            require(
                is_group,
                "group",
                group,
                "must be a multicast address such as ff15::1:1, with a port above 0",
            )?;
        }
        let rule = "must be 1280 to 9216 on IPv6. A link with a smaller MTU carries only IPv4";
        require((MTU_MIN..=MTU_MAX).contains(&self.mtu), "mtu", &self.mtu, rule)?;
        require(self.multicast_hops > 0, "multicast_ttl", &0, "must be 1 to 255")
    }
}

/// The on-link prefix and the routes out of it.
#[derive(Clone, Debug)]
pub(super) struct Link {
    pub(super) own: Ipv6Addr,
    prefix: u8,
    gateway: Option<Ipv6Addr>,
    pub(super) routes: Routes,
}

impl Link {
    /// The next hop for `to`, or `None` if there is no route.
    #[inline]
    pub(super) fn next_hop(&self, to: Ipv6Addr) -> Option<Ipv6Addr> {
        if self.contains(to) || to.is_unicast_link_local() {
            return Some(to);
        }
        match self.routes.next_hop(to.into()) {
            Some(IpAddr::V6(hop)) => Some(hop),
            _ => self.gateway,
        }
    }

    /// Whether the address is directly reachable.
    #[inline]
    pub(super) fn is_neighbour(&self, other: Ipv6Addr) -> bool {
        self.contains(other)
            || other.is_unicast_link_local()
            || self.gateway == Some(other)
            || (is_one_host(other) && self.routes.is_neighbour(other.into()))
    }

    #[inline]
    fn contains(&self, address: Ipv6Addr) -> bool {
        (address.to_bits() ^ self.own.to_bits()).leading_zeros() >= self.prefix.into()
    }
}
