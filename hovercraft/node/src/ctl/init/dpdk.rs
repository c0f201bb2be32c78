//! The hosts of `init --dpdk`. A NIC that is bound to DPDK has no kernel address and no routes, so each host needs a
//! second address, a prefix and possibly a gateway.

use core::fmt::Display;
use core::net::{IpAddr, SocketAddr};

use hovercraft_config::Member;

use super::hosts::{self, FIRST_PORT, Host};

const FORMAT: &str = "Write ADMIN=DATA/PREFIX or ADMIN=DATA/PREFIX,GATEWAY, like 10.1.0.1=10.0.1.5/24,10.0.1.1. \
                      For a ConnectX that the kernel shares, write only the host's IP address";

/// The network settings of a DPDK port.
#[derive(Clone, Copy, Debug)]
pub(super) struct Network {
    pub(super) address: IpAddr,
    prefix: u32,
    pub(super) gateway: Option<IpAddr>,
}

/// An address as a number, whose highest bit is the first of the address.
fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl Network {
    /// The field `dpdk` of cluster.ron.
    pub(super) fn setting(&self) -> String {
        let family = if self.address.is_ipv6() { "ipv6_" } else { "" };
        let gateway = self.gateway.map(|gateway| format!(", {family}gateway: \"{gateway}\""));
        format!("dpdk: ({family}prefix: {}{})", self.prefix, gateway.unwrap_or_default())
    }

    fn width(&self) -> u32 {
        if self.address.is_ipv4() { 32 } else { 128 }
    }

    fn contains(&self, other: IpAddr) -> bool {
        (bits(self.address) ^ bits(other)).leading_zeros() >= self.prefix
    }

    /// Whether the port takes the address for that of one host.
    fn is_host(&self, other: IpAddr) -> bool {
        let is_special = match other {
            // /31 and /32 subnets have no network and broadcast addresses (RFC 3021).
            IpAddr::V4(ip) if self.prefix < 31 && self.contains(other) => {
                let mask = u32::MAX >> self.prefix;
                [0, mask].contains(&(ip.to_bits() & mask))
            }
            IpAddr::V4(ip) => ip.is_broadcast(),
            IpAddr::V6(_) => false,
        };
        !(is_special || other.is_loopback() || other.is_multicast() || other.is_unspecified())
    }

    fn check(&self) -> Result<(), String> {
        let Self { address, prefix, gateway } = *self;
        if !(1..=self.width()).contains(&prefix) {
            return Err(format!("the prefix must be 1 to {}", self.width()));
        } else if !self.is_host(address) {
            return Err(format!("a NIC cannot have the address {address}/{prefix}"));
        }
        let is_alone = prefix == self.width();
        let is_neighbour = |other: IpAddr| {
            let is_link_local = matches!(other, IpAddr::V6(ip) if ip.is_unicast_link_local());
            other != address
                && other.is_ipv4() == address.is_ipv4()
                && self.is_host(other)
                && (is_alone || is_link_local || self.contains(other))
        };
        match gateway {
            None if is_alone => Err(format!("a /{prefix} has no other host, so add `,GATEWAY`")),
            Some(gateway) if !is_neighbour(gateway) => {
                Err(format!("the gateway must be another host in {address}/{prefix}"))
            }
            _ => Ok(()),
        }
    }
}

pub(super) fn parse(arguments: &[String]) -> Result<Vec<Host>, String> {
    hosts::check_count(arguments)?;
    let hosts = arguments.iter().map(|text| host(text).map_err(|why| format!("{text:?}: {why}")));
    let hosts: Vec<Host> = hosts.collect::<Result<_, _>>()?;
    // `check` compares addresses, so it misses a repeated name that does not resolve.
    match hosts::shared(&hosts) {
        Some(name) => Err(repeated(name)),
        None => Ok(hosts),
    }
}

