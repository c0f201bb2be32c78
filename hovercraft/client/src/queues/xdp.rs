//! A client on AF_XDP.

use core::net::{IpAddr, SocketAddr};

use dataplane::clock::Clock;
use dataplane::udp::{UdpConfig, interface_of};
use dataplane::xdp::{Xdp, XdpConfig, XdpError, XdpOptions};
use hovercraft_config::Group;

use super::failed;
use crate::setup::{group, source_address};
use crate::{Client, ClientBuilder, ConnectError};

impl ClientBuilder {
    /// Connects through AF_XDP on a network interface, such as `eth0`. An empty name selects the interface that has the
    /// client's [address](Self::source_address). The kernel keeps all other traffic.
    ///
    /// An interface serves one such client or node at a time. Call [`Client::close`] at the end, because dropping this
    /// client leaves its session open until it expires. A child process must not use it after `fork`.
    ///
    /// # Errors
    ///
    /// As [`Self::connect`]. [`ConnectError::Backend`] if the process lacks the privileges, or the interface is in use.
    pub fn connect_xdp(&self, interface: &str) -> Result<Client<Xdp>, ConnectError> {
        let group = group(self)?;
        let from = source_address(group, self)?;
        let queue = open_xdp(group, from, interface, self.clock)
            .map_err(|error| failed(SocketAddr::new(from, 0), "use AF_XDP", error))?;
        let address = queue.own();
        self.connect_on(queue, address)
    }
}

/// Opens a client's queue on an interface. An empty name selects the interface that has the address.
///
/// # Errors
///
/// [`XdpError`], with a remedy.
pub fn open_xdp(
    group: &Group,
    from: IpAddr,
    interface: &str,
    clock: Clock,
) -> Result<Xdp, XdpError> {
    let interface = match interface {
        "" => interface_of(from).unwrap_or_default(),
        name => name.to_owned(),
    };
    let sockets = UdpConfig {
        datagram_max: group.datagram_max(),
        clock,
        ..UdpConfig::new(SocketAddr::new(from, 0))
    };
    Xdp::open_with(XdpConfig::new(&interface, sockets), XdpOptions::new(group.node.nic.zero_copy))
}
