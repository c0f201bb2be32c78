//! The network stacks of a port, one for each address family in which the node has an address.

use core::net::{IpAddr, SocketAddr};
use std::io;

use super::config::{Addresses, DpdkConfig, DpdkError};
use crate::backend::Instant;
use crate::dpdk::port::PortError;
use crate::net::{
    Addressing, AddressingCounters, Datagram, DeviceSays, Duplicate, MacAddress, NarrowPaths,
    NextHops, Offload, Routes, Stack, StackConfig, StackCounters, families, ipv6, macs_of_groups,
};

/// At least one of the two is set.
#[derive(Debug)]
pub(super) struct Stacks {
    ipv4: Option<Stack>,
    ipv6: Option<Box<ipv6::Stack>>,
    pub(super) paths: NarrowPaths,
    /// The host's own addresses on a shared NIC. Its kernel answers for them, which is no conflict.
    pub(super) shared: Vec<IpAddr>,
}

/// One thread's header writers.
#[derive(Debug)]
pub(super) struct Writers {
    pub(super) ipv4: Option<Addressing>,
    pub(super) ipv6: Option<Box<ipv6::Addressing>>,
}

/// The configurations of the stacks.
#[derive(Debug, Default)]
pub(super) struct Configs {
    ipv4: Option<StackConfig>,
    ipv6: Option<ipv6::Config>,
}

