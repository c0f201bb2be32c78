//! The headers of outgoing IPv4 datagrams, with the partial checksums of their constant fields.

use core::net::{Ipv4Addr, SocketAddrV4};

use zerocopy::byteorder::network_endian::{U16, U32};
use zerocopy::{FromBytes as _, IntoBytes as _};

use super::MacAddress;
use super::addressing::{HEADERS_MAX, Offload, Payload};
use super::checksum::{Sum, udp_pseudo_header};
use super::config::StackConfig;
use super::wire::{
    DO_NOT_FRAGMENT, ETHERNET_LEN, Ethernet, IPV4_LEN, IPV4_LEN_U16, Ipv4, Ipv4Udp, PROTOCOL_UDP,
    TYPE_IPV4, TYPE_VLAN, UDP_LEN, Udp, VLAN_LEN, Vlan,
};

/// All headers, without the destination, lengths and checksums.
#[derive(Clone, Copy, Debug)]
pub(super) struct Template {
    ethernet: Ethernet,
    /// Part of the frame only if `is_tagged`.
    vlan: Vlan,
    is_tagged: bool,
    headers: Ipv4Udp,
    offload: Offload,
    /// The folded sum of the IPv4 header.
    ipv4_sum: U16,
    /// The folded sum of the UDP pseudo-header. It includes the source port, unless the checksum is offloaded.
    udp_sum: U16,
}

/// The checksum field of written headers, which still needs the payload's sum.
#[must_use]
struct Unfinished<'a> {
    field: &'a mut U16,
    sum: Sum,
}

impl Template {
    pub(super) fn new(config: &StackConfig, offload: Offload, ttl: u8) -> Self {
        let tag = config.vlan.filter(|_| !offload.vlan);
        let kind = if tag.is_some() { TYPE_VLAN } else { TYPE_IPV4 };
        let ipv4 = Ipv4 {
            version_len: 0x45,
            service: 0,
            len: U16::ZERO,
            // A packet that may not be fragmented needs no ID (RFC 6864).
            identification: U16::ZERO,
            fragment: U16::new(DO_NOT_FRAGMENT),
            ttl,
            protocol: PROTOCOL_UDP,
            checksum: U16::ZERO,
            from: U32::ZERO,
            to: U32::ZERO,
        };
        let udp = Udp { from: U16::ZERO, to: U16::ZERO, len: U16::ZERO, checksum: U16::ZERO };
        let without_source = Self {
            ethernet: Ethernet { to: MacAddress::NOBODY, from: config.mac, kind: U16::new(kind) },
            vlan: Vlan { tag: U16::new(tag.unwrap_or(0)), kind: U16::new(TYPE_IPV4) },
            is_tagged: tag.is_some(),
            headers: Ipv4Udp { ipv4, udp },
            offload,
            ipv4_sum: U16::ZERO,
            udp_sum: U16::ZERO,
        };
        without_source.of(config.own)
    }

    /// A copy of the template with another source address and port.
    pub(super) fn of(&self, from: SocketAddrV4) -> Self {
        let mut headers = self.headers;
        headers.ipv4.from = U32::new(from.ip().to_bits());
        headers.udp.from = U16::new(from.port());
        let pseudo = udp_pseudo_header(*from.ip(), Ipv4Addr::UNSPECIFIED, 0);
        let udp_sum = if self.offload.udp { pseudo } else { pseudo.and_word(from.port()) };
        let ipv4_sum = U16::new(Sum::of(headers.ipv4.as_bytes()).value());
        Self { headers, ipv4_sum, udp_sum: U16::new(udp_sum.value()), ..*self }
    }

    /// The length of the Ethernet header, including any VLAN tag.
    #[inline(always)]
    pub(super) fn ethernet_len(&self) -> usize {
        ETHERNET_LEN + if self.is_tagged { VLAN_LEN } else { 0 }
    }

    /// The length of all headers.
    #[inline(always)]
    fn len(&self) -> usize {
        self.ethernet_len() + IPV4_LEN + UDP_LEN
    }

    /// Writes the headers, and returns their length.
    #[inline(always)]
    pub(super) fn write(
        &self,
        mac: MacAddress,
        to: &SocketAddrV4,
        payload: Payload,
        out: &mut [u8; HEADERS_MAX],
    ) -> usize {
        self.begin(mac, to, payload.len, out).0.into_iter().for_each(|it| it.finish(payload.sum));
        self.len()
    }

    /// Writes the headers and a short payload, and returns their length. Returns `None` if `out` has less than
    /// [`HEADERS_MAX`] bytes besides the payload.
    #[inline(always)]
    pub(super) fn write_frame(
        &self,
        mac: MacAddress,
        to: &SocketAddrV4,
        [head, tail]: [&[u8]; 2],
        out: &mut [u8],
    ) -> Option<usize> {
        let len = head.len() + tail.len();
        let out = out.get_mut(..HEADERS_MAX + len)?;
        let (checksum, for_payload) = self.begin(mac, to, Payload::udp_len(len), out);
        let sum = Sum::of_copies(head, tail, for_payload);
        checksum.into_iter().for_each(|it| it.finish(sum));
        Some(self.len() + len)
    }

    /// Copies the template to `out` and patches it there. Copying a header that was just assembled elsewhere would
    /// stall on its stores. Returns the UDP checksum unless it is offloaded, and the bytes after the headers.
    #[inline(always)]
    fn begin<'a>(
        &self,
        mac: MacAddress,
        to: &SocketAddrV4,
        udp_len: u16,
        out: &'a mut [u8],
    ) -> (Option<Unfinished<'a>>, &'a mut [u8]) {
        out[..ETHERNET_LEN].copy_from_slice(self.ethernet.as_bytes());
        out[..size_of_val(&mac)].copy_from_slice(&mac.0);
        // Without a tag, the IPv4 header overwrites this.
        out[ETHERNET_LEN..][..VLAN_LEN].copy_from_slice(self.vlan.as_bytes());
        let Ok((headers, rest)) = Ipv4Udp::mut_from_prefix(&mut out[self.ethernet_len()..]) else {
            unreachable!("all headers fit in HEADERS_MAX")
        };
        *headers = self.headers;
        let Ipv4Udp { ipv4, udp } = headers;
        // The MTU limits the length.
        let ip_len = udp_len.wrapping_add(IPV4_LEN_U16);
        (ipv4.len, ipv4.to) = (U16::new(ip_len), U32::new(to.ip().to_bits()));
        (udp.len, udp.to) = (U16::new(udp_len), U16::new(to.port()));
        let destination = Sum::ZERO.and_address(*to.ip());
        if !self.offload.ipv4 {
            let sum = destination.and_word(ip_len).and_word(self.ipv4_sum.get());
            ipv4.checksum = U16::new(sum.checksum());
        }
        let pseudo = destination.and_word(udp_len).and_word(self.udp_sum.get());
        if self.offload.udp {
            udp.checksum = U16::new(pseudo.value());
            return (None, rest);
        }
        // The length appears in both the pseudo-header and the header.
        let sum = pseudo.and_word(udp_len).and_word(to.port());
        (Some(Unfinished { field: &mut udp.checksum, sum }), rest)
    }
}

impl Unfinished<'_> {
    #[inline(always)]
    fn finish(self, payload: Sum) {
        *self.field = U16::new(self.sum.and(payload).udp_checksum());
    }
}
