//! Writes the Ethernet, VLAN, IPv4 and UDP headers of outgoing packets.
//!
//! A `Template` holds the fields and partial checksums that do not depend on the destination port or the payload. Each
//! sending thread caches one for each recent destination host, until the neighbour table changes. A payload's length and
//! sum are computed once for all its destinations ([`Addressing::payload`]). Each destination then costs a copy of 42 or
//! 46 bytes, and two sums of a few words.
//!
//! A packet whose next hop is unresolved can be held until ARP resolves it ([`Addressing::hold`]), as kernels do. So
//! the first packet to a neighbour is not lost. Each sending thread holds its own packets in preallocated memory, and
//! asks the stack's thread to resolve the address.

use core::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use super::MacAddress;
use super::checksum::Sum;
use super::config::{StackConfig, Subnet, is_one_host};
use super::counters::{AddressingCounters, AddressingEvent};
use super::held::Held;
use super::table::TableReader;
use super::template::Template;
use super::wire::{ETHERNET_LEN, IPV4_LEN, UDP_LEN, VLAN_LEN};
use crate::backend::Instant;

/// The maximum length of all headers, including a VLAN tag.
pub const HEADERS_MAX: usize = ETHERNET_LEN + VLAN_LEN + IPV4_LEN + UDP_LEN;

/// The length of the IPv4 header in outgoing packets. Checksum offload needs it.
pub const IPV4_HEADER_LEN: usize = IPV4_LEN;

/// Time to live of unicast packets (RFC 1700).
pub(super) const TTL: u8 = 64;

/// The number of cached templates. All hosts of a /22 fit.
const CACHED: usize = 1_024;

/// The transmit offloads that the device performs.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Offload {
    /// The device computes the IPv4 header checksum. The field is set to zero.
    pub ipv4: bool,
    /// The device computes the UDP checksum. The field is set to the uncomplemented pseudo-header sum.
    pub udp: bool,
    /// The device inserts the VLAN tag, so the headers omit it.
    pub vlan: bool,
}

/// The length and partial checksum of a payload.
#[derive(Clone, Copy, Debug)]
pub struct Payload {
    /// The length, including the UDP header.
    pub(super) len: u16,
    /// The payload's sum, or zero with checksum offload.
    pub(super) sum: Sum,
}

/// The reason why no headers were written for a packet. Each refusal is counted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Refused {
    /// The next hop is not resolved yet. [`Addressing::hold`] can hold the packet.
    Unresolved,
    /// The destination has no route, or it is IPv6, a broadcast, this host or port 0.
    Unreachable,
}

/// The template for one destination host. It fills one cache line.
#[derive(Clone, Copy, Debug)]
#[repr(align(64))]
struct Cached {
    template: Template,
    /// The generation of the neighbour table for which the template is valid. Zero for none.
    generation: u64,
}

const _: () = assert!(size_of::<Cached>() == 64);

/// Writes the headers for one sending thread.
#[derive(Debug)]
pub struct Addressing {
    neighbours: TableReader<Ipv4Addr>,
    subnet: Subnet,
    unicast: Template,
    multicast: Template,
    /// The unicast template for held packets, which use no offloads.
    in_software: Template,
    /// Indexed by the low bits of the host's address.
    cache: Box<[Cached; CACHED]>,
    offload: Offload,
    payload_max: usize,
    held: Held<Ipv4Addr>,
    counters: AddressingCounters,
}

impl Addressing {
    pub(super) fn new(
        config: &StackConfig,
        subnet: Subnet,
        neighbours: TableReader<Ipv4Addr>,
        offload: Offload,
    ) -> Self {
        let unicast = Template::new(config, offload, TTL);
        Self {
            neighbours,
            subnet,
            unicast,
            cache: Box::new([Cached { template: unicast, generation: 0 }; CACHED]),
            multicast: Template::new(config, offload, config.multicast_ttl),
            in_software: Template::new(config, Offload::default(), TTL),
            offload,
            payload_max: config.payload_max(),
            held: Held::new(config.payload_max(), config.hold_for),
            counters: AddressingCounters::default(),
        }
    }

