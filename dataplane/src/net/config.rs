//! The configuration of the network stack, and its validation.

use core::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use core::time::Duration;

use thiserror::Error;

use super::MacAddress;
use super::membership::IgmpVersion;
use super::routes::Routes;
use super::wire::{IPV4_LEN, UDP_LEN};
use crate::limits::GROUPS_MAX;

/// The minimum MTU: the packet size that every IPv4 host accepts (RFC 791, 3.1).
const MTU_MIN: u16 = 576;
/// The default time for which a packet waits for ARP. It is half of the maximum packet lifetime in a cluster with
/// default limits.
pub const HOLD_FOR: Duration = Duration::from_millis(50);

/// The maximum MTU, which is that of a jumbo frame.
pub(super) const MTU_MAX: u16 = 9_216;

/// The configuration of one interface. [`super::Stack::new`] validates it.
#[derive(Clone, Debug)]
pub struct StackConfig {
    /// The device's MAC address.
    pub mac: MacAddress,
    /// The node's IP address and port.
    pub own: SocketAddrV4,
    /// The subnet's prefix length.
    pub prefix: u8,
    /// The next hop for addresses outside the subnet. Without one, they are unreachable.
    pub gateway: Option<Ipv4Addr>,
    /// The VLAN ID of all frames, or `None` for untagged frames. The device may strip and insert the tag.
    pub vlan: Option<u16>,
    /// Multicast groups to join, and additional ports on the node's address. [`crate::backend::ArrivedAt::Group`] is an
    /// index into this list.
    pub groups: Vec<SocketAddrV4>,
    /// Whether to learn a neighbour's MAC address from its datagrams, without waiting for ARP. Disable this behind a
    /// middlebox that forwards datagrams with the original source IP address and its own MAC address.
    pub hears_senders: bool,
    /// The maximum size of an IPv4 packet, in bytes.
    pub mtu: u16,
    /// The TTL of multicast packets. 1 keeps them on the network segment.
    pub multicast_ttl: u8,
    /// How long a packet may wait for ARP. Resolution continues after the packet is dropped.
    ///
    /// This must be at most half of the maximum packet lifetime in the cluster's limits. Otherwise a reply or a
    /// forwarded request could be older on arrival than its receiver assumes (design rules HC3c and HC8).
    pub hold_for: Duration,
    /// Forces an IGMP version. By default the stack follows the queriers that it hears, and uses v3 if there is none.
    pub igmp: Option<IgmpVersion>,
}

/// An invalid configuration.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum ConfigError {
    /// The MAC address is zero or multicast.
    #[error(
        "mac = {0}: must be a non-zero unicast MAC address; omit it to use the device's address"
    )]
    Mac(MacAddress),
    /// The IP address is not a valid host address in its subnet.
    #[error(
        "own = {own}/{prefix}: must be a host address, not a multicast, network or broadcast address; choose \
         another address in the subnet"
    )]
    Own {
        /// The address.
        own: Ipv4Addr,
        /// The subnet's prefix length.
        prefix: u8,
    },
    /// The node's port or a group's port is 0.
    #[error(
        "{0}: the port must be 1 to 65535; set one, because this back end cannot choose a port"
    )]
    Port(SocketAddrV4),
    /// The prefix length is out of range.
    #[error(
        "prefix = {0}: must be 1 to 32; use the length of the subnet mask (255.255.255.0 is 24)"
    )]
    Prefix(u8),
    /// The gateway is not another host in the subnet.
    #[error(
        "gateway = {gateway}: must be another host's address in {own}/{prefix}; correct it or the prefix"
    )]
    Gateway {
        /// The configured gateway.
        gateway: Ipv4Addr,
        /// The node's address.
        own: Ipv4Addr,
        /// The subnet's prefix length.
        prefix: u8,
    },
    /// The VLAN ID is out of range.
    #[error("vlan = {0}: must be 1 to 4094; omit it for untagged frames")]
    Vlan(u16),
    /// A group is neither a multicast address nor another port on the node's address.
    #[error(
        "group {0}: must be 224.0.0.2 to 239.255.255.255, or another port on the node's address; \
          239.0.0.0/8 is for private use"
    )]
    Group(SocketAddrV4),
    /// A group is listed twice.
    #[error("group {0}: listed twice; remove the duplicate")]
    GroupTwice(SocketAddrV4),
    /// There are too many groups.
    #[error("{0} groups: must be at most {GROUPS_MAX}; configure fewer groups")]
    Groups(usize),
    /// The MTU is out of range.
    #[error("mtu = {0}: must be {MTU_MIN} to {MTU_MAX}; 1500 is the standard Ethernet MTU")]
    Mtu(u16),
    /// The multicast TTL is 0, so packets would not leave the host.
    #[error("multicast_ttl = 0: must be 1 to 255; 1 keeps packets on the segment")]
    MulticastTtl,
}

impl StackConfig {
    /// The defaults: no VLAN, gateway or groups, an MTU of 1500, a multicast TTL of 1, and a hold time of [`HOLD_FOR`].
    #[must_use]
    pub fn new(mac: MacAddress, own: SocketAddrV4, prefix: u8) -> Self {
        Self {
            mac,
            own,
            prefix,
            gateway: None,
            vlan: None,
            groups: Vec::new(),
            hears_senders: true,
            mtu: 1_500,
            multicast_ttl: 1,
            hold_for: HOLD_FOR,
            igmp: None,
        }
    }

