//! Reads the main routing table and the TCP connections from `/proc`. Policy routing and VRFs are not supported.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::Root;

/// The flag of a route through a router.
const GATEWAY: u32 = 0x2;
/// The flag of a route that leads nowhere.
const REJECT: u32 = 0x200;
const ESTABLISHED: &str = "01";

/// A route of the main table.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Route {
    /// The interface that it leads through.
    pub interface: String,
    pub(crate) network: IpAddr,
    pub(crate) prefix: u32,
    pub(crate) has_gateway: bool,
    /// The kernel prefers the lowest metric.
    pub metric: u32,
}

fn hex(word: &str) -> Option<u32> {
    u32::from_str_radix(word, 16).ok()
}

/// An address that the kernel has printed as 32-bit words in host byte order.
fn address(digits: &str) -> Option<IpAddr> {
    let word = |at: usize| Some(u32::from_be(hex(digits.get(at..at + 8)?)?));
    if digits.len() == 8 {
        return Some(Ipv4Addr::from_bits(word(0)?).into());
    }
    let join = |bits: u128, at| Some(bits << 32 | u128::from(word(at)?));
    Some(Ipv6Addr::from_bits([0, 8, 16, 24].into_iter().try_fold(0, join)?).to_canonical())
}

impl Route {
    /// The machine's routes, without the IPv6 routes for multicast, which every interface has.
    pub fn all(root: &Root) -> Vec<Self> {
        let (ipv4, ipv6) = (root.table("proc/net/route"), root.table("proc/net/ipv6_route"));
        let ipv4 = ipv4.iter().filter_map(|line| Self::ipv4(line));
        ipv4.chain(ipv6.iter().filter_map(|line| Self::ipv6(line))).collect()
    }

    fn ipv4(line: &[String]) -> Option<Self> {
        let [interface, network, _, flags, _, _, metric, mask, ..] = line else { return None };
        let (network, prefix) = (address(network)?, hex(mask)?.count_ones());
        // Some kernels print a metric above 2^31 as a negative number.
        let metric = metric.parse().unwrap_or(u32::MAX);
        let has_gateway = hex(flags)? & GATEWAY != 0;
        Some(Self { interface: interface.clone(), network, prefix, has_gateway, metric })
    }

    fn ipv6(line: &[String]) -> Option<Self> {
        let [network, prefix, _, _, _, metric, _, _, flags, interface] = line else { return None };
        let network = IpAddr::from(Ipv6Addr::from_bits(u128::from_str_radix(network, 16).ok()?));
        if hex(flags)? & REJECT != 0 || network.is_multicast() {
            return None;
        }
        Some(Self {
            interface: interface.clone(),
            network,
            prefix: hex(prefix)?,
            has_gateway: hex(flags)? & GATEWAY != 0,
            metric: hex(metric)?,
        })
    }

    /// Those of the routes to an address that have the longest prefix.
    pub fn towards(routes: &[Self], address: IpAddr) -> impl Iterator<Item = &Self> {
        let covering = routes.iter().filter(move |route| match (route.network, address) {
            (IpAddr::V4(a), IpAddr::V4(b)) => {
                (a.to_bits() ^ b.to_bits()).leading_zeros() >= route.prefix
            }
            (IpAddr::V6(a), IpAddr::V6(b)) => {
                (a.to_bits() ^ b.to_bits()).leading_zeros() >= route.prefix
            }
            _ => false,
        });
        let longest = covering.clone().map(|route| route.prefix).max();
        covering.filter(move |route| Some(route.prefix) == longest)
    }

    /// Every interface that is up has such a route, so it does not show that the interface is used.
    pub(crate) fn is_link_local(&self) -> bool {
        matches!(self.network, IpAddr::V6(network) if network.is_unicast_link_local())
    }
}

impl Root {
    /// Whether a kernel interface has this address.
    #[must_use]
    pub fn has_address(&self, address: IpAddr) -> bool {
        if let IpAddr::V6(address) = address {
            let digits = format!("{:032x}", address.to_bits());
            return self
                .table("proc/net/if_inet6")
                .iter()
                .any(|line| line.first() == Some(&digits));
        }
        let (trie, leaf) =
            (self.table("proc/net/fib_trie"), ["|--".to_owned(), address.to_string()]);
        trie.windows(2).any(|lines| lines[0] == leaf && lines[1] == ["/32", "host", "LOCAL"])
    }
}

/// The local port and the peer of each established TCP connection.
pub(crate) fn connections(root: &Root) -> Vec<(u32, IpAddr)> {
    let connection = |line: Vec<String>| match &line[..] {
        [_, own, peer, state, ..] if state == ESTABLISHED => {
            Some((hex(own.split_once(':')?.1)?, address(peer.split_once(':')?.0)?))
        }
        _ => None,
    };
    let lines = ["proc/net/tcp", "proc/net/tcp6"].into_iter().flat_map(|path| root.table(path));
    lines.filter_map(connection).collect()
}
