//! Reads from `/proc` and `/sys` what the host uses a kernel interface for.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::fs;
use std::path::{Path, PathBuf};

use super::{Access, SharedNic};
use crate::interface::interface_of;
use crate::net::Route;

const INTERFACES: &str = "sys/class/net";
const PCI: &str = "sys/bus/pci/devices";

/// A machine's kernel interfaces. Files that are missing or invalid count as empty.
#[derive(Clone, Debug)]
pub struct Host {
    root: PathBuf,
    addresses: Vec<(String, IpAddr)>,
    routes: Vec<KernelRoute>,
    /// The interfaces that carry another one, which may be in a container.
    carriers: Vec<String>,
}

#[derive(Clone, Debug)]
struct KernelRoute {
    interface: String,
    route: Route,
    metric: u32,
    /// Whether it leads to other hosts, from any source, and through a next hop of its own family.
    is_ordinary: bool,
}

impl KernelRoute {
    fn new(interface: &str, mut route: Route, metric: u32, flags: u32) -> Self {
        const GATEWAY: u32 = 0x2;
        const REJECT: u32 = 0x200;
        const ANYCAST: u32 = 0x10_0000;
        const LOCAL: u32 = 0x8000_0000;
        route.via = route.via.filter(|via| !via.is_unspecified());
        let is_ordinary = flags & (REJECT | ANYCAST | LOCAL) == 0
            && route.via.is_some() == (flags & GATEWAY != 0)
            && !route.network.is_multicast();
        Self { interface: interface.to_owned(), route, metric, is_ordinary }
    }

    /// From a line of `/proc/net/route`, whose addresses are in network byte order.
    fn ipv4(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |at: usize| u32::from_str_radix(words.get(at)?, 16).ok();
        let address = |at| Some(IpAddr::V4(Ipv4Addr::from_bits(u32::from_be(number(at)?))));
        let route = Route::new(address(1)?, number(7)?.count_ones().try_into().ok()?, address(2));
        // Some kernels print a large metric as a negative number.
        Some(Self::new(words[0], route, words[6].parse().unwrap_or(u32::MAX), number(3)?))
    }

    /// From a line of `/proc/net/ipv6_route`. Every interface that is up has link-local and multicast routes, so those
    /// are left out.
    fn ipv6(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |at: usize| u32::from_str_radix(words.get(at)?, 16).ok();
        let address =
            |at: usize| u128::from_str_radix(words.get(at)?, 16).ok().map(Ipv6Addr::from_bits);
        let network = address(0).filter(|it| !it.is_unicast_link_local() && !it.is_multicast())?;
        let route =
            Route::new(network.into(), number(1)?.try_into().ok()?, address(4).map(IpAddr::V6));
        let mut found = Self::new(words.get(9)?, route, number(5)?, number(8)?);
        let source_prefix = number(3)?;
        found.is_ordinary &= source_prefix == 0;
        Some(found)
    }
}

/// From a line of `/proc/net/if_inet6`, unless the address is link-local.
fn ipv6_address(line: &str) -> Option<(String, IpAddr)> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let address = Ipv6Addr::from_bits(u128::from_str_radix(words.first()?, 16).ok()?);
    (!address.is_unicast_link_local()).then_some(((*words.get(5)?).to_owned(), address.into()))
}

/// From a line of `/proc/net/dev_mcast`. Every interface joins the all-hosts group once, and so does each macvlan or
/// ipvlan on top of it. sysfs does not show those that are in another network namespace.
fn carrier(line: &str) -> Option<String> {
    let [_, interface, users, _, "01005e000001"] = line.split_whitespace().collect::<Vec<_>>()[..]
    else {
        return None;
    };
    (users.parse::<u32>().ok()? > 1).then(|| interface.to_owned())
}

/// The local addresses in `/proc/net/fib_trie`, with their interfaces in the running kernel.
fn ipv4_addresses(trie: &str) -> Vec<(String, IpAddr)> {
    let (mut found, mut leaf) = (Vec::new(), None);
    for line in trie.lines().map(str::trim) {
        if let Some(address) = line.strip_prefix("|-- ") {
            leaf = address.parse().ok();
        } else if line == "/32 host LOCAL" {
            found.extend(leaf.and_then(|address| Some((interface_of(address)?, address))));
        }
    }
    found
}

impl Host {
    /// Reads the machine whose `proc` and `sys` are in `root`. IPv4 addresses are known only for the root `/`.
    #[must_use]
    pub fn read(root: &Path) -> Self {
        let text = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
        let mut routes: Vec<_> =
            text("proc/net/route").lines().filter_map(KernelRoute::ipv4).collect();
        routes.extend(text("proc/net/ipv6_route").lines().filter_map(KernelRoute::ipv6));
        let mut addresses = Vec::new();
        if root == Path::new("/") {
            addresses = ipv4_addresses(&text("proc/net/fib_trie"));
        }
        addresses.extend(text("proc/net/if_inet6").lines().filter_map(ipv6_address));
        let carriers = text("proc/net/dev_mcast").lines().filter_map(carrier).collect();
        Self { root: root.to_owned(), addresses, routes, carriers }
    }