/// Describes arguments that are valid, but probably mistyped.
pub(super) fn warnings(hosts: &[Host]) -> Vec<String> {
    let networks = Vec::from_iter(hosts.iter().filter_map(|host| host.network));
    let bare = hosts.iter().filter(|host| host.network.is_none() && !networks.is_empty());
    let mixed = bare.map(|Host { name, .. }| {
        format!(
            "{name} has no `=DATA/PREFIX`, so it is a member on a ConnectX that the kernel shares. If it is a \
             gateway, write a comma before it instead of a space"
        )
    });
    let overlap = networks.iter().find_map(|wide| {
        let narrow = networks.iter().find(|it| wide.contains(it.address) && !it.contains(wide.address))?;
        Some(format!(
            "the subnets are inconsistent: {0}/{1} contains {2}, but {2}/{3} does not contain {0}. Check the prefixes",
            wide.address, wide.prefix, narrow.address, narrow.prefix
        ))
    });
    mixed.chain(overlap).collect()
}

fn host(text: &str) -> Result<Host, String> {
    let Some((admin, rest)) = text.split_once('=') else {
        let data = data_address(text)?;
        let name = hosts::name_of(&data.ip().to_string()).ok_or(FORMAT)?;
        return Ok(Host { name, port: data.port(), network: None });
    };
    let name = hosts::name_of(admin)
        .ok_or_else(|| format!("ADMIN must be a name or IP address without a port. {FORMAT}"))?;
    let (data, rest) =
        rest.split_once('/').ok_or_else(|| format!("the prefix is missing. {FORMAT}"))?;
    let (prefix, gateway) = rest.split_once(',').map_or((rest, None), |(a, b)| (a, Some(b)));
    let data = data_address(data)?;
    let network = Network {
        address: data.ip(),
        prefix: prefix
            .parse()
            .map_err(|_| format!("{prefix:?} is not a prefix length. {FORMAT}"))?,
        gateway: gateway.map(ip_address).transpose()?,
    };
    network.check()?;
    Ok(Host { name, port: data.port(), network: Some(network) })
}

fn ip_address(text: &str) -> Result<IpAddr, String> {
    let address = hosts::name_of(text).and_then(|name| name.trim_matches(['[', ']']).parse().ok());
    address.ok_or_else(|| format!("{text:?} is not an IP address. {FORMAT}"))
}

fn data_address(text: &str) -> Result<SocketAddr, String> {
    match text.parse() {
        // This checks the port.
        Ok(address) => hosts::split(text).map(|_| address),
        Err(_) => Ok(SocketAddr::new(ip_address(text)?, FIRST_PORT)),
    }
}

/// Refuses members that could not reach each other. `members` has the resolved addresses of `hosts`.
pub(super) fn check(hosts: &[Host], members: &[Member]) -> Result<(), String> {
    for (host, own) in hosts.iter().zip(members) {
        let (name, data) = (&host.name, own.data.ip());
        if data.is_loopback() || (own.admin.ip().is_loopback() && members.len() > 1) {
            return Err(format!(
                "{name}: other hosts cannot reach a loopback address. Use the host's network address"
            ));
        }
        if host.network.is_some() && members.iter().any(|it| it.admin.ip() == data) {
            return Err(format!(
                "{data} is given to both the kernel and DPDK. DATA must be an unused address. {FORMAT}"
            ));
        }
        for peer in members.iter().filter(|peer| peer.id != own.id) {
            if peer.data.ip() == data || peer.admin.ip() == own.admin.ip() {
                return Err(repeated(if peer.data.ip() == data { data } else { own.admin.ip() }));
            }
            host.network.iter().try_for_each(|it| check_route(name, it, peer.data.ip()))?;
        }
    }
    Ok(())
}

pub(super) fn repeated(address: impl Display) -> String {
    format!("{address} is listed twice. With --dpdk, each node needs its own host and addresses")
}

fn check_route(name: &str, network: &Network, peer: IpAddr) -> Result<(), String> {
    let subnet = format!("{}/{}", network.address, network.prefix);
    let why = if !network.is_host(peer) {
        format!("it is the network or broadcast address of {subnet}. Correct the prefix")
    } else if network.gateway == Some(peer) {
        "it is also given as the gateway. Use the router's address there".to_owned()
    } else if network.gateway.is_none() && !network.contains(peer) {
        format!("it is outside {subnet}. Add the router, as in {name}={subnet},GATEWAY")
    } else {
        return Ok(());
    };
    Err(format!("{name} could not reach the member {peer}, because {why}"))
}
