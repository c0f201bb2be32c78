//! The configuration and the errors of the DPDK back end.

use core::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use core::time::Duration;
use std::io;

use thiserror::Error;

use crate::clock::Clock;
use crate::dpdk::eal::NoInterface;
use crate::dpdk::packet::{Pool, PoolError};
use crate::dpdk::port::{Device, PortConfig, PortError};
use crate::net::{ConfigError, HOLD_FOR, MacAddress};

/// The addresses, device and memory of the DPDK back end.
#[derive(Debug)]
pub struct DpdkConfig {
    /// The node's address and port. The address must not be assigned to a kernel interface, except to that of a
    /// NIC that the port [shares with the host](crate::nic).
    pub own: SocketAddr,
    /// The IPv4 subnet's prefix length. Addresses in the subnet are resolved with ARP.
    pub prefix: u8,
    /// The router for other IPv4 addresses. Without one, they are unreachable.
    pub gateway: Option<Ipv4Addr>,
    /// The VLAN ID of all frames, or `None` for untagged frames.
    pub vlan: Option<u16>,
    /// Multicast groups, and additional ports on the node's address.
    /// [`ArrivedAt::Group`](crate::backend::ArrivedAt::Group) is an index into this list.
    pub groups: Vec<SocketAddr>,
    /// See [`StackConfig::hears_senders`](crate::net::StackConfig::hears_senders).
    pub hears_senders: bool,
    /// The TTL of multicast packets.
    pub multicast_ttl: u8,
    /// The maximum UDP payload on IPv4, in bytes. On IPv6 it is 20 bytes less. Datagrams that exceed it or the MTU are
    /// split into [application-level fragments](crate::pieces).
    pub datagram_max: usize,
    /// How long a packet may wait for ARP, or for a full transmit ring. See
    /// [`StackConfig::hold_for`](crate::net::StackConfig::hold_for).
    pub hold_for: Duration,
    /// The MAC address. The default is the device's address. If the device has none, one is derived from the IP
    /// address.
    pub mac: Option<MacAddress>,
    /// The device, its queues and its MTU. The multicast MAC addresses are filled in from `groups`.
    pub port: PortConfig,
    /// The assumed capacity of the receive queue, in packets. [`not_before`](crate::backend::Arrival::not_before)
    /// relies on it, and a larger value is safe. It is raised to at least
    /// [`Port::waiting_max`](crate::dpdk::port::Port::waiting_max).
    pub receive_queue: usize,
    /// The packet pools. By default, the back end creates pools of the required size.
    pub pools: Option<Pools>,
    /// The process's clock. Start it before the EAL, because packets can be queued from the EAL's start on.
    pub clock: Clock,
}

/// The addresses that [`DpdkConfig`] has no field for.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Addresses {
    /// The node's address in the other family. With it, the IPv4 groups must precede the IPv6 groups.
    pub secondary: Option<SocketAddr>,
    /// The length of the IPv6 prefix whose hosts are resolved by neighbour discovery. The default is 64.
    pub ipv6_prefix: u8,
    /// The router for other IPv6 addresses. It may be link-local.
    pub ipv6_gateway: Option<Ipv6Addr>,
}

impl Addresses {
    /// Sets all fields.
    #[must_use]
    pub fn new(
        secondary: Option<SocketAddr>,
        ipv6_prefix: u8,
        ipv6_gateway: Option<Ipv6Addr>,
    ) -> Self {
        Self { secondary, ipv6_prefix, ipv6_gateway }
    }
}

impl Default for Addresses {
    fn default() -> Self {
        Self::new(None, 64, None)
    }
}

/// The packet pools of a back end.
#[derive(Clone, Debug)]
pub struct Pools {
    /// The pool for received packets.
    pub receive: Pool,
    /// The pool for sent packets.
    pub transmit: Pool,
}

impl DpdkConfig {
    /// The defaults: no VLAN, gateway or groups, an MTU of 1,500 bytes, new pools and a new clock.
    #[must_use]
    pub fn new(own: SocketAddr, prefix: u8, device: Device) -> Self {
        Self {
            own,
            prefix,
            gateway: None,
            vlan: None,
            groups: Vec::new(),
            hears_senders: true,
            multicast_ttl: 1,
            datagram_max: usize::MAX,
            hold_for: HOLD_FOR,
            mac: None,
            port: PortConfig::new(device),
            receive_queue: 4_096,
            pools: None,
            clock: Clock::start(),
        }
    }
}

/// The DPDK back end could not be opened.
#[derive(Debug, Error)]
pub enum DpdkError {
    /// The device could not be opened.
    #[error(transparent)]
    Port(#[from] PortError),
    /// A pool could not be created.
    #[error(transparent)]
    Pool(#[from] PoolError),
    /// The address configuration is invalid.
    #[error(transparent)]
    Address(#[from] ConfigError),
    /// Not returned. It remains for programs that match on it.
    #[error("{0}: the DPDK back end supports only IPv4; give an IPv4 address")]
    NotIpv4(SocketAddr),
    /// The EAL found no device.
    #[error(
        "EAL found no Ethernet port; give it one before `--`: -a 0000:01:00.0 (a NIC bound to vfio-pci), or \
         --vdev net_af_packet0,iface=eth1. `hovercraft-node doctor --for dpdk` tells whether a NIC lacks its driver. \
         On a host that `hovercraft-host apply --persist` has prepared, first read `journalctl -u hovercraft-host`"
    )]
    NoPort,
    /// A virtual device refers to an interface that does not exist.
    #[error(transparent)]
    Interface(#[from] NoInterface),
    /// The requested port does not exist.
    #[error(
        "there is no Ethernet port {asked}; give the name or number of one of these ports: {present}"
    )]
    UnknownPort {
        /// The requested port.
        asked: String,
        /// The available ports.
        present: String,
    },
    /// The waker's eventfd could not be created.
    #[error("cannot create an eventfd: {0}; raise the limit on open files (`ulimit -n`)")]
    Waker(#[from] io::Error),
}