    /// What the host uses an interface for, as a sentence. `None` if it does not use it.
    #[must_use]
    pub fn usage(&self, interface: &str) -> Option<String> {
        // A Hyper-V NIC passes its traffic through its virtual function.
        if let Some(master) = self.master(interface).filter(|master| self.is_synthetic(master)) {
            return self.own_usage(&master);
        }
        self.own_usage(interface)
    }

    fn own_usage(&self, interface: &str) -> Option<String> {
        let routes = self.routes.iter().filter(|route| route.interface == interface);
        let route = routes.map(|it| it.route).min_by_key(|route| route.prefix);
        let address = self.addresses.iter().find(|(name, _)| name == interface);
        let what = match (route, address) {
            (Some(Route { prefix: 0, .. }), _) => "has the default route".to_owned(),
            (_, Some((_, address))) => format!("has the address {address}"),
            (Some(Route { network, prefix, .. }), _) => {
                format!("has a route to {network}/{prefix}")
            }
            (None, None) => {
                let hidden = self.carriers.iter().any(|name| name == interface);
                let hidden = hidden.then(|| "an interface of another network namespace".to_owned());
                format!("carries {}", self.uppers(interface).next().or(hidden)?)
            }
        };
        Some(format!("{interface} {what}"))
    }

    /// The bonds, bridges, VLANs and other interfaces on top of this one.
    fn uppers(&self, interface: &str) -> impl Iterator<Item = String> {
        let names = self.names(&format!("{INTERFACES}/{interface}")).into_iter();
        names.filter_map(|name| name.strip_prefix("upper_").map(str::to_owned))
    }

    /// Whether the interface, or one on top of it, has this address.
    pub(super) fn has(&self, interface: &str, address: IpAddr) -> bool {
        self.addresses.iter().any(|(name, own)| *own == address && self.is_below(interface, name))
    }

    /// Whether a route other than the default one leads through the interface to this address.
    pub(super) fn is_on_link(&self, interface: &str, address: IpAddr) -> bool {
        let mut routes =
            self.routes.iter().filter(|it| it.route.prefix > 0 && it.route.covers(address));
        routes.any(|route| self.is_below(interface, &route.interface))
    }

    fn is_below(&self, interface: &str, other: &str) -> bool {
        interface == other || self.uppers(interface).any(|upper| upper == other)
    }

    /// The interface of a VLAN on top of this one.
    pub(super) fn vlan_interface(&self, interface: &str, vlan: u16) -> Option<String> {
        let table = fs::read_to_string(self.root.join("proc/net/vlan/config")).ok()?;
        let wanted = [vlan.to_string(), interface.to_owned()];
        table.lines().find_map(|line| {
            let mut cells = line.split('|').map(str::trim);
            cells.next().filter(|_| cells.eq(&wanted)).map(str::to_owned)
        })
    }

    /// The host's addresses and routes on a port, in this VLAN. `None` unless the port is shared with the host.
    #[must_use]
    pub fn shared_nic(&self, access: &Access, vlan: Option<u16>) -> Option<SharedNic> {
        let Access::Isolated { interface, .. } = access else { return None };
        let interface = match vlan {
            Some(vlan) => self.vlan_interface(interface, vlan)?,
            None => interface.clone(),
        };
        let mut routes = Vec::from_iter(
            self.routes.iter().filter(|it| it.is_ordinary && it.interface == interface),
        );
        routes.sort_by_key(|it| (it.route.prefix, it.route.network, it.metric));
        routes.dedup_by_key(|it| (it.route.prefix, it.route.network));
        let addresses = self.addresses.iter().filter(|(name, _)| *name == interface);
        Some(SharedNic {
            addresses: addresses.map(|&(_, address)| address).collect(),
            routes: routes.iter().map(|it| it.route).collect(),
            interface,
        })
    }

    /// The bond, bridge or Hyper-V NIC that the interface is part of.
    pub(super) fn master(&self, interface: &str) -> Option<String> {
        self.link(&format!("{INTERFACES}/{interface}/master"))
    }

    /// Whether the interface is that of a Hyper-V NIC.
    pub(super) fn is_synthetic(&self, interface: &str) -> bool {
        self.link(&format!("{INTERFACES}/{interface}/device/driver")).as_deref()
            == Some("hv_netvsc")
    }

    /// The kernel driver of a PCI device.
    pub(super) fn pci_driver(&self, address: &str) -> Option<String> {
        self.link(&format!("{PCI}/{address}/driver"))
    }

    /// A kernel interface of a PCI device. One that the host uses is preferred.
    pub(super) fn interface_of_pci(&self, address: &str) -> Option<String> {
        let names = self.names(&format!("{PCI}/{address}/net"));
        names.into_iter().min_by_key(|name| self.usage(name).is_none())
    }

    fn link(&self, path: &str) -> Option<String> {
        let target = fs::read_link(self.root.join(path)).ok()?;
        Some(target.file_name()?.to_string_lossy().into_owned())
    }

    fn names(&self, directory: &str) -> Vec<String> {
        let entries = fs::read_dir(self.root.join(directory)).into_iter().flatten().flatten();
        let mut names: Vec<_> =
            entries.filter_map(|it| it.file_name().into_string().ok()).collect();
        names.sort_unstable();
        names
    }
}