    /// Computes the length of a payload that consists of `head` and `tail`, and its sum unless that is offloaded.
    ///
    /// Returns `None` if it is longer than [`StackConfig::payload_max`]. In that case `packets`, the number of
    /// destinations, is added to the count of [`AddressingEvent::TooLong`].
    #[inline]
    #[must_use]
    pub fn payload(&mut self, head: &[u8], tail: &[u8], packets: usize) -> Option<Payload> {
        let payload = self.measure(head, tail);
        if payload.is_none() {
            for _ in 0..packets {
                self.counters.count(AddressingEvent::TooLong);
            }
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
        to: SocketAddr,
        payload: Payload,
        out: &mut [u8; HEADERS_MAX],
    ) -> Result<usize, Refused> {
        self.write_as(None, to, payload, out)
    }

    /// Like [`Self::write`], but `from` overrides the source address and port. A middlebox forwards datagrams with
    /// this.
    ///
    /// # Errors
    ///
    /// See [`Self::write`].
    #[inline(always)]
    pub fn write_as(
        &mut self,
        from: Option<SocketAddrV4>,
        to: SocketAddr,
        payload: Payload,
        out: &mut [u8; HEADERS_MAX],
    ) -> Result<usize, Refused> {
        if let (None, SocketAddr::V4(to)) = (from, to)
            && let Some(template) = self.template_for(to)
        {
            let len = template.write_to_port(to.port(), payload, out);
            self.counters.count(AddressingEvent::Addressed);
            return Ok(len);
        }
        self.write_general(from, to, payload, out)
    }

    /// Writes a whole frame, and returns its length. For a short payload, this is cheaper than [`Self::payload`],
    /// [`Self::write`] and a copy. The payload must not exceed [`Self::payload_max`].
    ///
    /// Returns `None` and counts nothing if [`Self::write`] would refuse the destination, or if `out` is too short.
    #[cfg_attr(not(feature = "dpdk"), allow(dead_code, reason = "only DPDK uses it"))]
    #[inline(always)]
    pub(crate) fn write_frame(
        &mut self,
        to: SocketAddrV4,
        payload: [&[u8]; 2],
        out: &mut [u8],
    ) -> Option<usize> {
        let len = self.template_for(to)?.write_frame(to.port(), payload, out)?;
        self.counters.count(AddressingEvent::Addressed);
        Some(len)
    }

    /// The template for a destination that is valid and resolved.
    #[inline(always)]
    fn template_for(&mut self, to: SocketAddrV4) -> Option<&Template> {
        let (ip, generation) = (*to.ip(), self.neighbours.generation());
        let place = ip.to_bits() as usize % CACHED;
        if to.port() == 0 {
            return None;
        }
        let cached = &self.cache[place];
        if cached.generation != generation || cached.template.host() != ip {
            self.cache_template(place, ip, generation)?;
        }
        Some(&self.cache[place].template)
    }

    #[cold]
    #[inline(never)]
    fn cache_template(&mut self, place: usize, ip: Ipv4Addr, generation: u64) -> Option<()> {
        let template = if is_one_host(ip) {
            // The table has neither this host nor a broadcast address, so a hit needs no check for them.
            self.unicast.towards(self.neighbours.find(self.subnet.next_hop(ip)?)?, ip)
        } else {
            self.multicast.towards(ip.is_multicast().then(|| MacAddress::of_group(ip))?, ip)
        };
        self.cache[place] = Cached { template, generation };
        Some(())
    }

    /// Like [`Self::write_as`], also for other sources and refusals.
    #[inline(never)]
    fn write_general(
        &mut self,
        from: Option<SocketAddrV4>,
        to: SocketAddr,
        payload: Payload,
        out: &mut [u8; HEADERS_MAX],
    ) -> Result<usize, Refused> {
        match self.next_hop(to) {
            Ok(Hop::Known(mac, to)) => {
                self.counters.count(AddressingEvent::Addressed);
                let template = if mac.is_group() { &self.multicast } else { &self.unicast };
                Ok(match from {
                    None => template.write(mac, &to, payload, out),
                    Some(from) => template.of(from).write(mac, &to, payload, out),
                })
            }
            Ok(Hop::Unknown(_)) => {
                self.counters.count(AddressingEvent::Unresolved);
                Err(Refused::Unresolved)
            }
            Err(event) => {
                self.counters.count(event);
                Err(Refused::Unreachable)
            }
        }
    }

    /// Holds a packet that [`Self::write`] refused as [`Refused::Unresolved`], and requests ARP resolution of its next
    /// hop. Returns false if the queue is full. It holds eight packets per next hop, and 32 in total.
    ///
    /// An unreachable packet is not held. If it has no route, it is reported to [`Unrouted`](super::Unrouted).
    #[must_use]
    pub fn hold(&mut self, now: Instant, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        self.hold_as(now, (None, to), head, tail)
    }

    /// Like [`Self::hold`], for a packet that [`Self::write_as`] refused.
    #[must_use]
    pub fn hold_as(
        &mut self,
        now: Instant,
        (from, to): (Option<SocketAddrV4>, SocketAddr),
        head: &[u8],
        tail: &[u8],
    ) -> bool {
        let hop = match self.next_hop(to) {
            Ok(Hop::Unknown(hop)) => hop,
            // A multicast address needs no resolution.
            Ok(Hop::Known(mac, _)) if mac.is_group() => return false,
            // Resolved in the meantime. The next `release` sends it.
            Ok(Hop::Known(_, to)) => self.subnet.next_hop(*to.ip()).unwrap_or(*to.ip()),
            Err(AddressingEvent::NoRoute) => {
                self.subnet.routes.report_unrouted(to.ip(), head);
                return false;
            }
            Err(_) => return false,
        };
        let SocketAddr::V4(to) = to else { return false };
        let addresses = (from, (*to.ip(), to.port()));
        let is_held = self.held.keep(now, (hop, &self.neighbours), addresses, head, tail).is_some();
        if !is_held {
            self.counters.count(AddressingEvent::HeldFull);
        }
        is_held
    }

    /// Calls `emit` for each held packet whose next hop is now resolved, and drops those that have expired. The frames
    /// are complete, with checksums and VLAN tag. Returns at once if no packet is held.
    pub fn release(&mut self, now: Instant, emit: &mut dyn FnMut(&[u8])) {
        if self.held.is_empty() {
            return;
        }
        let Self { neighbours, in_software, held, counters, .. } = self;
        held.release(now, neighbours, counters, |mac, packet| {
            let (to, payload) =
                (SocketAddrV4::new(packet.to.0, packet.to.1), Payload::of(packet.payload()));
            let mut headers = [0; HEADERS_MAX];
            let template = packet.from.map_or(*in_software, |from| in_software.of(from));
            let len = template.write(mac, &to, payload, &mut headers);
            emit(packet.frame(&headers[..len]));
        });
    }

    /// The time at which the first held packet expires. [`Self::release`] may have packets to send before that.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.held.deadline()
    }

