//! The headers of outgoing IPv4 datagrams, with the partial checksums of their constant fields.

use core::net::{Ipv4Addr, SocketAddrV4};

use zerocopy::byteorder::network_endian::{U16, U32};
use zerocopy::{FromBytes as _, IntoBytes as _};

use super::MacAddress;
use super::addressing::{HEADERS_MAX, Offload, Payload};
use super::checksum::{Sum, add_words, udp_pseudo_header};
use super::config::StackConfig;
use super::wire::{
    DO_NOT_FRAGMENT, ETHERNET_LEN, Ethernet, IPV4_LEN, IPV4_LEN_U16, Ipv4, Ipv4Udp, PROTOCOL_UDP,
    TYPE_IPV4, TYPE_VLAN, UDP_LEN, Udp, VLAN_LEN, Vlan,
};

/// All headers, without the destination port, lengths and checksums. [`Self::towards`] adds the destination host.
#[derive(Clone, Copy, Debug)]
pub(super) struct Template {
    ethernet: Ethernet,
    /// Part of the frame only if `is_tagged`.
    vlan: Vlan,
    is_tagged: bool,
    headers: Ipv4Udp,
    offload: Offload,
    sums: Sums,
}

/// The folded sums of a template's fields.
#[derive(Clone, Copy, Debug, Default)]
struct Sums {
    /// The IPv4 header.
    ipv4: U16,
    /// The UDP pseudo-header. It includes the source port, unless the checksum is offloaded.
    udp: U16,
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
            sums: Sums::default(),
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
        let ipv4 = U16::new(Sum::of(headers.ipv4.as_bytes()).value());
        Self { headers, sums: Sums { ipv4, udp: U16::new(udp_sum.value()) }, ..*self }
    }

    /// A copy of a template that has no destination host, with this one.
    #[inline(always)]
    pub(super) fn towards(mut self, mac: MacAddress, ip: Ipv4Addr) -> Self {
        (self.ethernet.to, self.headers.ipv4.to) = (mac, U32::new(ip.to_bits()));
        Self { sums: self.sums.and_address(ip), ..self }
    }

    /// The address that [`Self::towards`] has set.
    #[inline(always)]
    pub(super) fn host(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.headers.ipv4.to.get())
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

    /// Writes the headers from a template that has no destination host, and returns their length. They are patched in
    /// `out`, because copying a header that was just assembled elsewhere would stall on its stores.
    #[inline(always)]
    pub(super) fn write(
        &self,
        mac: MacAddress,
        to: &SocketAddrV4,
        payload: Payload,
        out: &mut [u8; HEADERS_MAX],
    ) -> usize {
        let (headers, _) = self.copy_to(out);
        headers.ipv4.to = U32::new(to.ip().to_bits());
        let checksum = self.patch(headers, self.sums.and_address(*to.ip()), to.port(), payload.len);
        checksum.into_iter().for_each(|it| it.finish(payload.sum));
        out[..size_of_val(&mac)].copy_from_slice(&mac.0);
        self.len()
    }

    /// Writes the headers for a port of the template's host, and returns their length.
    #[inline(always)]
    pub(super) fn write_to_port(
        &self,
        port: u16,
        payload: Payload,
        out: &mut [u8; HEADERS_MAX],
    ) -> usize {
        let checksum = self.patch(self.copy_to(out).0, self.sums, port, payload.len);
        checksum.into_iter().for_each(|it| it.finish(payload.sum));
        self.len()
    }

    /// Like [`Self::write_to_port`], and also writes a short payload. Returns `None` if `out` has less than
    /// [`HEADERS_MAX`] bytes besides the payload.
    #[inline(always)]
    pub(super) fn write_frame(
        &self,
        port: u16,
        [head, tail]: [&[u8]; 2],
        out: &mut [u8],
    ) -> Option<usize> {
        let len = head.len() + tail.len();
        let frame_len = self.len() + len;
        let (headers, for_payload) = self.copy_to(out.get_mut(..HEADERS_MAX + len)?);
        let checksum = self.patch(headers, self.sums, port, Payload::udp_len(len));
        let sum = Sum::of_copies(head, tail, for_payload);
        checksum.into_iter().for_each(|it| it.finish(sum));
        Some(frame_len)
    }

    /// Copies the template to `out`. Returns the copy's IPv4 and UDP headers, and the bytes after them.
    #[inline(always)]
    fn copy_to<'a>(&self, out: &'a mut [u8]) -> (&'a mut Ipv4Udp, &'a mut [u8]) {
        out[..ETHERNET_LEN].copy_from_slice(self.ethernet.as_bytes());
        // Without a tag, the IPv4 header overwrites this.
        out[ETHERNET_LEN..][..VLAN_LEN].copy_from_slice(self.vlan.as_bytes());
        let Ok((headers, rest)) = Ipv4Udp::mut_from_prefix(&mut out[self.ethernet_len()..]) else {
            unreachable!("all headers fit in HEADERS_MAX")
        };
        *headers = self.headers;
        (headers, rest)
    }

    /// Adds the port, the lengths and the checksums. Returns the UDP checksum unless it is offloaded.
    #[inline(always)]
    fn patch<'a>(
        &self,
        Ipv4Udp { ipv4, udp }: &'a mut Ipv4Udp,
        sums: Sums,
        port: u16,
        udp_len: u16,
    ) -> Option<Unfinished<'a>> {
        // The MTU limits the length.
        ipv4.len = U16::new(udp_len.wrapping_add(IPV4_LEN_U16));
        (udp.len, udp.to) = (U16::new(udp_len), U16::new(port));
        if !self.offload.ipv4 {
            ipv4.checksum = !add_words(sums.ipv4, ipv4.len);
        }
        if self.offload.udp {
            udp.checksum = add_words(sums.udp, udp.len);
            return None;
        }
        // The length appears in both the pseudo-header and the header.
        let sum = Sum::ZERO.and_word(sums.udp.get()).and_word(udp_len);
        Some(Unfinished { field: &mut udp.checksum, sum: sum.and_word(udp_len).and_word(port) })
    }
}

impl Sums {
    #[inline(always)]
    fn and_address(self, ip: Ipv4Addr) -> Self {
        let address = U16::new(Sum::ZERO.and_address(ip).value());
        Self { ipv4: add_words(self.ipv4, address), udp: add_words(self.udp, address) }
    }
}

impl Unfinished<'_> {
    #[inline(always)]
    fn finish(self, payload: Sum) {
        *self.field = U16::new(self.sum.and(payload).udp_checksum());
    }
}
