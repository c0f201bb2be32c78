//! The IPv6 stack of one interface. It turns frames into datagrams, and generates ICMPv6 frames.

use core::net::{Ipv6Addr, SocketAddr};

use super::addressing::Addressing;
use super::config::{Config, ConfigError, Link};
use super::discovery::{ADVERTISEMENT, ALL_NODES, Discovery, SOLICITATION, advertise, link_local};
use super::mld;
use super::packet::{ICMP, Message, Packet};
use crate::backend::{ArrivedAt, Instant};
use crate::net::addressing::TTL;
use crate::net::announce::{Announcements, Duplicate};
use crate::net::echo::EchoLimit;
use crate::net::membership::Membership;
use crate::net::neighbours::Neighbours;
use crate::net::outbox::{Outbox, Resolvable as _};
use crate::net::receive::untag;
use crate::net::table::TableReader;
use crate::net::wire::{TYPE_IPV6, TYPE_VLAN};
use crate::net::{
    Datagram, DeviceSays, MacAddress, NarrowPaths, Routes, StackCounters, StackEvent,
};

const UNREACHABLE: u8 = 1;
const TOO_BIG: u8 = 2;
const ECHO: u8 = 128;
const ECHO_REPLY: u8 = 129;

/// The IPv6 stack of one interface. The methods are those of the [IPv4 stack](crate::net::Stack).
#[derive(Debug)]
pub struct Stack {
    config: Config,
    link: Link,
    link_local: Ipv6Addr,
    neighbours: Neighbours<Ipv6Addr>,
    announcements: Announcements,
    membership: Membership<Ipv6Addr>,
    echoes: EchoLimit,
    outbox: Outbox,
    counters: StackCounters,
    paths: Option<NarrowPaths>,
}

/// Whether a frame, with or without a VLAN tag, carries IPv6.
#[inline]
#[must_use]
pub fn is_ipv6(frame: &[u8]) -> bool {
    let kind = |at: usize| frame.get(at..)?.first_chunk().copied().map(u16::from_be_bytes);
    kind(if kind(12) == Some(TYPE_VLAN) { 16 } else { 12 }) == Some(TYPE_IPV6)
}

impl Stack {
    /// Creates a stack. The first [`Self::poll`] announces its address and joins its groups.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] names the invalid value.
    pub fn new(config: Config, now: Instant) -> Result<Self, ConfigError> {
        config.check()?;
        let link_local = link_local(*config.own.ip(), config.mac);
        Ok(Self {
            link: config.link(),
            link_local,
            neighbours: Neighbours::new(*config.own.ip(), config.prefix, config.gateway),
            announcements: Announcements::new(now),
            membership: Membership::new(link_local, config.joined(), None, now),
            echoes: EchoLimit::new(now),
            outbox: Outbox::new(config.mac, config.mtu, config.vlan),
            counters: StackCounters::default(),
            paths: None,
            config,
        })
    }

    /// Creates a header writer for one sending thread.
    #[must_use]
    pub fn addressing(&self) -> Addressing {
        Addressing::new(&self.config, self.link.clone(), self.neighbours.reader())
    }

    pub(in crate::net) fn neighbours(&self) -> TableReader<Ipv6Addr> {
        self.neighbours.reader()
    }

