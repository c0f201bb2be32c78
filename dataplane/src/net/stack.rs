//! The stack of one interface. It turns frames into datagrams, and generates ARP, ICMP and IGMP frames.

mod fast_path;

use core::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use self::fast_path::Expected;
use super::MacAddress;
use super::addressing::{Addressing, Offload};
use super::announce::{Announcements, Due, Duplicate};
use super::checksum::Sum;
use super::config::{ConfigError, StackConfig, Subnet};
use super::counters::{StackCounters, StackEvent};
use super::echo::Echoes;
use super::igmp::ALL_HOSTS;
use super::membership::{Membership, Query};
use super::neighbours::Neighbours;
use super::outbox::{ArpOperation, Outbox};
use super::paths::NarrowPaths;
use super::receive::{ArpPacket, DeviceSays, Frame, Kind, Packet, Protocol, UdpPacket};
use super::routes::Routes;
use super::table::NeighbourReader;
use crate::backend::{ArrivedAt, Instant};

/// A UDP packet for this node. Its payload is a slice of the frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Datagram<'a> {
    /// The source address.
    pub from: SocketAddr,
    /// The local address that the packet was sent to.
    pub to: ArrivedAt,
    /// UDP payload.
    pub bytes: &'a [u8],
}

/// The network stack of one interface. It does no I/O and reads no clock.
#[derive(Debug)]
pub struct Stack {
    config: StackConfig,
    subnet: Subnet,
    expected: Expected,
    /// Before this time, [`Self::poll`] has work only if a sender asks. Any other change resets it.
    quiet_until: Instant,
    neighbours: Neighbours<Ipv4Addr>,
    announcements: Announcements,
    membership: Membership<Ipv4Addr>,
    echoes: Echoes,
    outbox: Outbox,
    counters: StackCounters,
    paths: Option<NarrowPaths>,
}

impl Stack {
    /// Creates a stack. The first [`Self::poll`] announces its address and joins its groups.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] names the invalid value.
    pub fn new(config: StackConfig, now: Instant) -> Result<Self, ConfigError> {
        config.check()?;
        let own = *config.own.ip();
        let groups = config.groups.iter().map(|group| *group.ip()).filter(Ipv4Addr::is_multicast);
        Ok(Self {
            neighbours: Neighbours::new(own, config.prefix, config.gateway),
            announcements: Announcements::new(now),
            membership: Membership::new(own, groups, config.igmp, now),
            echoes: Echoes::new(own, now),
            outbox: Outbox::new(config.mac, config.mtu, config.vlan),
            counters: StackCounters::default(),
            paths: None,
            subnet: config.subnet(),
            expected: Expected::new(&config),
            quiet_until: Instant::ZERO,
            config,
        })
    }

    /// Creates a header writer for one sending thread, on a device with these offloads. Any number of threads may have
    /// one.
    #[must_use]
    pub fn addressing(&self, offload: Offload) -> Addressing {
        Addressing::new(&self.config, self.subnet.clone(), self.neighbours.reader(), offload)
    }

    /// Returns read access to the neighbour table, for a sending thread.
    #[must_use]
    pub fn neighbours(&self) -> NeighbourReader {
        NeighbourReader(self.neighbours.reader())
    }