    /// The number of held packets.
    #[must_use]
    pub fn held(&self) -> usize {
        self.held.len()
    }

    /// The length of the Ethernet header that [`Self::write`] writes, including any VLAN tag. Checksum offload needs
    /// it.
    #[must_use]
    pub fn ethernet_len(&self) -> usize {
        self.unicast.ethernet_len()
    }

    /// The maximum payload of one packet, in bytes.
    #[must_use]
    pub fn payload_max(&self) -> usize {
        self.payload_max
    }

    /// The counters for outgoing packets.
    #[must_use]
    pub fn counters(&self) -> AddressingCounters {
        self.counters
    }

    #[inline]
    fn measure(&self, head: &[u8], tail: &[u8]) -> Option<Payload> {
        let len = head.len() + tail.len();
        if len > self.payload_max {
            return None;
        }
        let sum = if self.offload.udp { Sum::ZERO } else { Sum::of_both(head, tail) };
        Some(Payload::new(len, sum))
    }

    fn next_hop(&self, to: SocketAddr) -> Result<Hop, AddressingEvent> {
        let SocketAddr::V4(to) = to else { return Err(AddressingEvent::BadDestination) };
        let ip = *to.ip();
        if to.port() == 0 {
            return Err(AddressingEvent::BadDestination);
        }
        if ip.is_multicast() {
            return Ok(Hop::Known(MacAddress::of_group(ip), to));
        }
        if !is_one_host(ip) || ip == self.subnet.own || self.subnet.is_broadcast(ip) {
            return Err(AddressingEvent::BadDestination);
        }
        let hop = self.subnet.next_hop(ip).ok_or(AddressingEvent::NoRoute)?;
        Ok(self.neighbours.find(hop).map_or(Hop::Unknown(hop), |mac| Hop::Known(mac, to)))
    }
}

impl Payload {
    pub(super) fn of(bytes: &[u8]) -> Self {
        Self::new(bytes.len(), Sum::of(bytes))
    }

    pub(super) fn new(len: usize, sum: Sum) -> Self {
        Self { len: Self::udp_len(len), sum }
    }

    /// The length of a payload with the UDP header.
    #[inline(always)]
    #[expect(clippy::cast_possible_truncation, reason = "the MTU limits it")]
    pub(super) fn udp_len(len: usize) -> u16 {
        len.wrapping_add(UDP_LEN) as u16
    }
}

/// The result of a next-hop lookup.
enum Hop {
    Known(MacAddress, SocketAddrV4),
    Unknown(Ipv4Addr),
}

#[cfg(test)]
mod tests;
