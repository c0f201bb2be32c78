//! Routes besides a stack's subnet and gateway, and reports of destinations that cannot be reached.

use core::cmp::Reverse;
use core::fmt;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use core::time::Duration;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use hovercraft_address::in_same_subnet;

use super::neighbours::{REQUEST_INTERVAL, TRIES};
use super::table::{Address, TableReader};
use super::{Stack, ipv6};

/// A route to a network.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Route {
    pub(crate) network: IpAddr,
    pub(crate) prefix: u8,
    pub(crate) via: Option<IpAddr>,
}

impl Route {
    /// `via` is the router, or `None` if the network is on the link.
    #[must_use]
    pub fn new(network: IpAddr, prefix: u8, via: Option<IpAddr>) -> Self {
        Self { network, prefix, via }
    }

    pub(crate) fn covers(&self, address: IpAddr) -> bool {
        in_same_subnet(self.network, address, self.prefix)
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.network, self.prefix)?;
        match self.via {
            Some(router) => write!(f, " via {router}"),
            None => f.write_str(" on the link"),
        }
    }
}

/// Reports the destinations of packets that have no route. A report neither blocks nor allocates.
#[derive(Clone, Debug)]
pub struct Unrouted {
    is_relevant: fn(&[u8]) -> bool,
    reports: SyncSender<IpAddr>,
}

impl Unrouted {
    /// The number of reports that can wait. Further ones are dropped.
    pub const WAITING_MAX: usize = 64;

    /// `is_relevant` selects the packets to report, by the start of their payload.
    #[must_use]
    pub fn channel(is_relevant: fn(&[u8]) -> bool) -> (Self, Receiver<IpAddr>) {
        let (reports, receiver) = sync_channel(Self::WAITING_MAX);
        (Self { is_relevant, reports }, receiver)
    }
}

/// Lets another thread check whether next hops answer ARP or neighbour discovery.
#[derive(Clone, Debug, Default)]
pub struct NextHops {
    ipv4: Option<TableReader<Ipv4Addr>>,
    ipv6: Option<TableReader<Ipv6Addr>>,
}

impl NextHops {
    /// The time after which a stack gives up a resolution.
    pub const TIMEOUT: Duration = REQUEST_INTERVAL.saturating_mul(TRIES as u32);

    /// Shares the neighbour tables of these stacks.
    #[must_use]
    pub fn new(ipv4: Option<&Stack>, ipv6: Option<&ipv6::Stack>) -> Self {
        Self { ipv4: ipv4.map(|it| it.neighbours().0), ipv6: ipv6.map(ipv6::Stack::neighbours) }
    }

    /// Returns whether the hop's MAC address is known, and requests it otherwise.
    #[must_use]
    pub fn resolve(&self, hop: IpAddr) -> bool {
        fn resolve<A: Address>(table: &TableReader<A>, hop: A) -> bool {
            let is_known = table.find(hop).is_some();
            if !is_known {
                table.ask(hop);
            }
            is_known
        }
        match hop {
            IpAddr::V4(hop) => self.ipv4.as_ref().is_some_and(|table| resolve(table, hop)),
            IpAddr::V6(hop) => self.ipv6.as_ref().is_some_and(|table| resolve(table, hop)),
        }
    }
}

/// The routes for destinations outside a stack's subnet. The longest prefix wins, and the gateway gets the rest.
#[derive(Clone, Debug, Default)]
pub struct Routes {
    /// Longest prefix first.
    all: Vec<Route>,
    unrouted: Option<Unrouted>,
}

impl Routes {
    /// A lookup is linear, so the list should be short.
    #[must_use]
    pub fn new(mut all: Vec<Route>, unrouted: Option<Unrouted>) -> Self {
        all.sort_by_key(|route| Reverse(route.prefix));
        Self { all, unrouted }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    #[inline(never)]
    pub(crate) fn next_hop(&self, to: IpAddr) -> Option<IpAddr> {
        self.all.iter().find(|route| route.covers(to)).map(|route| route.via.unwrap_or(to))
    }

    /// Whether the address is that of a router, or in a network on the link.
    #[inline(never)]
    pub(super) fn is_neighbour(&self, other: IpAddr) -> bool {
        self.all.iter().any(|route| route.via == Some(other)) || self.next_hop(other) == Some(other)
    }

    #[cold]
    pub(super) fn report_unrouted(&self, to: IpAddr, head: &[u8]) {
        if let Some(unrouted) = self.unrouted.as_ref().filter(|it| (it.is_relevant)(head)) {
            let _full = unrouted.reports.try_send(to);
        }
    }
}