    /// Processes a received frame without its check sequence, and returns its datagram if that is for this node. Other
    /// frames are handled internally or dropped, and are counted. Replies are sent by the next [`Self::poll`].
    #[inline]
    pub fn take<'a>(
        &mut self,
        now: Instant,
        frame: &'a [u8],
        device: DeviceSays,
    ) -> Option<Datagram<'a>> {
        if let Some(datagram) = self.recognize(frame, device) {
            self.count_recognized(1);
            return Some(datagram);
        }
        self.take_general(now, frame, device)
    }

    /// Counts the datagrams that a caller got from the fast path.
    #[inline]
    pub(crate) fn count_recognized(&mut self, datagrams: usize) {
        self.counters.count_datagrams(datagrams as u64);
    }

    /// Like [`Self::take`], without the fast path.
    #[inline]
    pub(crate) fn take_general<'a>(
        &mut self,
        now: Instant,
        frame: &'a [u8],
        device: DeviceSays,
    ) -> Option<Datagram<'a>> {
        self.quiet_until = Instant::ZERO;
        match self.sort(now, frame, device) {
            Ok(datagram) => {
                self.counters.count(StackEvent::Datagram);
                Some(datagram)
            }
            Err(event) => {
                self.counters.count(event);
                None
            }
        }
    }

    /// Calls `emit` for each control frame that is due. The frames are complete, with checksums and VLAN tag. If none
    /// is due, this costs one load and one comparison of times.
    #[inline]
    pub fn poll(&mut self, now: Instant, emit: &mut dyn FnMut(&[u8])) {
        if self.is_due(now) {
            self.attend(now, emit);
            self.quiet_until = self.deadline();
        }
    }

    /// Whether [`Self::poll`] may have work.
    #[inline]
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        now >= self.quiet_until || self.neighbours.is_asked()
    }

    fn attend(&mut self, now: Instant, emit: &mut dyn FnMut(&[u8])) {
        if !self.is_tentative() {
            self.neighbours.poll(now, &mut self.outbox, &mut self.counters);
        }
        if let Some(due) = self.announcements.take_due(now) {
            self.announce(due);
        }
        if self.membership.deadline().is_some_and(|due| due <= now) {
            let reports = self.membership.poll(now, &mut self.outbox);
            self.counters.count_reports(reports);
        }
        self.outbox.drain(emit);
    }

    /// The time at which [`Self::poll`] next has work. A received frame or an unresolved next hop can cause work
    /// earlier.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        if !self.outbox.is_empty() {
            return Instant::ZERO;
        }
        let neighbours = self.neighbours.deadline().filter(|_| !self.is_tentative());
        let due = [neighbours, self.announcements.deadline(), self.membership.deadline()];
        due.into_iter().flatten().min().unwrap_or(Instant::MAX)
    }

    /// Makes the address tentative: the stack only probes for another owner, until none objects. The probes start at
    /// `at`, and again at each [`Self::link_up`]. Call this before the first [`Self::poll`].
    pub fn probe_address(&mut self, at: Instant) {
        self.announcements.probe(at);
        self.neighbours.doubt_all();
        self.quiet_until = Instant::ZERO;
    }

    /// Whether the address is not in use yet. See [`Self::probe_address`].
    #[must_use]
    pub fn is_tentative(&self) -> bool {
        self.announcements.is_tentative()
    }

    /// Replaces the addresses that other hosts cannot evict from the neighbour table. At most 63 count.
    pub fn pin(&mut self, addresses: impl Iterator<Item = Ipv4Addr>) {
        self.neighbours.pin(addresses);
    }

    /// Sets further routes. Call this before [`Self::addressing`].
    pub fn set_routes(&mut self, routes: Routes) {
        self.subnet.set_routes(routes);
    }

    /// Records the destinations of too long packets in `paths`, from now on.
    pub fn discover_paths(&mut self, paths: NarrowPaths) {
        self.paths = Some(paths);
    }

    /// Announces the address and the group memberships again. Call this when the link comes up.
    pub fn link_up(&mut self, now: Instant) {
        self.announcements.again(now);
        self.membership.join_again(now);
        self.quiet_until = Instant::ZERO;
    }

    /// Emits the pending control frames, and then the IGMP messages that leave the groups. Call this last.
    pub fn leave(&mut self, now: Instant, emit: &mut dyn FnMut(&[u8])) {
        self.outbox.drain(emit);
        let reports = self.membership.leave(now, &mut self.outbox);
        self.counters.count_reports(reports);
        self.outbox.drain(emit);
    }

    /// The MAC address of the last host that claimed this node's IP address. Report it to the operator.
    #[must_use]
    pub fn duplicate(&self) -> Option<MacAddress> {
        self.announcements.duplicate.get()
    }

    /// [`Self::duplicate`] for another thread.
    #[must_use]
    pub fn watch_duplicate(&self) -> Duplicate {
        self.announcements.duplicate.clone()
    }

    /// The validated configuration.
    #[must_use]
    pub fn config(&self) -> &StackConfig {
        &self.config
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
        bytes: &'a [u8],
        device: DeviceSays,
    ) -> Result<Datagram<'a>, StackEvent> {
        let frame = Frame::parse(bytes, device.vlan, self.config.vlan)?;
        if *frame.from == self.config.mac {
            return Err(StackEvent::Echoed);
        }
        if !frame.from.is_one_interface() {
            return Err(StackEvent::BadSource);
        }
        match frame.kind {
            Kind::Ipv4 => self.on_ipv4(now, &frame, device),
            Kind::Arp => Err(self.on_arp(now, &frame)),
        }
    }

    #[inline]
    fn on_ipv4<'a>(
        &mut self,
        now: Instant,
        frame: &Frame<'a>,
        device: DeviceSays,
    ) -> Result<Datagram<'a>, StackEvent> {
        // Check this first. On a hub or a flooding switch, most frames are for other hosts.
        let is_ours = *frame.to == self.config.mac;
        if !is_ours && (!frame.to.is_group() || *frame.to == MacAddress::BROADCAST) {
            return Err(StackEvent::WrongMac);
        }
        let packet = Packet::parse(frame.payload, device.ipv4)?;
        // B4: a cached sender has already passed this check.
        let agreed = self.neighbours.agrees((packet.from, *frame.from));
        if !agreed && (packet.from == self.subnet.own || self.subnet.is_broadcast(packet.from)) {
            return Err(StackEvent::BadSource);
        }
        // A multicast packet may arrive at our unicast MAC address, because some switches convert multicast to unicast.
        // A unicast packet must not arrive at a multicast MAC address (RFC 1122, 3.3.6).
        let is_groups = packet.to.is_multicast() && *frame.to == MacAddress::of_group(packet.to);
        if !is_ours && !is_groups {
            return Err(StackEvent::WrongMac);
        }
        match packet.protocol {
            Protocol::Udp => self.on_udp(now, (*frame.from, agreed), &packet, device),
            Protocol::Icmp => Err(self.on_icmp(now, *frame.from, &packet)),
            Protocol::Igmp => Err(self.on_igmp(now, &packet)),
        }
    }

    #[inline]
    fn on_udp<'a>(
        &mut self,
        now: Instant,
        (from_mac, agreed): (MacAddress, bool),
        packet: &Packet<'a>,
        device: DeviceSays,
    ) -> Result<Datagram<'a>, StackEvent> {
        // No sender is cached while the address is tentative.
        if !self.is_our_address(packet.to) || (!agreed && self.is_tentative()) {
            return Err(StackEvent::OtherAddress);
        }
        let udp = UdpPacket::parse(packet, device.udp)?;
        let to = SocketAddrV4::new(packet.to, udp.to);
        let to = self.listener(to).ok_or(StackEvent::OtherPort)?;
        if !agreed && self.subnet.is_neighbour(packet.from) {
            let Self { neighbours, outbox, counters, .. } = self;
            if self.config.hears_senders {
                neighbours.heard(now, (packet.from, from_mac), counters);
            } else {
                // Start resolving the sender before the reply is sent.
                neighbours.resolve(now, packet.from, outbox, counters);
            }
        } else if !agreed {
            self.neighbours.agree((packet.from, from_mac));
        }
        let from = SocketAddr::V4(SocketAddrV4::new(packet.from, udp.from));
        Ok(Datagram { from, to, bytes: udp.bytes })
    }

    fn on_icmp(&mut self, now: Instant, from_mac: MacAddress, packet: &Packet<'_>) -> StackEvent {
        if packet.to != *self.config.own.ip() || self.is_tentative() {
            return StackEvent::OtherAddress;
        }
        if !Sum::of(packet.payload).is_intact() {
            return StackEvent::BadChecksum;
        }
        let from = (packet.from, from_mac);
        let event = self.echoes.take(now, from, packet.payload, &mut self.outbox);
        if let (StackEvent::TooLongOnWay, Some(paths), [_, _, _, _, body @ ..]) =
            (event, &self.paths, packet.payload)
        {
            paths.report(now, self.config.own.into(), body);
        }
        event
    }

    /// Queries go to all hosts, or to the group that they are about (RFC 3376, 4.1.12).
    fn on_igmp(&mut self, now: Instant, packet: &Packet<'_>) -> StackEvent {
        if packet.to != ALL_HOSTS && !self.is_our_address(packet.to) {
            return StackEvent::OtherAddress;
        }
        if !Sum::of(packet.payload).is_intact() {
            return StackEvent::BadChecksum;
        }
        let Some(query) = Query::<Ipv4Addr>::parse(packet.payload) else {
            return StackEvent::OtherIgmp;
        };
        self.membership.take(now, query);
        StackEvent::IgmpQuery
    }

    fn on_arp(&mut self, now: Instant, frame: &Frame<'_>) -> StackEvent {
        let is_ours = *frame.to == self.config.mac;
        if !is_ours && *frame.to != MacAddress::BROADCAST {
            return StackEvent::WrongMac;
        }
        let Some(arp) = ArpPacket::parse(frame.payload) else { return StackEvent::ArpIgnored };
        let own = *self.config.own.ip();
        if arp.sender_mac == self.config.mac {
            return StackEvent::Echoed;
        }
        let for_us = arp.target == own;
        // Another host's probe is a conflict only while this one probes too (RFC 5227, 2.1.1).
        if arp.sender == own || (self.is_tentative() && for_us && arp.sender.is_unspecified()) {
            self.announcements.conflict(now, arp.sender_mac);
            return StackEvent::DuplicateAddress;
        }
        if self.is_tentative() {
            return StackEvent::ArpIgnored;
        }
        let told = self.subnet.is_neighbour(arp.sender)
            && self.neighbours.told(
                now,
                (arp.sender, arp.sender_mac),
                (for_us, arp.is_reply),
                &mut self.counters,
            );
        // An ARP probe has no sender address (RFC 5227, 2.1.1). The reply shows that our address is in use.
        let may_ask = arp.sender.is_unspecified() || told;
        if for_us && !arp.is_reply && may_ask {
            let target = (arp.sender_mac, arp.sender);
            let sent = self.outbox.arp(ArpOperation::Reply, own, target, arp.sender_mac);
            return if sent { StackEvent::ArpRequest } else { StackEvent::OwnDropped };
        }
        if told { StackEvent::ArpHeard } else { StackEvent::ArpIgnored }
    }

    #[inline]
    fn is_our_address(&self, ip: Ipv4Addr) -> bool {
        ip == *self.config.own.ip() || self.config.groups.iter().any(|group| *group.ip() == ip)
    }

    #[inline]
    fn listener(&self, to: SocketAddrV4) -> Option<ArrivedAt> {
        if to == self.config.own {
            return Some(ArrivedAt::Own);
        }
        let place = self.config.groups.iter().position(|&group| group == to)?;
        u8::try_from(place).ok().map(ArrivedAt::Group)
    }

    /// If the outbox is full, the next round still announces the address.
    fn announce(&mut self, due: Due) {
        let (request, own) = (ArpOperation::Request, *self.config.own.ip());
        let ours = (MacAddress::NOBODY, own);
        if due.probe {
            self.outbox.arp(request, Ipv4Addr::UNSPECIFIED, ours, MacAddress::BROADCAST);
        }
        if due.announcement {
            self.outbox.arp(request, own, ours, MacAddress::BROADCAST);
        }
    }
}
