//! Writes the Ethernet, VLAN, IPv6 and UDP headers of outgoing packets.

use core::net::{Ipv6Addr, SocketAddrV6};

use zerocopy::byteorder::network_endian::U16;
use zerocopy::{FromBytes, IntoBytes};

use super::config::{Config, Link};
use super::packet::{HEADER_LEN, Header, is_one_host, pseudo_header};
use crate::backend::Instant;
use crate::net::addressing::TTL;
use crate::net::held::Held;
use crate::net::table::TableReader;
use crate::net::wire::{
    ETHERNET_LEN, Ethernet, PROTOCOL_UDP, TYPE_IPV6, TYPE_VLAN, UDP_LEN, Udp, VLAN_LEN, Vlan,
};
use crate::net::{AddressingCounters, AddressingEvent, MacAddress, Payload, Refused, Sum};

pub(super) const IP_AND_UDP_LEN: usize = HEADER_LEN + UDP_LEN;

/// The maximum length of all headers, including a VLAN tag.
pub const HEADERS_MAX: usize = ETHERNET_LEN + VLAN_LEN + IP_AND_UDP_LEN;

/// Writes the headers for one sending thread. The methods are those of the [IPv4 type](crate::net::Addressing).
#[derive(Debug)]
pub struct Addressing {
    neighbours: TableReader<Ipv6Addr>,
    link: Link,
    template: Template,
    held: Held<Ipv6Addr>,
    counters: AddressingCounters,
}

/// All headers, without the destination, lengths and checksum.
#[derive(Clone, Copy, Debug)]
pub(in crate::net) struct Template {
    bytes: [u8; HEADERS_MAX],
    /// Where the IPv6 header begins.
    ip_at: usize,
    /// The sum of the pseudo-header and the UDP header, without the destination and lengths.
    sum: Sum,
    multicast_hops: u8,
    payload_max: usize,
}

impl Addressing {
    pub(super) fn new(config: &Config, link: Link, neighbours: TableReader<Ipv6Addr>) -> Self {
        Self {
            neighbours,
            link,
            template: Template::new(config),
            held: Held::new(config.payload_max(), config.hold_for),
            counters: AddressingCounters::default(),
        }
    }

    /// Computes the length and sum of a payload. If it exceeds the MTU, counts `packets` refusals and returns `None`.
    #[must_use]
    pub fn payload(&mut self, head: &[u8], tail: &[u8], packets: usize) -> Option<Payload> {
        let payload = self.template.payload(head, tail);
        if payload.is_none() {
            (0..packets).for_each(|_| self.counters.count(AddressingEvent::TooLong));
        }
        payload
    }

    /// Writes the headers for one packet to the start of `out`, and returns their length.
    ///
    /// # Errors
    ///
    /// Fails if the destination is unreachable, or its next hop is not resolved yet.
    #[inline]
    pub fn write(
        &mut self,
        to: SocketAddrV6,
        payload: Payload,
        out: &mut [u8; HEADERS_MAX],
    ) -> Result<usize, Refused> {
        let mac = self.next_hop(to).and_then(|hop| match hop.is_multicast() {
            true => Ok(MacAddress::of_ipv6_group(hop)),
            false => self.neighbours.find(hop).ok_or(AddressingEvent::Unresolved),
        });
        self.counters.count(mac.err().unwrap_or(AddressingEvent::Addressed));
        match mac {
            Ok(mac) => Ok(self.template.write(mac, (*to.ip(), to.port()), payload, out)),
            Err(AddressingEvent::Unresolved) => Err(Refused::Unresolved),
            Err(_) => Err(Refused::Unreachable),
        }
    }

    /// Holds a packet whose next hop is unresolved, and requests its resolution. Returns false if the queue is full.
    #[must_use]
    pub fn hold(&mut self, now: Instant, to: SocketAddrV6, head: &[u8], tail: &[u8]) -> bool {
        let hop = self.next_hop(to);
        if hop == Err(AddressingEvent::NoRoute) {
            self.link.routes.report_unrouted((*to.ip()).into(), head);
        }
        let Some(hop) = hop.ok().filter(|hop| !hop.is_multicast()) else {
            return false;
        };
        let addresses = (None, (*to.ip(), to.port()));
        let is_held = self.held.keep(now, (hop, &self.neighbours), addresses, head, tail).is_some();
        if !is_held {
            self.counters.count(AddressingEvent::HeldFull);
        }
        is_held
    }

