//! Decides the prefix length and the routes of an address on a DPDK port.
//!
//! Invariants:
//! - R1. A configured prefix is used as it is. A configured gateway replaces all routes of the host.
//! - R2. A port that is shared with the host takes the rest from the host, if its address is in the host's subnet.
//! - R3. The host's values never prevent a start that the defaults allow.

use core::fmt;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV4, SocketAddrV6};

use hovercraft_address::{Subnets, in_same_subnet};

use crate::net::{MacAddress, Route, Routes, StackConfig, ipv6};

/// The most routes that are taken from the host, besides the gateway. A packet that leaves the subnet searches them.
const ROUTES_MAX: usize = 64;

/// The host's side of a shared NIC. See [`Host::shared_nic`](super::Host::shared_nic).
#[derive(Clone, Debug)]
pub struct SharedNic {
    pub(super) interface: String,
    pub(super) addresses: Vec<IpAddr>,
    /// Shortest prefix first.
    pub(super) routes: Vec<Route>,
}

impl SharedNic {
    /// The prefix length of the host's subnet that contains `own`.
    fn prefix_of(&self, own: IpAddr) -> Option<u8> {
        let bits = if own.is_ipv4() { 32 } else { 128 };
        let is_subnet =
            |it: &&Route| it.via.is_none() && (1..bits).contains(&it.prefix) && it.covers(own);
        let subnet = self.routes.iter().rfind(is_subnet);
        subnet.map(|it| it.prefix).or(self.addresses.contains(&own).then_some(bits))
    }
}

/// Where a value came from.
#[derive(Clone, Debug, Eq, PartialEq)]
enum Source {
    Configured,
    Host { interface: String },
    Default,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Configured => f.write_str("configured"),
            Self::Host { interface } => write!(f, "from the host's {interface}"),
            Self::Default => f.write_str("default"),
        }
    }
}

/// The subnet and the routes of one address. It displays them with their sources.
#[derive(Clone, Debug)]
pub struct Routing {
    pub(crate) own: IpAddr,
    pub(crate) prefix: u8,
    gateway: Option<IpAddr>,
    pub(crate) routes: Vec<Route>,
    /// The number of the host's routes above [`ROUTES_MAX`].
    omitted: usize,
    prefix_source: Source,
    routes_source: Source,
}

impl Routing {
    /// Completes the configured values with those of a shared NIC, and with the defaults.
    #[must_use]
    pub fn new(own: IpAddr, configured: Subnets, shared: Option<&SharedNic>) -> Self {
        let (prefix, gateway) = match own {
            IpAddr::V4(_) => (configured.prefix, configured.gateway.map(IpAddr::V4)),
            IpAddr::V6(_) => (configured.ipv6_prefix, configured.ipv6_gateway.map(IpAddr::V6)),
        };
        let source = |is_set| if is_set { Source::Configured } else { Source::Default };
        let plain = Self {
            own,
            prefix: configured.prefix_for(own),
            gateway,
            routes: Vec::new(),
            omitted: 0,
            prefix_source: source(prefix.is_some()),
            routes_source: source(gateway.is_some()),
        };
        let completed = shared.and_then(|nic| plain.clone().completed_by(nic));
        completed.filter(|it| it.check().is_ok()).unwrap_or(plain)
    }