    /// The maximum UDP payload of one packet, in bytes.
    #[must_use]
    pub fn payload_max(&self) -> usize {
        usize::from(self.mtu).saturating_sub(IPV4_LEN + UDP_LEN)
    }

    #[inline]
    pub(super) fn subnet(&self) -> Subnet {
        Subnet::new(*self.own.ip(), self.prefix, self.gateway)
    }

    /// Validates the configuration, as [`Stack::new`](super::Stack::new) does.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] names the first value that is wrong.
    pub fn check(&self) -> Result<(), ConfigError> {
        let (own, prefix) = (*self.own.ip(), self.prefix);
        if !self.mac.is_one_interface() {
            return Err(ConfigError::Mac(self.mac));
        }
        if !(1..=32).contains(&prefix) {
            return Err(ConfigError::Prefix(prefix));
        }
        let subnet = self.subnet();
        if !is_one_host(own) || !subnet.is_host(own) {
            return Err(ConfigError::Own { own, prefix });
        }
        if let Some(&unnamed) = self.groups.iter().chain([&self.own]).find(|a| a.port() == 0) {
            return Err(ConfigError::Port(unnamed));
        }
        if let Some(gateway) = self.gateway {
            // In a /32 subnet, the gateway is the only neighbour.
            let reachable = prefix == 32 || (subnet.contains(gateway) && subnet.is_host(gateway));
            if gateway == own || !is_one_host(gateway) || !reachable {
                return Err(ConfigError::Gateway { gateway, own, prefix });
            }
        }
        if let Some(vlan) = self.vlan.filter(|vlan| !(1..=4_094).contains(vlan)) {
            return Err(ConfigError::Vlan(vlan));
        }
        if self.groups.len() > GROUPS_MAX {
            return Err(ConfigError::Groups(self.groups.len()));
        }
        for (place, &group) in self.groups.iter().enumerate() {
            // 224.0.0.1 is the all-hosts group, which is never reported.
            let is_groups = group.ip().is_multicast() && group.ip().to_bits() > 0xe000_0001;
            let is_own = *group.ip() == own && group != self.own;
            if !is_groups && !is_own {
                return Err(ConfigError::Group(group));
            }
            if self.groups[..place].contains(&group) {
                return Err(ConfigError::GroupTwice(group));
            }
        }
        if !(MTU_MIN..=MTU_MAX).contains(&self.mtu) {
            return Err(ConfigError::Mtu(self.mtu));
        }
        if self.multicast_ttl == 0 {
            return Err(ConfigError::MulticastTtl);
        }
        Ok(())
    }
}

/// The local subnet and the routes out of it.
#[derive(Clone, Debug)]
pub(super) struct Subnet {
    pub(super) own: Ipv4Addr,
    mask: u32,
    gateway: Option<Ipv4Addr>,
    /// The gateway, unless there are other routes.
    only_gateway: Option<Ipv4Addr>,
    pub(super) routes: Routes,
    /// The network and broadcast addresses. /31 and /32 subnets have none (RFC 3021).
    reserved: Option<[Ipv4Addr; 2]>,
}

impl Subnet {
    fn new(own: Ipv4Addr, prefix: u8, gateway: Option<Ipv4Addr>) -> Self {
        let mask = u32::MAX.checked_shl(32_u32.saturating_sub(prefix.into())).unwrap_or(0);
        let first = own.to_bits() & mask;
        let reserved = (prefix < 31).then(|| [first, first | !mask].map(Ipv4Addr::from_bits));
        Self { own, mask, gateway, only_gateway: gateway, routes: Routes::default(), reserved }
    }

    pub(super) fn set_routes(&mut self, routes: Routes) {
        self.only_gateway = self.gateway.filter(|_| routes.is_empty());
        self.routes = routes;
    }

    /// The next hop for `to`, or `None` if there is no route.
    #[inline]
    pub(super) fn next_hop(&self, to: Ipv4Addr) -> Option<Ipv4Addr> {
        if self.contains(to) { Some(to) } else { self.only_gateway.or_else(|| self.route(to)) }
    }

    #[cold]
    fn route(&self, to: Ipv4Addr) -> Option<Ipv4Addr> {
        match self.routes.next_hop(to.into()) {
            Some(IpAddr::V4(hop)) => Some(hop),
            _ => self.gateway,
        }
    }

    /// Whether the address is directly reachable.
    #[inline]
    pub(super) fn is_neighbour(&self, other: Ipv4Addr) -> bool {
        self.gateway == Some(other)
            || if self.contains(other) {
                self.is_host(other)
            } else {
                is_one_host(other) && self.routes.is_neighbour(other.into())
            }
    }

    /// Whether this is the subnet's broadcast address.
    #[inline]
    pub(super) fn is_broadcast(&self, address: Ipv4Addr) -> bool {
        self.reserved.is_some_and(|[_, last]| last == address)
    }

    /// Whether the address is neither the network address nor the broadcast address.
    #[inline]
    fn is_host(&self, address: Ipv4Addr) -> bool {
        !self.reserved.is_some_and(|[first, last]| address == first || address == last)
    }

    #[inline]
    fn contains(&self, address: Ipv4Addr) -> bool {
        (address.to_bits() ^ self.own.to_bits()) & self.mask == 0
    }
}

/// Whether this is a valid unicast address of a remote host (RFC 1122, 3.2.1.3).
#[inline]
pub(super) fn is_one_host(address: Ipv4Addr) -> bool {
    let first = address.to_bits() >> 24;
    first != 0 && first != 127 && first < 224
}