    /// Calls `emit` for each held packet whose next hop is now resolved, and drops those that have expired.
    pub fn release(&mut self, now: Instant, emit: &mut dyn FnMut(&[u8])) {
        let Self { neighbours, template, held, counters, .. } = self;
        held.release(now, neighbours, counters, |mac, packet| {
            let mut headers = [0; HEADERS_MAX];
            let len = template.write(mac, packet.to, Payload::of(packet.payload()), &mut headers);
            emit(packet.frame(&headers[..len]));
        });
    }

    /// The number of held packets.
    #[must_use]
    pub fn held(&self) -> usize {
        self.held.len()
    }

    /// The maximum payload of one packet, in bytes.
    #[must_use]
    pub fn payload_max(&self) -> usize {
        self.template.payload_max
    }

    /// The counters for outgoing packets.
    #[must_use]
    pub fn counters(&self) -> AddressingCounters {
        self.counters
    }

    /// A multicast group is its own next hop.
    #[inline]
    fn next_hop(&self, to: SocketAddrV6) -> Result<Ipv6Addr, AddressingEvent> {
        let ip = *to.ip();
        if to.port() == 0 || ip == self.link.own || !(ip.is_multicast() || is_one_host(ip)) {
            Err(AddressingEvent::BadDestination)
        } else if ip.is_multicast() {
            Ok(ip)
        } else {
            self.link.next_hop(ip).ok_or(AddressingEvent::NoRoute)
        }
    }
}

impl Template {
    pub(in crate::net) fn new(config: &Config) -> Self {
        let kind = if config.vlan.is_some() { TYPE_VLAN } else { TYPE_IPV6 };
        let ethernet = Ethernet { to: MacAddress::NOBODY, from: config.mac, kind: U16::new(kind) };
        let vlan = config.vlan.map(|vlan| Vlan { tag: U16::new(vlan), kind: U16::new(TYPE_IPV6) });
        let tag = vlan.as_ref().map_or(&[][..], IntoBytes::as_bytes);
        let (own, port) = (*config.own.ip(), config.own.port());
        let ip = Header::new(own, Ipv6Addr::UNSPECIFIED, PROTOCOL_UDP, TTL, 0);
        let headers = [ethernet.as_bytes(), tag, ip.as_bytes(), &port.to_be_bytes()].concat();
        let mut bytes = [0; HEADERS_MAX];
        bytes[..headers.len()].copy_from_slice(&headers);
        Self {
            bytes,
            ip_at: ETHERNET_LEN + tag.len(),
            sum: pseudo_header(own, Ipv6Addr::UNSPECIFIED, PROTOCOL_UDP, 0).and_word(port),
            multicast_hops: config.multicast_hops,
            payload_max: config.payload_max(),
        }
    }

    /// Computes a payload's length and sum. Returns `None` if it exceeds the MTU.
    #[inline]
    pub(in crate::net) fn payload(&self, head: &[u8], tail: &[u8]) -> Option<Payload> {
        let len = head.len() + tail.len();
        (len <= self.payload_max).then(|| Payload::new(len, Sum::of_both(head, tail)))
    }

    /// Writes the headers of a datagram, and returns their length.
    #[inline]
    pub(in crate::net) fn write(
        &self,
        mac: MacAddress,
        (to, port): (Ipv6Addr, u16),
        payload: Payload,
        out: &mut [u8; HEADERS_MAX],
    ) -> usize {
        *out = self.bytes;
        out[..6].copy_from_slice(&mac.0);
        let parts = Header::mut_from_prefix(&mut out[self.ip_at..]).ok();
        let parts = parts.and_then(|(ip, rest)| Some((ip, Udp::mut_from_prefix(rest).ok()?.0)));
        let Some((ip, udp)) = parts else { unreachable!("all headers fit in HEADERS_MAX") };
        (ip.to, ip.payload_len) = (to.octets(), U16::new(payload.len));
        if to.is_multicast() {
            ip.hops = self.multicast_hops;
        }
        // The length appears in both the pseudo-header and the header.
        let headers = self
            .sum
            .and(Sum::of(&ip.to))
            .and_word(port)
            .and_word(payload.len)
            .and_word(payload.len);
        udp.checksum = U16::new(headers.and(payload.sum).udp_checksum());
        (udp.to, udp.len) = (U16::new(port), U16::new(payload.len));
        self.ip_at + IP_AND_UDP_LEN
    }
}
