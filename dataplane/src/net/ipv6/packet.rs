//! The IPv6 header (RFC 8200), the checksums of its payloads, and the framing of ICMPv6 messages (RFC 4443).

use core::net::Ipv6Addr;

use zerocopy::byteorder::network_endian::{U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::net::outbox::Outbox;
use crate::net::receive::UdpPacket;
use crate::net::wire::{PROTOCOL_UDP, TYPE_IPV6, UDP_LEN, Udp};
use crate::net::{Checksum, MacAddress, StackEvent, Sum};

const HOP_BY_HOP: u8 = 0;
const FRAGMENT: u8 = 44;
pub(super) const ICMP: u8 = 58;

/// A hop-by-hop header before an MLD message: the router alert option (RFC 2711), and two bytes of padding.
const ROUTER_ALERT: [u8; 8] = [ICMP, 0, 5, 2, 0, 0, 1, 0];

#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(in crate::net) struct Header {
    /// The version in the high nibble, the traffic class and the flow label.
    pub(in crate::net) version: U32,
    pub(in crate::net) payload_len: U16,
    pub(in crate::net) next: u8,
    pub(in crate::net) hops: u8,
    pub(in crate::net) from: [u8; 16],
    pub(in crate::net) to: [u8; 16],
}

pub(super) const HEADER_LEN: usize = size_of::<Header>();

/// An unfragmented packet.
#[derive(Clone, Copy, Debug)]
pub(in crate::net) struct Packet<'a> {
    pub(in crate::net) from: Ipv6Addr,
    pub(in crate::net) to: Ipv6Addr,
    pub(super) hops: u8,
    pub(super) protocol: u8,
    /// The payload, without hop-by-hop options and Ethernet padding.
    pub(super) payload: &'a [u8],
}

/// An ICMPv6 message to send.
#[derive(Clone, Copy, Debug)]
pub(super) struct Message<'a> {
    pub(super) from: Ipv6Addr,
    pub(super) to: Ipv6Addr,
    pub(super) to_mac: MacAddress,
    pub(super) hops: u8,
    pub(super) has_router_alert: bool,
    pub(super) kind: u8,
    /// The bytes after the checksum. The first part has an even length.
    pub(super) body: [&'a [u8]; 2],
}

impl Header {
    pub(super) fn new(from: Ipv6Addr, to: Ipv6Addr, next: u8, hops: u8, payload_len: u16) -> Self {
        let (version, payload_len) = (U32::new(6 << 28), U16::new(payload_len));
        Self { version, payload_len, next, hops, from: from.octets(), to: to.octets() }
    }
}

/// Whether this is a valid unicast address of another host. An IPv4-mapped address would alias an IPv4 client.
#[inline]
pub(super) fn is_one_host(address: Ipv6Addr) -> bool {
    let is_special = address.is_unspecified() || address.is_loopback() || address.is_multicast();
    !is_special && address.to_ipv4_mapped().is_none()
}

/// The sum of the pseudo-header (RFC 8200, 8.1).
#[inline]
pub(super) fn pseudo_header(from: Ipv6Addr, to: Ipv6Addr, protocol: u8, len: u16) -> Sum {
    Sum::of(&from.octets()).and(Sum::of(&to.octets())).and_word(protocol.into()).and_word(len)
}

impl<'a> Packet<'a> {
    #[inline]
    pub(in crate::net) fn parse(bytes: &'a [u8]) -> Result<Self, StackEvent> {
        let Ok((header, rest)) = Header::ref_from_prefix(bytes) else {
            return Err(StackEvent::Short);
        };
        if header.version.get() >> 28 != 6 {
            return Err(StackEvent::BadHeader);
        }
        let payload = rest.get(..header.payload_len.get().into()).ok_or(StackEvent::Short)?;
        let (protocol, payload) = match (header.next, payload) {
            (HOP_BY_HOP, &[next, more, ..]) => {
                (next, payload.get(8 + 8 * usize::from(more)..).ok_or(StackEvent::Short)?)
            }
            (HOP_BY_HOP, _) => return Err(StackEvent::Short),
            other => other,
        };
        match protocol {
            PROTOCOL_UDP | ICMP => {}
            FRAGMENT => return Err(StackEvent::Fragment),
            _ => return Err(StackEvent::OtherProtocol),
        }
        let (from, to) = (Ipv6Addr::from(header.from), Ipv6Addr::from(header.to));
        // Duplicate address detection and MLD may be sent before the host has an address.
        if !(is_one_host(from) || (protocol == ICMP && from.is_unspecified())) {
            return Err(StackEvent::BadSource);
        }
        Ok(Self { from, to, hops: header.hops, protocol, payload })
    }

    /// Parses the payload as UDP.
    #[inline]
    pub(in crate::net) fn udp(&self, device: Checksum) -> Result<UdpPacket<'a>, StackEvent> {
        if self.protocol != PROTOCOL_UDP {
            return Err(StackEvent::OtherProtocol);
        }
        let Ok((header, _)) = Udp::ref_from_prefix(self.payload) else {
            return Err(StackEvent::Short);
        };
        let (len, checksum) = (header.len.get(), header.checksum.get());
        let datagram = self.payload.get(..len.into()).ok_or(StackEvent::Short)?;
        let bytes = datagram.get(UDP_LEN..).ok_or(StackEvent::BadHeader)?;
        let is_intact = || {
            let pseudo = pseudo_header(self.from, self.to, PROTOCOL_UDP, len);
            // As on IPv4, a sender on this machine may have left the rest of the sum to an offload.
            checksum == pseudo.value() || pseudo.and(Sum::of(datagram)).is_intact()
        };
        if checksum == 0 || (device != Checksum::Good && !is_intact()) {
            return Err(StackEvent::BadChecksum);
        }
        Ok(UdpPacket { from: header.from.get(), to: header.to.get(), bytes })
    }

    /// Parses the payload as ICMPv6. Returns its type, its code, and the bytes after the checksum.
    pub(super) fn icmp(&self) -> Result<(u8, u8, &'a [u8]), StackEvent> {
        let [kind, code, _, _, body @ ..] = self.payload else { return Err(StackEvent::Short) };
        let len = u16::try_from(self.payload.len()).unwrap_or(u16::MAX);
        let sum = pseudo_header(self.from, self.to, ICMP, len).and(Sum::of(self.payload));
        if sum.is_intact() { Ok((*kind, *code, body)) } else { Err(StackEvent::BadChecksum) }
    }
}

impl Message<'_> {
    /// Queues the message. Returns false if the ring is full or the packet exceeds the MTU.
    pub(super) fn queue(&self, outbox: &mut Outbox) -> bool {
        let [head, tail] = self.body;
        let (next, options) =
            if self.has_router_alert { (HOP_BY_HOP, &ROUTER_ALERT[..]) } else { (ICMP, &[][..]) };
        let len = 4 + head.len() + tail.len();
        let (Ok(len), Ok(payload_len)) = (u16::try_from(len), u16::try_from(options.len() + len))
        else {
            return false;
        };
        let sum = pseudo_header(self.from, self.to, ICMP, len).and(Sum::of(&[self.kind, 0]));
        let [high, low] = sum.and(Sum::of_both(head, tail)).checksum().to_be_bytes();
        let header = Header::new(self.from, self.to, next, self.hops, payload_len);
        let parts = [header.as_bytes(), options, &[self.kind, 0, high, low], head, tail];
        HEADER_LEN + usize::from(payload_len) <= outbox.mtu.into()
            && outbox.push(self.to_mac, TYPE_IPV6, &parts)
    }
}
