//! A client on DPDK.

use core::error::Error;
use core::net::{IpAddr, SocketAddr};

use dataplane::clock::Clock;
use dataplane::dpdk::port::{PortOptions, shared_eal};
use dataplane::dpdk::{Dpdk, DpdkConfig, DpdkError, Eal, choose_port_for};
use dataplane::nic::{AUTO, Routing};
use hovercraft_config::Group;

use super::{DPDK_PORTS, failed};
use crate::setup::group;
use crate::{Client, ClientBuilder, ConnectError};

const GIVE_SUBNET: &str = "Give the client an address in a member's subnet, or set `dpdk: (prefix: …, gateway: …)` in its cluster.ron";

impl ClientBuilder {
    /// Connects through a DPDK port. `address` is the port's IP address, which no other host or interface may have. The
    /// subnet, the VLAN and the MTU come from cluster.ron.
    ///
    /// The first call starts the EAL with these arguments, such as `["-l", "2", "-a", "0000:01:00.0"]`. It runs until
    /// the process ends, and later calls must give the same arguments. The calling thread is not pinned.
    ///
    /// A port serves one client or node at a time. Call [`Client::close`] at the end, because dropping this client
    /// leaves its session open until it expires. A child process must not use it after `fork`.
    ///
    /// # Errors
    ///
    /// As [`Self::connect`]. [`ConnectError::Backend`] if the EAL does not start, the port or the address is in use, or
    /// no member can be reached from the address.
    pub fn connect_dpdk(
        &self,
        eal_arguments: impl IntoIterator<Item = impl Into<String>>,
        address: IpAddr,
    ) -> Result<Client<Dpdk>, ConnectError> {
        self.connect_dpdk_port(eal_arguments, AUTO, address)
    }

    /// Like [`Self::connect_dpdk`], on one of several ports of the EAL. `port` is its device name or its number.
    ///
    /// # Errors
    ///
    /// As [`Self::connect_dpdk`].
    pub fn connect_dpdk_port(
        &self,
        eal_arguments: impl IntoIterator<Item = impl Into<String>>,
        port: &str,
        address: IpAddr,
    ) -> Result<Client<Dpdk>, ConnectError> {
        let arguments: Vec<String> = eal_arguments.into_iter().map(Into::into).collect();
        let (group, own) = (group(self)?, SocketAddr::new(address, rand::random_range(DPDK_PORTS)));
        let open = || -> Result<Dpdk, Box<dyn Error + Send + Sync>> {
            let eal = shared_eal(&arguments)?;
            let config = dpdk_config(&eal, port, group, own, self.clock)?;
            let shared = config.port.device.shared_nic(&eal, config.vlan);
            let routing = Routing::new(address, group.subnets_at(address), shared.as_ref());
            routing.check().map_err(|cause| format!("{cause}. {GIVE_SUBNET}"))?;
            let peers = Vec::from_iter(group.peers(address));
            if let Some(peer) = peers.first()
                && !peers.iter().any(|peer| routing.reaches(peer.address))
            {
                return Err(
                    format!("no route to {peer}: the client has {routing}. {GIVE_SUBNET}").into()
                );
            }
            Ok(open_dpdk(&eal, config, group, routing)?)
        };
        self.connect_on(open().map_err(|error| failed(own, "use DPDK", error))?, own)
    }
}

/// Chooses a port of the EAL, and derives a client's settings for it.
///
/// # Errors
///
/// [`DpdkError`] if the EAL has no such port.
pub fn dpdk_config(
    eal: &Eal,
    port: &str,
    group: &Group,
    own: SocketAddr,
    clock: Clock,
) -> Result<DpdkConfig, DpdkError> {
    let (device, network) = (choose_port_for(eal, port, Some(own.ip()))?, group.node.dpdk);
    let mut config = DpdkConfig {
        vlan: network.vlan,
        datagram_max: group.datagram_max(),
        hold_for: group.limits.packet_life / 2,
        clock,
        ..DpdkConfig::new(own, network.prefix, device)
    };
    config.port.mtu = network.mtu;
    config.port.rx_descriptors = network.receive_descriptors;
    config.port.tx_descriptors = network.transmit_descriptors;
    config.port.tx_queues = 1;
    Ok(config)
}

/// Opens a client's port, and checks that no other host has its address.
///
/// # Errors
///
/// [`DpdkError`], with a remedy.
pub fn open_dpdk(
    eal: &Eal,
    config: DpdkConfig,
    group: &Group,
    routing: Routing,
) -> Result<Dpdk, DpdkError> {
    let options = PortOptions::new(None, group.node.nic.offloads);
    let mut queue = Dpdk::open_routed(eal, config, options, None, &[routing], None)?;
    queue.claim_addresses()?;
    Ok(queue)
}