fn refuse(
    address: SocketAddr,
    cause: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> DpdkError {
    DpdkError::Port(PortError {
        device: address.to_string(),
        operation: "use this address",
        cause: io::Error::new(io::ErrorKind::InvalidInput, cause),
        remedy: "correct the addresses and the `dpdk` settings in cluster.ron",
    })
}

impl Configs {
    /// Divides the addresses and groups by family. The MAC address is a placeholder until [`Self::start`].
    pub(super) fn new(config: &DpdkConfig, more: Addresses) -> Result<Self, DpdkError> {
        let (mut configs, mac) = (Self::default(), MacAddress::NOBODY);
        let DpdkConfig { vlan, hold_for, hears_senders, multicast_ttl, gateway, .. } = *config;
        for own in [config.own].into_iter().chain(more.secondary) {
            let is_second = match own {
                SocketAddr::V4(own) => {
                    let mtu = config.port.mtu;
                    let plain = StackConfig::new(mac, own, config.prefix);
                    let ipv4 = StackConfig {
                        gateway,
                        vlan,
                        hears_senders,
                        mtu,
                        multicast_ttl,
                        hold_for,
                        ..plain
                    };
                    configs.ipv4.replace(ipv4).is_some()
                }
                SocketAddr::V6(own) => {
                    let (prefix, gateway, mtu) =
                        (more.ipv6_prefix, more.ipv6_gateway, config.port.mtu);
                    let plain = ipv6::Config::new(mac, own);
                    let ipv6 = ipv6::Config {
                        prefix,
                        gateway,
                        vlan,
                        mtu,
                        multicast_hops: multicast_ttl,
                        hold_for,
                        ..plain
                    };
                    configs.ipv6.replace(ipv6).is_some()
                }
            };
            if is_second {
                return Err(refuse(own, "it has the family of the primary address"));
            }
        }
        for (index, &group) in (0..=u8::MAX).zip(&config.groups) {
            match (group, &mut configs.ipv4, &mut configs.ipv6) {
                // The IPv4 stack numbers its groups itself.
                (SocketAddr::V4(group), Some(ipv4), _) if ipv4.groups.len() == index.into() => {
                    ipv4.groups.push(group)
                }
                (SocketAddr::V4(_), Some(_), _) => {
                    return Err(refuse(group, "IPv4 groups must precede IPv6 groups"));
                }
                (SocketAddr::V6(group), _, Some(ipv6)) => ipv6.groups.push((index, group)),
                _ => return Err(refuse(group, "the node has no address in this group's family")),
            }
        }
        Ok(configs)
    }

    /// The multicast addresses that the device must accept.
    pub(super) fn macs(&self) -> Vec<[u8; 6]> {
        let ipv4 = self.ipv4.iter().flat_map(|ipv4| macs_of_groups(&ipv4.groups));
        ipv4.chain(self.ipv6.iter().flat_map(ipv6::Config::macs)).map(|mac| mac.0).collect()
    }

    pub(super) fn start(self, mac: MacAddress, now: Instant) -> Result<Stacks, DpdkError> {
        let mut ipv4 =
            self.ipv4.map(|config| Stack::new(StackConfig { mac, ..config }, now)).transpose()?;
        let ipv6 = self.ipv6.map(|config| {
            let own = config.own.into();
            ipv6::Stack::new(ipv6::Config { mac, ..config }, now)
                .map_err(|error| refuse(own, error))
        });
        let (mut ipv6, paths) = (ipv6.transpose()?.map(Box::new), NarrowPaths::default());
        ipv4.iter_mut().for_each(|stack| stack.discover_paths(paths.clone()));
        ipv6.iter_mut().for_each(|stack| stack.discover_paths(paths.clone()));
        Ok(Stacks { ipv4, ipv6, paths, shared: Vec::new() })
    }
}

/// A locally administered MAC address: `02:00` and the last four bytes of the IP address.
pub(super) fn derived_mac(own: IpAddr) -> MacAddress {
    let [a, b, c, d] = match own {
        IpAddr::V4(own) => own.octets(),
        IpAddr::V6(own) => own.octets().last_chunk().copied().unwrap_or_default(),
    };
    MacAddress([2, 0, a, b, c, d])
}

impl Stacks {
    /// Sets the routes in the family of `own`.
    pub(super) fn set_routes(&mut self, own: IpAddr, routes: Routes) {
        match (own, &mut self.ipv4, &mut self.ipv6) {
            (IpAddr::V4(_), Some(stack), _) => stack.set_routes(routes),
            (IpAddr::V6(_), _, Some(stack)) => stack.set_routes(routes),
            _ => {}
        }
    }

    pub(super) fn next_hops(&self) -> NextHops {
        NextHops::new(self.ipv4.as_ref(), self.ipv6.as_deref())
    }

    pub(super) fn writers(&self, offload: Offload) -> Writers {
        Writers {
            ipv4: self.ipv4.as_ref().map(|stack| stack.addressing(offload)),
            ipv6: self.ipv6.as_ref().map(|stack| Box::new(stack.addressing())),
        }
    }

    #[inline]
    pub(super) fn ipv4(&mut self) -> Option<&mut Stack> {
        self.ipv4.as_mut()
    }

    /// Calls `deliver` if the frame holds a datagram for this node. A returned address of either family would cost 15
    /// instructions more.
    #[inline(always)]
    pub(super) fn take(
        &mut self,
        now: Instant,
        frame: &[u8],
        device: DeviceSays,
        deliver: impl FnOnce(Datagram<'_>),
    ) {
        match (&mut self.ipv4, &mut self.ipv6) {
            (ipv4, Some(stack)) if ipv4.is_none() || ipv6::is_ipv6(frame) => {
                stack.take(now, frame, device).map(deliver)
            }
            (ipv4, _) => {
                ipv4.as_mut().and_then(|stack| stack.take_general(now, frame, device)).map(deliver)
            }
        };
    }

    /// Whether [`Self::poll`] may have work.
    #[inline]
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.ipv6.is_some() || self.ipv4.as_ref().is_some_and(|stack| stack.is_due(now))
    }

    #[inline]
    pub(super) fn poll(&mut self, now: Instant, emit: &mut dyn FnMut(&[u8])) {
        if let Some(stack) = &mut self.ipv4 {
            stack.poll(now, emit);
        }
        if let Some(stack) = &mut self.ipv6 {
            stack.poll(now, emit);
        }
    }

    pub(super) fn link_up(&mut self, now: Instant) {
        self.ipv4.iter_mut().for_each(|stack| stack.link_up(now));
        self.ipv6.iter_mut().for_each(|stack| stack.link_up(now));
    }

    pub(super) fn leave(&mut self, now: Instant, emit: &mut dyn FnMut(&[u8])) {
        self.ipv4.iter_mut().for_each(|stack| stack.leave(now, emit));
        self.ipv6.iter_mut().for_each(|stack| stack.leave(now, emit));
    }

    pub(super) fn pin(&mut self, peers: &[SocketAddr]) {
        self.ipv4.iter_mut().for_each(|stack| stack.pin(families(peers).0));
        self.ipv6.iter_mut().for_each(|stack| stack.pin(families(peers).1));
    }

    pub(super) fn probe_addresses(&mut self, at: Instant) {
        let is_own = |address: IpAddr| !self.shared.contains(&address);
        if let Some(stack) = self.ipv4.as_mut().filter(|it| is_own((*it.config().own.ip()).into()))
        {
            stack.probe_address(at);
        }
        if let Some(stack) = self.ipv6.as_mut().filter(|it| is_own(it.own().into())) {
            stack.probe_address(at);
        }
    }

    pub(super) fn is_tentative(&self) -> bool {
        self.ipv4.as_ref().is_some_and(Stack::is_tentative)
            || self.ipv6.as_ref().is_some_and(|stack| stack.is_tentative())
    }

    pub(super) fn duplicates(&self) -> Vec<(IpAddr, Duplicate)> {
        let ipv4 =
            self.ipv4.iter().map(|it| ((*it.config().own.ip()).into(), it.watch_duplicate()));
        let all = ipv4.chain(self.ipv6.iter().map(|it| (it.own().into(), it.watch_duplicate())));
        all.filter(|(address, _)| !self.shared.contains(address)).collect()
    }

    pub(super) fn duplicate(&self) -> Option<MacAddress> {
        self.ipv4.as_ref().and_then(Stack::duplicate).or_else(|| self.ipv6.as_ref()?.duplicate())
    }

    pub(super) fn counters(&self) -> StackCounters {
        StackCounters::sum([
            self.ipv4.as_ref().map(Stack::counters),
            self.ipv6.as_ref().map(|stack| stack.counters()),
        ])
    }
}

impl Writers {
    /// Whether any packet waits for address resolution.
    #[inline]
    pub(super) fn holds_any(&self) -> bool {
        self.ipv4.as_ref().is_some_and(|ipv4| ipv4.held() > 0)
            || self.ipv6.as_ref().is_some_and(|ipv6| ipv6.held() > 0)
    }

    pub(super) fn release(&mut self, now: Instant, emit: &mut dyn FnMut(&[u8])) {
        self.ipv4.iter_mut().for_each(|ipv4| ipv4.release(now, emit));
        self.ipv6.iter_mut().for_each(|ipv6| ipv6.release(now, emit));
    }

    pub(super) fn counters(&self) -> AddressingCounters {
        AddressingCounters::sum([
            self.ipv4.as_ref().map(Addressing::counters),
            self.ipv6.as_ref().map(|ipv6| ipv6.counters()),
        ])
    }
}