    /// Processes a received frame, and returns its datagram if that is for this node.
    #[inline(never)]
    pub fn take<'a>(
        &mut self,
        now: Instant,
        frame: &'a [u8],
        device: DeviceSays,
    ) -> Option<Datagram<'a>> {
        let sorted = self.sort(now, frame, device);
        self.counters.count(sorted.err().unwrap_or(StackEvent::Datagram));
        sorted.ok()
    }

    /// Calls `emit` for each control frame that is due.
    #[inline(never)]
    pub fn poll(&mut self, now: Instant, emit: &mut dyn FnMut(&[u8])) {
        // The reports come first, so that a snooping switch forwards the answers to what follows.
        if self.membership.deadline().is_some_and(|due| due <= now) {
            self.counters.count_reports(self.membership.poll(now, &mut self.outbox));
        }
        if let Some(due) = self.announcements.take_due(now) {
            if due.probe {
                Ipv6Addr::UNSPECIFIED.solicit(
                    self.link.own,
                    MacAddress::BROADCAST,
                    &mut self.outbox,
                );
            }
            if due.announcement {
                advertise(self.link.own, None, &mut self.outbox);
            }
        }
        if !self.is_tentative() {
            self.neighbours.poll(now, &mut self.outbox, &mut self.counters);
        }
        self.outbox.drain(emit);
    }

    /// Makes the address tentative: the stack only probes for another owner, until none objects. The probes start at
    /// `at`, and again at each [`Self::link_up`]. Call this before the first [`Self::poll`].
    pub fn probe_address(&mut self, at: Instant) {
        self.announcements.probe(at);
    }

    /// Whether the address is not in use yet. See [`Self::probe_address`].
    #[must_use]
    pub fn is_tentative(&self) -> bool {
        self.announcements.is_tentative()
    }

    /// Replaces the addresses that other hosts cannot evict from the neighbour table. At most 63 count.
    pub fn pin(&mut self, addresses: impl Iterator<Item = Ipv6Addr>) {
        self.neighbours.pin(addresses);
    }

    /// Sets further routes. Call this before [`Self::addressing`].
    pub fn set_routes(&mut self, routes: Routes) {
        self.link.routes = routes;
    }

    /// Records the destinations of too long packets in `paths`, from now on.
    pub fn discover_paths(&mut self, paths: NarrowPaths) {
        self.paths = Some(paths);
    }

    /// Announces the address and the group memberships again. Call this when the link comes up.
    pub fn link_up(&mut self, now: Instant) {
        self.announcements.again(now);
        self.membership.join_again(now);
    }

    /// Emits the pending control frames, and then the MLD messages that leave the groups. Call this last.
    pub fn leave(&mut self, now: Instant, emit: &mut dyn FnMut(&[u8])) {
        self.outbox.drain(emit);
        self.counters.count_reports(self.membership.leave(now, &mut self.outbox));
        self.outbox.drain(emit);
    }

    /// The MAC address of the last host that claimed this node's IP address.
    #[must_use]
    pub fn duplicate(&self) -> Option<MacAddress> {
        self.announcements.duplicate.get()
    }

    /// [`Self::duplicate`] for another thread.
    #[must_use]
    pub fn watch_duplicate(&self) -> Duplicate {
        self.announcements.duplicate.clone()
    }

    /// The configured address.
    #[must_use]
    pub fn own(&self) -> Ipv6Addr {
        self.link.own
    }

    /// The event counters.
    #[must_use]
    pub fn counters(&self) -> StackCounters {
        self.counters
    }

    #[inline]
    fn sort<'a>(
        &mut self,
        now: Instant,
        frame: &'a [u8],
        device: DeviceSays,
    ) -> Result<Datagram<'a>, StackEvent> {
        let (ethernet, kind, payload) = untag(frame, device.vlan, self.config.vlan)?;
        let is_ours = ethernet.to == self.config.mac;
        if kind != TYPE_IPV6 {
            return Err(StackEvent::OtherProtocol);
        } else if ethernet.from == self.config.mac {
            return Err(StackEvent::Echoed);
        } else if !ethernet.from.is_one_interface() {
            return Err(StackEvent::BadSource);
        } else if !is_ours && !ethernet.to.is_group() {
            return Err(StackEvent::WrongMac);
        }
        let packet = Packet::parse(payload)?;
        if !(is_ours
            || packet.to.is_multicast() && ethernet.to == MacAddress::of_ipv6_group(packet.to))
        {
            return Err(StackEvent::WrongMac);
        }
        if packet.protocol == ICMP {
            return Err(self.on_icmp(now, ethernet.from, &packet));
        }
        if packet.from == self.link.own {
            return Err(StackEvent::BadSource);
        }
        let is_for_us = packet.to == self.link.own
            || self.config.groups.iter().any(|(_, group)| *group.ip() == packet.to);
        if !is_for_us || self.is_tentative() {
            return Err(StackEvent::OtherAddress);
        }
        let udp = packet.udp(device.udp)?;
        let to = self.listener(packet.to, udp.to).ok_or(StackEvent::OtherPort)?;
        if self.link.is_neighbour(packet.from) {
            self.neighbours.heard(now, (packet.from, ethernet.from), &mut self.counters);
        }
        Ok(Datagram { from: SocketAddr::from((packet.from, udp.from)), to, bytes: udp.bytes })
    }

    #[inline]
    fn listener(&self, ip: Ipv6Addr, port: u16) -> Option<ArrivedAt> {
        if (ip, port) == (self.link.own, self.config.own.port()) {
            return Some(ArrivedAt::Own);
        }
        let group =
            self.config.groups.iter().find(|(_, group)| (*group.ip(), group.port()) == (ip, port));
        group.map(|&(index, _)| ArrivedAt::Group(index))
    }

    fn is_own(&self, address: Ipv6Addr) -> bool {
        !self.is_tentative() && (address == self.link.own || address == self.link_local)
    }

    #[cold]
    fn on_icmp(&mut self, now: Instant, from_mac: MacAddress, packet: &Packet<'_>) -> StackEvent {
        let is_unicast = self.is_own(packet.to);
        if !is_unicast
            && packet.to != ALL_NODES
            && self.config.joined().all(|group| group != packet.to)
        {
            return StackEvent::OtherAddress;
        }
        let (kind, code, body) = match packet.icmp() {
            Ok(message) => message,
            Err(event) => return event,
        };
        match kind {
            SOLICITATION | ADVERTISEMENT => match Discovery::parse(packet, kind, code, body) {
                None => StackEvent::ArpIgnored,
                Some(message) if kind == SOLICITATION => {
                    self.on_solicitation(now, (packet.from, from_mac), message)
                }
                Some(message) => self.on_advertisement(now, from_mac, message),
            },
            mld::QUERY => mld::query(packet, body).map_or(StackEvent::OtherIgmp, |query| {
                self.membership.take(now, query);
                StackEvent::IgmpQuery
            }),
            mld::REPORT_V1 | mld::DONE_V1 | mld::REPORT_V2 => StackEvent::OtherIgmp,
            ECHO if is_unicast && code == 0 && body.len() >= 4 && !packet.from.is_unspecified() => {
                if !self.echoes.may_answer(now) {
                    return StackEvent::EchoRefused;
                }
                let (from, to, kind, body) = (packet.to, packet.from, ECHO_REPLY, [&[][..], body]);
                let reply = Message {
                    from,
                    to,
                    to_mac: from_mac,
                    hops: TTL,
                    has_router_alert: false,
                    kind,
                    body,
                };
                if reply.queue(&mut self.outbox) {
                    StackEvent::Echo
                } else {
                    StackEvent::OwnDropped
                }
            }
            UNREACHABLE => StackEvent::Unreachable,
            TOO_BIG => {
                if let Some(paths) = self.paths.as_ref().filter(|_| is_unicast) {
                    paths.report(now, self.config.own.into(), body);
                }
                StackEvent::TooLongOnWay
            }
            _ => StackEvent::OtherIcmp,
        }
    }

    fn on_solicitation(
        &mut self,
        now: Instant,
        (from, from_mac): (Ipv6Addr, MacAddress),
        message: Discovery,
    ) -> StackEvent {
        let mac = message.mac.unwrap_or(from_mac);
        // Another host's probe is a conflict only while this one probes too (RFC 4862, 5.4.3).
        let is_rival =
            self.is_tentative() && from.is_unspecified() && message.target == self.link.own;
        if from == self.link.own || is_rival {
            return self.on_duplicate(now, mac);
        }
        if !self.is_own(message.target) {
            return StackEvent::ArpIgnored;
        }
        // The answer to a probe goes to all nodes, and shows that the address is in use.
        let to = (!from.is_unspecified()).then_some((from, mac));
        if let Some(sender) = to.filter(|_| message.mac.is_some() && self.link.is_neighbour(from)) {
            self.neighbours.told(now, sender, (true, false), &mut self.counters);
        }
        let sent = advertise(message.target, to, &mut self.outbox);
        if sent { StackEvent::ArpRequest } else { StackEvent::OwnDropped }
    }

    fn on_advertisement(
        &mut self,
        now: Instant,
        from_mac: MacAddress,
        message: Discovery,
    ) -> StackEvent {
        // The answer to a unicast solicitation may omit the address.
        let (target, mac) = (message.target, message.mac.unwrap_or(from_mac));
        if target == self.link.own {
            return self.on_duplicate(now, mac);
        }
        let Discovery { is_solicited, overrides, .. } = message;
        let is_told = (is_solicited || overrides)
            && self.link.is_neighbour(target)
            && self.neighbours.told(
                now,
                (target, mac),
                (is_solicited, is_solicited),
                &mut self.counters,
            );
        if is_told { StackEvent::ArpHeard } else { StackEvent::ArpIgnored }
    }

    fn on_duplicate(&mut self, now: Instant, mac: MacAddress) -> StackEvent {
        self.announcements.conflict(now, mac);
        StackEvent::DuplicateAddress
    }
}