    fn completed_by(mut self, nic: &SharedNic) -> Option<Self> {
        let (own, prefix) = (self.own, nic.prefix_of(self.own)?);
        let host = Source::Host { interface: nic.interface.clone() };
        let routes = nic.routes.iter().copied().filter(|it| it.network.is_ipv4() == own.is_ipv4());
        // Without a router, a smaller subnet than the default could only lose destinations.
        let has_router = self.gateway.is_some() || routes.clone().any(|it| it.via.is_some());
        if self.prefix_source == Source::Default && (has_router || prefix <= self.prefix) {
            (self.prefix, self.prefix_source) = (prefix, host.clone());
        }
        if self.gateway.is_some() {
            return Some(self);
        }
        self.gateway = routes.clone().find(|it| it.prefix == 0).and_then(|it| it.via);
        // A router outside the subnet stays in the list of routes.
        if self.check().is_err() {
            self.gateway = None;
        }
        let is_implied = |it: &Route| match it.prefix {
            0 => self.gateway.is_some(),
            prefix => prefix >= self.prefix && in_same_subnet(it.network, own, self.prefix),
        };
        let mut routes = Vec::from_iter(routes.filter(|it| !is_implied(it)));
        // DHCP clients add such routes. Without them, packets to the gateway take the fast path.
        let is_host_route = |it: &Route| it.prefix == if own.is_ipv4() { 32 } else { 128 };
        let next_hop = |it: &Route| it.via.or(is_host_route(it).then_some(it.network));
        if self.gateway.is_some() && routes.iter().all(|it| next_hop(it) == self.gateway) {
            routes.clear();
        }
        let omitted = routes.len().saturating_sub(ROUTES_MAX);
        routes.truncate(ROUTES_MAX);
        Some(Self { routes, omitted, routes_source: host, ..self })
    }

    pub(crate) fn ipv4_gateway(&self) -> Option<Ipv4Addr> {
        if let Some(IpAddr::V4(gateway)) = self.gateway { Some(gateway) } else { None }
    }

    pub(crate) fn ipv6_gateway(&self) -> Option<Ipv6Addr> {
        if let Some(IpAddr::V6(gateway)) = self.gateway { Some(gateway) } else { None }
    }

    /// Checks the values as the network stack does.
    ///
    /// # Errors
    ///
    /// A text that names the value that does not fit the subnet.
    pub fn check(&self) -> Result<(), String> {
        let (mac, prefix) = (MacAddress([2, 0, 0, 0, 0, 1]), self.prefix);
        match self.own {
            IpAddr::V4(own) => {
                let plain = StackConfig::new(mac, SocketAddrV4::new(own, 1), prefix);
                let config = StackConfig { gateway: self.ipv4_gateway(), ..plain };
                config.check().map_err(|error| error.to_string())
            }
            IpAddr::V6(own) => {
                let plain = ipv6::Config::new(mac, SocketAddrV6::new(own, 1, 0, 0));
                let config = ipv6::Config { prefix, gateway: self.ipv6_gateway(), ..plain };
                config.check().map_err(|error| error.to_string())
            }
        }
    }

    /// The source address.
    #[must_use]
    pub fn own(&self) -> IpAddr {
        self.own
    }

    /// The gateway, unless it was taken from the host.
    #[must_use]
    pub fn configured_gateway(&self) -> Option<IpAddr> {
        self.gateway.filter(|_| self.routes_source == Source::Configured)
    }

    /// The router for this host, or the host itself if it is on the link.
    #[must_use]
    pub fn next_hop(&self, to: IpAddr) -> Option<IpAddr> {
        if in_same_subnet(self.own, to, self.prefix) {
            return Some(to);
        }
        Routes::new(self.routes.clone(), None).next_hop(to).or(self.gateway)
    }

    /// Whether there is a route to this host.
    #[must_use]
    pub fn reaches(&self, to: IpAddr) -> bool {
        self.reaches_network(to, u8::MAX)
    }

    /// Whether one route covers this whole network.
    #[must_use]
    pub fn reaches_network(&self, network: IpAddr, prefix: u8) -> bool {
        let own = Route::new(self.own, if self.gateway.is_some() { 0 } else { self.prefix }, None);
        self.routes.iter().chain([&own]).any(|it| it.prefix <= prefix && it.covers(network))
    }

    /// Whether this is an IPv4 /32 without any route.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.own.is_ipv4() && self.prefix == 32 && self.gateway.is_none() && self.routes.is_empty()
    }
}

impl fmt::Display for Routing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} ({}), ", self.own, self.prefix, self.prefix_source)?;
        match self.gateway {
            Some(gateway) => write!(f, "gateway {gateway}")?,
            None => f.write_str("no gateway")?,
        }
        self.routes.iter().try_for_each(|route| write!(f, ", {route}"))?;
        if self.omitted > 0 {
            write!(f, ", without {} routes above the limit of {ROUTES_MAX}", self.omitted)?;
        }
        write!(f, " ({})", self.routes_source)
    }
}
